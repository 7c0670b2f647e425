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
	errNamespaces = errors.New("network namespaces cannot be made")
	errNoNetwork  = errors.New("the cluster was started without Options.Namespaces")
)

// network is the hosts of a cluster, each with a link to a router of its own
// namespace. It is routed, not bridged, so that any pair of hosts can be cut
// apart while both still reach all others; but for the endpoints, which share a
// segment.
type network struct {
	router *Host
	hosts  []*Host // the nodes', then the endpoints'

	mu         sync.Mutex
	blackholes []string // the routing rules in force: "from A to B blackhole"
}

// newNetwork makes hosts of these names that reach each other: nodes with 10.77.<i>.2
// as addresses, and the endpoints behind them on one segment, 10.77.<nodes>.0/24.
func newNetwork(nodes, endpoints []string) (*network, error) {
	w := &network{}
	if err := w.build(nodes, endpoints); err != nil {
		w.close()
		return nil, fmt.Errorf("%w: %w", errNamespaces, err)
	}
	return w, nil
}

func (w *network) build(nodes, endpoints []string) (err error) {
	if w.router, err = NewHost("router"); err != nil {
		return err
	}
	if err := w.router.Inside(enableForwarding); err != nil {
		return err
	}
	for i, name := range nodes {
		if err := w.addHost(name, i, 2, "addr add 10.77.%d.1/24 dev port%d", i, i); err != nil {
			return err
		}
	}
	segment := len(nodes)
	if err := w.router.runIP("link add lan type bridge stp_state 0 mcast_snooping 0",
		fmt.Sprintf("addr add 10.77.%d.1/24 dev lan", segment), "link set lan up"); err != nil {
		return err
	}
	for i, name := range endpoints {
		if err := w.addHost(name, segment, 2+i, "link set port%d master lan", segment+i); err != nil {
			return err
		}
	}
	return nil
}

// enableForwarding makes the namespace it runs in pass on what is not for itself.
func enableForwarding() error {
	return os.WriteFile("/proc/sys/net/ipv4/ip_forward", []byte("1"), 0o644)
}

// addHost makes the next host, 10.77.<segment>.<number>, and a link from it to a port of
// the router, with which this command is done there.
func (w *network) addHost(name string, segment, hostNum int, command string, args ...any) error {
	h, err := NewHost(name)
	if err != nil {
		return err
	}
	port := fmt.Sprintf("port%d", len(w.hosts))
	w.hosts = append(w.hosts, h)
	h.addr = fmt.Sprintf("10.77.%d.%d", segment, hostNum)
	err = w.router.runIP(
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

// runIP runs commands of ip(8) inside the host, until one fails.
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

// partition drops everything between the hosts of a and those of b: silently,
// in both directions, on the way, as a broken network does. It adds to the cuts
// already made.
func (w *network) partition(a, b []*Host) error {
	w.mu.Lock()
	defer w.mu.Unlock()
	var rules []string
	for _, x := range a {
		for _, y := range b {
			rules = append(rules,
				fmt.Sprintf("from %s to %s blackhole", x.addr, y.addr),
				fmt.Sprintf("from %s to %s blackhole", y.addr, x.addr))
		}
	}
	rules = slices.DeleteFunc(rules, func(r string) bool { return slices.Contains(w.blackholes, r) })
	w.blackholes = append(w.blackholes, rules...)
	return w.applyRules("add", rules)
}

// heal removes all cuts.
func (w *network) heal() error {
	w.mu.Lock()
	defer w.mu.Unlock()
	rules := w.blackholes
	w.blackholes = nil
	return w.applyRules("del", rules)
}

func (w *network) applyRules(verb string, rules []string) error {
	if len(rules) == 0 {
		return nil
	}
	commands := make([]string, len(rules))
	for i, r := range rules {
		commands[i] = "rule " + verb + " " + r
	}
	return w.router.runIP(commands...)
}

// close lets go of all namespaces.
func (w *network) close() {
	if w == nil {
		return
	}
	for _, h := range w.hosts {
		h.Close()
	}
	w.router.Close()
}
