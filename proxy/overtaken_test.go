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

// replyOnSignal has a node answer a command only when it is told to.
func replyOnSignal(n *redistest.ScriptedNode, name, reply string) (release chan struct{}) {
	release = make(chan struct{})
	n.Handle(name, func(c *redistest.Conn, _ []string) {
		select {
		case <-release:
			c.WriteRaw([]byte(reply))
		case <-c.Done():
		}
	})
	return release
}

// overtake lets the Sentinel select another node, which may be promoted at once.
func (env *world) overtake(replica string) {
	env.t.Helper()
	env.fence()
	host, port, _ := strings.Cut(replica, ":")
	oldHost, oldPort, _ := strings.Cut(env.master(), ":")
	env.setStage("send_slaveof_noone")
	env.sentinel.Publish("+selected-slave", strings.Join([]string{"slave", replica, host, port, "@", masterName, oldHost, oldPort}, " "))
	eventually(env.t, "the master to be overtaken", func() bool {
		v := env.tracker.View()
		return v.State == sentinel.Fenced && v.Overtakes(v, time.Now())
	})
}

// TestWriteReplyFromStaleMasterIsUncertain: what the old master writes once
// another node may have been promoted is lost, whatever it says.
func TestWriteReplyFromStaleMasterIsUncertain(t *testing.T) {
	for _, release := range []config.Release{config.Confirmed, config.Promoted} {
		t.Run(string(release), func(t *testing.T) {
			env, a, b := twoNodes(t, func(cfg *config.Config) {
				cfg.Failover.Release = release
				cfg.Failover.FenceTimeout = config.Duration(patience)
			})
			b.Update(func(st *redistest.NodeState) { st.Role = "slave" })
			a.Handle("LPUSH", redistest.Raw(queued))
			release, exec, large := replyOnSignal(a, "INCR", integer(1)), replyOnSignal(a, "EXEC", array(ok)), replyOnSignal(a, "LPOP", bulk(strings.Repeat("x", 2*maxBufferedReply)))
			var clients []*client
			for range 4 {
				clients = append(clients, env.dial())
			}
			c, d, tx, big := clients[0], clients[1], clients[2], clients[3]
			c.send(lines("INCR n", "GET k", "SET k 1", "PING", "SET k"))
			env.await(a, "INCR")
			d.send(lines("SET l 3", "ECHO x"))
			big.send(lines("LPOP list", "PING"))
			tx.send(lines("MULTI", "LPUSH list x"))
			tx.expect(ok, queued)
			tx.send(lines("EXEC"))
			env.await(a, "EXEC")
			eventually(t, "all to be sent", func() bool { return env.counters().Accepted == 12 && env.allSent() })
			env.overtake(b.Addr())
			close(release)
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
			env.move(b.Addr())
			for _, c := range clients {
				c.want(ok, "SET", "k", "4")
			}
		})
	}
}

// TestStaleMasterReadOnlyTransactionSucceeds has acknowledged nothing.
func TestStaleMasterReadOnlyTransactionSucceeds(t *testing.T) {
	env, a, b := twoTransactionalNodes(t, func(cfg *config.Config) { cfg.Failover.FenceTimeout = config.Duration(patience) })
	b.Update(func(st *redistest.NodeState) { st.Role = "slave" })
	release := replyOnSignal(a, "EXEC", array(bulk("v")))
	c := env.dial()
	c.send(lines("MULTI", "GET k", "EXEC"))
	c.expect(ok, queued)
	env.await(a, "EXEC")
	env.overtake(b.Addr())
	close(release)
	c.expect(array(bulk("v")))
}

// TestStaleMasterBlockingTimeoutIsDelivered: who has taken nothing from an overtaken master has lost nothing.
func TestStaleMasterBlockingTimeoutIsDelivered(t *testing.T) {
	a, b := redistest.NewScriptedNode(t), redistest.NewScriptedNode(t)
	b.Update(func(st *redistest.NodeState) { st.Role = "slave" })
	a.Handle("COMMAND", redistest.Raw(array(array(bulk("blpop"), integer(-3), array("+write\r\n", "+blocking\r\n"), integer(1), integer(1), integer(1)))))
	release := replyOnSignal(a, "BLPOP", "*-1\r\n")
	env := newWorld(t, a.Addr(), func(cfg *config.Config) { cfg.Failover.FenceTimeout = config.Duration(patience) })
	env.nodes = append(env.nodes, a, b)
	c := env.dial()
	c.cmd("BLPOP", "queue", "1")
	env.await(a, "BLPOP")
	env.overtake(b.Addr())
	close(release)
	c.expect("*-1\r\n")
}

// newMasterReplicaEnv are two nodes, of which the master queues every LPUSH.
func newMasterReplicaEnv(t *testing.T) (env *world, a, b *redistest.ScriptedNode) {
	env, a, b = twoNodes(t, func(cfg *config.Config) { cfg.Failover.FenceTimeout = config.Duration(patience) })
	b.Update(func(st *redistest.NodeState) { st.Role = "slave" })
	a.Handle("LPUSH", redistest.Raw(queued))
	return env, a, b
}

// replyInTwoParts has a node answer a command in two parts, each when it is told to. The first is too
// large to be held back.
func replyInTwoParts(n *redistest.ScriptedNode, name, reply string) (firstPart, rest chan struct{}) {
	firstPart, rest = make(chan struct{}), make(chan struct{})
	n.Handle(name, func(c *redistest.Conn, _ []string) {
		for _, part := range []struct {
			release chan struct{}
			text    string
		}{{firstPart, reply[:maxBufferedReply+1]}, {rest, reply[maxBufferedReply+1:]}} {
			select {
			case <-part.release:
				c.WriteRaw([]byte(part.text))
				_ = c.Flush()
			case <-c.Done():
				return
			}
		}
	})
	return firstPart, rest
}

// TestReplyStartedBeforeMasterWasStaleCompletes: a client that has received the beginning of a
// large reply gets the rest of it. The command was executed before that.
func TestReplyStartedBeforeMasterWasStaleCompletes(t *testing.T) {
	env, a, b := newMasterReplicaEnv(t)
	value := bulk(strings.Repeat("x", 2*maxBufferedReply))
	popFirstPart, popRest := replyInTwoParts(a, "LPOP", value)
	execFirstPart, execRest := replyInTwoParts(a, "EXEC", array(value, value))
	c, tx := env.dial(), env.dial()
	c.send(lines("LPOP list", "PING"))
	tx.send(lines("MULTI", "LPUSH list x", "EXEC", "PING"))
	tx.expect(ok, queued)
	close(popFirstPart)
	close(execFirstPart)
	for _, c := range []*client{c, tx} {
		if err := c.fill(); err != nil {
			t.Fatal(err)
		}
	}
	env.overtake(b.Addr())
	close(popRest)
	close(execRest)
	c.expect(value, pong)
	tx.expect(array(value, value), pong)
}

// TestStaleMasterTransactionWithSubscribe: the reply to EXEC has more elements than it announces.
func TestStaleMasterTransactionWithSubscribe(t *testing.T) {
	env, a, b := newMasterReplicaEnv(t)
	a.Handle("SUBSCRIBE", redistest.Raw(queued))
	subscribed := func(channel string, n int) string { return array(bulk("subscribe"), bulk(channel), integer(n)) }
	exec := replyOnSignal(a, "EXEC", array(subscribed("a", 1))+subscribed("b", 2)+subscribed("c", 3))
	c := env.dial()
	c.send(lines("MULTI", "SUBSCRIBE a b c", "EXEC"))
	c.expect(ok, queued)
	env.await(a, "EXEC")
	env.overtake(b.Addr())
	close(exec)
	c.expectPrefix("-UNCERTAIN the master answered")
	b.Update(func(st *redistest.NodeState) { st.Role = "master" })
	env.move(b.Addr())
	c.want(array(bulk("pong"), bulk("")), "PING")
}

// TestStaleMasterTransactionWithLargeReply: it is over, also if its reply was not kept.
func TestStaleMasterTransactionWithLargeReply(t *testing.T) {
	env, a, b := newMasterReplicaEnv(t)
	firstPart, rest := replyInTwoParts(a, "EXEC", array(bulk(strings.Repeat("x", 2*maxBufferedReply))))
	c := env.dial()
	c.send(lines("MULTI", "LPUSH list x", "EXEC"))
	c.expect(ok, queued)
	env.await(a, "EXEC")
	env.overtake(b.Addr())
	close(firstPart)
	eventually(t, "the reply to be dropped", func() (dropped bool) {
		env.onLoop(env.p.loops[0], func(l *loop) {
			for _, slot := range l.slots {
				dropped = dropped || slot.upstream != nil && slot.upstream.streamMode == streamDiscard
			}
		})
		return dropped
	})
	close(rest)
	c.expectPrefix("-UNCERTAIN the master answered")
	b.Update(func(st *redistest.NodeState) { st.Role = "master" })
	env.move(b.Addr())
	c.want(ok, "SET", "k", "v")
	if n := b.CountCommands("MULTI"); n > 0 {
		t.Error("the transaction was begun again")
	}
}

// allSent reports whether everything that was accepted has left.
func (env *world) allSent() (all bool) {
	all = true
	env.onLoop(env.p.loops[0], func(l *loop) {
		for _, slot := range l.slots {
			if s := slot.session; s != nil && s.pending != nil && len(s.pending.unsent()) > 0 {
				all = false
			}
		}
	})
	return all
}

// TestPlannedFailoverOfBusyMasterLosesNoWrites: a script that takes longer than the
// Sentinels need to promote a replica holds writes up, which the old master then
// executes and answers, and which nobody keeps.
func TestPlannedFailoverOfBusyMasterLosesNoWrites(t *testing.T) {
	env, c := realCluster(t, config.Confirmed)
	old := c.Nodes[0]
	busy := env.dial()
	var writers []*client
	for i := range 5 {
		writers = append(writers, env.dial())
		writers[i].want(ok, "SET", fmt.Sprint("k", i), "before")
	}
	const script = "local t = redis.call('time') local e = t[1] * 1000000 + t[2] + 600000 " +
		"repeat t = redis.call('time') until t[1] * 1000000 + t[2] > e return redis.call('set', 'script', 'after')"
	busy.cmd("EVAL", script, "0")
	eventually(t, "the script to be sent", env.allSent)
	for i, k := range writers {
		k.cmd("SET", fmt.Sprint("k", i), "after")
	}
	if err := c.Failover(env.ctx); err != nil {
		t.Fatal(err)
	}
	master, err := c.AwaitMaster(env.ctx, func(n *redistest.Node) bool { return n != old })
	if err != nil {
		t.Fatal(err)
	}
	for i, k := range append(writers, busy) {
		key := fmt.Sprint("k", i)
		if k == busy {
			key = "script"
		}
		if reply := k.read(); reply != ok && !strings.HasPrefix(reply, "-UNCERTAIN ") {
			t.Errorf("%s was answered %q", key, reply)
		} else if stored := env.do(master, "GET", key); reply == ok && stored != "after" {
			t.Errorf("%s was acknowledged, and the new master has %v", key, stored)
		}
	}
}
