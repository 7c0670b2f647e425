package redistest

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"slices"
	"strings"
	"sync"
)

var (
	errNamespaces = errors.New("cannot create network namespaces")
	errNoNetwork  = errors.New("the cluster was started without Options.Namespaces")
)

// network connects the hosts of a cluster to a router, which has its own namespace. It is routed
// rather than bridged, so that any two hosts can be partitioned while both still reach all others.
// Only the endpoints share a bridged segment.
type network struct {
	router *Host
	hosts  []*Host // the nodes, followed by the endpoints

	mu         sync.Mutex
	blackholes []string // active routing rules: "from A to B blackhole"
}

// newNetwork creates connected hosts with these names. Node i has the address 10.77.<i>.2, and the
// endpoints share the next segment, 10.77.<len(nodes)>.0/24.
func newNetwork(nodes, endpoints []string) (*network, error) {
	nw := &network{}
	if err := nw.build(nodes, endpoints); err != nil {
		nw.close()
		return nil, fmt.Errorf("%w: %w", errNamespaces, err)
	}
	return nw, nil
}

func (nw *network) build(nodes, endpoints []string) (err error) {
	if nw.router, err = NewHost("router"); err != nil {
		return err
	}
	if err := nw.router.InNamespace(enableForwarding); err != nil {
		return err
	}
	for i, name := range nodes {
		if err := nw.addHost(name, i, 2, "addr add 10.77.%d.1/24 dev port%d", i, i); err != nil {
			return err
		}
	}
	segment := len(nodes)
	if err := nw.router.runIP("link add lan type bridge stp_state 0 mcast_snooping 0",
		fmt.Sprintf("addr add 10.77.%d.1/24 dev lan", segment), "link set lan up"); err != nil {
		return err
	}
	for i, name := range endpoints {
		if err := nw.addHost(name, segment, 2+i, "link set port%d master lan", segment+i); err != nil {
			return err
		}
	}
	return nil
}

// enableForwarding turns on IPv4 forwarding in the current namespace.
func enableForwarding() error {
	return os.WriteFile("/proc/sys/net/ipv4/ip_forward", []byte("1"), 0o644)
}

// addHost creates a host with the address 10.77.<segment>.<hostNum> and links it to a new port of
// the router. command and args format the ip(8) command that configures that port.
func (nw *network) addHost(name string, segment, hostNum int, command string, args ...any) error {
	h, err := NewHost(name)
	if err != nil {
		return err
	}
	port := fmt.Sprintf("port%d", len(nw.hosts))
	nw.hosts = append(nw.hosts, h)
	h.addr = fmt.Sprintf("10.77.%d.%d", segment, hostNum)
	err = nw.router.runIP(
		fmt.Sprintf("link add %s type veth peer name eth0 netns /proc/%d/fd/%d", port, os.Getpid(), h.ns.Fd()),
		fmt.Sprintf(command, args...),
		fmt.Sprintf("link set %s up", port))
	if err != nil {
		return err
	}
	return h.runIP("link set lo up",
		"link set eth0 up",
		"addr add "+h.addr+"/24 dev eth0",
		fmt.Sprintf("route add default via 10.77.%d.1", segment))
}

// runIP runs ip(8) commands inside the host and stops at the first failure.
func (h *Host) runIP(commands ...string) error {
	cmd := exec.Command("ip", "-batch", "-")
	cmd.Stdin = strings.NewReader(strings.Join(commands, "\n"))
	var out bytes.Buffer
	cmd.Stdout, cmd.Stderr = &out, &out
	p, err := h.Start(cmd)
	if err == nil {
		err = p.Wait()
	}
	if err != nil {
		return fmt.Errorf("ip in %s: %w: %s", h, err, bytes.TrimSpace(out.Bytes()))
	}
	return nil
}

// partition makes the router silently drop all packets between the hosts in a and those in b, in
// both directions. Existing partitions stay in effect.
func (nw *network) partition(a, b []*Host) error {
	nw.mu.Lock()
	defer nw.mu.Unlock()
	var rules []string
	for _, x := range a {
		for _, y := range b {
			rules = append(rules,
				fmt.Sprintf("from %s to %s blackhole", x.addr, y.addr),
				fmt.Sprintf("from %s to %s blackhole", y.addr, x.addr))
		}
	}
	rules = slices.DeleteFunc(rules, func(r string) bool { return slices.Contains(nw.blackholes, r) })
	nw.blackholes = append(nw.blackholes, rules...)
	return nw.applyRules("add", rules)
}

// heal removes all partitions.
func (nw *network) heal() error {
	nw.mu.Lock()
	defer nw.mu.Unlock()
	rules := nw.blackholes
	nw.blackholes = nil
	return nw.applyRules("del", rules)
}

func (nw *network) applyRules(verb string, rules []string) error {
	if len(rules) == 0 {
		return nil
	}
	commands := make([]string, len(rules))
	for i, r := range rules {
		commands[i] = "rule " + verb + " " + r
	}
	return nw.router.runIP(commands...)
}

// close releases all namespaces.
func (nw *network) close() {
	if nw == nil {
		return
	}
	for _, h := range nw.hosts {
		h.Close()
	}
	nw.router.Close()
}
