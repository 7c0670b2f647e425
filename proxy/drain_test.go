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

// drain begins the end; the channel is closed when Run has returned.
func (w *world) drain() <-chan struct{} {
	w.t.Helper()
	done := make(chan struct{})
	go func() {
		w.stop()
		close(done)
	}()
	eventually(w.t, "the drain to let clients go", func() bool {
		clients, dismissed := 0, false
		w.p.forEachSession(func(l *loop, s *session) { clients, dismissed = clients+1, dismissed || l.shouldCloseWhenIdle(s) })
		return w.p.Stats().Draining && (dismissed || clients == 0)
	})
	return done
}

func (w *world) ends(done <-chan struct{}) {
	w.t.Helper()
	select {
	case <-done:
	case <-time.After(patience):
		w.t.Fatal("the drain does not end")
	}
}

func longDrain(cfg *config.Config) { cfg.Drain.Timeout = config.Duration(10 * patience) }

func TestDrainEndsWhoIsAtRest(t *testing.T) {
	w := newWorld(t, realRedis(t).Addr, longDrain)
	idle, fresh, subscriber, watching := w.dial(), w.dial(), w.dial(), w.dial()
	idle.want(pong, "PING")
	subscriber.want(array(bulk("subscribe"), bulk("ch"), integer(1)), "SUBSCRIBE", "ch")
	watching.want(ok, "WATCH", "k")
	done := w.drain()
	for _, c := range []*client{idle, fresh, subscriber, watching} {
		c.expectEnd()
	}
	w.ends(done)
	if nc, err := net.Dial("tcp", w.addr); err == nil {
		nc.Close()
		t.Error("new clients are still accepted")
	}
	if st := w.counters(); st.Closed["drain"] != 4 || st.Cut != 0 {
		t.Errorf("%+v", st)
	}
}

// TestDrainClosesTheListenerLast: one open transaction keeps nobody out. Who only waits is let go
// without waiting for it.
func TestDrainClosesTheListenerLast(t *testing.T) {
	node := realRedis(t)
	w := newWorld(t, node.Addr, longDrain)
	straggler, idle, blocked, subscriber := w.dial(), w.dial(), w.dial(), w.dial()
	straggler.want(ok, "MULTI")
	idle.want(pong, "PING")
	subscriber.want(array(bulk("subscribe"), bulk("ch"), integer(1)), "SUBSCRIBE", "ch")
	blocked.send(line("BLPOP queue 0"))
	w.blocked(node, 1)
	done := w.drain()
	blocked.expectEnd()
	subscriber.expectEnd()
	late := w.dial()
	late.want(integer(1), "INCR", "n")
	idle.want(integer(2), "INCR", "n")
	late.want(ok, "MULTI")
	straggler.want(array(), "EXEC")
	straggler.expectEnd()
	idle.expectEnd()
	late.want(array(), "EXEC")
	late.expectEnd()
	w.ends(done)
}

func TestDrainLetsACommandComplete(t *testing.T) {
	node := realRedis(t)
	w := newWorld(t, node.Addr, longDrain)
	blocked, half := w.dial(), w.dial()
	blocked.send(lines("BLPOP queue 0"))
	w.blocked(node, 1)
	half.want(pong, "PING")
	half.send("*2\r\n$4\r\nECHO\r\n$5\r\nhe")
	eventually(t, "half a command", func() bool { in, _ := w.held(); return in > 0 })
	done := w.drain()
	half.send("llo\r\n")
	half.expect(bulk("hello"))
	half.expectEnd()
	blocked.expectEnd() // it only waits, and may do so for ever
	w.ends(done)
	w.do(node, "RPUSH", "queue", "x")
	if got := w.do(node, "LLEN", "queue"); got != int64(1) {
		t.Errorf("the queue has %v elements, not 1: one was taken for a client that had gone", got)
	}
}

// TestDrainLosesNoElement that is pushed at this moment: it is in the list, or its client has it.
func TestDrainLosesNoElement(t *testing.T) {
	const clients = 50
	node := realRedis(t)
	w := newWorld(t, node.Addr, longDrain)
	waiting := make([]*client, clients)
	for i := range waiting {
		waiting[i] = w.dial()
		waiting[i].send(line("BLPOP q" + strconv.Itoa(i) + " 0"))
	}
	w.blocked(node, clients)
	direct, pushes := dialTo(t, node.Addr), ""
	for i := range clients {
		pushes += line("RPUSH q" + strconv.Itoa(i) + " x")
	}
	must(t, node.Freeze())
	direct.send(pushes) // which the node sees together with the end of the clients
	done := w.drain()
	must(t, node.Thaw())
	for range clients {
		direct.expect(integer(1))
	}
	w.ends(done)
	given := 0
	for i, c := range waiting {
		queue := "q" + strconv.Itoa(i)
		reply, _ := c.next()
		if has := reply == array(bulk(queue), bulk("x")); has == (w.do(node, "LLEN", queue) == int64(1)) {
			t.Errorf("%s: its client has heard %q, and has it: %v", queue, reply, has)
		} else if has {
			given++
		}
	}
	t.Logf("%d elements were given", given)
}

func TestDrainWaitsForATransaction(t *testing.T) {
	w := newWorld(t, realRedis(t).Addr, longDrain)
	c, d := w.dial(), w.dial()
	for _, c := range []*client{c, d} {
		c.send(lines("MULTI", "INCR n"))
		c.expect(ok, queued)
	}
	done := w.drain()
	c.want(queued, "INCR", "n")
	c.want(array(integer(1), integer(2)), "EXEC")
	c.expectEnd()
	d.want(ok, "DISCARD")
	d.expectEnd()
	w.ends(done)
}

// TestDrainGivesWhatIsOwed: the replies of a client that reads slowly are still
// delivered.
func TestDrainGivesWhatIsOwed(t *testing.T) {
	w := newWorld(t, realRedis(t).Addr, longDrain)
	c := w.dial()
	big := strings.Repeat("v", 3<<20)
	c.want(ok, "SET", "k", big)
	c.send(strings.Repeat(line("GET k"), 5))
	eventually(t, "the replies to stand", func() bool { _, out := w.held(); return out > 1<<20 })
	done := w.drain()
	for range 5 {
		c.expect(bulk(big))
	}
	c.expectEnd()
	w.ends(done)
}

func TestDrainEndsAtItsDeadline(t *testing.T) {
	node := realRedis(t)
	w := newWorld(t, node.Addr, func(cfg *config.Config) { cfg.Drain.Timeout = config.Duration(100 * time.Millisecond) })
	c, d, e := w.dial(), w.dial(), w.dial()
	c.send(line("BLPOP queue 0"))
	w.blocked(node, 1)
	d.want(ok, "MULTI")
	e.want(pong, "PING")
	e.send("*1\r\n$4\r\nPI")
	done := w.drain()
	for _, c := range []*client{c, d} {
		c.expectEnd()
	}
	w.ends(done)
	if st := w.counters(); st.Closed["drain_deadline"] < 2 || st.Cut != 1 {
		t.Errorf("%+v", st)
	}
	w.blocked(node, 0)
}

// TestDrainWithoutAMaster: who waits for one is not waited for beyond the
// deadline, and is answered if it comes.
func TestDrainWithoutAMaster(t *testing.T) {
	w, _, b := twoNodes(t, longDrain, func(cfg *config.Config) { cfg.Failover.FenceTimeout = config.Duration(patience) })
	c, idle := w.dial(), w.dial()
	c.want(pong, "PING")
	idle.want(pong, "PING")
	w.fence()
	c.send(line("SET k 1"))
	eventually(t, "a client that waits", func() bool { return w.p.Stats().Masters[0].Waiting == 1 })
	done := w.drain()
	w.move(b.Addr())
	c.expect(ok)
	idle.expectEnd()
	c.expectEnd()
	w.ends(done)
}

// TestDrainWithATimeoutOfNothing cuts everybody at once.
func TestDrainWithATimeoutOfNothing(t *testing.T) {
	w, a, _ := twoNodes(t, func(cfg *config.Config) { cfg.Drain.Timeout = 0 })
	a.Handle("GET", redistest.Hang)
	c := w.dial()
	c.send(line("GET k"))
	w.await(a, "GET")
	w.ends(w.drain())
	c.expectEnd()
}

// TestDrainOfAClientThatWasJustKilled: one beat finds that it only waits, and that the node has closed it.
func TestDrainOfAClientThatWasJustKilled(t *testing.T) {
	node := realRedis(t)
	w := newWorld(t, node.Addr)
	c := w.dial()
	c.send(line("BLPOP queue 0"))
	w.blocked(node, 1)
	w.p.forEachSession(func(l *loop, s *session) {
		l.closeIfIdle(s)
		l.closeSession(s, closeByServer)
		l.unblockClients()
	})
	c.expectEnd()
}
