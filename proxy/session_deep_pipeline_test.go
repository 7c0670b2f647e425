package proxy

import (
	"io"
	"strings"
	"testing"

	"holdfast/config"
	"holdfast/internal/testkit/redistest"
)

// numSent returns how many of the clients' commands are written and unanswered, and their size.
func (env *testEnv) numSent() (commands, size int) {
	env.proxy.forEachSession(func(_ *loop, s *session) {
		if s.pending != nil {
			for e, cmd := range s.pending.AwaitingReply() {
				commands, size = commands+oneIf(!e.IsInternal()), size+len(cmd)
			}
		}
	})
	return commands, size
}

// awaitNumSent waits until exactly n commands are written and unanswered.
func (env *testEnv) awaitNumSent(n int) {
	env.t.Helper()
	eventually(env.t, "the commands to be written", func() bool {
		sent, _ := env.numSent()
		return sent == n
	})
}

// sendAtOnce makes a request arrive in one read, also if TLS splits it. It must fit into the socket.
func (env *testEnv) sendAtOnce(c *client, request string) {
	env.runOnLoop(env.proxy.loops[0], func(*loop) { io.WriteString(c.nc, request) })
}

func (c *client) expectRepeated(n int, reply string) {
	for range n {
		c.expect(reply)
	}
}

// pingTwice leaves no command of holdfast's own in flight.
func pingTwice(clients ...*client) {
	for _, c := range append(clients, clients...) {
		c.doExpect(pong, "PING")
	}
}

func TestDeepPipelineIsSentAtOnceAndDelaysNoOtherClient(t *testing.T) {
	skipUnlessShared(t)
	disableStallRerouting(t)
	env, a, _ := newTwoNodeEnv(t)
	c, other := env.dial(), env.dial()
	pingTwice(c, other)
	const depth = 5000
	request := strings.Repeat(encodeCommand("GET k"), depth)
	eventually(t, "a spare to be dialed and used", func() bool {
		c.send(request)
		c.expectRepeated(depth, "$-1\r\n")
		return env.pinCounts()["large"] > 0
	})
	eventually(t, "the connection to be a spare again", func() bool { return env.numPinned() == 0 })
	gate := env.gateCommand(a, "GET", redistest.Raw(bulk("v")))
	c.send(request[:100]) // it is known to be deep before that shows
	c.send(request[100:])
	env.awaitNumSent(depth)
	other.doExpect(pong, "PING")
	gate.open()
	c.expectRepeated(depth, bulk("v"))
	for range deepPipelineMemory {
		c.doExpect(pong, "PING")
	}
	pins := env.pinCounts()["large"]
	if c.doExpect(pong, "PING"); env.pinCounts()["large"] != pins || env.numPinned() != 0 {
		t.Error("the client is still pinned long after its last deep pipeline")
	}
}

func TestOnlyClientNeedsNoDialForDeepPipeline(t *testing.T) {
	skipUnlessShared(t)
	env, a, _ := newTwoNodeEnv(t)
	c := env.dial()
	pingTwice(c)
	opened, gate := env.counters().UpstreamsOpened, env.gateCommand(a, "GET", redistest.Raw(bulk("v")))
	const depth = 600
	env.sendAtOnce(c, strings.Repeat(encodeCommand("GET k"), depth))
	env.awaitNumSent(depth)
	gate.open()
	c.expectRepeated(depth, bulk("v"))
	if got := env.counters().UpstreamsOpened; got != opened {
		t.Errorf("%d upstreams were opened, want none", got-opened)
	}
}

// The part in flight is retained, so the next master answers all the reads.
func TestDeepPipelineStaysWithinItsLimits(t *testing.T) {
	skipUnlessShared(t)
	disableStallRerouting(t)
	for name, limit := range map[string]func(*config.Config){
		"replay_bytes": func(cfg *config.Config) { cfg.Limits.ReplayBytes = 300 << 10 },
		"max_bytes":    func(cfg *config.Config) { cfg.Hold.MaxBytes = 8 * 200 << 10 },
	} {
		t.Run(name, func(t *testing.T) {
			env, a, b := newTwoNodeEnv(t, limit)
			c := env.dial()
			pingTwice(c)
			a.Handle("GET", redistest.Hang)
			b.Handle("GET", redistest.Raw(bulk("v")))
			const depth = 50_000
			env.sendAtOnce(c, strings.Repeat(encodeCommand("GET k"), 600))
			go io.WriteString(c.nc, strings.Repeat(encodeCommand("GET k"), depth-600))
			eventually(t, "the limit to be reached", func() (full bool) {
				env.proxy.forEachSession(func(l *loop, s *session) { full = s.pin.forDepth && s.pending != nil && !l.mayDeepen(s) })
				return full
			})
			if _, size := env.numSent(); size < 100<<10 || size > 300<<10 {
				t.Errorf("%d KiB are in flight, want 100 to 300", size>>10)
			}
			env.switchMaster(b.Addr())
			c.expectRepeated(depth, bulk("v"))
		})
	}
}

// The pipeline has taken the only connection with a login that the node no longer accepts.
func TestDeepPipelineReturnsIrreplaceableUpstream(t *testing.T) {
	skipUnlessShared(t)
	node := startRedis(t)
	env, admin := newTestEnv(t, node.Addr), dialTo(t, node.Addr)
	admin.doExpect(ok, strings.Fields("ACL SETUSER u on >pw ~* +@all")...)
	c, other := env.dial(), env.dial()
	other.doExpect(ok, "AUTH", "u", "pw")
	c.doExpect(ok, "AUTH", "u", "pw")
	pingTwice(c)
	env.runOnLoop(env.proxy.loops[0], func(l *loop) { l.pruneSpares(l.backends[0], true) })
	admin.doExpect(ok, strings.Fields("ACL SETUSER u resetpass >other")...)
	admin.doExpect(ok, "CLIENT", "PAUSE", "600000", "WRITE")
	const depth = 400
	request := strings.Repeat(encodeCommand("SET k v"), depth)
	env.sendAtOnce(c, request)
	env.awaitNumSent(depth)
	other.sendCommand("GET", "nothing")
	eventually(t, "the login to be refused", func() bool { return env.counters().AttachFailed > 0 })
	c.send(request)
	admin.doExpect(ok, "CLIENT", "UNPAUSE")
	other.expect("$-1\r\n")
	c.expectRepeated(2*depth, ok)
}

func TestDeepPipelinesOpenFewConnections(t *testing.T) {
	skipUnlessShared(t)
	disableStallRerouting(t)
	env, a, _ := newTwoNodeEnv(t)
	a.Handle("ECHO", redistest.Hang)
	pingTwice(env.dial())
	sendDeepPipeline := func(c *client) {
		const depth = 300
		env.sendAtOnce(c, strings.Repeat(encodeCommand("GET k"), depth))
		c.expectRepeated(depth, "$-1\r\n")
	}
	clients := env.dialMany(maxDeepUpstreams + 1)
	pingTwice(clients...)
	for i, c := range clients[1:] {
		sendDeepPipeline(c)
		eventually(t, "a spare", func() bool { return env.numSpares() > 0 })
		c.sendCommand("ECHO", "keeps its connection")
		env.awaitNumSent(i + 1)
	}
	env.runOnLoop(env.proxy.loops[0], func(l *loop) { l.pruneSpares(l.backends[0], true) })
	opened := env.counters().UpstreamsOpened
	for range 10 {
		sendDeepPipeline(clients[0])
	}
	if pinned, more := env.numPinned(), env.counters().UpstreamsOpened-opened; pinned != maxDeepUpstreams || more != 0 {
		t.Errorf("%d clients are pinned and %d more upstreams were opened, want %d and 0", pinned, more, maxDeepUpstreams)
	}
	a.Handle("ECHO", redistest.OK)
	a.CloseConns()
}

// With TLS, an exclusive upstream cannot be handed over.
func TestClientWithEndlessDeepPipelineIsHandedOver(t *testing.T) {
	skipUnlessShared(t)
	env := newTestEnv(t, startRedis(t).Addr)
	c := env.dial()
	pingTwice(c)
	const depth = 600
	request := strings.Repeat(encodeCommand("INCR n"), depth)
	stop, sent := make(chan struct{}), make(chan int, 4)
	go func() {
		defer close(sent)
		for {
			select {
			case sent <- depth:
				io.WriteString(c.nc, request)
			case <-stop:
				return
			}
		}
	}()
	done := make(chan struct{})
	go func() {
		defer close(done)
		total := 0
		for n := range sent {
			for range n {
				total++
				if got, err := c.tryRead(); got != integer(total) {
					t.Errorf("reply %d = %q, %v", total, got, err)
					return
				}
			}
		}
	}()
	eventually(t, "the client to be pinned", func() bool { return env.pinCounts()["large"] > 0 })
	next := env.reload()
	eventually(t, "the new process to serve the client", func() bool { return next.counters().Answered > depth })
	close(stop)
	<-done
}

func TestPipelineWithScriptsAndTransactionsIsSentAtOnce(t *testing.T) {
	disableStallRerouting(t)
	env, a, _ := newTransactionalEnv(t)
	a.Handle("EVAL", redistest.OK)
	c := env.dial()
	request := encodePipeline("ECHO first", "EVAL x 0", "MULTI", "SET k v", "EXEC", "GET k")
	expectReplies := func() { c.expect(bulk("first"), ok, ok, queued, "*1\r\n"+ok, "$-1\r\n") }
	for _, other := range env.dialMany(2) {
		pingTwice(other)
	}
	pingTwice(c)
	gate := env.gateCommand(a, "ECHO", redistest.Raw(bulk("first")))
	c.send(request)
	env.awaitNumSent(6)
	gate.open()
	expectReplies()
}
