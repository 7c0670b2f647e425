//go:build linux

package vip

import (
	"net"
	"net/netip"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"holdfast/internal/testkit/lan"
)

// These tests change the addresses or their interface from outside.

// Addresses left by a previous run are removed at startup.
func TestLeftoverAddressIsRemoved(t *testing.T) {
	t.Parallel()
	l := lan.New(t, 1)
	if err := l.Nodes[0].RunIP("addr add 10.78.0.100/32 dev eth0 valid_lft 600 preferred_lft 0"); err != nil {
		t.Fatal(err)
	}
	owners := l.WatchOwners(t, virtualAddr4)
	owners.Await(t, "n1")
	n := startNode(t, l.Nodes[0], nodeOptions{Unfit: true}, fastMulticast.vipConfig(l, 100))
	owners.Await(t)
	n.awaitStats(t, "the node's own address as source", func(s Stats) bool { return s.Source == l.Nodes[0].Addr.String() })
	n.sendCommand(t, "fit")
	owners.Await(t, "n1")
}

// If vip.addresses contains the node's own address, by mistake or because of priority 255, the
// address is not touched: the route to the network may depend on it.
func TestOwnAddressIsNotTouched(t *testing.T) {
	for name, dhcpPrefix := range map[string]string{"/24": "", "/32 from DHCP": "10.78.0.77/32"} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			l := lan.New(t, 1)
			nodeAddr := l.Nodes[0].Addr
			if dhcpPrefix != "" {
				nodeAddr = netip.MustParsePrefix(dhcpPrefix).Addr()
				if err := l.Nodes[0].RunIP("addr add " + dhcpPrefix + " dev eth0 valid_lft 3600 preferred_lft 3600"); err != nil {
					t.Fatal(err)
				}
			}
			v := fastMulticast.vipConfig(l, 255)
			v.Addresses = []netip.Addr{nodeAddr}
			owners := l.WatchOwners(t, nodeAddr)
			owners.Await(t, "n1")
			n := spawnNode(t, l.Nodes[0], nodeOptions{}, v)
			n.awaitStats(t, "Fault state", func(s Stats) bool {
				return s.State == Fault && strings.Contains(s.Why, "if it is this node's own address, remove it from vip.addresses")
			})
			n.Stop(t)
			if current := owners.Current(); len(current) != 1 {
				t.Errorf("address owners = %v, want the node to keep its own address", current)
			}
		})
	}
}

// A second process on the same machine leaves the instance to the first.
func TestSecondProcessLeavesInstanceToFirst(t *testing.T) {
	env := startEnv(t, fastMulticast, implHoldfast)
	start := time.Now()
	second := spawnNode(t, env.Nodes[0], nodeOptions{SecondProcess: true}, fastMulticast.vipConfig(env.LAN, 200))
	second.awaitStats(t, "Fault state in the second process", func(st Stats) bool {
		return st.State == Fault && strings.Contains(st.Why, "another holdfast process on this machine uses router_id")
	})
	other := fastMulticast.vipConfig(env.LAN, 200)
	other.RouterID++ // for example from an outdated configuration
	third := spawnNode(t, env.Nodes[0], nodeOptions{SecondProcess: true}, other)
	third.awaitStats(t, "Fault state in a process with another router_id", func(st Stats) bool {
		return st.State == Fault && strings.Contains(st.Why, "another holdfast process on this machine uses the address 10.78.0.100")
	})
	third.Stop(t)
	if m := env.owners.Moves(start); m > 0 {
		t.Errorf("address moved %d times, want 0", m)
	}
	env.procs[0].Kill()
	second.awaitStats(t, "the second process to become master", func(st Stats) bool { return st.State == Master })
}

// If an operator removes the address from the master, or adds it to a backup, the routers undo
// that.
func TestManualAddressChangesAreReverted(t *testing.T) {
	env := startEnv(t, fastMulticast, implHoldfast, implHoldfast)
	capture := env.Client.Capture(t, "arp")
	before := env.nodes[0].stats(t)
	if err := env.Nodes[0].RunIP("addr del 10.78.0.100/32 dev eth0"); err != nil {
		t.Fatal(err)
	}
	env.nodes[0].awaitStats(t, "the node to step down and become master again", func(st Stats) bool {
		return st.Transitions[Backup] > before.Transitions[Backup] && st.State == Master
	})
	env.awaitOwner(t, "n1")
	capture.AwaitOutput(t, "10.78.0.100")
	if err := env.Nodes[1].RunIP("addr add 10.78.0.100/32 dev eth0 valid_lft 600 preferred_lft 0"); err != nil {
		t.Fatal(err)
	}
	env.nodes[1].awaitStats(t, "stray_address alarm", func(st Stats) bool { return st.Alarms[alarmStrayAddress] == 1 })
	env.awaitOwner(t, "n1")
}

// An address that was added without a lifetime may serve a purpose unknown to holdfast. It is
// reported and left alone, and the node stays out of the election.
func TestForeignAddressCausesFault(t *testing.T) {
	env := startEnv(t, fastMulticast, implHoldfast, implHoldfast)
	if err := env.Nodes[1].RunIP("addr add 10.78.0.100/24 dev eth0"); err != nil {
		t.Fatal(err)
	}
	env.nodes[1].awaitStats(t, "Fault state", func(st Stats) bool {
		return st.State == Fault && strings.Contains(st.Why, "10.78.0.100 is already on eth0 as 10.78.0.100/24, and holdfast did not add it")
	})
	if err := env.Nodes[1].RunIP("addr del 10.78.0.100/24 dev eth0"); err != nil {
		t.Fatal(err)
	}
	env.nodes[1].awaitStats(t, "Backup state", func(st Stats) bool { return st.State == Backup })
	env.awaitOwner(t, "n1")
}

// A node that loses the address listed for it in peers stays out of the election. The others would
// reject its adverts, so there would be two masters.
func TestLosingListedPeerAddressCausesFault(t *testing.T) {
	env := startEnv(t, fastUnicast, implHoldfast, implHoldfast)
	nodeAddr := env.Nodes[0].Addr.String()
	if err := env.Nodes[0].RunIP("addr add 10.79.0.1/24 dev eth0", "addr del "+nodeAddr+"/24 dev eth0"); err != nil {
		t.Fatal(err)
	}
	env.nodes[0].awaitStats(t, "Fault state", func(st Stats) bool {
		return st.State == Fault && strings.Contains(st.Why, "this node's address in peers, "+nodeAddr+", is no longer on eth0")
	})
	env.awaitOwner(t, "n2")
	if err := env.Nodes[0].RunIP("addr add " + nodeAddr + "/24 dev eth0"); err != nil {
		t.Fatal(err)
	}
	env.awaitOwner(t, "n1")
}

// An interface that is deleted and recreated is used again, although it has a new index.
func TestRecreatedInterfaceIsUsed(t *testing.T) {
	env := startEnv(t, fastMulticast, implHoldfast, implHoldfast)
	env.Nodes[0].RecreateInterface(t)
	env.nodes[0].awaitStats(t, "the node to become master again", func(st Stats) bool { return st.State == Master && st.Transitions[Master] > 1 })
	env.awaitOwner(t, "n1")
}

// After the kernel has dropped netlink events, the whole state of the interface is checked.
func TestResyncAfterLostNetlinkEvents(t *testing.T) {
	env := startEnv(t, fastMulticast, implHoldfast, implHoldfast)
	env.procs[0].Freeze()
	var changes []string
	for range 1500 {
		changes = append(changes, "addr add 10.79.0.1/32 dev lo", "addr del 10.79.0.1/32 dev lo")
	}
	err := env.Nodes[0].RunIP(changes...)
	env.procs[0].Thaw()
	if err != nil {
		t.Fatal(err)
	}
	env.procs[0].AwaitOutput(t, "receiving netlink events about interfaces and addresses again")
	env.awaitOwner(t, "n1")
	if err := env.Nodes[0].RunIP("addr del 10.78.0.100/32 dev eth0"); err != nil {
		t.Fatal(err)
	}
	env.procs[0].AwaitOutput(t, "was removed from eth0, but not by holdfast")
	env.awaitOwner(t, "n1")
}

// If closeClients hangs, the address is still released, and closeClients is not called again.
func TestAddressIsReleasedWhenCloseClientsHangs(t *testing.T) {
	t.Parallel()
	l := lan.New(t, 1)
	owners := l.WatchOwners(t, virtualAddr4)
	n := startNode(t, l.Nodes[0], nodeOptions{HangOnClose: true}, fastMulticast.vipConfig(l, 100))
	for round := range uint64(3) {
		owners.Await(t, "n1")
		n.sendCommand(t, "unfit for the test")
		owners.Await(t)
		n.awaitStats(t, "the timeout to be counted", func(s Stats) bool { return s.Failures["leave"] == round+1 })
		n.sendCommand(t, "fit")
	}
	n.AwaitOutput(t, "closeClients call: 1")
	n.ExpectNoOutput(t, "closeClients call: 2")
	n.Signal(syscall.SIGTERM)
}

// A backup that has the address on any interface answers ARP requests for it, so clients may reach
// it instead of the master. This is reported, and the address is left there.
func TestAddressOnAnotherInterfaceRaisesAlarm(t *testing.T) {
	env := startEnv(t, fastMulticast, implHoldfast, implHoldfast)
	if err := env.Nodes[1].RunIP("addr add 10.78.0.100/32 dev lo"); err != nil {
		t.Fatal(err)
	}
	env.nodes[1].awaitStats(t, "stray_address alarm", func(st Stats) bool { return st.Alarms[alarmStrayAddress] == 1 })
	if state := env.nodes[1].stats(t).State; state != Backup {
		t.Errorf("state = %s, want backup", state)
	}
}

// A machine with a manually configured virtual address sends no adverts, but answers the conflict
// probe.
func TestAddressConflictRaisesAlarm(t *testing.T) {
	for _, vr := range []variant{fastMulticast, fastMulticast6} {
		t.Run(vr.String(), func(t *testing.T) {
			t.Parallel()
			l := lan.New(t, 2)
			n := startNode(t, l.Nodes[0], nodeOptions{}, vr.vipConfig(l, 100))
			n.awaitStats(t, "Master state", func(s Stats) bool { return s.State == Master })
			if err := l.Nodes[1].RunIP("addr add " + vr.address().String() + "/24 dev eth0 nodad"); err != nil {
				t.Fatal(err)
			}
			n.awaitStats(t, "stray_address alarm", func(s Stats) bool { return s.Alarms[alarmStrayAddress] > 0 })
			n.AwaitOutput(t, "and diverts client traffic")
		})
	}
}

// By default Linux answers ARP for an address on every interface. The reply from the owner's second
// interface is no conflict, and does not hide a real one.
func TestConflictProbeIgnoresOwnInterfaces(t *testing.T) {
	l := lan.New(t, 2)
	owner, other := l.Nodes[0], l.Nodes[1]
	owner.AddInterface(t, "eth1", "10.78.0.31/24")
	inHost := func(h *lan.Host, f func(*net.Interface)) {
		t.Helper()
		if err := h.InNamespace(func() error {
			ifi, err := net.InterfaceByName(lan.Interface)
			if err == nil {
				f(ifi)
			}
			return err
		}); err != nil {
			t.Fatal(err)
		}
	}
	addr := fastMulticast.address()
	var otherMAC net.HardwareAddr
	inHost(other, func(ifi *net.Interface) { otherMAC = ifi.HardwareAddr })
	for _, step := range []struct {
		host *lan.Host
		want net.HardwareAddr
	}{{owner, nil}, {other, otherMAC}} {
		if err := step.host.RunIP("addr add " + addr.String() + "/32 dev eth0"); err != nil {
			t.Fatal(err)
		}
		for range 3 { // the switch may not forward to a new port at once
			inHost(owner, func(ifi *net.Interface) {
				if got := (conflictProbe{ifi.Index, ifi.HardwareAddr, []netip.Addr{addr}}).run(); !slices.Equal(got, step.want) {
					t.Errorf("address added on %s: the probe found %q, want %q", step.host.Name, got, step.want)
				}
			})
		}
	}
}
