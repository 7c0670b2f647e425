package proxy

import (
	"fmt"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"holdfast/config"
	"holdfast/internal/testkit/redistest"
)

// skipUnlessShared skips a test that applies only to shared mode.
func skipUnlessShared(t *testing.T) {
	t.Helper()
	if defaultListenerMode != config.Shared {
		t.Skip("applies only to shared mode")
	}
}

// withLongFence keeps a fence from timing out during a test.
func withLongFence(cfg *config.Config) { cfg.Failover.FenceTimeout = config.Duration(10 * testTimeout) }

// commandGate blocks a scripted node's connection at one command until the gate is opened. The node
// neither replies nor reads on that connection meanwhile.
type commandGate struct {
	node   *redistest.ScriptedNode
	name   string
	once   sync.Once
	opened chan struct{}
}

// gateCommand makes n block on the named command. Once the gate is open, handler replies to the
// command.
func (env *testEnv) gateCommand(n *redistest.ScriptedNode, name string, handler redistest.Handler) *commandGate {
	g := &commandGate{node: n, name: name, opened: make(chan struct{})}
	n.Handle(name, func(c *redistest.Conn, args []string) {
		select {
		case <-g.opened:
			handler(c, args)
		case <-c.Done():
		}
	})
	env.t.Cleanup(g.open)
	return g
}

func (g *commandGate) open() { g.once.Do(func() { close(g.opened) }) }

// forEachSharedUpstream calls visit for every shared upstream of the first loop.
func (env *testEnv) forEachSharedUpstream(visit func(u *upstream)) {
	env.t.Helper()
	env.runOnLoop(env.proxy.loops[0], func(l *loop) {
		for _, pool := range l.backends[0].sharedPools {
			for _, u := range pool.upstreams {
				visit(u)
			}
		}
	})
}

// anySharedWriteBlocked reports whether the socket of any shared upstream is full.
func (env *testEnv) anySharedWriteBlocked() (full bool) {
	env.forEachSharedUpstream(func(u *upstream) { full = full || u.writeBlocked })
	return full
}

// dialStalledClient returns a client that has sent the named command, which the caller has gated.
// Later commands on the same shared upstream wait behind it.
func (env *testEnv) dialStalledClient(node *redistest.ScriptedNode, name string) *client {
	env.t.Helper()
	c := env.dial()
	c.sendCommand(name, "slow")
	env.awaitCommand(node, name)
	return c
}

// TestSilentNodeIsProbedOnce checks that a node that replies on no connection has its role probed
// immediately, and only once.
func TestSilentNodeIsProbedOnce(t *testing.T) {
	skipUnlessShared(t)
	n := redistest.NewScriptedNode(t)
	env := newTestEnv(t, n.Addr())
	g := env.gateCommand(n, "GET", redistest.Raw("$-1\r\n"))
	c := env.dialStalledClient(n, "GET")
	doubts := func() uint64 { return env.group.Stats().Masters[0].Doubts }
	eventually(t, "the node to be probed", func() bool { return doubts() > 0 })
	g.open()
	c.expect("$-1\r\n")
	if n := doubts(); n != 1 {
		t.Errorf("the node was probed %d times, want 1", n)
	}
}

// disableStallRerouting keeps clients on a shared upstream when it stalls.
func disableStallRerouting(t *testing.T) {
	saved := stallThreshold
	stallThreshold = time.Hour
	t.Cleanup(func() { stallThreshold = saved })
}

// fillSharedUpstream connects clients that send one SET each until the socket of their shared
// upstream is full. The last commands are written only in part, or not at all.
func (env *testEnv) fillSharedUpstream() (clients []*client, value string) {
	env.t.Helper()
	env.ignoreSilence()
	value = strings.Repeat("v", 60000)
	before := env.counters().Accepted
	for full := false; !full; full = env.anySharedWriteBlocked() {
		if len(clients) > 2000 {
			env.t.Fatal("the upstream socket did not fill")
		}
		for range 20 {
			c := env.dial()
			c.sendCommand("SET", fmt.Sprint("k", len(clients)), fmt.Sprint(len(clients), value))
			clients = append(clients, c)
		}
	}
	for range 5 {
		c := env.dial()
		c.sendCommand("SET", fmt.Sprint("k", len(clients)), fmt.Sprint(len(clients), value))
		clients = append(clients, c)
	}
	eventually(env.t, "all commands to be accepted", func() bool { return env.counters().Accepted >= before+uint64(len(clients)) })
	return clients, value
}

// checkEachSetRanOnce checks that every client from fillSharedUpstream gets OK, and that the node
// received each command once and intact.
func (env *testEnv) checkEachSetRanOnce(n *redistest.ScriptedNode, clients []*client, value string) {
	env.t.Helper()
	for i, c := range clients {
		if got := c.read(); got != ok {
			env.t.Fatalf("client %d of %d: reply = %q, want OK", i, len(clients), truncateForLog(got))
		}
	}
	data := n.Data()
	for i := range clients {
		if got := data[fmt.Sprint("k", i)]; got != fmt.Sprint(i, value) {
			env.t.Errorf("k%d has the wrong value %q (%d bytes)", i, truncateForLog(got), len(got))
		}
	}
	if got := n.CountCommands("SET"); got != len(clients) {
		env.t.Errorf("the node received %d commands, want %d", got, len(clients))
	}
}

// TestFullUpstreamResumesAfterAbortedFailover checks that partly written and unwritten commands are
// completed when the View is superseded and the same process serves again.
func TestFullUpstreamResumesAfterAbortedFailover(t *testing.T) {
	skipUnlessShared(t)
	disableStallRerouting(t)
	env, a, _ := newTwoNodeEnv(t, withLongFence)
	env.scriptedNodes = append(env.scriptedNodes, a)
	gate := env.gateCommand(a, "GET", redistest.Raw("$4\r\nslow\r\n"))
	stalled := env.dialStalledClient(a, "GET")
	clients, value := env.fillSharedUpstream()
	env.fenceMaster()
	env.abortFailover()
	eventually(t, "all clients to be attached again", func() bool { return env.proxy.Stats().Masters[0].Waiting == 0 })
	gate.open()
	stalled.expect(bulk("slow"))
	env.checkEachSetRanOnce(a, clients, value)
}

func (env *testEnv) setSharedSendBuffers(size int) {
	env.forEachSharedUpstream(func(u *upstream) {
		if err := syscall.SetsockoptInt(u.fd, syscall.SOL_SOCKET, syscall.SO_SNDBUF, size); err != nil {
			env.t.Error(err)
		}
	})
}

// numPartlySent returns how many clients have a partly written command.
func (env *testEnv) numPartlySent() (n int) {
	env.t.Helper()
	env.runOnLoop(env.proxy.loops[0], func(l *loop) {
		for _, slot := range l.slots {
			if s := slot.session; s != nil && s.pending != nil && len(s.pending.PartialRemainder()) > 0 {
				n++
			}
		}
	})
	return n
}

// TestPartlySentCommandExpires fences the master while a command is partly written, until
// hold.max_wait passes. The command must never be executed, whatever happens next: the old master
// answers the fully written commands, serves again, or is replaced.
func TestPartlySentCommandExpires(t *testing.T) {
	skipIfShort(t)
	skipUnlessShared(t)
	disableStallRerouting(t)
	for _, outcome := range []string{"answered", "aborted", "promoted"} {
		t.Run(outcome, func(t *testing.T) {
			env, a, b := newTwoNodeEnv(t, withLongFence, func(cfg *config.Config) {
				cfg.Hold.MaxWait = config.Duration(time.Hour)
				cfg.Sentinel.Timeout = config.Duration(testTimeout) // commands that are fully written must not expire
			})
			gate := env.gateCommand(a, "GET", redistest.Raw(bulk("slow")))
			b.Handle("GET", redistest.Raw(bulk("slow")))
			stalled := env.dialStalledClient(a, "GET")
			// The socket can fill at the end of a command, because a TLS record ends there unless more
			// commands wait. Once they do, a larger buffer fills within one of them.
			env.setSharedSendBuffers(16 << 10)
			clients, _ := env.fillSharedUpstream()
			env.setSharedSendBuffers(128 << 10)
			eventually(t, "a partly written command", func() bool { return env.numPartlySent() > 0 })
			env.fenceMaster()
			if n := env.numPartlySent(); n != 1 {
				t.Fatalf("%d commands are partly written, want 1", n)
			}
			setMaxWait := func(d time.Duration) {
				env.runOnLoop(env.proxy.loops[0], func(l *loop) {
					l.proxy.listenerHolds[0].MaxWait = config.Duration(d)
				})
			}
			setMaxWait(time.Millisecond) // only now, because filling the socket may take any time
			eventually(t, "all commands that are not fully written to expire", func() bool {
				return env.numPartlySent() == 0 && env.proxy.Stats().Masters[0].Waiting == 0
			})
			setMaxWait(time.Hour)
			switch outcome {
			case "aborted":
				env.abortFailover()
			case "promoted":
				env.switchMaster(b.Addr())
			}
			gate.open()
			stalled.expect(bulk("slow"))
			refused := map[string]bool{}
			for i, c := range clients {
				switch got := c.read(); {
				case strings.HasPrefix(got, "-MASTERDOWN "):
					refused[fmt.Sprint("k", i)] = true
				case got == ok, outcome != "answered" && strings.HasPrefix(got, "-UNCERTAIN "):
				default:
					t.Errorf("client %d: unexpected reply %q", i, truncateForLog(got))
				}
			}
			if outcome == "answered" {
				eventually(t, "the upstream to close", func() bool { return env.proxy.Stats().Upstreams == 0 })
				env.abortFailover()
			}
			for _, c := range clients {
				c.doExpect(pong, "PING")
			}
			for key := range a.Data() {
				if refused[key] {
					t.Errorf("%s was set although its client got -MASTERDOWN", key)
				}
			}
		})
	}
}

// TestFullUpstreamResumesWhenNodeReads checks that a full upstream resumes writing without a change
// of View.
func TestFullUpstreamResumesWhenNodeReads(t *testing.T) {
	skipUnlessShared(t)
	disableStallRerouting(t)
	env, a, _ := newTwoNodeEnv(t)
	gate := env.gateCommand(a, "GET", redistest.Raw("$4\r\nslow\r\n"))
	stalled := env.dialStalledClient(a, "GET")
	clients, value := env.fillSharedUpstream()
	gate.open()
	stalled.expect(bulk("slow"))
	env.checkEachSetRanOnce(a, clients, value)
}

// TestFullUpstreamSendsCommandsOfDisconnectedClients checks that accepted commands are executed
// even if their clients disconnect first.
func TestFullUpstreamSendsCommandsOfDisconnectedClients(t *testing.T) {
	skipUnlessShared(t)
	disableStallRerouting(t)
	env, a, _ := newTwoNodeEnv(t)
	gate := env.gateCommand(a, "GET", redistest.Raw("$4\r\nslow\r\n"))
	stalled := env.dialStalledClient(a, "GET")
	clients, value := env.fillSharedUpstream()
	var remaining []*client
	for i, c := range clients {
		if i%3 == 0 || i > len(clients)-30 && i%2 == 0 {
			c.reset()
		} else {
			remaining = append(remaining, c)
		}
	}
	eventually(t, "the disconnects to be detected", func() bool {
		closed := 0
		env.runOnLoop(env.proxy.loops[0], func(l *loop) {
			for _, slot := range l.slots {
				if slot.session != nil && slot.session.out.writeClosed {
					closed++
				}
			}
		})
		return closed == len(clients)-len(remaining)
	})
	gate.open()
	stalled.expect(bulk("slow"))
	for i, c := range remaining {
		if got := c.read(); got != ok {
			t.Fatalf("client %d of %d: reply = %q, want OK", i, len(remaining), truncateForLog(got))
		}
	}
	eventually(t, "the disconnected sessions to close", func() bool { return env.proxy.Stats().Clients == len(remaining)+1 })
	eventually(t, "all keys to be set", func() bool { return len(a.Data()) == len(clients) })
	for key, got := range a.Data() {
		if got != strings.TrimPrefix(key, "k")+value {
			t.Errorf("%s has the wrong value %q (%d bytes)", key, truncateForLog(got), len(got))
		}
	}
	if st := env.counters(); st.Unexpected != 0 {
		t.Errorf("counters = %+v, want no unexpected replies", st)
	}
}

// TestStalledPipelineResumesOnFullUpstream covers a command that must wait for the client's earlier
// replies. When they arrive, the upstream socket is full.
func TestStalledPipelineResumesOnFullUpstream(t *testing.T) {
	skipUnlessShared(t)
	disableStallRerouting(t)
	env, a, _ := newTwoNodeEnv(t)
	echoGate, setGate := env.gateCommand(a, "ECHO", redistest.Raw(bulk("mine"))), env.gateCommand(a, "SET", redistest.OK)
	c := env.dial()
	c.send(encodePipeline("ECHO mine", "CLIENT GETNAME", "PING"))
	env.awaitCommand(a, "ECHO")
	clients, _ := env.fillSharedUpstream()
	echoGate.open()
	c.expect(bulk("mine"))
	env.awaitCommand(a, "SET") // the node stops reading here, so the socket stays full
	setGate.open()
	c.expect("$-1\r\n", pong)
	for _, d := range clients {
		d.read()
	}
}
