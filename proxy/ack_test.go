package proxy

import (
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"holdfast/config"
	"holdfast/internal/testkit/redistest"
	"holdfast/sentinel"
)

// withAcknowledge makes the first listener reply to a write only after the given number of replicas
// have confirmed it.
func withAcknowledge(replicas config.Replicas, timeout time.Duration) func(*config.Config) {
	return func(cfg *config.Config) {
		cfg.Listeners[0].Acknowledge, cfg.Listeners[0].AcknowledgeTimeout = replicas, config.Duration(timeout)
	}
}

// TestAcknowledgedMeansReplicated checks that the reply to a write, and all replies after it, wait
// until the replica has the write. Other reads are answered immediately.
func TestAcknowledgedMeansReplicated(t *testing.T) {
	for _, server := range redistest.AvailableServers(t) {
		t.Run(server, func(t *testing.T) {
			c := redistest.New(t, redistest.Options{Server: server, Replicas: 1})
			env := newTestEnv(t, c.Nodes[0].Addr, withAcknowledge(1, testTimeout))
			a, b := env.dial(), env.dial()
			a.doExpect(ok, "SET", "k", "0")
			must(t, c.Nodes[1].Freeze())
			b.doExpect(bulk("0"), "GET", "k")
			a.send(encodePipeline("GET k", "SET k 1", "GET k", "MULTI", "INCR k", "EXEC", "SET k"))
			a.expect(bulk("0"))
			eventually(t, "the write to be executed", func() bool { return env.doOnNode(c.Nodes[0], "GET", "k") == "2" })
			a.expectNoReply(200 * time.Millisecond)
			b.doExpect(bulk("2"), "GET", "k")
			must(t, c.Nodes[1].Thaw())
			a.expect(ok, bulk("1"), ok, queued, array(integer(2)))
			a.expectPrefix("-ERR wrong number of arguments")
		})
	}
}

// newEnvWithFrozenReplica returns a client whose writes must be confirmed by a replica. The replica
// is frozen after it has received the key k with the value large.
func newEnvWithFrozenReplica(t *testing.T) (env *testEnv, c *redistest.Cluster, a *client, large string) {
	t.Helper()
	c = redistest.New(t, redistest.Options{Replicas: 1})
	env = newTestEnv(t, c.Nodes[0].Addr, withAcknowledge(1, testTimeout))
	a, large = env.dial(), strings.Repeat("x", 1<<20)
	a.doExpect(ok, "SET", "k", large)
	must(t, c.Nodes[1].Freeze())
	return env, c, a, large
}

// TestNonReplicatingCommandsNeedNoAck checks that commands that replicate nothing are answered
// immediately. This includes read-only and aborted transactions.
func TestNonReplicatingCommandsNeedNoAck(t *testing.T) {
	env, c, a, large := newEnvWithFrozenReplica(t)
	a.doExpectPrefix("$", "INFO", "server")
	a.doExpect(array(bulk("maxmemory"), bulk("0")), "CONFIG", "GET", "maxmemory")
	a.send(encodePipeline("MULTI", "GET k", "PING", "EXEC"))
	a.expect(ok, queued, queued, array(bulk(large), pong))
	a.doExpect(ok, "WATCH", "k")
	env.doOnNode(c.Nodes[0], "SET", "k", "v")
	a.send(encodePipeline("MULTI", "SET k 1", "EXEC"))
	a.expect(ok, queued, "*-1\r\n")
	a.doExpect(bulk("v"), "GET", "k")
	must(t, c.Nodes[1].Thaw())
}

// TestAckIsIgnoredAfterAnotherReplicaIsSelected checks that a replica's confirmation does not count
// once another replica, which may lack the write, can be promoted. The unconfirmed write must not
// delay writes to the new master.
func TestAckIsIgnoredAfterAnotherReplicaIsSelected(t *testing.T) {
	c := redistest.New(t, redistest.Options{Replicas: 2})
	old, next, other := c.Nodes[0], c.Nodes[1], c.Nodes[2]
	env := newTestEnv(t, old.Addr, withAcknowledge(1, testTimeout), func(cfg *config.Config) { cfg.Failover.FenceTimeout = config.Duration(testTimeout) })
	a, b := env.dial(), env.dial()
	a.doExpect(ok, "SET", "k", "0")
	env.doOnNode(next, "REPLICAOF", "NO", "ONE") // It receives no further writes.
	must(t, other.Freeze())
	a.sendCommand("SET", "k", "1")
	env.awaitUnconfirmedReply()
	env.makeMasterStale(next.Addr)
	must(t, other.Thaw())
	a.expectNoReply(200 * time.Millisecond)
	makeReplicaOf(t, other, next.Addr)
	env.switchMaster(next.Addr)
	a.expectPrefix("-UNCERTAIN executed, but the master was lost before enough replicas confirmed it (1 required)")
	b.doExpect(ok, "SET", "k", "2")
}

// TestAckAllIncludesReplicasUnknownToSentinels checks that a replica that the Sentinels do not list
// cannot confirm a write in place of one that may be promoted.
func TestAckAllIncludesReplicasUnknownToSentinels(t *testing.T) {
	c := redistest.New(t, redistest.Options{Replicas: 2})
	env := newTestEnv(t, c.Nodes[0].Addr, withAcknowledge(config.AckAll, testTimeout))
	env.announceReplicas(c.Nodes[0], c.Nodes[1])
	awaitReplicasAcked(t, c)
	eventually(t, "both replicas to be attached", func() bool { return env.tracker.View().AttachedReplicas() == 2 })
	must(t, c.Nodes[1].Freeze())
	a := env.dial()
	a.sendCommand("SET", "k", "1")
	eventually(t, "the write to be executed", func() bool { return env.doOnNode(c.Nodes[0], "GET", "k") == "1" })
	a.expectNoReply(200 * time.Millisecond)
	must(t, c.Nodes[1].Thaw())
	a.expect(ok)
}

// TestRestartedMasterCannotConfirmEarlierWrites checks that WAIT on a restarted master does not
// confirm writes from before the restart.
func TestRestartedMasterCannotConfirmEarlierWrites(t *testing.T) {
	env, a, _, acked := newScriptedAckEnv(t, withAcknowledge(1, testTimeout))
	c := env.dial()
	c.sendCommand("INCR", "n")
	env.awaitUnconfirmedReply()
	a.Update(func(st *redistest.NodeState) { st.RunID = strings.Repeat("1", 40) })
	a.CloseConns()
	acked.Store(100)
	c.expectPrefix("-UNCERTAIN executed, but the master was lost")
	c.doExpect(integer(1), "INCR", "n")
}

// TestAckRequestsWorkWithMinimalACL checks that ack requests need only a few permissions. Without
// INFO, confirmations are still trusted if the same master keeps serving.
func TestAckRequestsWorkWithMinimalACL(t *testing.T) {
	c := redistest.New(t, redistest.Options{Replicas: 1})
	_, err := c.Nodes[0].Do(t.Context(), "ACL", "SETUSER", "own", "on", ">p", "resetchannels", "-@all", "+spublish", "+role", "+wait", "&holdfast:wait")
	must(t, err)
	env := newTestEnv(t, c.Nodes[0].Addr, withAcknowledge(1, testTimeout), func(cfg *config.Config) { cfg.Redis.Username, cfg.Redis.Password = "own", "p" })
	a := env.dial()
	a.doExpect(ok, "SET", "k", "0")
	must(t, c.Nodes[1].Freeze())
	a.sendCommand("SET", "k", "1")
	eventually(t, "the write to be executed", func() bool { return env.doOnNode(c.Nodes[0], "GET", "k") == "1" })
	env.fenceMaster()
	env.abortFailover()
	must(t, c.Nodes[1].Thaw())
	a.expect(ok)
}

// TestFailingAckRequestsAreRateLimited checks that failing ack requests back off even while clients
// wait for the result.
func TestFailingAckRequestsAreRateLimited(t *testing.T) {
	const limit = 500 * time.Millisecond
	env, a, _, _ := newScriptedAckEnv(t, withAcknowledge(1, limit))
	a.Handle("WAIT", redistest.Raw("-ERR not now\r\n"))
	before := a.CountCommands("WAIT")
	c, start := env.dial(), time.Now()
	c.sendCommand("INCR", "n")
	for range 20 {
		env.awaitCommand(a, "INCR")
		env.dial().sendCommand("INCR", "n")
	}
	c.expectPrefix("-UNCERTAIN executed, but not enough replicas confirmed it within 500ms (1 required)")
	if n := a.CountCommands("WAIT") - before; n > int(time.Since(start)/ackRetryDelay)+2 {
		t.Errorf("%d ack requests were sent, want at most one per ackRetryDelay", n)
	}
}

// TestClientsShareAckRequests checks that one ack request covers all clients that are waiting when
// it is sent.
func TestClientsShareAckRequests(t *testing.T) {
	c := redistest.New(t, redistest.Options{Replicas: 1})
	env := newTestEnv(t, c.Nodes[0].Addr, withAcknowledge(1, testTimeout))
	var wg sync.WaitGroup
	for i := range 50 {
		a := env.dial()
		wg.Go(func() {
			key := "n" + strconv.Itoa(i)
			for n := 1; n <= 100; n += 2 {
				a.send(encodePipeline("INCR "+key, "INCR "+key, "GET "+key))
				a.expect(integer(n), integer(n+1), bulk(strconv.Itoa(n+1)))
			}
		})
	}
	wg.Wait()
	requests := uint64(0)
	env.runOnLoop(env.proxy.loops[0], func(l *loop) { requests = l.backends[0].ackTrackers[0].requestSeq })
	if requests == 0 || requests > 2500 {
		t.Errorf("%d ack requests for 2500 pairs of writes, want 1 to 2500", requests)
	}
	t.Logf("%d ack requests for 5000 writes", requests)
}

// TestLargeWriteReplyAwaitsAck covers a reply so large that it would normally be streamed to the
// client.
func TestLargeWriteReplyAwaitsAck(t *testing.T) {
	env, c, a, large := newEnvWithFrozenReplica(t)
	a.sendCommand("GETDEL", "k")
	eventually(t, "the write to be executed", func() bool { return env.doOnNode(c.Nodes[0], "EXISTS", "k") == int64(0) })
	a.expectNoReply(200 * time.Millisecond)
	must(t, c.Nodes[1].Thaw())
	a.expect(bulk(large))
	a.doExpect(pong, "PING")
}

// TestTransactionWithSubscribeAwaitsAck covers an EXEC reply that has more elements than its header
// announces.
func TestTransactionWithSubscribeAwaitsAck(t *testing.T) {
	c := redistest.New(t, redistest.Options{Replicas: 1})
	env := newTestEnv(t, c.Nodes[0].Addr, withAcknowledge(1, testTimeout))
	a := env.dial()
	a.doExpect(ok, "MULTI")
	a.doExpect(queued, "INCR", "n")
	a.doExpect(queued, "SUBSCRIBE", "a", "b", "c")
	must(t, c.Nodes[1].Freeze())
	a.sendCommand("EXEC")
	eventually(t, "the transaction to be executed", func() bool { return env.doOnNode(c.Nodes[0], "GET", "n") == "1" })
	a.expectNoReply(200 * time.Millisecond)
	must(t, c.Nodes[1].Thaw())
	subscribed := func(channel string, n int) string { return array(bulk("subscribe"), bulk(channel), integer(n)) }
	a.expect(array(integer(1), subscribed("a", 1)), subscribed("b", 2), subscribed("c", 3))
	a.doExpect(array(bulk("pong"), bulk("")), "PING")
}

// TestUnconfirmedRepliesAreBounded checks that unconfirmed replies have the same size limit as
// replies that a client does not read.
func TestUnconfirmedRepliesAreBounded(t *testing.T) {
	c := redistest.New(t, redistest.Options{Replicas: 1})
	env := newTestEnv(t, c.Nodes[0].Addr, withAcknowledge(1, testTimeout), func(cfg *config.Config) {
		cfg.Limits.ClientBuffer, cfg.Hold.MaxBytes = 64<<10, 64<<10
	})
	a := env.dial()
	a.doExpect(ok, "SET", "k", strings.Repeat("x", 1<<20))
	must(t, c.Nodes[1].Freeze())
	a.send(encodeCommand("INCR n") + strings.Repeat(encodeCommand("GET k"), 10))
	eventually(t, "the client to be disconnected", func() bool { return env.counters().Closed["slow"] == 1 })
	must(t, c.Nodes[1].Thaw())
}

// TestFailedAckRequestIsRetriedOnNewConnection also checks that a stray reply is not mistaken for
// the result.
func TestFailedAckRequestIsRetriedOnNewConnection(t *testing.T) {
	confirmHandler := redistest.Raw(integer(1))
	for name, failHandler := range map[string]redistest.Handler{
		"no reply":        redistest.Hang,
		"closed":          func(c *redistest.Conn, _ []string) { c.Close() },
		"two replies":     redistest.Raw(integer(1) + integer(1)),
		"malformed reply": redistest.Raw("nonsense\r\n"),
		"oversized reply": redistest.Raw("$100000000\r\n" + strings.Repeat("x", 2*maxBufferedReply)),
	} {
		t.Run(name, func(t *testing.T) {
			env, a, _, acked := newScriptedAckEnv(t, withAcknowledge(1, testTimeout))
			acked.Store(100)
			before := a.CountCommands("WAIT")
			a.Handle("WAIT", redistest.Sequence(confirmHandler, failHandler, confirmHandler))
			c := env.dial()
			c.doExpect(ok, "SET", "k", "1")
			c.doExpect(ok, "SET", "k", "2")
			if n := a.CountCommands("WAIT") - before; n < 3 {
				t.Errorf("acknowledged after %d WAIT commands, want at least 3", n)
			}
		})
	}
}

// TestAckTimeoutAppliesWhileRequestIsInFlight checks that a master that does not answer an ack
// request cannot extend the timeout.
func TestAckTimeoutAppliesWhileRequestIsInFlight(t *testing.T) {
	env, a, _, _ := newScriptedAckEnv(t, withAcknowledge(1, 50*time.Millisecond), func(cfg *config.Config) { cfg.Sentinel.Timeout = config.Duration(time.Minute) })
	a.Handle("WAIT", redistest.Hang)
	env.dial().doExpectPrefix("-UNCERTAIN executed", "SET", "k", "1")
}

// TestMasterThatWasReplicaConfirmsNoEarlierWrite covers a master that has discarded the write in a
// full resync, and whose replicas then confirm its new offset.
func TestMasterThatWasReplicaConfirmsNoEarlierWrite(t *testing.T) {
	env, a, _, acked := newScriptedAckEnv(t, withAcknowledge(1, testTimeout))
	c := env.dial()
	c.sendCommand("SET", "k", "1")
	env.awaitUnconfirmedReply()
	env.promoteAgain(a)
	acked.Store(100)
	c.expectPrefix("-UNCERTAIN executed, but the master was lost")
	c.doExpect(ok, "SET", "k", "2")
}

// TestShutdownClosesBusyControlConn stops the proxy while an ack request is in flight. The leak
// check at the end of the test verifies that the connection was closed.
func TestShutdownClosesBusyControlConn(t *testing.T) {
	c := redistest.New(t, redistest.Options{Replicas: 1})
	env := newTestEnv(t, c.Nodes[0].Addr, withAcknowledge(1, testTimeout))
	a := env.dial()
	a.doExpect(ok, "SET", "k", "0")
	must(t, c.Nodes[1].Freeze())
	a.sendCommand("INCR", "k")
	eventually(t, "the write to be executed", func() bool { return env.doOnNode(c.Nodes[0], "GET", "k") == "1" })
	a.nc.Close()
	env.stop()
	must(t, c.Nodes[1].Thaw())
}

// expectNoReply fails the test if the client receives anything within d.
func (c *client) expectNoReply(d time.Duration) {
	c.t.Helper()
	c.nc.SetReadDeadline(time.Now().Add(d))
	buf := make([]byte, 100)
	if n, _ := c.nc.Read(buf); n > 0 || len(c.unreadInput) > 0 {
		c.t.Errorf("received %q, want no reply yet", truncateForLog(string(c.unreadInput)+string(buf[:n])))
	}
}

// TestClientDisconnectsBeforeLargeWriteReply checks that the reply to a disconnected client is not
// retained, and that nothing is written once replicas have confirmed the write.
func TestClientDisconnectsBeforeLargeWriteReply(t *testing.T) {
	env, c, other, large := newEnvWithFrozenReplica(t)
	must(t, c.Nodes[1].Thaw())
	for i := range 5 {
		a := env.dial()
		a.doExpect(pong, "PING")
		a.send(strings.Repeat(encodeCommand("GETEX k EX 1000"), 20) + encodeCommand("BLPOP never 0"))
		a.reset()
		other.doExpect(integer(i+1), "INCR", "n")
	}
	other.doExpect(bulk(large), "GETEX", "k", "EX", "1000")
}

// TestManySmallUnconfirmedRepliesAreBounded checks that the bookkeeping for each reply counts
// towards the limit.
func TestManySmallUnconfirmedRepliesAreBounded(t *testing.T) {
	c := redistest.New(t, redistest.Options{Replicas: 1})
	env := newTestEnv(t, c.Nodes[0].Addr, withAcknowledge(1, time.Minute), func(cfg *config.Config) {
		cfg.Limits.ClientBuffer, cfg.Hold.MaxBytes = 4<<10, 64<<10
	})
	a := env.dial()
	a.doExpect(ok, "SET", "k", "v")
	must(t, c.Nodes[1].Freeze())
	a.nc.Write([]byte(strings.Repeat(encodeCommand("SET k v"), env.proxy.maxOutputBytes/len(ok)/5))) // This fails if the client is disconnected first.
	eventually(t, "the client to be disconnected", func() bool { return env.counters().Closed["slow"] == 1 })
	must(t, c.Nodes[1].Thaw())
}

var unconfirmedValue = strings.Repeat("x", 1<<20)

// newEnvWithUnconfirmedReply returns a client whose write was executed and whose reply waits for
// the frozen replica.
func newEnvWithUnconfirmedReply(t *testing.T) (env *testEnv, replica *redistest.Node, a *client) {
	c := redistest.New(t, redistest.Options{Replicas: 1})
	env = newTestEnv(t, c.Nodes[0].Addr, withAcknowledge(1, testTimeout), withLongDrainTimeout, withLongFence)
	a = env.dial()
	a.doExpect(ok, "SET", "k", unconfirmedValue)
	must(t, c.Nodes[1].Freeze())
	a.sendCommand("GETDEL", "k")
	eventually(t, "the reply to await acknowledgement", func() (unconfirmed bool) {
		env.proxy.forEachSession(func(_ *loop, s *session) { unconfirmed = s.out.unconfirmed != nil && s.pending == nil })
		return unconfirmed
	})
	return env, c.Nodes[1], a
}

// TestHalfCloseDuringAFenceLosesNoReply checks that only held commands are dropped, not unconfirmed
// replies.
func TestHalfCloseDuringAFenceLosesNoReply(t *testing.T) {
	env, replica, a := newEnvWithUnconfirmedReply(t)
	env.fenceMaster()
	env.waitForViewApplied()
	a.sendCommand("SET", "k", "2")
	a.closeWrite()
	eventually(t, "the proxy to detect the half-close", func() bool {
		open := false
		env.proxy.forEachSession(func(_ *loop, s *session) { open = !s.in.peerClosed })
		return !open
	})
	env.abortFailover()
	must(t, replica.Thaw())
	a.expect(bulk(unconfirmedValue))
	a.expectClosed()
}

// TestDrainAcceptsClientsWhileReplyIsUnconfirmed checks that the listener stays open until the
// reply is delivered.
func TestDrainAcceptsClientsWhileReplyIsUnconfirmed(t *testing.T) {
	env, replica, a := newEnvWithUnconfirmedReply(t)
	done := env.startDrain()
	env.dial().doExpect(pong, "PING")
	must(t, replica.Thaw())
	a.expect(bulk(unconfirmedValue))
	env.waitForDrain(done)
}

// scriptReplica gives a scripted master a replica that acknowledges the offset in acked. The master
// is at offset 100.
func scriptReplica(t *testing.T, n *redistest.ScriptedNode) (acked *atomic.Int64) {
	node := redistest.NewScriptedNode(t)
	node.Update(func(st *redistest.NodeState) { st.Role, st.Master = "slave", n.Addr() })
	host, port, _ := strings.Cut(node.Addr(), ":")
	acked = new(atomic.Int64)
	acked.Store(1)
	n.Handle("WAIT", redistest.Raw(integer(0)))
	n.Handle("ROLE", func(c *redistest.Conn, args []string) {
		replica := array(bulk(host), bulk(port), bulk(strconv.FormatInt(acked.Load(), 10)))
		redistest.Raw(array(bulk("master"), integer(100), array(replica)))(c, args)
	})
	n.Update(func(st *redistest.NodeState) { st.Offset, st.Replicas = 1, []string{node.Addr()} })
	return acked
}

// newScriptedAckEnv is newTwoNodeEnv for masters that each have a replica. Only that of the second
// one confirms writes, until ackedOnA is set to 100.
func newScriptedAckEnv(t *testing.T, options ...func(*config.Config)) (env *testEnv, a, b *redistest.ScriptedNode, ackedOnA *atomic.Int64) {
	env, a, b = newTwoNodeEnv(t, options...)
	ackedOnA = scriptReplica(t, a)
	scriptReplica(t, b).Store(100)
	env.tracker.Recheck()
	eventually(t, "the replica to be known", func() (known bool) {
		env.runOnLoop(env.proxy.loops[0], func(l *loop) {
			acks := l.backends[0].ackTrackers[0]
			acks.rights.validUntil = l.now.Add(time.Hour) // a check would consume scripted replies
			known = env.tracker.View().ReplicaSet().Usable == 1 && acks.supply(l.now) == supplyEnough && !acks.requestInFlight()
		})
		return known
	})
	return env, a, b, ackedOnA
}

func (env *testEnv) awaitUnconfirmedReply() {
	env.t.Helper()
	eventually(env.t, "a reply to await acknowledgement", func() (unconfirmed bool) {
		env.runOnLoop(env.proxy.loops[0], func(l *loop) { unconfirmed = len(l.backends[0].ackTrackers[0].sessions) > 0 })
		return unconfirmed
	})
}

// Until a probe has seen a replica, "all" would not wait for it after its promotion.
func TestNewReplicaInAckReplyIsProbedAtOnce(t *testing.T) {
	env, _, _, _ := newScriptedAckEnv(t, withAcknowledge(config.AckAll, testTimeout))
	env.runOnLoop(env.proxy.loops[0], func(l *loop) {
		acks := l.backends[0].ackTrackers[0]
		for i, want := range []bool{true, false} {
			acks.replicas.recheckedAt = 0
			l.recordSupply(acks, env.tracker.View().ReplicaSet(), sentinel.Confirmation{Usable: 2, Required: 2}, false)
			if got := acks.replicas.recheckedAt != 0; got != want {
				t.Errorf("reply %d with a second replica: probe requested = %v", i+1, got)
			}
		}
	})
}
