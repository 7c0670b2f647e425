package proxy

import (
	"net"
	"strconv"
	"strings"
	"testing"
	"time"

	"holdfast/config"
	"holdfast/internal/redistest"
)

// startDrain starts the proxy's shutdown. The returned channel is closed when Run has returned.
func (env *world) drain() <-chan struct{} {
	env.t.Helper()
	done := make(chan struct{})
	go func() {
		env.stop()
		close(done)
	}()
	eventually(env.t, "the drain to start closing clients", func() bool {
		clients, closing := 0, false
		env.p.forEachSession(func(l *loop, s *session) { clients, closing = clients+1, closing || l.shouldCloseWhenIdle(s) })
		return env.p.Stats().Draining && (closing || clients == 0)
	})
	return done
}

func (env *world) ends(done <-chan struct{}) {
	env.t.Helper()
	select {
	case <-done:
	case <-time.After(patience):
		env.t.Fatal("the drain did not finish")
	}
}

func longDrain(cfg *config.Config) { cfg.Drain.Timeout = config.Duration(10 * patience) }

func TestDrainClosesIdleClients(t *testing.T) {
	env := newWorld(t, realRedis(t).Addr, longDrain)
	idle, fresh, subscriber, watching := env.dial(), env.dial(), env.dial(), env.dial()
	idle.want(pong, "PING")
	subscriber.want(array(bulk("subscribe"), bulk("ch"), integer(1)), "SUBSCRIBE", "ch")
	watching.want(ok, "WATCH", "k")
	done := env.drain()
	for _, c := range []*client{idle, fresh, subscriber, watching} {
		c.expectEnd()
	}
	env.ends(done)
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
	node := realRedis(t)
	env := newWorld(t, node.Addr, longDrain)
	straggler, idle, blocked, subscriber := env.dial(), env.dial(), env.dial(), env.dial()
	straggler.want(ok, "MULTI")
	idle.want(pong, "PING")
	subscriber.want(array(bulk("subscribe"), bulk("ch"), integer(1)), "SUBSCRIBE", "ch")
	blocked.send(line("BLPOP queue 0"))
	env.blocked(node, 1)
	done := env.drain()
	blocked.expectEnd()
	subscriber.expectEnd()
	late := env.dial()
	late.want(integer(1), "INCR", "n")
	idle.want(integer(2), "INCR", "n")
	late.want(ok, "MULTI")
	straggler.want(array(), "EXEC")
	straggler.expectEnd()
	idle.expectEnd()
	late.want(array(), "EXEC")
	late.expectEnd()
	env.ends(done)
}

func TestDrainLetsACommandComplete(t *testing.T) {
	node := realRedis(t)
	env := newWorld(t, node.Addr, longDrain)
	blocked, partial := env.dial(), env.dial()
	blocked.send(lines("BLPOP queue 0"))
	env.blocked(node, 1)
	partial.want(pong, "PING")
	partial.send("*2\r\n$4\r\nECHO\r\n$5\r\nhe")
	eventually(t, "the partial command to be buffered", func() bool { in, _ := env.held(); return in > 0 })
	done := env.drain()
	partial.send("llo\r\n")
	partial.expect(bulk("hello"))
	partial.expectEnd()
	blocked.expectEnd() // It is only blocked, and might stay so forever.
	env.ends(done)
	env.do(node, "RPUSH", "queue", "x")
	if got := env.do(node, "LLEN", "queue"); got != int64(1) {
		t.Errorf("queue length = %v, want 1: an element was popped for a closed client", got)
	}
}

// TestDrainLosesNoElement checks that an element pushed during the drain is either in the list or
// delivered to its client.
func TestDrainLosesNoElement(t *testing.T) {
	const clients = 50
	node := realRedis(t)
	env := newWorld(t, node.Addr, longDrain)
	waiting := make([]*client, clients)
	for i := range waiting {
		waiting[i] = env.dial()
		waiting[i].send(line("BLPOP q" + strconv.Itoa(i) + " 0"))
	}
	env.blocked(node, clients)
	direct, pushes := dialTo(t, node.Addr), ""
	for i := range clients {
		pushes += line("RPUSH q" + strconv.Itoa(i) + " x")
	}
	must(t, node.Freeze())
	direct.send(pushes) // The node sees the pushes at the same time as the drain.
	done := env.drain()
	must(t, node.Thaw())
	for range clients {
		direct.expect(integer(1))
	}
	env.ends(done)
	delivered := 0
	for i, c := range waiting {
		queue := "q" + strconv.Itoa(i)
		reply, _ := c.next()
		if received := reply == array(bulk(queue), bulk("x")); received == (env.do(node, "LLEN", queue) == int64(1)) {
			t.Errorf("%s: reply = %q, received = %v; want the element either delivered or in the list", queue, reply, received)
		} else if received {
			delivered++
		}
	}
	t.Logf("%d elements were delivered", delivered)
}

func TestDrainWaitsForATransaction(t *testing.T) {
	env := newWorld(t, realRedis(t).Addr, longDrain)
	c, d := env.dial(), env.dial()
	for _, c := range []*client{c, d} {
		c.send(lines("MULTI", "INCR n"))
		c.expect(ok, queued)
	}
	done := env.drain()
	c.want(queued, "INCR", "n")
	c.want(array(integer(1), integer(2)), "EXEC")
	c.expectEnd()
	d.want(ok, "DISCARD")
	d.expectEnd()
	env.ends(done)
}

// TestDrainDeliversBufferedReplies checks that a slow client still gets all its replies.
func TestDrainDeliversBufferedReplies(t *testing.T) {
	env := newWorld(t, realRedis(t).Addr, longDrain)
	c := env.dial()
	big := strings.Repeat("v", 3<<20)
	c.want(ok, "SET", "k", big)
	c.send(strings.Repeat(line("GET k"), 5))
	eventually(t, "the replies to be buffered", func() bool { _, out := env.held(); return out > 1<<20 })
	done := env.drain()
	for range 5 {
		c.expect(bulk(big))
	}
	c.expectEnd()
	env.ends(done)
}

func TestDrainEndsAtItsDeadline(t *testing.T) {
	node := realRedis(t)
	env := newWorld(t, node.Addr, func(cfg *config.Config) { cfg.Drain.Timeout = config.Duration(100 * time.Millisecond) })
	c, d, e := env.dial(), env.dial(), env.dial()
	c.send(line("BLPOP queue 0"))
	env.blocked(node, 1)
	d.want(ok, "MULTI")
	e.want(pong, "PING")
	e.send("*1\r\n$4\r\nPI")
	done := env.drain()
	for _, c := range []*client{c, d} {
		c.expectEnd()
	}
	env.ends(done)
	if st := env.counters(); st.Closed["drain_deadline"] < 2 || st.Cut != 1 {
		t.Errorf("counters = %+v, want at least 2 clients closed at the deadline and 1 command dropped", st)
	}
	env.blocked(node, 0)
}

// TestDrainWithoutAMaster checks that a held client is answered if a master appears before the
// drain deadline.
func TestDrainWithoutAMaster(t *testing.T) {
	env, _, b := twoNodes(t, longDrain, func(cfg *config.Config) { cfg.Failover.FenceTimeout = config.Duration(patience) })
	c, idle := env.dial(), env.dial()
	c.want(pong, "PING")
	idle.want(pong, "PING")
	env.fence()
	c.send(line("SET k 1"))
	eventually(t, "the client to be held", func() bool { return env.p.Stats().Masters[0].Waiting == 1 })
	done := env.drain()
	env.move(b.Addr())
	c.expect(ok)
	idle.expectEnd()
	c.expectEnd()
	env.ends(done)
}

// TestDrainWithZeroTimeout checks that all clients are closed immediately.
func TestDrainWithZeroTimeout(t *testing.T) {
	env, a, _ := twoNodes(t, func(cfg *config.Config) { cfg.Drain.Timeout = 0 })
	a.Handle("GET", redistest.Hang)
	c := env.dial()
	c.send(line("GET k"))
	env.await(a, "GET")
	env.ends(env.drain())
	c.expectEnd()
}

// TestDrainRacesWithCloseByNode covers a tick in which the drain decides to unblock a client and
// the node closes that client's connection.
func TestDrainRacesWithCloseByNode(t *testing.T) {
	node := realRedis(t)
	env := newWorld(t, node.Addr)
	c := env.dial()
	c.send(line("BLPOP queue 0"))
	env.blocked(node, 1)
	env.p.forEachSession(func(l *loop, s *session) {
		l.closeIfIdle(s)
		l.closeSession(s, closeByServer)
		l.unblockClients()
	})
	c.expectEnd()
}
