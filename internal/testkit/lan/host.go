//go:build linux

package lan

import (
	"bytes"
	"fmt"
	"net/netip"
	"os"
	"os/exec"
	"strings"

	"holdfast/internal/testkit/redistest"
)

// Interface is the name of the interface that connects each host to the switch.
const Interface = "eth0"

// Host is a machine: a network namespace with an interface to the switch.
type Host struct {
	*redistest.Host
	Name      string
	Addr      netip.Addr // IPv4, in 10.78.0.0/24
	Addr6     netip.Addr // IPv6, in fd00:78::/64
	LinkLocal netip.Addr // IPv6 link-local

	switchPort string // name of the host's port on the switch
	switchHost *Host  // namespace of the switch
}

func newHost(name string) (*Host, error) {
	h, err := redistest.NewHost(name)
	return &Host{Host: h, Name: name}, err
}

// RunIP runs ip(8) commands inside the host and stops at the first failure.
func (h *Host) RunIP(commands ...string) error {
	cmd := exec.Command("ip", "-batch", "-")
	cmd.Stdin = strings.NewReader(strings.Join(commands, "\n"))
	return h.run(cmd)
}

// setSysctl sets a kernel parameter of the host's namespace, such as net/ipv6/conf/all/accept_dad.
func (h *Host) setSysctl(name, value string) error {
	return h.InNamespace(func() error { return os.WriteFile("/proc/sys/"+name, []byte(value), 0o644) })
}

// run runs cmd inside the host and waits for it to exit.
func (h *Host) run(cmd *exec.Cmd) error {
	var out bytes.Buffer
	cmd.Stdout, cmd.Stderr = &out, &out
	err := h.InNamespace(cmd.Start)
	if err == nil {
		err = cmd.Wait()
	}
	if err != nil {
		return fmt.Errorf("%s in %s: %w: %s", cmd.Path, h.Name, err, bytes.TrimSpace(out.Bytes()))
	}
	return nil
}
