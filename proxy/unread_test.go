package proxy

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"holdfast/config"
)

// totalUnreadBytes is what the loops keep for clients that do not read, in sum.
func (env *world) totalUnreadBytes() (n int) {
	env.t.Helper()
	for _, l := range env.p.loops {
		env.onLoop(l, func(l *loop) { n += l.books().unread })
	}
	return n
}

// unreadBytesFor is what is kept for one client. What is kept for others may become less at
// any time, as their sockets take some of it.
func (env *world) unreadBytesFor(c *client) (n int) {
	env.t.Helper()
	for _, l := range env.p.loops {
		env.onLoop(l, func(l *loop) {
			for s := range l.allSessions() {
				if peerAddress(s.fd).String() == c.nc.LocalAddr().String() {
					n = s.out.size()
				}
			}
		})
	}
	return n
}

// readIdenticalReplies reads n replies that are all the same, and tells whether all came.
func (c *client) readIdenticalReplies(n int, frame string) bool {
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

// TestTotalUnreadOutputIsBounded in sum, whether strangers wait behind them or
// not; who is not cut for it loses nothing.
func TestTotalUnreadOutputIsBounded(t *testing.T) {
	for _, interleave := range []bool{false, true} {
		t.Run(fmt.Sprint("strangers between=", interleave), func(t *testing.T) {
			const maxBytes = 8704 << 10 // more than any one of them asks for
			env := newWorld(t, realRedis(t).Addr, func(cfg *config.Config) {
				cfg.Limits.ClientBuffer, cfg.Hold.MaxBytes = 512<<10, maxBytes
			})
			value := strings.Repeat("v", 60000) // small enough to be shared for ever
			quick := env.dial()
			quick.want(ok, "SET", "k", value)
			const numRequests, numClients = 120, 24
			var clients []*client
			for range numClients {
				closed := env.counters().Closed["slow"]
				c := env.dial()
				c.send(strings.Repeat(line("GET k"), numRequests))
				clients = append(clients, c)
				eventually(t, "its socket to be full", func() bool {
					if interleave {
						quick.want(pong, "PING")
					}
					return env.unreadBytesFor(c) > 0 || env.counters().Closed["slow"] > closed
				})
			}
			quick.want(pong, "PING")
			if n := env.totalUnreadBytes(); n > maxBytes {
				t.Errorf("%d bytes are kept", n)
			}
			closed := 0
			for _, c := range clients {
				if !c.readIdenticalReplies(numRequests, bulk(value)) {
					closed++
					continue
				}
				c.want(pong, "PING")
			}
			if got := env.counters().Closed["slow"]; got != uint64(closed) || closed == numClients {
				t.Errorf("%d of %d were cut, and %d counted", closed, numClients, got)
			}
		})
	}
}

// TestSlowClientsAreThrottledInsteadOfClosed: the pressure reaches Redis, where that
// keeps nobody else waiting, and in the end everybody has what he asked for.
func TestSlowClientsAreThrottledInsteadOfClosed(t *testing.T) {
	node := realRedis(t)
	env := newWorld(t, node.Addr, func(cfg *config.Config) {
		cfg.Limits.ClientBuffer, cfg.Hold.MaxBytes = 1<<20, 64<<10 // in sum it is what one may have
		cfg.Listeners[0].Mode = config.Dedicated
	})
	value := strings.Repeat("v", 5<<20)
	quick := env.dial()
	quick.want(ok, "SET", "k", value)
	const numRequests, numClients = 3, 20
	var slow []*client
	for range numClients {
		c := env.dial()
		c.send(strings.Repeat(line("GET k"), numRequests))
		slow = append(slow, c)
	}
	eventually(t, "all to be held back", func() bool { return env.throttled() == numClients })
	quick.want(pong, "PING")
	for _, c := range slow {
		if !c.readIdenticalReplies(numRequests, bulk(value)) {
			t.Fatalf("cut: %v", env.counters().Closed)
		}
	}
}

// TestClosingSlowClientUnthrottlesSharedUpstream: a shared connection is not read while nobody else waits
// behind a client that does not keep up, and is read again when holdfast closes that client.
func TestClosingSlowClientUnthrottlesSharedUpstream(t *testing.T) {
	onlyShared(t)
	node := realRedis(t)
	env := newWorld(t, node.Addr)
	env.do(node, "SETRANGE", "large", 8<<20, "x")
	env.dial().cmd("GET", "large")
	eventually(t, "the connection not to be read", func() (throttled bool) {
		env.forEachSharedUpstream(func(u *upstream) {
			if l := env.p.loops[0]; u.throttled && !slices.Contains(l.upstreams.readQueue, u) {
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
		env.forEachSharedUpstream(func(u *upstream) { idle = idle && u.shared.isIdle() })
		return idle
	})
}

// throttled is how many upstreams are not read, because their clients do not read.
func (env *world) throttled() (n int) {
	for _, l := range env.p.loops {
		env.onLoop(l, func(l *loop) {
			for _, slot := range l.slots {
				if slot.upstream != nil && slot.upstream.throttled {
					n++
				}
			}
		})
	}
	return n
}
