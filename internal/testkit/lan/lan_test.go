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
	owners, probe := l.WatchOwners(t, vip), l.StartProbe(t, vip)
	capture := l.Client.Capture(t, "vrrp or arp")
	k := KeepalivedConfig{RouterID: 51, Priority: 150, AdvertInterval: 100 * time.Millisecond, Version: 3, Addresses: []netip.Addr{vip}}
	first := l.Nodes[0].StartKeepalived(t, k)
	k.Priority = 100
	l.Nodes[1].StartKeepalived(t, k)
	for _, n := range l.Nodes {
		n.Serve(t)
	}
	owners.Await(t, "n1")
	probe.Await(t, "n1")
	capture.AwaitOutput(t, "VRRPv3, Advertisement, vrid 51, prio 150")

	start := time.Now()
	first.Stop(t)
	owners.Await(t, "n2")
	probe.Await(t, "n2")
	if unowned := owners.UnownedTime(start); unowned == 0 || unowned > 5*time.Second {
		t.Errorf("the address had no owner for %v, want more than 0 and at most 5s", unowned)
	}
	if overlap := owners.OverlapTime(start); overlap != 0 {
		t.Errorf("the address had two owners for %v", overlap)
	}
	if n := owners.Moves(start); n != 1 {
		t.Errorf("the address moved %d times, want 1", n)
	}
	capture.AwaitOutput(t, "Request who-has 10.78.0.100")
	t.Logf("outage %v, no owner for %v", probe.LongestOutage(start), owners.UnownedTime(start))
	if replies := l.ProbeUncached(t, vip, 5); replies["n2"] != 5 {
		t.Errorf("replies without a neighbour cache = %v, want 5 from n2", replies)
	}
}

// Each fault must make the host unreachable, and leave its interface in the expected state.
func TestLinkFaults(t *testing.T) {
	l := New(t, 2)
	n := l.Nodes[0]
	n.Serve(t)
	probe := l.StartProbe(t, n.Addr)
	probe.Await(t, "n1")
	for _, f := range []struct {
		name           string
		inject, repair func(testing.TB)
		up, carrier    bool // state of the host's interface during the fault
	}{
		{"partition", n.Partition, n.Heal, true, true},
		{"unplug", n.Unplug, n.Plug, true, false},
		{"down", n.LinkDown, n.LinkUp, false, false},
	} {
		t.Run(f.name, func(t *testing.T) {
			f.inject(t)
			n.awaitFlags(t, f.up, f.carrier)
			if replies := l.ProbeUncached(t, n.Addr, 1); replies["n1"] != 0 {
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
		must(t, h.InNamespace(func() error {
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
	probe := l.StartProbe(t, n1.Addr)
	probe.Await(t, "n1")
	if !reachable() {
		t.Fatal("nodes cannot reach each other before IsolateNodes")
	}
	l.IsolateNodes(t)
	if reachable() {
		t.Error("isolated nodes can reach each other")
	}
	probe.Await(t, "n1")
	l.ReconnectNodes(t)
	if !reachable() {
		t.Error("nodes cannot reach each other after ReconnectNodes")
	}
}

// An IdleConn reports a close only after the server has reset that connection.
func TestIdleConnReportsClose(t *testing.T) {
	l := New(t, 1)
	server := l.Nodes[0].Serve(t)
	idle := l.DialIdle(t, l.Nodes[0].Addr)
	server.ResetConns([]netip.Addr{l.Nodes[0].Addr6})
	select {
	case <-idle.closed:
		t.Error("ResetConns for another address closed the connection")
	default:
	}
	server.ResetConns([]netip.Addr{l.Nodes[0].Addr})
	idle.AwaitClose(t)
}
