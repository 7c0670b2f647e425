package proxy

import (
	"net"
	"strconv"
	"strings"
	"testing"
	"time"

	"holdfast/config"
	"holdfast/internal/testkit/redistest"
)

// startDrain starts the proxy's shutdown. The returned channel is closed when Run has returned.
func (env *testEnv) startDrain() <-chan struct{} {
	env.t.Helper()
	done := make(chan struct{})
	go func() {
		env.stop()
		close(done)
	}()
	eventually(env.t, "the drain to start closing clients", func() bool {
		clients, closing := 0, false
		env.proxy.forEachSession(func(l *loop, s *session) { clients, closing = clients+1, closing || l.shouldCloseWhenIdle(s) })
		return env.proxy.Stats().Draining && (closing || clients == 0)
	})
	return done
}

func (env *testEnv) waitForDrain(done <-chan struct{}) {
	env.t.Helper()
	select {
	case <-done:
	case <-time.After(testTimeout):
		env.t.Fatal("the drain did not finish")
	}
}

func withLongDrainTimeout(cfg *config.Config) { cfg.Drain.Timeout = config.Duration(10 * testTimeout) }

func TestDrainClosesIdleClients(t *testing.T) {
	env := newTestEnv(t, startRedis(t).Addr, withLongDrainTimeout)
	idle, fresh, subscriber, watching := env.dial(), env.dial(), env.dial(), env.dial()
	idle.doExpect(pong, "PING")
	subscriber.doExpect(array(bulk("subscribe"), bulk("ch"), integer(1)), "SUBSCRIBE", "ch")
	watching.doExpect(ok, "WATCH", "k")
	done := env.startDrain()
	for _, c := range []*client{idle, fresh, subscriber, watching} {
		c.expectClosed()
	}
	env.waitForDrain(done)
	if nc, err := net.Dial("tcp", env.addr); err == nil {
		nc.Close()
		t.Error("new clients are still accepted")
	}
	if st := env.counters(); st.Closed["drain"] != 4 || st.Cut != 0 {
		t.Errorf("counters = %+v, want 4 clients closed by the drain and no command dropped", st)
	}
}

// TestDrainClosesTheListenerLast checks that new clients are accepted while a transaction is still
// open. Blocked and subscribed clients are closed without waiting for it.
func TestDrainClosesTheListenerLast(t *testing.T) {
	node := startRedis(t)
	env := newTestEnv(t, node.Addr, withLongDrainTimeout)
	straggler, idle, blocked, subscriber := env.dial(), env.dial(), env.dial(), env.dial()
	straggler.doExpect(ok, "MULTI")
	idle.doExpect(pong, "PING")
	subscriber.doExpect(array(bulk("subscribe"), bulk("ch"), integer(1)), "SUBSCRIBE", "ch")
	blocked.send(encodeCommand("BLPOP queue 0"))
	env.waitForBlockedClients(node, 1)
	done := env.startDrain()
	blocked.expectClosed()
	subscriber.expectClosed()
	late := env.dial()
	late.doExpect(integer(1), "INCR", "n")
	idle.doExpect(integer(2), "INCR", "n")
	late.doExpect(ok, "MULTI")
	straggler.doExpect(array(), "EXEC")
	straggler.expectClosed()
	idle.expectClosed()
	late.doExpect(array(), "EXEC")
	late.expectClosed()
	env.waitForDrain(done)
}

func TestDrainLetsACommandComplete(t *testing.T) {
	node := startRedis(t)
	env := newTestEnv(t, node.Addr, withLongDrainTimeout)
	blocked, partial := env.dial(), env.dial()
	blocked.send(encodePipeline("BLPOP queue 0"))
	env.waitForBlockedClients(node, 1)
	partial.doExpect(pong, "PING")
	partial.send("*2\r\n$4\r\nECHO\r\n$5\r\nhe")
	eventually(t, "the partial command to be buffered", func() bool { in, _ := env.largestBuffers(); return in > 0 })
	done := env.startDrain()
	partial.send("llo\r\n")
	partial.expect(bulk("hello"))
	partial.expectClosed()
	blocked.expectClosed() // It is only blocked, and might stay so forever.
	env.waitForDrain(done)
	env.doOnNode(node, "RPUSH", "queue", "x")
	if got := env.doOnNode(node, "LLEN", "queue"); got != int64(1) {
		t.Errorf("queue length = %v, want 1: an element was popped for a closed client", got)
	}
}

// TestDrainLosesNoElement checks that an element pushed during the drain is either in the list or
// delivered to its client.
func TestDrainLosesNoElement(t *testing.T) {
	const clients = 50
	node := startRedis(t)
	env := newTestEnv(t, node.Addr, withLongDrainTimeout)
	waiting := make([]*client, clients)
	for i := range waiting {
		waiting[i] = env.dial()
		waiting[i].send(encodeCommand("BLPOP q" + strconv.Itoa(i) + " 0"))
	}
	env.waitForBlockedClients(node, clients)
	direct, pushes := dialTo(t, node.Addr), ""
	for i := range clients {
		pushes += encodeCommand("RPUSH q" + strconv.Itoa(i) + " x")
	}
	must(t, node.Freeze())
	direct.send(pushes) // The node sees the pushes at the same time as the drain.
	done := env.startDrain()
	must(t, node.Thaw())
	for range clients {
		direct.expect(integer(1))
	}
	env.waitForDrain(done)
	delivered := 0
	for i, c := range waiting {
		queue := "q" + strconv.Itoa(i)
		reply, _ := c.tryRead()
		if received := reply == array(bulk(queue), bulk("x")); received == (env.doOnNode(node, "LLEN", queue) == int64(1)) {
			t.Errorf("%s: reply = %q, received = %v; want the element either delivered or in the list", queue, reply, received)
		} else if received {
			delivered++
		}
	}
	t.Logf("%d elements were delivered", delivered)
}

func TestDrainWaitsForATransaction(t *testing.T) {
	env := newTestEnv(t, startRedis(t).Addr, withLongDrainTimeout)
	c, d := env.dial(), env.dial()
	for _, c := range []*client{c, d} {
		c.send(encodePipeline("MULTI", "INCR n"))
		c.expect(ok, queued)
	}
	done := env.startDrain()
	c.doExpect(queued, "INCR", "n")
	c.doExpect(array(integer(1), integer(2)), "EXEC")
	c.expectClosed()
	d.doExpect(ok, "DISCARD")
	d.expectClosed()
	env.waitForDrain(done)
}

// TestDrainDeliversBufferedReplies checks that a slow client still gets all its replies.
func TestDrainDeliversBufferedReplies(t *testing.T) {
	env := newTestEnv(t, startRedis(t).Addr, withLongDrainTimeout)
	c := env.dial()
	big := strings.Repeat("v", 3<<20)
	c.doExpect(ok, "SET", "k", big)
	c.send(strings.Repeat(encodeCommand("GET k"), 5))
	eventually(t, "the replies to be buffered", func() bool { _, out := env.largestBuffers(); return out > 1<<20 })
	done := env.startDrain()
	for range 5 {
		c.expect(bulk(big))
	}
	c.expectClosed()
	env.waitForDrain(done)
}

// TestDrainWithoutAMaster checks that a held client is answered if a master appears before the
// drain deadline.
func TestDrainWithoutAMaster(t *testing.T) {
	env, _, b := newTwoNodeEnv(t, withLongDrainTimeout, func(cfg *config.Config) { cfg.Failover.FenceTimeout = config.Duration(testTimeout) })
	c, idle := env.dial(), env.dial()
	c.doExpect(pong, "PING")
	idle.doExpect(pong, "PING")
	env.fenceMaster()
	c.send(encodeCommand("SET k 1"))
	eventually(t, "the client to be held", func() bool { return env.proxy.Stats().Masters[0].Waiting == 1 })
	done := env.startDrain()
	env.announceMaster(b.Addr()) // the loop may end before switchMaster has seen it apply the View
	c.expect(ok)
	idle.expectClosed()
	c.expectClosed()
	env.waitForDrain(done)
}

// TestDrainWithZeroTimeout checks that all clients are closed immediately.
func TestDrainWithZeroTimeout(t *testing.T) {
	env, a, _ := newTwoNodeEnv(t, func(cfg *config.Config) { cfg.Drain.Timeout = 0 })
	a.Handle("GET", redistest.Hang)
	c := env.dial()
	c.send(encodeCommand("GET k"))
	env.awaitCommand(a, "GET")
	env.waitForDrain(env.startDrain())
	c.expectClosed()
}

// TestDrainRacesWithCloseByNode covers a tick in which the drain decides to unblock a client and
// the node closes that client's connection.
func TestDrainRacesWithCloseByNode(t *testing.T) {
	node := startRedis(t)
	env := newTestEnv(t, node.Addr)
	c := env.dial()
	c.send(encodeCommand("BLPOP queue 0"))
	env.waitForBlockedClients(node, 1)
	env.proxy.forEachSession(func(l *loop, s *session) {
		l.closeIfIdle(s)
		l.closeSession(s, closeByServer)
		l.unblockClients()
	})
	c.expectClosed()
}
