//go:build linux

package lan

import (
	"context"
	"net"
	"net/netip"
	"testing"
	"time"
)

// When an address fails over between two keepalived instances, Owners, Probe and Capture must all
// observe it.
func TestKeepalivedFailoverIsObserved(t *testing.T) {
	l := New(t, 2)
	vip := netip.MustParseAddr("10.78.0.100")
	owners, probe := l.Watch(t, vip), l.Probe(t, vip)
	capture := l.Client.Capture(t, "vrrp or arp")
	k := Keepalived{RouterID: 51, Priority: 150, Advert: 100 * time.Millisecond, Version: 3, Addresses: []netip.Addr{vip}}
	first := l.Nodes[0].Keepalived(t, k)
	k.Priority = 100
	l.Nodes[1].Keepalived(t, k)
	for _, n := range l.Nodes {
		n.Serve(t)
	}
	owners.Await(t, "n1")
	probe.Await(t, "n1")
	capture.Await(t, "VRRPv3, Advertisement, vrid 51, prio 150")

	start := time.Now()
	first.Stop(t)
	owners.Await(t, "n2")
	probe.Await(t, "n2")
	if unowned := owners.None(start); unowned == 0 || unowned > 5*time.Second {
		t.Errorf("the address had no owner for %v, want more than 0 and at most 5s", unowned)
	}
	if overlap := owners.Two(start); overlap != 0 {
		t.Errorf("the address had two owners for %v", overlap)
	}
	if n := owners.Moves(start); n != 1 {
		t.Errorf("the address moved %d times, want 1", n)
	}
	capture.Await(t, "Request who-has 10.78.0.100")
	t.Logf("outage %v, no owner for %v", probe.Outage(start), owners.None(start))
	if replies := l.Fresh(t, vip, 5); replies["n2"] != 5 {
		t.Errorf("replies without a neighbour cache = %v, want 5 from n2", replies)
	}
}

// Each fault must make the host unreachable, and leave its interface in the expected state.
func TestLinkFaults(t *testing.T) {
	l := New(t, 2)
	n := l.Nodes[0]
	n.Serve(t)
	probe := l.Probe(t, n.Addr)
	probe.Await(t, "n1")
	for _, f := range []struct {
		name           string
		inject, repair func(testing.TB)
		up, carrier    bool // state of the host's interface during the fault
	}{
		{"partition", n.Partition, n.Heal, true, true},
		{"unplug", n.Unplug, n.Plug, true, false},
		{"down", n.Down, n.Up, false, false},
	} {
		t.Run(f.name, func(t *testing.T) {
			f.inject(t)
			n.awaitFlags(t, f.up, f.carrier)
			if replies := l.Fresh(t, n.Addr, 1); replies["n1"] != 0 {
				t.Errorf("host is reachable despite the fault: %v", replies)
			}
			f.repair(t)
			probe.Await(t, "n1")
		})
	}
}

// awaitFlags waits until the host's interface has the given state. A kernel thread propagates the
// loss of the carrier, which can take a while on a busy machine.
func (h *Host) awaitFlags(t *testing.T, up, carrier bool) {
	t.Helper()
	tick := time.NewTicker(5 * time.Millisecond)
	defer tick.Stop()
	deadline := time.After(10 * time.Second)
	for {
		var flags net.Flags
		must(t, h.Inside(func() error {
			ifi, err := net.InterfaceByName(Interface)
			if err == nil {
				flags = ifi.Flags
			}
			return err
		}))
		if (flags&net.FlagUp != 0) == up && (flags&net.FlagRunning != 0) == carrier {
			return
		}
		select {
		case <-tick.C:
		case <-deadline:
			t.Fatalf("timed out waiting for up=%v, carrier=%v; flags: %v", up, carrier, flags)
		}
	}
}

// Isolated nodes cannot reach each other, but the client still reaches them.
func TestIsolateNodes(t *testing.T) {
	l := New(t, 2)
	n1, n2 := l.Nodes[0], l.Nodes[1]
	n1.Serve(t)
	reachable := func() bool {
		ctx, cancel := context.WithTimeout(t.Context(), 200*time.Millisecond)
		defer cancel()
		conn, err := n2.DialContext(ctx, "tcp", netip.AddrPortFrom(n1.Addr, Port).String())
		if err == nil {
			conn.Close()
		}
		return err == nil
	}
	probe := l.Probe(t, n1.Addr)
	probe.Await(t, "n1")
	if !reachable() {
		t.Fatal("nodes cannot reach each other before IsolateNodes")
	}
	l.Split(t)
	if reachable() {
		t.Error("isolated nodes can reach each other")
	}
	probe.Await(t, "n1")
	l.Join(t)
	if !reachable() {
		t.Error("nodes cannot reach each other after ReconnectNodes")
	}
}

// An IdleConn reports a close only after the server has reset that connection.
func TestIdleConnReportsClose(t *testing.T) {
	l := New(t, 1)
	server := l.Nodes[0].Serve(t)
	idle := l.Hold(t, l.Nodes[0].Addr)
	server.End([]netip.Addr{l.Nodes[0].Addr6})
	select {
	case <-idle.closed:
		t.Error("ResetConns for another address closed the connection")
	default:
	}
	server.End([]netip.Addr{l.Nodes[0].Addr})
	idle.Ended(t)
}
