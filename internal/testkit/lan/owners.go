//go:build linux

package lan

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/vishvananda/netlink"
	"github.com/vishvananda/netns"
	"golang.org/x/sys/unix"
)

// Owners tracks which nodes have an address, using netlink notifications.
type Owners struct {
	addr netip.Addr

	mu      sync.Mutex
	events  []addrEvent
	changed chan struct{} // closed and replaced at each event
}

// addrEvent records that the address was added to or removed from a node.
type addrEvent struct {
	at    time.Time
	node  string
	added bool
}

// netlinkBufferSize is the receive buffer size of a subscription. It has room for thousands of
// notifications, because some tests cause that many and a busy machine may delay the reader.
const netlinkBufferSize = 16 << 20

// WatchOwners tracks an address on all nodes until the test ends.
func (l *LAN) WatchOwners(tb testing.TB, addr netip.Addr) *Owners {
	tb.Helper()
	o := &Owners{addr: addr, changed: make(chan struct{})}
	done := make(chan struct{})
	var wg sync.WaitGroup
	for _, h := range l.Nodes {
		updates := make(chan netlink.AddrUpdate)
		ns := netns.NsHandle(h.Namespace().Fd())
		// Do not use ListExisting: it also sends its request to all other subscribers.
		must(tb, netlink.AddrSubscribeWithOptions(updates, done, netlink.AddrSubscribeOptions{
			Namespace: &ns, ReceiveBufferSize: netlinkBufferSize, ReceiveBufferForceSize: true,
			ErrorCallback: func(err error) { o.reportError(tb, done, err) }}))
		wg.Add(1)
		go o.readUpdates(h.Name, updates, &wg)
		if h.hasAddr(tb, addr) {
			o.record(h.Name, true)
		}
	}
	tb.Cleanup(func() {
		close(done)
		wg.Wait()
		if tb.Failed() {
			tb.Logf("owners of %v:%v", addr, o.history())
		}
	})
	return o
}

// hasAddr reports whether the host currently has the address.
func (h *Host) hasAddr(tb testing.TB, addr netip.Addr) bool {
	tb.Helper()
	handle, err := netlink.NewHandleAt(netns.NsHandle(h.Namespace().Fd()), unix.NETLINK_ROUTE)
	must(tb, err)
	defer handle.Close()
	list, err := handle.AddrList(nil, netlink.FAMILY_ALL)
	must(tb, err)
	return slices.ContainsFunc(list, func(a netlink.Addr) bool {
		ip, _ := netip.AddrFromSlice(a.IP)
		return ip.Unmap() == addr
	})
}

// reportError fails the test on a subscription error, except for the error that closing the
// subscription causes.
func (o *Owners) reportError(tb testing.TB, done <-chan struct{}, err error) {
	select {
	case <-done:
	default:
		tb.Errorf("watching %v: %v", o.addr, err)
	}
}

// readUpdates records the address changes of one node until the subscription is closed.
func (o *Owners) readUpdates(node string, updates <-chan netlink.AddrUpdate, wg *sync.WaitGroup) {
	defer wg.Done()
	for u := range updates {
		ip, _ := netip.AddrFromSlice(u.LinkAddress.IP)
		if ip.Unmap() == o.addr {
			o.record(node, u.NewAddr)
		}
	}
}

func (o *Owners) record(node string, added bool) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if slices.Contains(o.currentLocked(), node) == added {
		return // only the address's lifetime was refreshed
	}
	o.events = append(o.events, addrEvent{time.Now(), node, added})
	close(o.changed)
	o.changed = make(chan struct{})
}

// currentLocked returns the sorted names of the nodes that have the address. o.mu must be locked.
func (o *Owners) currentLocked() (nodes []string) {
	for _, e := range o.events {
		if e.added {
			nodes = append(nodes, e.node)
		} else {
			nodes = slices.DeleteFunc(nodes, func(n string) bool { return n == e.node })
		}
	}
	slices.Sort(nodes)
	return nodes
}

// Current returns the sorted names of the nodes that have the address.
func (o *Owners) Current() []string {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.currentLocked()
}

// Await waits up to 30 s until exactly these nodes have the address.
func (o *Owners) Await(tb testing.TB, nodes ...string) {
	tb.Helper()
	deadline := time.After(30 * time.Second)
	for {
		o.mu.Lock()
		current, changed := o.currentLocked(), o.changed
		o.mu.Unlock()
		if slices.Equal(current, nodes) {
			return
		}
		select {
		case <-changed:
		case <-deadline:
			tb.Fatalf("owners of %v after 30 s = %v, want %v", o.addr, current, nodes)
		}
	}
}

// OverlapTime returns how long two or more nodes have had the address since the given time.
func (o *Owners) OverlapTime(since time.Time) time.Duration {
	return o.totalTime(since, func(owners int) bool { return owners > 1 })
}

// UnownedTime returns how long no node has had the address since the given time.
func (o *Owners) UnownedTime(since time.Time) time.Duration {
	return o.totalTime(since, func(owners int) bool { return owners == 0 })
}

// Moves returns how often a node has acquired the address since the given time.
func (o *Owners) Moves(since time.Time) (n int) {
	o.mu.Lock()
	defer o.mu.Unlock()
	for _, e := range o.events {
		if e.added && e.at.After(since) {
			n++
		}
	}
	return n
}

func (o *Owners) totalTime(since time.Time, include func(owners int) bool) (sum time.Duration) {
	o.mu.Lock()
	defer o.mu.Unlock()
	owners, from := 0, since
	advanceTo := func(at time.Time) {
		if at.After(from) {
			if include(owners) {
				sum += at.Sub(from)
			}
			from = at
		}
	}
	for _, e := range o.events {
		advanceTo(e.at)
		if e.added {
			owners++
		} else {
			owners--
		}
	}
	advanceTo(time.Now())
	return sum
}

// history formats all events for the log of a failed test.
func (o *Owners) history() string {
	o.mu.Lock()
	defer o.mu.Unlock()
	var b strings.Builder
	for _, e := range o.events {
		verb := "removed from"
		if e.added {
			verb = "added to"
		}
		fmt.Fprintf(&b, "\n  %s %s %s", e.at.Format("15:04:05.000"), verb, e.node)
	}
	return b.String()
}
