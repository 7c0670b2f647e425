//go:build linux

package lan

import (
	"context"
	"net"
	"net/netip"
	"testing"
	"time"
)

// Two keepalived hand an address over: everything that watches must see it.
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
		t.Errorf("nobody had the address for %v", unowned)
	}
	if overlap := owners.Two(start); overlap != 0 {
		t.Errorf("two had the address for %v", overlap)
	}
	if n := owners.Moves(start); n != 1 {
		t.Errorf("the address moved %d times", n)
	}
	capture.Await(t, "Request who-has 10.78.0.100")
	t.Logf("outage %v, nobody %v", probe.Outage(start), owners.None(start))
	if replies := l.Fresh(t, vip, 5); replies["n2"] != 5 {
		t.Errorf("fresh clients reached %v", replies)
	}
}

// Faults must be what they are called.
func TestLinkFaults(t *testing.T) {
	l := New(t, 2)
	n := l.Nodes[0]
	n.Serve(t)
	probe := l.Probe(t, n.Addr)
	probe.Await(t, "n1")
	for _, f := range []struct {
		name           string
		inject, repair func(testing.TB)
		up, carrier    bool // what the host itself sees meanwhile: the interface is up, it has a carrier
	}{
		{"partition", n.Partition, n.Heal, true, true},
		{"unplug", n.Unplug, n.Plug, true, false},
		{"down", n.Down, n.Up, false, false},
	} {
		t.Run(f.name, func(t *testing.T) {
			f.inject(t)
			n.awaitFlags(t, f.up, f.carrier)
			if replies := l.Fresh(t, n.Addr, 1); replies["n1"] != 0 {
				t.Errorf("reached through a broken link: %v", replies)
			}
			f.repair(t)
			probe.Await(t, "n1")
		})
	}
}

// awaitFlags waits until the host's interface is as said: a carrier that has gone is
// told to it by a thread of the kernel, which takes its time on a busy machine.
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
			t.Fatalf("for 10 s not up %v, carrier %v: %v", up, carrier, flags)
		}
	}
}

// Nodes that are split do not hear each other, and the client hears both.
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
		t.Fatal("the nodes do not reach each other")
	}
	l.Split(t)
	if reachable() {
		t.Error("split nodes reach each other")
	}
	probe.Await(t, "n1")
	l.Join(t)
	if !reachable() {
		t.Error("joined nodes do not reach each other")
	}
}

// A held connection ends when the server ends it, and not before.
func TestIdleConnReportsClose(t *testing.T) {
	l := New(t, 1)
	server := l.Nodes[0].Serve(t)
	idle := l.Hold(t, l.Nodes[0].Addr)
	server.End([]netip.Addr{l.Nodes[0].Addr6})
	select {
	case <-idle.closed:
		t.Error("the connection ended with those to another address")
	default:
	}
	server.End([]netip.Addr{l.Nodes[0].Addr})
	idle.Ended(t)
}
