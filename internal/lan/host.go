//go:build linux

package lan

import (
	"bytes"
	"fmt"
	"net/netip"
	"os"
	"os/exec"
	"strings"

	"holdfast/internal/redistest"
)

// Interface is the name of every host's one interface to the switch.
const Interface = "eth0"

// Host is a machine: a network namespace with an interface to the switch.
type Host struct {
	*redistest.Host
	Name      string
	Addr      netip.Addr // IPv4, of the subnet 10.78.0.0/24
	Addr6     netip.Addr // of the subnet fd00:78::/64
	LinkLocal netip.Addr // IPv6 link-local

	switchPort string // at the switch
	switchHost *Host  // the switch
}

func newHost(name string) (*Host, error) {
	h, err := redistest.NewHost(name)
	return &Host{Host: h, Name: name}, err
}

// IP runs commands of ip(8) inside the host, until one fails.
func (h *Host) IP(commands ...string) error {
	cmd := exec.Command("ip", "-batch", "-")
	cmd.Stdin = strings.NewReader(strings.Join(commands, "\n"))
	return h.run(cmd)
}

// setSysctl sets a value of the host's own network, such as
// net/ipv6/conf/all/accept_dad.
func (h *Host) setSysctl(name, value string) error {
	return h.Inside(func() error { return os.WriteFile("/proc/sys/"+name, []byte(value), 0o644) })
}

// run runs a short command inside the host.
func (h *Host) run(cmd *exec.Cmd) error {
	var out bytes.Buffer
	cmd.Stdout, cmd.Stderr = &out, &out
	err := h.Inside(cmd.Start)
	if err == nil {
		err = cmd.Wait()
	}
	if err != nil {
		return fmt.Errorf("%s in %s: %w: %s", cmd.Path, h.Name, err, bytes.TrimSpace(out.Bytes()))
	}
	return nil
}
