package proxy

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"holdfast/config"
)

// unread is what the loops keep for clients that do not read, in sum.
func (w *world) unread() (n int) {
	w.t.Helper()
	for _, l := range w.p.loops {
		w.onLoop(l, func(l *loop) { n += l.books().unread })
	}
	return n
}

// unreadOf is what is kept for one client. What is kept for others may become less at
// any time, as their sockets take some of it.
func (w *world) unreadOf(c *client) (n int) {
	w.t.Helper()
	for _, l := range w.p.loops {
		w.onLoop(l, func(l *loop) {
			for s := range l.allSessions() {
				if peerAddress(s.fd).String() == c.nc.LocalAddr().String() {
					n = s.out.size()
				}
			}
		})
	}
	return n
}

// readAll reads n replies that are all the same, and tells whether all came.
func (c *client) readAll(n int, frame string) bool {
	c.t.Helper()
	for i := range n {
		got, err := c.next()
		if err != nil {
			return false
		}
		if got != frame {
			c.t.Fatalf("reply %d: %q", i, cropped(got))
		}
	}
	return true
}

// TestWhatManyDoNotReadIsBounded in sum, whether strangers wait behind them or
// not; who is not cut for it loses nothing.
func TestWhatManyDoNotReadIsBounded(t *testing.T) {
	for _, between := range []bool{false, true} {
		t.Run(fmt.Sprint("strangers between=", between), func(t *testing.T) {
			const bound = 8704 << 10 // more than any one of them asks for
			w := newWorld(t, realRedis(t).Addr, func(cfg *config.Config) {
				cfg.Limits.ClientBuffer, cfg.Hold.MaxBytes = 512<<10, bound
			})
			value := strings.Repeat("v", 60000) // small enough to be shared for ever
			quick := w.dial()
			quick.want(ok, "SET", "k", value)
			const asked, many = 120, 24
			var all []*client
			for range many {
				cut := w.counters().Closed["slow"]
				c := w.dial()
				c.send(strings.Repeat(line("GET k"), asked))
				all = append(all, c)
				eventually(t, "its socket to be full", func() bool {
					if between {
						quick.want(pong, "PING")
					}
					return w.unreadOf(c) > 0 || w.counters().Closed["slow"] > cut
				})
			}
			quick.want(pong, "PING")
			if n := w.unread(); n > bound {
				t.Errorf("%d bytes are kept", n)
			}
			cut := 0
			for _, c := range all {
				if !c.readAll(asked, bulk(value)) {
					cut++
					continue
				}
				c.want(pong, "PING")
			}
			if got := w.counters().Closed["slow"]; got != uint64(cut) || cut == many {
				t.Errorf("%d of %d were cut, and %d counted", cut, many, got)
			}
		})
	}
}

// TestNobodyIsReadForBeforeSomebodyIsCut: the pressure reaches Redis, where that
// keeps nobody else waiting, and in the end everybody has what he asked for.
func TestNobodyIsReadForBeforeSomebodyIsCut(t *testing.T) {
	node := realRedis(t)
	w := newWorld(t, node.Addr, func(cfg *config.Config) {
		cfg.Limits.ClientBuffer, cfg.Hold.MaxBytes = 1<<20, 64<<10 // in sum it is what one may have
		cfg.Listeners[0].Mode = config.Dedicated
	})
	value := strings.Repeat("v", 5<<20)
	quick := w.dial()
	quick.want(ok, "SET", "k", value)
	const asked, many = 3, 20
	var slow []*client
	for range many {
		c := w.dial()
		c.send(strings.Repeat(line("GET k"), asked))
		slow = append(slow, c)
	}
	eventually(t, "all to be held back", func() bool { return w.throttled() == many })
	quick.want(pong, "PING")
	for _, c := range slow {
		if !c.readAll(asked, bulk(value)) {
			t.Fatalf("cut: %v", w.counters().Closed)
		}
	}
}

// TestClosedWhileTheMasterWaitedForIt: a shared connection is not read while nobody else waits
// behind a client that does not keep up, and is read again when holdfast closes that client.
func TestClosedWhileTheMasterWaitedForIt(t *testing.T) {
	onlyShared(t)
	node := realRedis(t)
	w := newWorld(t, node.Addr)
	w.do(node, "SETRANGE", "large", 8<<20, "x")
	w.dial().cmd("GET", "large")
	eventually(t, "the connection not to be read", func() (throttled bool) {
		w.upstreamsOf(func(u *upstream) {
			if l := w.p.loops[0]; u.throttled && !slices.Contains(l.upstreams.readQueue, u) {
				throttled = true
				if l.closeSession(u.shared.slowClient, closeKilled); !slices.Contains(l.upstreams.readQueue, u) {
					t.Error("it waits for nobody")
				}
			}
		})
		return throttled
	})
	eventually(t, "the reply to be discarded", func() bool {
		idle := true
		w.upstreamsOf(func(u *upstream) { idle = idle && u.shared.isIdle() })
		return idle
	})
}

// throttled is how many upstreams are not read, because their clients do not read.
func (w *world) throttled() (n int) {
	for _, l := range w.p.loops {
		w.onLoop(l, func(l *loop) {
			for _, slot := range l.slots {
				if slot.upstream != nil && slot.upstream.throttled {
					n++
				}
			}
		})
	}
	return n
}
