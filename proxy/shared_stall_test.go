package proxy

import (
	"fmt"
	"testing"

	"holdfast/internal/testkit/redistest"
)

// awaitStalledUpstreams waits until exactly n shared upstreams are stalled.
func (env *testEnv) awaitStalledUpstreams(n int) {
	env.t.Helper()
	eventually(env.t, fmt.Sprint(n, " shared upstreams to be stalled"), func() bool {
		stalled := 0
		env.forEachSharedUpstream(func(u *upstream) {
			if u.isStalled(readClock()) {
				stalled++
			}
		})
		return stalled == n
	})
}

// TestNewCommandsAvoidStalledUpstreams checks that clients move to another shared upstream, however
// many are stalled, and return once the first has caught up.
func TestNewCommandsAvoidStalledUpstreams(t *testing.T) {
	skipUnlessShared(t)
	env, a, _ := newTwoNodeEnv(t)
	quick := env.dial()
	quick.doExpect(ok, "SET", "k", "v")
	gate := env.gateCommand(a, "GET", redistest.Raw("$4\r\nslow\r\n"))
	var waiting []*client
	for i := range 12 {
		c := env.dial()
		c.send(encodeCommand("GET k"))
		eventually(t, "the command to arrive", func() bool { return a.CountCommands("GET") == i+1 })
		waiting = append(waiting, c)
		env.awaitStalledUpstreams(i + 1)
		quick.doExpect(ok, "SET", "k", fmt.Sprint(i))
		env.dial().doExpect(pong, "PING")
	}
	env.checkSharedPools()
	gate.open()
	for _, c := range waiting {
		c.expect(bulk("slow"))
	}
	eventually(t, "all clients to return to the first upstream", func() bool {
		for _, c := range append(waiting, quick) {
			c.doExpect(pong, "PING")
		}
		busy := 0
		env.forEachSharedUpstream(func(u *upstream) {
			if len(u.shared.members) > 1 { // clients that sent a single PING stay where they were
				busy++
			}
		})
		return busy == 1
	})
}

// TestStalledReadsAreRerouted checks that reads stuck behind another client's command are resent on
// another upstream. Writes are not, because they must not run twice.
func TestStalledReadsAreRerouted(t *testing.T) {
	skipUnlessShared(t)
	env, a, _ := newTwoNodeEnv(t)
	clients := env.dialMany(20)
	for _, c := range clients {
		c.doExpect(pong, "PING")
	}
	writer, culprit := env.dial(), env.dial()
	writer.doExpect(pong, "PING")
	gate := env.gateCommand(a, "GET", redistest.Raw("$4\r\nslow\r\n"))
	culprit.send(encodePipeline("GET k", "ECHO mine"))
	env.awaitCommand(a, "GET")
	writer.send(encodePipeline("ECHO 1", "SET k v", "ECHO 2"))
	for i, c := range clients {
		c.send(encodePipeline(fmt.Sprint("ECHO ", i), "PING"))
	}
	newcomers := env.dialMany(5)
	for _, c := range newcomers {
		c.send(encodePipeline("CLIENT SETNAME new", "CLIENT SETINFO lib-name x", "PING"))
	}
	for _, c := range newcomers {
		c.expect(ok, ok, pong)
		c.doExpect(bulk("new"), "CLIENT", "GETNAME")
	}
	for i, c := range clients {
		c.expect(bulk(fmt.Sprint(i)), pong)
		c.doExpect(pong, "PING")
	}
	env.checkSharedPools()
	gate.open()
	culprit.expect(bulk("slow"), bulk("mine"))
	writer.expect(bulk("1"), ok, bulk("2"))
	if n := a.CountCommands("SET"); n != 1 {
		t.Errorf("SET was sent %d times, want 1", n)
	}
	for i, c := range clients {
		c.doExpect(bulk(fmt.Sprint(i)), "ECHO", fmt.Sprint(i)) // replies on the abandoned upstream are discarded
	}
}

// TestReadsContinueWhileWritesArePaused checks that CLIENT PAUSE WRITE does not block reads, as on
// direct connections, however many clients send writes or other replicated commands. The number of
// upstreams grows with the elapsed time, so the simulator checks it.
func TestReadsContinueWhileWritesArePaused(t *testing.T) {
	for _, cmd := range []string{"INCR n", "PFCOUNT h", "PUBLISH c m"} {
		t.Run(cmd, func(t *testing.T) {
			node := startRedis(t)
			env := newTestEnv(t, node.Addr)
			readers, writers := env.dialMany(5), env.dialMany(30)
			readers[0].doExpect(ok, "SET", "k", "v")
			if !env.proxy.masters[0].route([]byte(encodeCommand(cmd))).Pauses {
				t.Error("the command is not known to be paused, so it would not share upstreams with writes")
			}
			env.doOnNode(node, "CLIENT", "PAUSE", "60000", "WRITE")
			for _, c := range writers {
				c.send(encodeCommand(cmd))
				for _, r := range readers {
					r.doExpect(bulk("v"), "GET", "k")
				}
				eventually(t, "every upstream with outstanding replies to be stalled", func() bool {
					stalled := true
					env.forEachSharedUpstream(func(u *upstream) {
						stalled = stalled && (u.shared.replyOrder.empty() || u.isStalled(readClock()))
					})
					return stalled
				})
			}
			env.doOnNode(node, "CLIENT", "UNPAUSE")
			for _, c := range writers {
				c.expectPrefix(":")
			}
			if got := env.doOnNode(node, "GET", "n"); cmd == "INCR n" && got != "30" {
				t.Errorf("%v of 30 writes were applied", got)
			}
		})
	}
}

// A session may wait only for one of holdfast's own commands, which is not resent. Rerouting it does
// not show whether the node replies on other connections, so another session must follow.
func TestReadBehindAnInternalCommandIsRerouted(t *testing.T) {
	skipUnlessShared(t)
	disableStallRerouting(t)
	node := startRedis(t)
	env := newTestEnv(t, node.Addr)
	idle, writer, reader := env.dial(), env.dial(), env.dial()
	for _, c := range []*client{idle, writer, reader} {
		c.doExpect(ok, "SET", "k", "v")
	}
	awaitWaiting := func(n int) (u *upstream) {
		eventually(t, fmt.Sprint(n, " sessions to wait for replies"), func() bool {
			env.forEachSharedUpstream(func(other *upstream) {
				waiting := make(map[*session]bool)
				for _, s := range other.shared.activeSessions(other) {
					waiting[s] = true
				}
				if len(waiting) == n {
					u = other
				}
			})
			return u != nil
		})
		return u
	}
	env.doOnNode(node, "CLIENT", "PAUSE", "60000", "WRITE")
	writer.sendCommand("INCR", "n")
	u := awaitWaiting(1)
	env.runOnLoop(env.proxy.loops[0], func(l *loop) {
		s := u.shared.members[0] // the idle client joined first
		l.enqueueInternal(s, cmdOrderCheck)
		l.flush(s)
	})
	awaitWaiting(2)
	reader.sendCommand("GET", "k")
	awaitWaiting(3)
	env.runOnLoop(env.proxy.loops[0], func(l *loop) {
		longAgo := l.now.Add(-2 * stallThreshold)
		u.lastProgressAt, u.backend.lastReplyAt = longAgo, longAgo
		l.nextTickAt = l.now
	})
	reader.expect(bulk("v"))
	env.doOnNode(node, "CLIENT", "UNPAUSE")
	writer.expectPrefix(":1")
	idle.doExpect(pong, "PING")
}

// A query does not wait behind another client's slow command on a shared upstream.
func TestStalledQueriesAreRerouted(t *testing.T) {
	skipUnlessShared(t)
	env, a, _ := newTwoNodeEnv(t)
	c, culprit := env.dial(), env.dial()
	c.doExpect(pong, "PING")
	gate := env.gateCommand(a, "GET", redistest.Raw(bulk("slow")))
	culprit.sendCommand("GET", "k")
	env.awaitCommand(a, "GET")
	c.doExpectPrefix("*3\r\n"+bulk("master"), "ROLE")
	gate.open()
	culprit.expect(bulk("slow"))
}

// While writes are paused, a pool offers stalled upstreams too. A client that returned to the one that
// it is leaving would get two replies to its command.
func TestReroutedClientDoesNotReturnAtOnce(t *testing.T) {
	skipUnlessShared(t)
	disableStallRerouting(t) // so the pool keeps offering the upstream
	env, a, _ := newTwoNodeEnv(t)
	c := env.dial()
	c.doExpect(pong, "PING")
	gate := env.gateCommand(a, "GET", redistest.Raw(bulk("slow")))
	stalled := env.dialStalledClient(a, "GET")
	c.sendCommand("ECHO", "first")
	eventually(t, "ECHO to be sent", func() bool { return env.counters().Accepted == 3 && !env.hasUnsentCommands() })
	env.forEachSharedUpstream(func(u *upstream) {
		if !u.shared.replyOrder.empty() {
			env.proxy.loops[0].rerouteStalled(u)
		}
	})
	gate.open()
	stalled.expect(bulk("slow"))
	c.expect(bulk("first"))
	c.doExpect(bulk("second"), "ECHO", "second")
}
