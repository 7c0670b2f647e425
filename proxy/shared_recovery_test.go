package proxy

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"holdfast/config"
	"holdfast/internal/testkit/redistest"
	"holdfast/proxy/command"
	"holdfast/proxy/internal/inflight"
	"holdfast/sentinel"
)

// dialManyAndSend connects n clients and has client i send requestsFor(i).
func (env *testEnv) dialManyAndSend(n int, requestsFor func(i int) string) (clients []*client) {
	env.t.Helper()
	clients = env.dialMany(n)
	for i, c := range clients {
		c.send(requestsFor(i))
	}
	return clients
}

// dialMany connects n clients and waits for the first loop to finish its current round.
func (env *testEnv) dialMany(n int) (clients []*client) {
	env.t.Helper()
	for range n {
		clients = append(clients, env.dial())
	}
	env.runOnLoop(env.proxy.loops[0], func(*loop) {})
	return clients
}

// TestSharedClientsAreRecoveredIndependently changes the master while many clients have commands in
// flight. Each client must get its own replies in order: reads are resent and writes are uncertain.
func TestSharedClientsAreRecoveredIndependently(t *testing.T) {
	skipUnlessShared(t)
	disableStallRerouting(t)
	for _, outcome := range []string{"moved", "disconnected"} {
		t.Run(outcome, func(t *testing.T) {
			env, a, b := newTwoNodeEnv(t)
			for _, n := range []*redistest.ScriptedNode{a, b} {
				n.Handle("GET", func(c *redistest.Conn, args []string) { c.WriteBulkString("value of " + args[1]) })
			}
			env.ignoreSilence()
			env.gateCommand(a, "GET", redistest.OK)
			first := env.dial()
			first.send(encodeCommand("GET first"))
			env.awaitCommand(a, "GET")
			requestsFor := func(i int) string {
				return [...]string{
					encodePipeline(fmt.Sprint("GET r", i)),
					encodePipeline(fmt.Sprint("INCR w", i)),
					encodePipeline(fmt.Sprint("GET r", i), fmt.Sprint("INCR w", i), fmt.Sprint("GET s", i)),
					encodePipeline(fmt.Sprint("INCR w", i), fmt.Sprint("ECHO e", i), fmt.Sprint("INCR v", i), fmt.Sprint("GET s", i)),
				}[i%4]
			}
			clients := env.dialManyAndSend(24, requestsFor)
			eventually(t, "all commands to be in flight", func() bool { return env.counters().Accepted >= 1+6*(1+1+3+4) && !env.hasUnsentCommands() })
			if outcome == "disconnected" {
				a.Handle("GET", redistest.Disconnect)
				a.CloseConns()
			}
			env.switchMaster(b.Addr())
			first.expect(bulk("value of first"))
			expectValue := func(c *client, name string, i int) { t.Helper(); c.expect(bulk(fmt.Sprintf("value of %s%d", name, i))) }
			for i, c := range clients {
				switch i % 4 {
				case 0:
					expectValue(c, "r", i)
				case 1:
					c.expectPrefix("-UNCERTAIN ")
				case 2:
					expectValue(c, "r", i)
					c.expectPrefix("-UNCERTAIN ")
					expectValue(c, "s", i)
				case 3:
					c.expectPrefix("-UNCERTAIN ")
					c.expect(bulk(fmt.Sprint("e", i)))
					c.expectPrefix("-UNCERTAIN ")
					expectValue(c, "s", i)
				}
				c.doExpect(bulk("still here"), "ECHO", "still here")
			}
			for _, got := range receivedCommands(b) {
				if strings.HasPrefix(got, "INCR") {
					t.Errorf("the new master received %q", got)
				}
			}
		})
	}
}

// hasUnsentCommands reports whether any accepted command has not been written to a node yet.
func (env *testEnv) hasUnsentCommands() (found bool) {
	for _, l := range env.proxy.loops {
		env.runOnLoop(l, func(l *loop) {
			for _, slot := range l.slots {
				found = found || slot.session != nil && slot.session.pending != nil && len(slot.session.pending.Unsent()) > 0
			}
		})
	}
	return found
}

// TestSharedClientsResumeAfterFence checks that the old master answers commands in flight while
// later commands are held. Held commands go to the same master after an abort, and to the new one
// after a promotion. None is sent twice.
func TestSharedClientsResumeAfterFence(t *testing.T) {
	for _, outcome := range []string{"aborted", "promoted"} {
		t.Run(outcome, func(t *testing.T) {
			env, a, b := newTwoNodeEnv(t, withLongFence)
			gate := env.gateCommand(a, "GET", redistest.Raw("$4\r\nslow\r\n"))
			first := env.dial()
			first.send(encodeCommand("GET first"))
			env.awaitCommand(a, "GET")
			before := env.dialManyAndSend(10, func(i int) string {
				return encodePipeline(fmt.Sprintf("SET b%d %d", i, i), fmt.Sprintf("SET c%d %d", i, i))
			})
			eventually(t, "all commands to be in flight", func() bool { return env.counters().Accepted >= 21 && !env.hasUnsentCommands() })
			env.fenceMaster()
			for i, c := range before {
				c.send(encodePipeline(fmt.Sprintf("SET d%d %d", i, i)))
			}
			later := env.dialManyAndSend(10, func(i int) string { return encodePipeline(fmt.Sprintf("SET e%d %d", i, i)) })
			eventually(t, "the later clients to be held", func() bool { return env.proxy.Stats().Masters[0].Waiting >= 10 })
			gate.open()
			first.expect(bulk("slow"))
			for _, c := range before {
				c.expect(ok, ok)
			}
			for _, got := range receivedCommands(a) {
				if strings.HasPrefix(got, "SET d") || strings.HasPrefix(got, "SET e") {
					t.Errorf("while fenced the old master received %q", got)
				}
			}
			to := a
			if outcome == "promoted" {
				to = b
				env.switchMaster(b.Addr())
			} else {
				env.abortFailover()
			}
			for _, c := range append(before, later...) {
				c.expect(ok)
			}
			var sets []string
			for _, n := range []*redistest.ScriptedNode{a, b} {
				for _, got := range receivedCommands(n) {
					if strings.HasPrefix(got, "SET ") {
						sets = append(sets, got)
					}
				}
			}
			slices.Sort(sets)
			if len(sets) != 40 || len(slices.Compact(sets)) != 40 {
				t.Errorf("the nodes received %d commands, want 40 distinct ones: %q", len(sets), sets)
			}
			for i := range 10 {
				if got := to.Data()[fmt.Sprint("e", i)]; got != fmt.Sprint(i) {
					t.Errorf("e%d = %q, want its index", i, got)
				}
			}
		})
	}
}

// TestRepeatedFencesUnderLoad checks that aborted failovers neither lose nor duplicate commands.
func TestRepeatedFencesUnderLoad(t *testing.T) {
	rounds := 15
	if testing.Short() {
		rounds = 3
	}
	node := startRedis(t)
	env := newTestEnv(t, node.Addr, withLongFence)
	const clients = 20
	stop, results := make(chan struct{}), make(chan string, clients)
	for i := range clients {
		c := env.dial()
		go env.runCounterWorkload(c, fmt.Sprint("n", i), stop, results)
	}
	for range rounds {
		env.fenceMaster()
		env.abortFailover()
		awaitReplies(env, 200)
	}
	close(stop)
	for range clients {
		if failure := <-results; failure != "" {
			t.Error(failure)
		}
	}
	if st := env.counters(); st.Refused["uncertain"] > 0 {
		t.Errorf("counters = %+v, want no uncertain commands", st)
	}
}

// runCounterWorkload increments key, and writes and reads values of varying size in between. It
// runs until stop is closed or a reply is wrong, then sends the failure, or "", to results.
func (env *testEnv) runCounterWorkload(c *client, key string, stop <-chan struct{}, results chan<- string) {
	failure := ""
	defer func() { results <- failure }()
	for n := 1; failure == ""; n++ {
		select {
		case <-stop:
			return
		default:
		}
		value := strings.Repeat(key, 1+n%7*3000)
		pipeline := encodePipeline("INCR "+key) + string(command.Encode("SET", key+"v", value)) + encodePipeline("GET "+key+"v", "ECHO "+key)
		if _, err := c.nc.Write([]byte(pipeline)); err != nil {
			failure = err.Error()
			return
		}
		for _, want := range []string{integer(n), ok, bulk(value), bulk(key)} {
			if got, err := c.tryRead(); got != want {
				failure = fmt.Sprintf("%s: reply = %q, want %q (%v)", key, truncateForLog(got), truncateForLog(want), err)
				return
			}
		}
	}
}

// TestRefusalOnSharedUpstreamRecoversAllClients pipelines other clients' commands after the first
// one that a demoted master refuses. Each client must get the result it would get on its own
// connection.
func TestRefusalOnSharedUpstreamRecoversAllClients(t *testing.T) {
	skipUnlessShared(t)
	disableStallRerouting(t)
	env, a, b := newTwoNodeEnv(t)
	env.ignoreSilence()
	gate := env.gateCommand(a, "ECHO", redistest.Raw("$4\r\nslow\r\n"))
	first, clients := env.dial(), env.dialMany(30)
	first.send(encodeCommand("ECHO first"))
	env.awaitCommand(a, "ECHO")
	for i, c := range clients {
		c.send([...]string{encodePipeline(fmt.Sprintf("SET k%d %d", i, i)), encodePipeline(fmt.Sprint("GET k", i-1)), encodePipeline(fmt.Sprint("INCR n", i)), encodePipeline("PING", fmt.Sprintf("SET k%d %d", i, i), "ECHO x")}[i%4])
	}
	eventually(t, "all commands to be in flight", func() bool { return env.counters().Accepted >= 1+30+14 && !env.hasUnsentCommands() })
	a.Update(func(st *redistest.NodeState) { st.Role = "slave" })
	gate.open()
	first.expect(bulk("slow"))
	env.waitForView("in doubt", func(v *sentinel.View) bool { return !v.Serving() })
	eventually(t, "no reply to be outstanding", func() bool {
		answered := true
		env.forEachSharedUpstream(func(u *upstream) { answered = answered && u.shared.replyOrder.empty() })
		return answered
	})
	env.switchMaster(b.Addr())
	for i, c := range clients {
		switch i % 4 {
		case 0:
			c.expect(ok)
		case 1:
			c.read() // the value, or null if it is not set yet
		case 2: // the scripted node may have executed it despite being a replica
			if got := c.read(); got != integer(1) && !strings.HasPrefix(got, "-UNCERTAIN ") {
				t.Errorf("INCR = %q, want 1 or -UNCERTAIN", got)
			}
		case 3:
			c.expect(pong, ok)
			c.read()
		}
		c.doExpect(pong, "PING")
	}
	for i := range clients {
		if got := b.Data()[fmt.Sprint("k", i)]; (i%4 == 0 || i%4 == 3) && got != fmt.Sprint(i) {
			t.Errorf("k%d = %q on the new master, want its index", i, got)
		}
	}
}

// TestMalformedReplyClosesSharedUpstream also checks that no client receives any of the malformed
// data.
func TestMalformedReplyClosesSharedUpstream(t *testing.T) {
	disableStallRerouting(t)
	for _, malformed := range []string{"HTTP/1.1 400 Bad Request\r\n\r\n", "$5\r\nabcdefgh\r\n", "*2\r\n$1\r\na\r\nxyz\r\n"} {
		t.Run(strings.TrimSpace(malformed[:3]), func(t *testing.T) {
			env, a, _ := newTwoNodeEnv(t)
			env.ignoreSilence()
			gate := env.gateCommand(a, "GET", redistest.Sequence(redistest.Raw(malformed), redistest.Raw("$2\r\nok\r\n")))
			first := env.dial()
			first.send(encodeCommand("GET first"))
			env.awaitCommand(a, "GET")
			clients := env.dialManyAndSend(12, func(i int) string { return encodePipeline([...]string{"ECHO e", "INCR n", "GET g"}[i%3]) })
			eventually(t, "all commands to be in flight", func() bool { return env.counters().Accepted >= 13 && !env.hasUnsentCommands() })
			gate.open()
			for i, c := range append([]*client{first}, clients...) {
				got := c.read()
				if valid := got == bulk("e") || got == integer(1) || got == bulk("ok") || strings.HasPrefix(got, "-UNCERTAIN "); !valid {
					t.Errorf("client %d: unexpected reply %q", i, got)
				}
			}
			env.dial().doExpect(pong, "PING")
			if defaultListenerMode == config.Shared && env.counters().UpstreamsLost == 0 {
				t.Error("the upstream was not closed")
			}
		})
	}
}

// TestPushOnSharedUpstreamIsNotForwarded checks that a push counts as unexpected, because no client
// on a shared upstream can have requested it.
func TestPushOnSharedUpstreamIsNotForwarded(t *testing.T) {
	skipUnlessShared(t)
	for _, size := range []int{10, 200000} {
		t.Run(fmt.Sprint(size), func(t *testing.T) {
			env, a, _ := newTwoNodeEnv(t)
			pushed := push(bulk("invalidate"), array(bulk(strings.Repeat("p", size))))
			a.Handle("GET", redistest.Sequence(redistest.Raw(pushed+bulk("v")), redistest.Raw(bulk("v"))))
			c, d := env.dial(), env.dial()
			c.doExpectPrefix("%7\r\n", "HELLO", "3")
			d.doExpectPrefix("%7\r\n", "HELLO", "3")
			d.doExpect(pong, "PING")
			c.send(encodePipeline("GET k"))
			c.expect(bulk("v")) // resent on another upstream
			d.doExpect(pong, "PING")
			if st := env.counters(); st.Unexpected == 0 {
				t.Errorf("counters = %+v, want an unexpected reply", st)
			}
			env.runOnLoop(env.proxy.loops[0], func(l *loop) { l.backends[0].counters.values[statUnexpectedReplies].Store(0) }) // expected here; cleanup would report it
		})
	}
}

// TestStrayReplyDoesNotReachNextClient checks that an extra reply is not delivered as the reply to
// a later command.
func TestStrayReplyDoesNotReachNextClient(t *testing.T) {
	skipUnlessShared(t)
	env, a, _ := newTwoNodeEnv(t)
	a.Handle("GET", redistest.Sequence(redistest.Raw(bulk("mine")+bulk("nobody's")), redistest.Raw(bulk("again"))))
	c := env.dial()
	d := env.dial()
	d.doExpect(pong, "PING")
	c.doExpect(bulk("mine"), "GET", "k")
	eventually(t, "the unexpected reply to be counted", func() bool { return env.counters().Unexpected == 1 })
	d.doExpect(bulk("d"), "ECHO", "d")
	c.doExpect(bulk("c"), "ECHO", "c")
	env.runOnLoop(env.proxy.loops[0], func(l *loop) { l.backends[0].counters.values[statUnexpectedReplies].Store(0) }) // expected here; cleanup would report it
}

// A draining upstream is never written to again, so waiting for the rest of a command would not end.
func TestPartlyWrittenCommandLeavesDrainingUpstream(t *testing.T) {
	s := &session{pending: new(inflight.Queue)}
	s.pending.Push(inflight.Entry{}, command.Encode("SET", "k", "v"))
	s.pending.MarkSentShared(5)
	for state, want := range map[upstreamState]bool{upstreamSuspended: false, upstreamDraining: true} {
		if u := (&upstream{role: roleShared, state: state}); u.isDrainedFor(s) != want {
			t.Errorf("state %d: isDrainedFor = %v, want %v", state, !want, want)
		}
	}
}
