//go:build linux

package lan

import (
	"errors"
	"fmt"
	"net/netip"
	"os"
	"testing"
	"time"

	"github.com/vishvananda/netlink"
	"github.com/vishvananda/netns"
	"golang.org/x/sys/unix"

	"holdfast/internal/testkit/redistest"
)

// LAN is a set of nodes and a client, connected by one switch.
type LAN struct {
	Nodes  []*Host // n1, n2, ...
	Client *Host

	switchHost *Host
}

// New creates a LAN with the given number of nodes and removes it when the test ends. The test is
// skipped without root. If ip(8) is missing or root cannot create namespaces, New calls
// redistest.SkipOrFail.
func New(tb testing.TB, nodes int) *LAN {
	tb.Helper()
	redistest.RequireRoot(tb)
	redistest.RequirePrograms(tb, "ip", "bridge")
	l := &LAN{}
	tb.Cleanup(l.close)
	err := l.build(nodes)
	if errors.Is(err, errNamespaces) {
		redistest.SkipOrFail(tb, err.Error())
	}
	if err != nil {
		tb.Fatal(err)
	}
	return l
}

var errNamespaces = errors.New("cannot create network namespaces")

func (l *LAN) build(nodes int) (err error) {
	if l.switchHost, err = newHost("switch"); err != nil {
		return fmt.Errorf("%w: %w", errNamespaces, err)
	}
	// Disable snooping so that the switch floods multicast, as most switches do until they see a
	// host join the group.
	if err := l.switchHost.RunIP("link add lan type bridge stp_state 0 mcast_snooping 0", "link set lan up"); err != nil {
		return fmt.Errorf("%w: %w", errNamespaces, err)
	}
	for i := 1; i <= nodes; i++ {
		h, err := l.addHost(fmt.Sprintf("n%d", i), 10+i)
		if err != nil {
			return err
		}
		l.Nodes = append(l.Nodes, h)
	}
	l.Client, err = l.addHost("client", 200)
	return err
}

// addHost creates a host and connects it to the switch.
func (l *LAN) addHost(name string, hostNum int) (*Host, error) {
	h, err := newHost(name)
	if err != nil {
		return nil, err
	}
	h.switchHost, h.switchPort = l.switchHost, "port"+name
	h.Addr = netip.AddrFrom4([4]byte{10, 78, 0, byte(hostNum)})
	h.Addr6 = netip.MustParseAddr(fmt.Sprintf("fd00:78::%d", hostNum))
	for _, scope := range []string{"all", "default"} {
		// The addresses are unique, so skip duplicate address detection, which takes a second.
		if err := h.setSysctl("net/ipv6/conf/"+scope+"/accept_dad", "0"); err != nil {
			return h, err
		}
	}
	if err := h.RunIP("link set lo up"); err != nil {
		return h, err
	}
	return h, h.createInterface()
}

// createInterface creates the host's interface and assigns its addresses.
func (h *Host) createInterface() error {
	err := h.switchHost.RunIP(
		fmt.Sprintf("link add %s type veth peer name %s netns /proc/%d/fd/%d", h.switchPort, Interface, os.Getpid(), h.Namespace().Fd()),
		fmt.Sprintf("link set %s master lan up", h.switchPort))
	if err != nil {
		return err
	}
	err = h.RunIP("link set "+Interface+" up",
		fmt.Sprintf("addr add %s/24 dev %s", h.Addr, Interface),
		fmt.Sprintf("addr add %s/64 dev %s nodad", h.Addr6, Interface))
	if err != nil {
		return err
	}
	return h.awaitLinkLocal()
}

// awaitLinkLocal waits until the link-local address, which the kernel assigns when the carrier
// comes up, is ready for use.
func (h *Host) awaitLinkLocal() error {
	handle, err := netlink.NewHandleAt(netns.NsHandle(h.Namespace().Fd()), unix.NETLINK_ROUTE)
	if err != nil {
		return err
	}
	defer handle.Close()
	tick := time.NewTicker(5 * time.Millisecond)
	defer tick.Stop()
	for range 2000 {
		found, err := handle.AddrList(nil, netlink.FAMILY_V6)
		if err != nil && !errors.Is(err, netlink.ErrDumpInterrupted) {
			return err
		}
		for _, a := range found {
			if ip, ok := netip.AddrFromSlice(a.IP); ok && ip.IsLinkLocalUnicast() && a.Flags&unix.IFA_F_TENTATIVE == 0 {
				h.LinkLocal = ip
				return nil
			}
		}
		<-tick.C
	}
	return fmt.Errorf("%s has no link-local address", h.Name)
}

func (l *LAN) close() {
	for _, h := range append(l.Nodes, l.Client, l.switchHost) {
		if h != nil {
			h.Close()
		}
	}
}
