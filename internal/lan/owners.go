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

// Owners watches which nodes have an address, by what their kernels tell.
type Owners struct {
	addr netip.Addr

	mu      sync.Mutex
	events  []addrEvent
	changed chan struct{} // closed at the next move
}

// addrEvent is one node that got the address or lost it.
type addrEvent struct {
	at    time.Time
	node  string
	added bool
}

// netlinkBufferSize is the kernel's room for what it tells and was not read yet: for
// thousands of changes, for there are tests that make them and a busy machine may
// let nobody read meanwhile.
const netlinkBufferSize = 16 << 20

// Watch begins to watch an address on all nodes, until the test's end.
func (l *LAN) Watch(tb testing.TB, addr netip.Addr) *Owners {
	tb.Helper()
	o := &Owners{addr: addr, changed: make(chan struct{})}
	done := make(chan struct{})
	var wg sync.WaitGroup
	for _, h := range l.Nodes {
		updates := make(chan netlink.AddrUpdate)
		ns := netns.NsHandle(h.Namespace().Fd())
		// Not with ListExisting: that sends its question to all other subscribers, too.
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

// hasAddr reports whether the address is on the host now.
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

// reportError is told about errors of a subscription, of which the last is its end.
func (o *Owners) reportError(tb testing.TB, done <-chan struct{}, err error) {
	select {
	case <-done:
	default:
		tb.Errorf("watching %v: %v", o.addr, err)
	}
}

// readUpdates notes what one node's kernel tells. It ends with the subscription.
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
		return // a lease that was refreshed
	}
	o.events = append(o.events, addrEvent{time.Now(), node, added})
	close(o.changed)
	o.changed = make(chan struct{})
}

// currentLocked are the nodes that have the address now, in order; o.mu is held.
func (o *Owners) currentLocked() (nodes []string) {
	for _, m := range o.events {
		if m.added {
			nodes = append(nodes, m.node)
		} else {
			nodes = slices.DeleteFunc(nodes, func(n string) bool { return n == m.node })
		}
	}
	slices.Sort(nodes)
	return nodes
}

// Now are the names of the nodes that have the address.
func (o *Owners) Now() []string {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.currentLocked()
}

// Await waits, for 30 s at most, until exactly these nodes have the address.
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
			tb.Fatalf("%v is on %v, and for 30 s not on %v", o.addr, current, nodes)
		}
	}
}

// Two is for how long two or more nodes had the address since then.
func (o *Owners) Two(since time.Time) time.Duration {
	return o.totalTime(since, func(owners int) bool { return owners > 1 })
}

// None is for how long no node had the address since then.
func (o *Owners) None(since time.Time) time.Duration {
	return o.totalTime(since, func(owners int) bool { return owners == 0 })
}

// Moves is how often the address came to a node since then.
func (o *Owners) Moves(since time.Time) (n int) {
	o.mu.Lock()
	defer o.mu.Unlock()
	for _, m := range o.events {
		if m.added && m.at.After(since) {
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
	for _, m := range o.events {
		advanceTo(m.at)
		if m.added {
			owners++
		} else {
			owners--
		}
	}
	advanceTo(time.Now())
	return sum
}

// history is every move, for the log of a failed test.
func (o *Owners) history() string {
	o.mu.Lock()
	defer o.mu.Unlock()
	var b strings.Builder
	for _, m := range o.events {
		verb := "lost by"
		if m.added {
			verb = "came to"
		}
		fmt.Fprintf(&b, "\n  %s %s %s", m.at.Format("15:04:05.000"), verb, m.node)
	}
	return b.String()
}
