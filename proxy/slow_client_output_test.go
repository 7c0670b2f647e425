package proxy

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"holdfast/config"
	"holdfast/internal/testkit/suite"
	"holdfast/proxy/internal/sys"
)

// totalOutputBytes returns the output that all loops buffer for clients that do not read.
func (env *testEnv) totalOutputBytes() (n int) {
	env.t.Helper()
	for _, l := range env.proxy.loops {
		env.runOnLoop(l, func(l *loop) { n += l.accounting().outputBytes })
	}
	return n
}

// outputBytesFor returns the output buffered for c. Unlike the total, it does not shrink when other
// clients' sockets accept more data.
func (env *testEnv) outputBytesFor(c *client) (n int) {
	env.t.Helper()
	for _, l := range env.proxy.loops {
		env.runOnLoop(l, func(l *loop) {
			for s := range l.allSessions() {
				if sys.PeerAddress(s.fd).String() == c.nc.LocalAddr().String() {
					n = s.out.size()
				}
			}
		})
	}
	return n
}

// readIdenticalReplies reads n replies that must equal frame, and reports whether all of them
// arrived.
func (c *client) readIdenticalReplies(n int, frame string) bool {
	c.t.Helper()
	for i := range n {
		got, err := c.tryRead()
		if err != nil {
			return false
		}
		if got != frame {
			c.t.Fatalf("reply %d is wrong: %q", i, truncateForLog(got))
		}
	}
	return true
}

// TestTotalUnreadOutputIsBounded checks the limit on all unread output, with and without other
// clients waiting behind the slow ones. Clients that are not closed lose no replies.
func TestTotalUnreadOutputIsBounded(t *testing.T) {
	suite.Slow(t)
	for _, interleave := range []bool{false, true} {
		t.Run(fmt.Sprint("interleave=", interleave), func(t *testing.T) {
			const maxBytes = 8704 << 10 // more than any single client requests
			env := newTestEnv(t, startRedis(t).Addr, func(cfg *config.Config) {
				cfg.Limits.ClientBuffer, cfg.Hold.MaxBytes = 512<<10, maxBytes
			})
			value := strings.Repeat("v", 60000) // small enough never to pin the client
			quick := env.dial()
			quick.doExpect(ok, "SET", "k", value)
			const numRequests, numClients = 120, 24
			var clients []*client
			for range numClients {
				closed := env.counters().Closed["slow"]
				c := env.dial()
				c.send(strings.Repeat(encodeCommand("GET k"), numRequests))
				clients = append(clients, c)
				eventually(t, "the slow client's socket to fill", func() bool {
					if interleave {
						quick.doExpect(pong, "PING")
					}
					return env.outputBytesFor(c) > 0 || env.counters().Closed["slow"] > closed
				})
			}
			quick.doExpect(pong, "PING")
			if n := env.totalOutputBytes(); n > maxBytes {
				t.Errorf("%d bytes are buffered, more than hold.max_bytes", n)
			}
			closed := 0
			for _, c := range clients {
				if !c.readIdenticalReplies(numRequests, bulk(value)) {
					closed++
					continue
				}
				c.doExpect(pong, "PING")
			}
			if got := env.counters().Closed["slow"]; got != uint64(closed) || closed == numClients {
				t.Errorf("%d of %d clients were closed and %d counted; want equal counts and some survivors", closed, numClients, got)
			}
		})
	}
}

// TestSlowClientsAreThrottledInsteadOfClosed checks that back pressure reaches Redis where that
// delays no other client, and that every client eventually gets its replies.
func TestSlowClientsAreThrottledInsteadOfClosed(t *testing.T) {
	suite.Slow(t)
	node := startRedis(t)
	env := newTestEnv(t, node.Addr, func(cfg *config.Config) {
		cfg.Limits.ClientBuffer, cfg.Hold.MaxBytes = 1<<20, 64<<10 // the total limit is then that of one client
		cfg.Listeners[0].Mode = config.Dedicated
	})
	value := strings.Repeat("v", 5<<20)
	quick := env.dial()
	quick.doExpect(ok, "SET", "k", value)
	const numRequests, numClients = 3, 20
	var slow []*client
	for range numClients {
		c := env.dial()
		c.send(strings.Repeat(encodeCommand("GET k"), numRequests))
		slow = append(slow, c)
	}
	eventually(t, "all upstreams to be throttled", func() bool { return env.numThrottled() == numClients })
	quick.doExpect(pong, "PING")
	for _, c := range slow {
		if !c.readIdenticalReplies(numRequests, bulk(value)) {
			t.Fatalf("a slow client was closed: %v", env.counters().Closed)
		}
	}
}

// TestClosingSlowClientUnthrottlesSharedUpstream checks that a shared upstream that is throttled
// for its only waiting client is read again when holdfast closes that client.
func TestClosingSlowClientUnthrottlesSharedUpstream(t *testing.T) {
	skipUnlessShared(t)
	node := startRedis(t)
	env := newTestEnv(t, node.Addr)
	env.doOnNode(node, "SETRANGE", "large", 8<<20, "x")
	env.dial().sendCommand("GET", "large")
	eventually(t, "the upstream to be throttled", func() (throttled bool) {
		env.forEachSharedUpstream(func(u *upstream) {
			if l := env.proxy.loops[0]; u.throttled && !slices.Contains(l.readQueue, u) {
				throttled = true
				if l.closeSession(u.shared.slowClient, closeKilled); !slices.Contains(l.readQueue, u) {
					t.Error("the upstream is not read after its slow client was closed")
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

// numThrottled returns how many upstreams are not being read because of back pressure.
func (env *testEnv) numThrottled() (n int) {
	for _, l := range env.proxy.loops {
		env.runOnLoop(l, func(l *loop) {
			for _, slot := range l.slots {
				if slot.upstream != nil && slot.upstream.throttled {
					n++
				}
			}
		})
	}
	return n
}
