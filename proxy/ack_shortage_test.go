package proxy

import (
	"net"
	"slices"
	"strings"
	"testing"
	"time"

	"holdfast/config"
	"holdfast/internal/testkit/redistest"
	"holdfast/internal/testkit/suite"
	"holdfast/sentinel"
)

// retryUntilPrefix repeats a command until its reply starts with prefix.
func (c *client) retryUntilPrefix(prefix string, args ...string) {
	c.t.Helper()
	eventually(c.t, strings.Join(args, " ")+" to get a reply starting with "+prefix, func() bool {
		return strings.HasPrefix(c.do(args...), prefix)
	})
}

// TestWritesWithoutReplicas checks that, with too few replicas, writes are refused or executed
// according to the listener's policy. Reads are always served.
func TestWritesWithoutReplicas(t *testing.T) {
	for _, policy := range []config.ShortagePolicy{config.Refuse, config.Continue} {
		t.Run(string(policy), func(t *testing.T) {
			c := redistest.New(t, redistest.Options{Replicas: 1})
			_, port, _ := net.SplitHostPort(c.Nodes[0].Addr)
			env := newTestEnv(t, c.Nodes[0].Addr, withAcknowledge(1, 100*time.Millisecond), func(cfg *config.Config) {
				cfg.Listeners[0].AcknowledgeWithout = policy
			})
			a := env.dial()
			a.retryUntilPrefix(ok, "SET", "k", "0") // a busy machine may exceed the short timeout
			env.doOnNode(c.Nodes[1], "REPLICAOF", "NO", "ONE")
			if policy == config.Continue {
				a.retryUntilPrefix(ok, "SET", "k", "1")
				a.doExpect(ok, "SET", "k", "2")
				a.doExpect(bulk("2"), "GET", "k")
				return
			}
			a.retryUntilPrefix("-NOREPLICAS not enough replicas are connected to the master: 0 connected, 1 required", "SET", "k", "1")
			refusedBefore := env.counters().Refused["unreplicated"]
			before := env.doOnNode(c.Nodes[0], "GET", "k")
			a.send(encodePipeline("SET k 7", "GET k", "MULTI", "SET k 8", "EXEC", "PING"))
			a.expectPrefix("-NOREPLICAS")
			a.expect(bulk(before.(string)), ok)
			a.expectPrefix("-NOREPLICAS")
			a.expectPrefix("-EXECABORT")
			a.expect(pong)
			large := strings.Repeat("x", 1<<20)
			a.sendCommand("SET", "k", large)
			a.expectPrefix("-NOREPLICAS")
			a.doExpect(bulk(before.(string)), "GET", "k")
			if got := env.counters().Refused["unreplicated"] - refusedBefore; got != 3 {
				t.Errorf("refused commands = %d, want 3", got)
			}
			trackerState := func() *ackTracker {
				var tracker ackTracker
				env.runOnLoop(env.proxy.loops[0], func(l *loop) { tracker = *l.backends[0].ackTrackers[0] })
				return &tracker
			}
			startSeq := trackerState().requestSeq
			eventually(t, "polling for replicas to continue without writes", func() bool { return trackerState().requestSeq > startSeq+2 })
			env.doOnNode(c.Nodes[1], "REPLICAOF", "127.0.0.1", port)
			eventually(t, "the replica to be counted as linked", func() bool { return trackerState().replicas.last.Usable == 1 })
			a.retryUntilPrefix(ok, "SET", "k", "9") // The replica may still be loading.
		})
	}
}

// TestTransactionCountsAsWriteAtExec checks that a transaction counts as a write from EXEC on, no
// matter when its commands were queued.
func TestTransactionCountsAsWriteAtExec(t *testing.T) {
	c := redistest.New(t, redistest.Options{Replicas: 1})
	env := newTestEnv(t, c.Nodes[0].Addr, func(cfg *config.Config) {
		cfg.Listeners[0].MaxUnreplicated = config.Duration(100 * time.Millisecond)
	})
	a := env.dial()
	a.doExpect(ok, "MULTI")
	a.doExpect(queued, "SET", "k", "1")
	eventually(t, "earlier writes to be replicated", env.allReplicated)
	must(t, c.Nodes[1].Freeze())
	a.doExpect(array(ok), "EXEC")
	if env.allReplicated() {
		t.Error("the transaction counts as replicated although the replica is frozen")
	}
	must(t, c.Nodes[1].Thaw())
	eventually(t, "the transaction to be replicated", env.allReplicated)
}

// TestWritesCountAsUnreplicatedIfWaitFails checks that the limit on unreplicated writes still
// applies when the master does not accept WAIT.
func TestWritesCountAsUnreplicatedIfWaitFails(t *testing.T) {
	suite.Slow(t)
	c := redistest.New(t, redistest.Options{Replicas: 1, Args: []string{"--rename-command", "WAIT", "HIDDEN"}})
	env := newTestEnv(t, c.Nodes[0].Addr, func(cfg *config.Config) {
		cfg.Listeners[0].MaxUnreplicated = config.Duration(50 * time.Millisecond)
	})
	a := env.dial()
	a.retryUntilPrefix("-NOREPLICAS", "SET", "k", "1")
	for end := time.Now().Add(2 * maxBackoff); time.Now().Before(end); {
		a.doExpectPrefix("-NOREPLICAS", "SET", "k", "1")
	}
}

// TestFailedAckRequestIsRetriedWhileIdle checks that a failed ack request is retried without
// further writes, so that the next write is not refused needlessly.
func TestFailedAckRequestIsRetriedWhileIdle(t *testing.T) {
	env, a, _, _ := newScriptedAckEnv(t, func(cfg *config.Config) { cfg.Listeners[0].MaxUnreplicated = config.Duration(time.Minute) })
	before := a.CountCommands("WAIT")
	a.Handle("WAIT", redistest.Raw("-ERR not now\r\n"))
	env.dial().doExpect(integer(1), "INCR", "k")
	eventually(t, "a second ack request", func() bool { return a.CountCommands("WAIT") > before+1 })
}

// TestConfirmingReplicaCountsAsLinked covers a replica that confirms a write but connected too late
// to appear in the first ROLE reply.
func TestConfirmingReplicaCountsAsLinked(t *testing.T) {
	result := ackResult{awaitsBarrier: true}
	replica := array(bulk("::1"), bulk("6380"), bulk("7"))
	for i, reply := range []string{integer(0), array(bulk("master"), integer(7), array()), integer(1), array(bulk("master"), integer(44), array(replica))} {
		if done, err := result.add([]byte(reply)); done != (i == 3) || err != nil {
			t.Errorf("after %q: done = %v, err = %v", reply, done, err)
		}
	}
	if result.target != 7 || result.acked != 1 || !slices.Equal(result.replicas, []sentinel.ReplicaAck{{Name: "[::1]:6380", Offset: 7}}) {
		t.Errorf("result = %+v, want the target 7, which one replica has reached", result)
	}
}

func TestAckResultRejectsOtherReplies(t *testing.T) {
	for _, reply := range []string{ok, array(), array(bulk("master")), array(bulk("slave"), bulk("h"), integer(1), bulk("connected"), integer(7))} {
		if _, err := new(ackResult).add([]byte(reply)); err == nil {
			t.Errorf("%q is accepted as a master's reply to ROLE", reply)
		}
	}
}

// newEnvWithHungAckRequest returns a test environment whose master a has executed a write and does
// not answer the first ack request for it.
func newEnvWithHungAckRequest(t *testing.T) (env *testEnv, a, b *redistest.ScriptedNode, c *client) {
	env, a, b, _ = newScriptedAckEnv(t, func(cfg *config.Config) {
		cfg.Listeners[0].MaxUnreplicated, cfg.Sentinel.Timeout = config.Duration(50*time.Millisecond), config.Duration(2*testTimeout)
	})
	before := a.CountCommands("WAIT")
	a.Handle("WAIT", redistest.Sequence(redistest.Hang, redistest.Raw(integer(1))))
	c = env.dial()
	c.doExpect(ok, "SET", "k", "v")
	eventually(t, "an ack request", func() bool { return a.CountCommands("WAIT") > before })
	return env, a, b, c
}

// TestUnreplicatedWritesAreForgottenAfterFailover checks that a node that becomes master again is
// not restricted by unreplicated writes from its previous term.
func TestUnreplicatedWritesAreForgottenAfterFailover(t *testing.T) {
	env, a, b, c := newEnvWithHungAckRequest(t)
	c.expectNoReply(100 * time.Millisecond)
	env.switchMaster(b.Addr())
	env.waitForViewApplied()
	env.switchMaster(a.Addr())
	env.waitForViewApplied()
	c.doExpect(ok, "SET", "k", "v")
}

// TestAckRequestDoesNotDelayDrain checks that a drain finishes even while the control connection is
// being dialed.
func TestAckRequestDoesNotDelayDrain(t *testing.T) {
	env, a, _, _ := newEnvWithHungAckRequest(t)
	a.SetSilent(true)
	env.runOnLoop(env.proxy.loops[0], func(l *loop) { l.backends[0].ackTrackers[0].onError(l, errControlConnLost) })
	eventually(t, "a new dial to start", func() bool { return env.activeDials() == 1 })
	env.waitForDrain(env.startDrain())
}

// allReplicated reports whether replicas have confirmed all writes of the first listener.
func (env *testEnv) allReplicated() (replicated bool) {
	env.runOnLoop(env.proxy.loops[0], func(l *loop) { replicated = l.backends[0].ackTrackers[0].UnreplicatedFor(time.Now()) == 0 })
	return replicated
}

// TestAddedReplicaIsNoShortage checks that, with acknowledge: all, a write is not refused because
// the replicas were last counted before another one attached.
func TestAddedReplicaIsNoShortage(t *testing.T) {
	c := redistest.New(t, redistest.Options{Replicas: 2})
	master, late := c.Nodes[0], c.Nodes[2]
	host, port, _ := net.SplitHostPort(master.Addr)
	env := newTestEnv(t, master.Addr, withAcknowledge(config.AckAll, testTimeout))
	waitForReplicas := func(n int) {
		eventually(t, "the replicas to be counted", func() bool { return env.proxy.listeners[0].master.tracker.View().AttachedReplicas() == n })
	}
	env.doOnNode(late, "REPLICAOF", "NO", "ONE")
	waitForReplicas(1)
	a := env.dial()
	a.doExpect(ok, "SET", "k", "1")
	eventually(t, "polling to end", func() (ended bool) {
		env.runOnLoop(env.proxy.loops[0], func(l *loop) {
			acks := l.backends[0].ackTrackers[0]
			ended = !acks.shouldPoll(l.now) && !acks.requestInFlight()
		})
		return ended
	})
	env.doOnNode(late, "REPLICAOF", host, port)
	waitForReplicas(2)
	a.doExpect(ok, "SET", "k", "2")
}

// countLinkedReplicas returns the number of replicas whose link to the master is up.
func countLinkedReplicas(v *sentinel.View) (n int) {
	for _, r := range v.Replicas() {
		if r.LinkUp {
			n++
		}
	}
	return n
}
