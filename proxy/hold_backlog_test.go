package proxy

import (
	"io"
	"strings"
	"testing"
	"time"

	"holdfast/config"
)

// sendAndClose writes as much of raw as the sockets accept and closes the connection, like a client
// that has timed out.
func (c *client) sendAndClose(raw string) {
	for len(raw) > 0 {
		c.nc.SetWriteDeadline(time.Now().Add(time.Second))
		n, err := io.WriteString(c.nc, raw[:min(len(raw), 64<<10)])
		if raw = raw[n:]; err != nil {
			break
		}
	}
	c.close()
}

// Held commands are dropped when their client closes, even if it sent more than the socket buffers
// can take.
func TestHeldCommandsOfClosedClientAreDropped(t *testing.T) {
	inputs := []string{
		encodeCommand("SET k " + strings.Repeat("x", 400<<10)),
		strings.Repeat(encodeCommand("INCR k"), 40000),
		encodeCommand("MULTI") + strings.Repeat(encodeCommand("INCR k"), 40000) + encodeCommand("EXEC"),
		encodeCommand("SET k old") + encodeCommand("SET large "+strings.Repeat("x", 12<<20)), // above hold.max_bytes
	}
	for _, m := range []config.Mode{config.Shared, config.Dedicated, config.Tunnel} {
		t.Run(string(m), func(t *testing.T) {
			if m == config.Tunnel && tlsEverywhere {
				t.Skip("a tunnel does not terminate TLS")
			}
			node := startRedis(t)
			env := newTestEnv(t, node.Addr, withLongFence, func(cfg *config.Config) { cfg.Listeners[0].Mode, cfg.Hold.MaxBytes = m, 4<<20 })
			var clients []*client
			for range inputs {
				clients = append(clients, env.dial())
				clients[len(clients)-1].doExpect(pong, "PING")
			}
			env.fenceMaster()
			env.waitForViewApplied()
			for i, input := range inputs {
				clients[i].sendAndClose(input)
				env.dial().sendAndClose(input)
			}
			if m != config.Tunnel { // tunnel connections stay open until it is known whether the master changes
				eventually(t, "the clients to be closed", func() bool { return env.proxy.Stats().Clients == 0 })
			} else {
				eventually(t, "the proxy to detect the closed clients", func() bool { return env.allPeersClosed() })
			}
			env.abortFailover()
			eventually(t, "the clients to be closed", func() bool { return env.proxy.Stats().Clients == 0 })
			if n := env.doOnNode(node, "DBSIZE"); n != int64(0) {
				t.Errorf("DBSIZE = %v, want 0", n)
			}
		})
	}
}

// allPeersClosed reports whether the proxy has detected that every client closed its connection.
func (env *testEnv) allPeersClosed() bool {
	all := true
	env.runOnLoop(env.proxy.loops[0], func(l *loop) {
		for s := range l.allSessions() {
			all = all && s.in.peerClosed
		}
	})
	return all
}

// The client closes while its first command is at a frozen master. Its second, held command must
// not be executed.
func TestHeldCommandAfterUnansweredOneIsDropped(t *testing.T) {
	one, two := startRedis(t), startRedis(t)
	env := newTestEnv(t, one.Addr, withLongFence)
	c := env.dial()
	c.doExpect(ok, "SET", "a", "0")
	must(t, one.Freeze())
	c.sendCommand("SET", "a", "1")
	eventually(t, "the command to be sent", func() bool { return env.counters().Accepted == 2 && env.allSent() })
	env.fenceMaster()
	env.waitForViewApplied()
	c.sendAndClose(encodeCommand("SET k old"))
	eventually(t, "the close to be noticed", env.allPeersClosed)
	env.switchMaster(two.Addr)
	eventually(t, "the client to be closed", func() bool { return env.proxy.Stats().Clients == 0 })
	env.dial().doExpect("$-1\r\n", "GET", "k")
}

// Commands in the backlog run in order, and the backlog is freed afterwards.
func TestBacklogRunsInOrder(t *testing.T) {
	env := newTestEnv(t, startRedis(t).Addr, withLongFence)
	c := env.dial()
	c.doExpect(pong, "PING")
	env.fenceMaster()
	env.waitForViewApplied()
	const n = 20000
	large := strings.Repeat("x", 8<<20)
	c.send(strings.Repeat(encodeCommand("INCR k"), n) + encodeCommand("SET large "+large)) // more than the socket buffers can take
	env.abortFailover()
	c.sendCommand("STRLEN", "large")
	for i := range n {
		c.expect(integer(i + 1))
	}
	c.expect(ok, integer(len(large)))
	env.runOnLoop(env.proxy.loops[0], func(l *loop) {
		if l.heldBytes != 0 {
			t.Errorf("%d bytes still count as held", l.heldBytes)
		}
	})
}

// When hold.max_bytes is exceeded, only the client with the largest backlog is refused.
func TestBacklogOverLimitIsRefused(t *testing.T) {
	env := newTestEnv(t, startRedis(t).Addr, withLongFence, func(cfg *config.Config) { cfg.Hold.MaxBytes = 1 << 20 })
	small, large := env.dial(), env.dial()
	small.doExpect(pong, "PING")
	env.fenceMaster()
	env.waitForViewApplied()
	small.sendCommand("SET", "small", strings.Repeat("x", 100<<10))
	large.sendCommand("SET", "large", strings.Repeat("x", 8<<20))
	if got := large.expectPrefix("-MASTERDOWN "); !strings.Contains(got, "hold.max_bytes") {
		t.Errorf("error %q does not name the limit", got)
	}
	env.abortFailover()
	small.expect(ok)
	large.doExpect(integer(1), "DBSIZE")
}

// waitStart returns when the only client began to wait, or the zero time.
func (env *testEnv) waitStart() (since time.Time) {
	env.forEachSession(func(s *session) {
		if since = (time.Time{}); s.isHolding() {
			since = s.wait.since.Time()
		}
	})
	return since
}

func (env *testEnv) forEachSession(f func(*session)) {
	for _, l := range env.proxy.loops {
		env.runOnLoop(l, func(l *loop) {
			for s := range l.allSessions() {
				f(s)
			}
		})
	}
}

// A reload during a hold must not start the wait of an idle client. Its next command would expire
// early.
func TestIdleClientDoesNotWaitAfterReload(t *testing.T) {
	skipIfTLS(t)
	for _, mode := range []config.Mode{config.Shared, config.Dedicated} {
		t.Run(string(mode), func(t *testing.T) {
			env := newTestEnv(t, startRedis(t).Addr, withLongFence, func(cfg *config.Config) {
				cfg.Listeners[0].Mode, cfg.Hold.MaxWait = mode, config.Duration(time.Hour)
			})
			c := env.dial()
			defer c.close()
			c.doExpect(ok, "SET", "k", "v")
			var next *testEnv
			env.reloadWithHook(func(successor *testEnv, _ Client) {
				next = successor
				next.fenceMaster()
			})
			eventually(t, "the client to be restored and read", func() (read bool) {
				next.forEachSession(func(s *session) { read = s.in.socketDrained })
				return read
			})
			if !next.waitStart().IsZero() {
				t.Error("the client waits without a command")
			}
			c.sendCommand("GET", "k")
			eventually(t, "the command to wait", func() bool { return !next.waitStart().IsZero() })
			next.abortFailover()
			c.expect(bulk("v"))
		})
	}
}

// The wait of a held command continues when its client leaves the connection to the old master.
// Otherwise it could take twice hold.max_wait.
func TestWaitContinuesAfterLeavingOldMaster(t *testing.T) {
	one, two := startRedis(t), startRedis(t)
	env := newTestEnv(t, one.Addr, withLongFence, func(cfg *config.Config) {
		cfg.Listeners[0].Mode, cfg.Hold.MaxWait = config.Dedicated, config.Duration(time.Hour)
	})
	c := env.dial()
	c.doExpect(ok, "SET", "k", "1")
	env.fenceMaster()
	env.waitForViewApplied()
	c.sendCommand("INCR", "k")
	eventually(t, "the command to wait", func() bool { return !env.waitStart().IsZero() })
	want := env.waitStart()
	env.forEachSession(func(s *session) { s.wait.retry.until = readClock().Add(time.Hour) }) // as if dials failed
	env.switchMaster(two.Addr)
	env.waitForViewApplied()
	if got := env.waitStart(); !got.Equal(want) {
		t.Errorf("the wait began at %v, want %v", got, want)
	}
	env.forEachSession(func(s *session) { s.wait.retry.until = 0 })
	c.expect(integer(1))
}

// The rest of a refused large command is not a command that waits. If it started the wait timer,
// the next command would expire early.
func TestRestOfRefusedCommandDoesNotWait(t *testing.T) {
	env := newTestEnv(t, startRedis(t).Addr, withLongFence, func(cfg *config.Config) {
		cfg.Hold.MaxWait, cfg.Hold.MaxBytes = config.Duration(time.Hour), 2*maxBufferedCommand
	})
	c := env.dial()
	c.doExpect(ok, "SET", "k", "v")
	env.fenceMaster()
	env.waitForViewApplied()
	awaitInput := func(what string, cond func(*clientInput) bool) {
		eventually(t, what, func() (met bool) {
			env.forEachSession(func(s *session) { met = cond(&s.in) })
			return met
		})
	}
	set := encodeCommand("SET k " + strings.Repeat("x", 3*maxBufferedCommand))
	sent := 2*maxBufferedCommand + 1
	c.send(set[:sent])
	c.expectPrefix("-MASTERDOWN ")
	awaitInput("the refusal to end", func(in *clientInput) bool { return !in.abort.active() })
	c.send(set[sent:])
	awaitInput("the rest to be discarded", func(in *clientInput) bool { return in.partial != partialDiscarded && !in.mayHaveMore })
	if !env.waitStart().IsZero() {
		t.Error("the client waits without a command")
	}
	c.sendCommand("GET", "k")
	env.abortFailover()
	c.expect(bulk("v"))
}

// A client that was handed over with a command in flight has nothing to wait for once it has the
// reply. If the wait timer started, its next command would expire early.
func TestReplyAfterReloadStartsNoWait(t *testing.T) {
	skipIfTLS(t)
	node := startRedis(t)
	env := newTestEnv(t, node.Addr, withLongFence, func(cfg *config.Config) {
		cfg.Listeners[0].Mode, cfg.Hold.MaxWait = config.Dedicated, config.Duration(time.Hour)
	})
	c := env.dial()
	defer c.close()
	c.doExpect(ok, "CLIENT", "SETNAME", "waiter")
	c.sendCommand("WAIT", "1", "0")
	env.waitForBlockedClients(node, 1)
	var next *testEnv
	env.reloadWithHook(func(successor *testEnv, _ Client) {
		next = successor
		next.fenceMaster()
	})
	eventually(t, "the client to be restored and read", func() (read bool) {
		next.forEachSession(func(s *session) { read = s.in.socketDrained })
		return read
	})
	id := strings.TrimPrefix(strings.Fields(env.clientListLine(node, "waiter"))[0], "id=")
	env.doOnNode(node, "CLIENT", "UNBLOCK", id)
	c.expect(integer(0))
	next.syncLoops()
	next.syncLoops() // a read that the reply scheduled runs in the following round
	if !next.waitStart().IsZero() {
		t.Error("the client waits without a command")
	}
	next.abortFailover()
}
