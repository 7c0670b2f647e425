package proxy

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"holdfast/config"
	"holdfast/internal/redistest"
	"holdfast/sentinel"
)

// slow has a node answer a command only when it is told to.
func slow(n *redistest.ScriptedNode, name, reply string) (say chan struct{}) {
	say = make(chan struct{})
	n.Handle(name, func(c *redistest.Conn, _ []string) {
		select {
		case <-say:
			c.WriteRaw([]byte(reply))
		case <-c.Done():
		}
	})
	return say
}

// overtake lets the Sentinel select another node, which may be promoted at once.
func (w *world) overtake(by string) {
	w.t.Helper()
	w.fence()
	host, port, _ := strings.Cut(by, ":")
	oldHost, oldPort, _ := strings.Cut(w.master(), ":")
	w.setStage("send_slaveof_noone")
	w.sentinel.Publish("+selected-slave", strings.Join([]string{"slave", by, host, port, "@", masterName, oldHost, oldPort}, " "))
	eventually(w.t, "the master to be overtaken", func() bool {
		v := w.tracker.View()
		return v.State == sentinel.Fenced && v.Overtakes(v, time.Now())
	})
}

// TestAnswerOfAnOvertakenMasterIsNoAcknowledgement: what the old master writes once
// another node may have been promoted is lost, whatever it says.
func TestAnswerOfAnOvertakenMasterIsNoAcknowledgement(t *testing.T) {
	for _, release := range []config.Release{config.Confirmed, config.Promoted} {
		t.Run(string(release), func(t *testing.T) {
			w, a, b := twoNodes(t, func(cfg *config.Config) {
				cfg.Failover.Release = release
				cfg.Failover.FenceTimeout = config.Duration(patience)
			})
			b.Update(func(st *redistest.NodeState) { st.Role = "slave" })
			a.Handle("LPUSH", redistest.Raw(queued))
			say, exec, large := slow(a, "INCR", integer(1)), slow(a, "EXEC", array(ok)), slow(a, "LPOP", bulk(strings.Repeat("x", 2*maxBufferedReply)))
			var clients []*client
			for range 4 {
				clients = append(clients, w.dial())
			}
			c, d, tx, big := clients[0], clients[1], clients[2], clients[3]
			c.send(lines("INCR n", "GET k", "SET k 1", "PING", "SET k"))
			w.await(a, "INCR")
			d.send(lines("SET l 3", "ECHO x"))
			big.send(lines("LPOP list", "PING"))
			tx.send(lines("MULTI", "LPUSH list x"))
			tx.expect(ok, queued)
			tx.send(lines("EXEC"))
			w.await(a, "EXEC")
			eventually(t, "all to be sent", func() bool { return w.counters().Accepted == 12 && w.allSent() })
			w.overtake(b.Addr())
			close(say)
			close(exec)
			close(large)
			c.expectPrefix("-UNCERTAIN the master answered")
			c.expect("$-1\r\n")
			c.expectPrefix("-UNCERTAIN the master answered")
			c.expect(pong, "-ERR syntax error\r\n")
			if mode == config.Shared { // else it stood behind nobody
				d.expectPrefix("-UNCERTAIN the master answered")
			} else {
				d.expect(ok)
			}
			d.expect(bulk("x"))
			tx.expectPrefix("-UNCERTAIN the master answered")
			big.expectPrefix("-UNCERTAIN the master answered")
			big.expect(pong)
			b.Update(func(st *redistest.NodeState) { st.Role = "master" })
			w.move(b.Addr())
			for _, c := range clients {
				c.want(ok, "SET", "k", "4")
			}
		})
	}
}

// TestOvertakenTransactionThatReads has acknowledged nothing.
func TestOvertakenTransactionThatReads(t *testing.T) {
	w, a, b := twoTransactionalNodes(t, func(cfg *config.Config) { cfg.Failover.FenceTimeout = config.Duration(patience) })
	b.Update(func(st *redistest.NodeState) { st.Role = "slave" })
	say := slow(a, "EXEC", array(bulk("v")))
	c := w.dial()
	c.send(lines("MULTI", "GET k", "EXEC"))
	c.expect(ok, queued)
	w.await(a, "EXEC")
	w.overtake(b.Addr())
	close(say)
	c.expect(array(bulk("v")))
}

// TestWaitInVainIsNoWrite: who has taken nothing from an overtaken master has lost nothing.
func TestWaitInVainIsNoWrite(t *testing.T) {
	a, b := redistest.NewScriptedNode(t), redistest.NewScriptedNode(t)
	b.Update(func(st *redistest.NodeState) { st.Role = "slave" })
	a.Handle("COMMAND", redistest.Raw(array(array(bulk("blpop"), integer(-3), array("+write\r\n", "+blocking\r\n"), integer(1), integer(1), integer(1)))))
	say := slow(a, "BLPOP", "*-1\r\n")
	w := newWorld(t, a.Addr(), func(cfg *config.Config) { cfg.Failover.FenceTimeout = config.Duration(patience) })
	w.nodes = append(w.nodes, a, b)
	c := w.dial()
	c.cmd("BLPOP", "queue", "1")
	w.await(a, "BLPOP")
	w.overtake(b.Addr())
	close(say)
	c.expect("*-1\r\n")
}

// masterAndReplica are two nodes, of which the master queues every LPUSH.
func masterAndReplica(t *testing.T) (w *world, a, b *redistest.ScriptedNode) {
	w, a, b = twoNodes(t, func(cfg *config.Config) { cfg.Failover.FenceTimeout = config.Duration(patience) })
	b.Update(func(st *redistest.NodeState) { st.Role = "slave" })
	a.Handle("LPUSH", redistest.Raw(queued))
	return w, a, b
}

// inTwo has a node answer a command in two parts, each when it is told to. The first is too
// large to be held back.
func inTwo(n *redistest.ScriptedNode, name, reply string) (begin, end chan struct{}) {
	begin, end = make(chan struct{}), make(chan struct{})
	n.Handle(name, func(c *redistest.Conn, _ []string) {
		for _, part := range []struct {
			say  chan struct{}
			text string
		}{{begin, reply[:maxBufferedReply+1]}, {end, reply[maxBufferedReply+1:]}} {
			select {
			case <-part.say:
				c.WriteRaw([]byte(part.text))
				_ = c.Flush()
			case <-c.Done():
				return
			}
		}
	})
	return begin, end
}

// TestReplyThatBeganBeforeTheMasterWasOvertaken: a client that has received the beginning of a
// large reply gets the rest of it. The command was executed before that.
func TestReplyThatBeganBeforeTheMasterWasOvertaken(t *testing.T) {
	w, a, b := masterAndReplica(t)
	value := bulk(strings.Repeat("x", 2*maxBufferedReply))
	popBegins, popEnds := inTwo(a, "LPOP", value)
	execBegins, execEnds := inTwo(a, "EXEC", array(value, value))
	c, tx := w.dial(), w.dial()
	c.send(lines("LPOP list", "PING"))
	tx.send(lines("MULTI", "LPUSH list x", "EXEC", "PING"))
	tx.expect(ok, queued)
	close(popBegins)
	close(execBegins)
	for _, c := range []*client{c, tx} {
		if err := c.fill(); err != nil {
			t.Fatal(err)
		}
	}
	w.overtake(b.Addr())
	close(popEnds)
	close(execEnds)
	c.expect(value, pong)
	tx.expect(array(value, value), pong)
}

// TestOvertakenTransactionThatSubscribes: the reply to EXEC has more elements than it announces.
func TestOvertakenTransactionThatSubscribes(t *testing.T) {
	w, a, b := masterAndReplica(t)
	a.Handle("SUBSCRIBE", redistest.Raw(queued))
	subscribed := func(channel string, n int) string { return array(bulk("subscribe"), bulk(channel), integer(n)) }
	exec := slow(a, "EXEC", array(subscribed("a", 1))+subscribed("b", 2)+subscribed("c", 3))
	c := w.dial()
	c.send(lines("MULTI", "SUBSCRIBE a b c", "EXEC"))
	c.expect(ok, queued)
	w.await(a, "EXEC")
	w.overtake(b.Addr())
	close(exec)
	c.expectPrefix("-UNCERTAIN the master answered")
	b.Update(func(st *redistest.NodeState) { st.Role = "master" })
	w.move(b.Addr())
	c.want(array(bulk("pong"), bulk("")), "PING")
}

// TestOvertakenTransactionWithALargeReply: it is over, also if its reply was not kept.
func TestOvertakenTransactionWithALargeReply(t *testing.T) {
	w, a, b := masterAndReplica(t)
	begins, ends := inTwo(a, "EXEC", array(bulk(strings.Repeat("x", 2*maxBufferedReply))))
	c := w.dial()
	c.send(lines("MULTI", "LPUSH list x", "EXEC"))
	c.expect(ok, queued)
	w.await(a, "EXEC")
	w.overtake(b.Addr())
	close(begins)
	eventually(t, "the reply to be dropped", func() (dropped bool) {
		w.onLoop(w.p.loops[0], func(l *loop) {
			for _, slot := range l.slots {
				dropped = dropped || slot.upstream != nil && slot.upstream.streamMode == streamDiscard
			}
		})
		return dropped
	})
	close(ends)
	c.expectPrefix("-UNCERTAIN the master answered")
	b.Update(func(st *redistest.NodeState) { st.Role = "master" })
	w.move(b.Addr())
	c.want(ok, "SET", "k", "v")
	if n := b.CountCommands("MULTI"); n > 0 {
		t.Error("the transaction was begun again")
	}
}

// allSent reports whether everything that was accepted has left.
func (w *world) allSent() (all bool) {
	all = true
	w.onLoop(w.p.loops[0], func(l *loop) {
		for _, slot := range l.slots {
			if s := slot.session; s != nil && s.pending != nil && len(s.pending.unsent()) > 0 {
				all = false
			}
		}
	})
	return all
}

// TestBusyMasterLosesNothingInAPlannedFailover: a script that takes longer than the
// Sentinels need to promote a replica holds writes up, which the old master then
// executes and answers, and which nobody keeps.
func TestBusyMasterLosesNothingInAPlannedFailover(t *testing.T) {
	w, c := realCluster(t, config.Confirmed)
	old := c.Nodes[0]
	busy := w.dial()
	var writers []*client
	for i := range 5 {
		writers = append(writers, w.dial())
		writers[i].want(ok, "SET", fmt.Sprint("k", i), "before")
	}
	const script = "local t = redis.call('time') local e = t[1] * 1000000 + t[2] + 600000 " +
		"repeat t = redis.call('time') until t[1] * 1000000 + t[2] > e return redis.call('set', 'script', 'after')"
	busy.cmd("EVAL", script, "0")
	eventually(t, "the script to be sent", w.allSent)
	for i, k := range writers {
		k.cmd("SET", fmt.Sprint("k", i), "after")
	}
	if err := c.Failover(w.ctx); err != nil {
		t.Fatal(err)
	}
	master, err := c.AwaitMaster(w.ctx, func(n *redistest.Node) bool { return n != old })
	if err != nil {
		t.Fatal(err)
	}
	for i, k := range append(writers, busy) {
		key := fmt.Sprint("k", i)
		if k == busy {
			key = "script"
		}
		if told := k.read(); told != ok && !strings.HasPrefix(told, "-UNCERTAIN ") {
			t.Errorf("%s was answered %q", key, told)
		} else if kept := w.do(master, "GET", key); told == ok && kept != "after" {
			t.Errorf("%s was acknowledged, and the new master has %v", key, kept)
		}
	}
}
