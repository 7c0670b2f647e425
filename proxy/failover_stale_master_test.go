package proxy

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"holdfast/config"
	"holdfast/internal/testkit/redistest"
	"holdfast/sentinel"
)

// replyOnSignal makes n delay its reply to the named command until release is closed.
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

// makeMasterStale makes the Sentinel select replica for promotion. From then on the master counts
// as stale, because the replica may be promoted at any moment.
func (env *testEnv) makeMasterStale(replica string) {
	env.t.Helper()
	env.fenceMaster()
	host, port, _ := strings.Cut(replica, ":")
	oldHost, oldPort, _ := strings.Cut(env.masterAddr(), ":")
	env.setFailoverState("send_slaveof_noone")
	env.sentinel.Publish("+selected-slave", strings.Join([]string{"slave", replica, host, port, "@", masterName, oldHost, oldPort}, " "))
	eventually(env.t, "the master to become stale", func() bool {
		v := env.tracker.View()
		return v.State == sentinel.Fenced && v.MayHaveReplaced(v, time.Now())
	})
}

// Once another node may have been promoted, writes on the old master may be lost. Its replies to
// them do not count as acknowledgements.
func TestWriteReplyFromStaleMasterIsUncertain(t *testing.T) {
	for _, release := range []config.Release{config.Confirmed, config.Promoted} {
		t.Run(string(release), func(t *testing.T) {
			env, a, b := newTwoNodeEnv(t, func(cfg *config.Config) {
				cfg.Failover.Release = release
				cfg.Failover.FenceTimeout = config.Duration(testTimeout)
			})
			b.Update(func(st *redistest.NodeState) { st.Role = "slave" })
			a.Handle("LPUSH", redistest.Raw(queued))
			incr, exec, large := replyOnSignal(a, "INCR", integer(1)), replyOnSignal(a, "EXEC", array(ok)), replyOnSignal(a, "LPOP", bulk(strings.Repeat("x", 2*maxBufferedReply)))
			var clients []*client
			for range 4 {
				clients = append(clients, env.dial())
			}
			c, d, tx, big := clients[0], clients[1], clients[2], clients[3]
			c.send(encodePipeline("INCR n", "GET k", "SET k 1", "PING", "SET k"))
			env.awaitCommand(a, "INCR")
			d.send(encodePipeline("INCR m", "ECHO x"))
			big.send(encodePipeline("LPOP list", "PING"))
			tx.send(encodePipeline("MULTI", "LPUSH list x"))
			tx.expect(ok, queued)
			tx.send(encodePipeline("EXEC"))
			env.awaitCommand(a, "EXEC")
			eventually(t, "all commands to be sent", func() bool { return env.counters().Accepted == 12 && env.allSent() })
			env.makeMasterStale(b.Addr())
			close(incr)
			close(exec)
			close(large)
			c.expectPrefix("-UNCERTAIN the master answered")
			c.expect("$-1\r\n")
			c.expectPrefix("-UNCERTAIN the master answered")
			c.expect(pong, "-ERR syntax error\r\n")
			d.expectPrefix("-UNCERTAIN the master answered")
			d.expect(bulk("x"))
			tx.expectPrefix("-UNCERTAIN the master answered")
			big.expectPrefix("-UNCERTAIN the master answered")
			big.expect(pong)
			b.Update(func(st *redistest.NodeState) { st.Role = "master" })
			env.switchMaster(b.Addr())
			for _, c := range clients {
				c.doExpect(ok, "SET", "k", "4")
			}
		})
	}
}

// A read-only transaction acknowledges no write, so its reply is delivered.
func TestStaleMasterReadOnlyTransactionSucceeds(t *testing.T) {
	env, a, b := newTransactionalEnv(t, func(cfg *config.Config) { cfg.Failover.FenceTimeout = config.Duration(testTimeout) })
	b.Update(func(st *redistest.NodeState) { st.Role = "slave" })
	release := replyOnSignal(a, "EXEC", array(bulk("v")))
	c := env.dial()
	c.send(encodePipeline("MULTI", "GET k", "EXEC"))
	c.expect(ok, queued)
	env.awaitCommand(a, "EXEC")
	env.makeMasterStale(b.Addr())
	close(release)
	c.expect(array(bulk("v")))
}

// A BLPOP that times out on a stale master has changed nothing, so its reply is delivered.
func TestStaleMasterBlockingTimeoutIsDelivered(t *testing.T) {
	a, b := redistest.NewScriptedNode(t), redistest.NewScriptedNode(t)
	b.Update(func(st *redistest.NodeState) { st.Role = "slave" })
	a.Handle("COMMAND", redistest.Raw(array(array(bulk("blpop"), integer(-3), array("+write\r\n", "+blocking\r\n"), integer(1), integer(1), integer(1)))))
	release := replyOnSignal(a, "BLPOP", "*-1\r\n")
	env := newTestEnv(t, a.Addr(), func(cfg *config.Config) { cfg.Failover.FenceTimeout = config.Duration(testTimeout) })
	env.scriptedNodes = append(env.scriptedNodes, a, b)
	c := env.dial()
	c.sendCommand("BLPOP", "queue", "1")
	env.awaitCommand(a, "BLPOP")
	env.makeMasterStale(b.Addr())
	close(release)
	c.expect("*-1\r\n")
}

// newScriptedReplicaEnv starts a proxy with a scripted master and replica. The master answers every
// LPUSH with QUEUED.
func newScriptedReplicaEnv(t *testing.T) (env *testEnv, a, b *redistest.ScriptedNode) {
	env, a, b = newTwoNodeEnv(t, func(cfg *config.Config) { cfg.Failover.FenceTimeout = config.Duration(testTimeout) })
	b.Update(func(st *redistest.NodeState) { st.Role = "slave" })
	a.Handle("LPUSH", redistest.Raw(queued))
	return env, a, b
}

// replyInTwoParts makes n send its reply to the named command in two parts, each when its channel
// is closed. The first part is too large for the proxy to buffer.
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

// A client that has received the start of a large reply gets the rest of it. The command was
// executed before the master became stale.
func TestReplyStartedBeforeMasterWasStaleCompletes(t *testing.T) {
	env, a, b := newScriptedReplicaEnv(t)
	value := bulk(strings.Repeat("x", 2*maxBufferedReply))
	popFirstPart, popRest := replyInTwoParts(a, "LPOP", value)
	execFirstPart, execRest := replyInTwoParts(a, "EXEC", array(value, value))
	c, tx := env.dial(), env.dial()
	c.send(encodePipeline("LPOP list", "PING"))
	tx.doExpect(ok, "MULTI") // for a connection of its own
	tx.send(encodePipeline("LPUSH list x", "EXEC", "PING"))
	tx.expect(queued)
	close(popFirstPart)
	close(execFirstPart)
	for _, c := range []*client{c, tx} {
		if err := c.fillBuffer(); err != nil {
			t.Fatal(err)
		}
	}
	env.makeMasterStale(b.Addr())
	close(popRest)
	close(execRest)
	c.expect(value, pong)
	tx.expect(array(value, value), pong)
}

// With SUBSCRIBE in a transaction, the reply to EXEC has more elements than its header says.
func TestStaleMasterTransactionWithSubscribe(t *testing.T) {
	env, a, b := newScriptedReplicaEnv(t)
	a.Handle("SUBSCRIBE", redistest.Raw(queued))
	subscribed := func(channel string, n int) string { return array(bulk("subscribe"), bulk(channel), integer(n)) }
	exec := replyOnSignal(a, "EXEC", array(subscribed("a", 1))+subscribed("b", 2)+subscribed("c", 3))
	c := env.dial()
	c.send(encodePipeline("MULTI", "SUBSCRIBE a b c", "EXEC"))
	c.expect(ok, queued)
	env.awaitCommand(a, "EXEC")
	env.makeMasterStale(b.Addr())
	close(exec)
	c.expectPrefix("-UNCERTAIN the master answered")
	b.Update(func(st *redistest.NodeState) { st.Role = "master" })
	env.switchMaster(b.Addr())
	c.doExpect(array(bulk("pong"), bulk("")), "PING")
}

// The transaction counts as finished even if its large reply is discarded.
func TestStaleMasterTransactionWithLargeReply(t *testing.T) {
	env, a, b := newScriptedReplicaEnv(t)
	firstPart, rest := replyInTwoParts(a, "EXEC", array(bulk(strings.Repeat("x", 2*maxBufferedReply))))
	c := env.dial()
	c.send(encodePipeline("MULTI", "LPUSH list x", "EXEC"))
	c.expect(ok, queued)
	env.awaitCommand(a, "EXEC")
	env.makeMasterStale(b.Addr())
	close(firstPart)
	eventually(t, "the reply to be discarded", func() (dropped bool) {
		env.runOnLoop(env.proxy.loops[0], func(l *loop) {
			for _, slot := range l.slots {
				dropped = dropped || slot.upstream != nil && slot.upstream.streamMode == streamDiscard
			}
		})
		return dropped
	})
	close(rest)
	c.expectPrefix("-UNCERTAIN the master answered")
	b.Update(func(st *redistest.NodeState) { st.Role = "master" })
	env.switchMaster(b.Addr())
	c.doExpect(ok, "SET", "k", "v")
	if n := b.CountCommands("MULTI"); n > 0 {
		t.Error("MULTI was replayed on the new master")
	}
}

// allSent reports whether all accepted commands have been written to an upstream.
func (env *testEnv) allSent() (all bool) {
	all = true
	env.runOnLoop(env.proxy.loops[0], func(l *loop) {
		for _, slot := range l.slots {
			if s := slot.session; s != nil && s.pending != nil && len(s.pending.Unsent()) > 0 {
				all = false
			}
		}
	})
	return all
}

// A script runs for longer than the Sentinels need to promote a replica, and delays other writes.
// The old master then executes and answers those writes, but the new master never gets them. They
// must not be acknowledged.
func TestPlannedFailoverOfBusyMasterLosesNoWrites(t *testing.T) {
	env, c := newClusterEnv(t, config.Confirmed)
	old := c.Nodes[0]
	busy := env.dial()
	var writers []*client
	for i := range 5 {
		writers = append(writers, env.dial())
		writers[i].doExpect(ok, "SET", fmt.Sprint("k", i), "before")
	}
	const script = "local t = redis.call('time') local e = t[1] * 1000000 + t[2] + 600000 " +
		"repeat t = redis.call('time') until t[1] * 1000000 + t[2] > e return redis.call('set', 'script', 'after')"
	busy.sendCommand("EVAL", script, "0")
	eventually(t, "the script to be sent", env.allSent)
	for i, writer := range writers {
		writer.sendCommand("SET", fmt.Sprint("k", i), "after")
	}
	if err := c.Failover(env.ctx); err != nil {
		t.Fatal(err)
	}
	master, err := c.AwaitMaster(env.ctx, func(n *redistest.Node) bool { return n != old })
	if err != nil {
		t.Fatal(err)
	}
	for i, writer := range append(writers, busy) {
		key := fmt.Sprint("k", i)
		if writer == busy {
			key = "script"
		}
		if reply := writer.read(); reply != ok && !strings.HasPrefix(reply, "-UNCERTAIN ") {
			t.Errorf("SET %s = %q, want OK or UNCERTAIN", key, reply)
		} else if stored := env.doOnNode(master, "GET", key); reply == ok && stored != "after" {
			t.Errorf("the write to %s was acknowledged, but the new master has %v", key, stored)
		}
	}
}
