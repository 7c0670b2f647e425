package proxy

import (
	"net"
	"strings"
	"testing"
	"time"

	"holdfast/config"
	"holdfast/internal/redistest"
)

// retryUntilPrefix sends a command until the reply begins so.
func (c *client) retryUntilPrefix(prefix string, args ...string) {
	c.t.Helper()
	eventually(c.t, strings.Join(args, " ")+" to be answered "+prefix, func() bool {
		return strings.HasPrefix(c.ask(args...), prefix)
	})
}

// TestWritesWithoutReplicas are refused, or go on, as the listener says; reads go on.
func TestWritesWithoutReplicas(t *testing.T) {
	for _, policy := range []config.ShortagePolicy{config.Refuse, config.Continue} {
		t.Run(string(policy), func(t *testing.T) {
			c := redistest.New(t, redistest.Options{Replicas: 1})
			_, port, _ := net.SplitHostPort(c.Nodes[0].Addr)
			env := newWorld(t, c.Nodes[0].Addr, acknowledged(1, 100*time.Millisecond), func(cfg *config.Config) {
				cfg.Listeners[0].AcknowledgeWithout = policy
			})
			a := env.dial()
			a.want(ok, "SET", "k", "0")
			env.do(c.Nodes[1], "REPLICAOF", "NO", "ONE")
			if policy == config.Continue {
				a.retryUntilPrefix(ok, "SET", "k", "1")
				a.want(ok, "SET", "k", "2")
				a.want(bulk("2"), "GET", "k")
				return
			}
			a.retryUntilPrefix("-NOREPLICAS 0 of 1 replicas follow the master", "SET", "k", "1")
			n := env.counters().Refused["unreplicated"]
			before := env.do(c.Nodes[0], "GET", "k")
			a.send(lines("SET k 7", "GET k", "MULTI", "SET k 8", "EXEC", "PING"))
			a.expectPrefix("-NOREPLICAS")
			a.expect(bulk(before.(string)), ok)
			a.expectPrefix("-NOREPLICAS")
			a.expectPrefix("-EXECABORT")
			a.expect(pong)
			large := strings.Repeat("x", 1<<20)
			a.cmd("SET", "k", large)
			a.expectPrefix("-NOREPLICAS")
			a.want(bulk(before.(string)), "GET", "k")
			if got := env.counters().Refused["unreplicated"] - n; got != 3 {
				t.Errorf("%d are counted as refused", got)
			}
			trackerState := func() (c ackTracker) {
				env.onLoop(env.p.loops[0], func(l *loop) { c = *l.backends[0].ackTrackers[0] })
				return c
			}
			startSeq := trackerState().requestSeq
			eventually(t, "replicas to be asked about while nobody writes", func() bool { return trackerState().requestSeq > startSeq+2 })
			env.do(c.Nodes[1], "REPLICAOF", "127.0.0.1", port)
			eventually(t, "the replica to be noticed", func() bool { return trackerState().linkedReplicas == 1 })
			a.retryUntilPrefix(ok, "SET", "k", "9") // it may still be loading
		})
	}
}

// TestMaxUnreplicatedRefusesWrites: writes are refused while an older one is on no replica,
// and only then.
func TestMaxUnreplicatedRefusesWrites(t *testing.T) {
	c := redistest.New(t, redistest.Options{Replicas: 1})
	env := newWorld(t, c.Nodes[0].Addr, func(cfg *config.Config) {
		cfg.Listeners[0].MaxUnreplicated = config.Duration(time.Second)
	})
	a, b := env.dial(), env.dial()
	a.want(ok, "SET", "k", "0")
	must(t, c.Nodes[1].Freeze())
	a.want(ok, "SET", "k", "1")
	b.retryUntilPrefix("-NOREPLICAS what was written ", "SET", "k", "2")
	b.want(ok, "CLIENT", "SETNAME", "b")
	must(t, c.Nodes[1].Thaw())
	b.retryUntilPrefix(ok, "SET", "k", "3")
	for range 100 {
		a.want(ok, "SET", "k", "4")
	}
}

// TestRequiredReplicasArePerListener: that a write on one waits for more replicas than there are concerns no
// other.
func TestRequiredReplicasArePerListener(t *testing.T) {
	const limit = 500 * time.Millisecond
	c := redistest.New(t, redistest.Options{Replicas: 2})
	env := newWorld(t, c.Nodes[0].Addr, func(cfg *config.Config) {
		strict := cfg.Listeners[0]
		strict.Acknowledge, strict.AcknowledgeTimeout = 2, config.Duration(patience)
		cfg.Listeners[0].MaxUnreplicated = config.Duration(limit)
		cfg.Listeners = append(cfg.Listeners, strict)
	})
	a, b := env.dial(), dialTo(t, env.p.Stats().Listeners[1].Address)
	must(t, c.Nodes[1].Freeze())
	b.cmd("SET", "k", "0")
	for end := time.Now().Add(2 * limit); time.Now().Before(end); {
		a.want(ok, "SET", "l", "1")
	}
	must(t, c.Nodes[1].Thaw())
	b.expect(ok)
}

// TestTransactionCountsAsWriteAtExec, however long ago its commands were queued.
func TestTransactionCountsAsWriteAtExec(t *testing.T) {
	c := redistest.New(t, redistest.Options{Replicas: 1})
	env := newWorld(t, c.Nodes[0].Addr, func(cfg *config.Config) {
		cfg.Listeners[0].MaxUnreplicated = config.Duration(100 * time.Millisecond)
	})
	a := env.dial()
	a.want(ok, "MULTI")
	a.want(queued, "SET", "k", "1")
	eventually(t, "what was written before to be replicated", env.allReplicated)
	must(t, c.Nodes[1].Freeze())
	a.want(array(ok), "EXEC")
	if env.allReplicated() {
		t.Error("what it has written counts as replicated")
	}
	must(t, c.Nodes[1].Thaw())
	eventually(t, "it to be replicated", env.allReplicated)
}

// TestWritesCountAsUnreplicatedIfWaitFails: then the bound holds all the more.
func TestWritesCountAsUnreplicatedIfWaitFails(t *testing.T) {
	c := redistest.New(t, redistest.Options{Replicas: 1, Args: []string{"--rename-command", "WAIT", "HIDDEN"}})
	env := newWorld(t, c.Nodes[0].Addr, func(cfg *config.Config) {
		cfg.Listeners[0].MaxUnreplicated = config.Duration(50 * time.Millisecond)
	})
	a := env.dial()
	a.retryUntilPrefix("-NOREPLICAS", "SET", "k", "1")
	for end := time.Now().Add(2 * maxBackoff); time.Now().Before(end); {
		a.wantPrefix("-NOREPLICAS", "SET", "k", "1")
	}
}

// TestFailedAckRequestIsRetriedWhileIdle though nobody writes meanwhile, so that the next write is not refused for nothing.
func TestFailedAckRequestIsRetriedWhileIdle(t *testing.T) {
	env, a, _ := twoNodes(t, func(cfg *config.Config) { cfg.Listeners[0].MaxUnreplicated = config.Duration(time.Minute) })
	a.Handle("WAIT", redistest.Raw("-ERR not now\r\n"))
	env.dial().want(integer(1), "INCR", "k")
	eventually(t, "a second question", func() bool { return a.CountCommands("WAIT") > 1 })
}

// TestConfirmingReplicaCountsAsLinked, though it came too late for the list of replicas.
func TestConfirmingReplicaCountsAsLinked(t *testing.T) {
	reply := []byte(integer(0) + array(bulk("master"), integer(7), array()) + integer(1))
	if result, done, err := parseAckResult(reply); result != (ackResult{acked: 1, linked: 1}) || !done || err != nil {
		t.Errorf("%+v, done %v: %v", result, done, err)
	}
	for n := range reply {
		if _, done, err := parseAckResult(reply[:n]); done || err != nil {
			t.Errorf("%q: done %v: %v", reply[:n], done, err)
		}
	}
}

// TestBlockingWriteIsTrackedFromItsReply: a question from before it was executed says nothing about it.
func TestBlockingWriteIsTrackedFromItsReply(t *testing.T) {
	c := redistest.New(t, redistest.Options{Replicas: 1})
	env := newWorld(t, c.Nodes[0].Addr, func(cfg *config.Config) { cfg.Listeners[0].MaxUnreplicated = config.Duration(50 * time.Millisecond) })
	a := env.dial()
	a.cmd("BLPOP", "q", "0")
	env.blocked(c.Nodes[0], 1)
	a.silent(200 * time.Millisecond)
	must(t, c.Nodes[1].Freeze())
	env.do(c.Nodes[0], "RPUSH", "q", "x")
	a.expect(array(bulk("q"), bulk("x")))
	a.silent(100 * time.Millisecond)
	a.wantPrefix("-NOREPLICAS what was written ", "SET", "k", "v")
	must(t, c.Nodes[1].Thaw())
}

// newEnvWithHungAckRequest returns a world whose master a has a write, and does not answer the first question about it.
func newEnvWithHungAckRequest(t *testing.T) (env *world, a, b *redistest.ScriptedNode, c *client) {
	env, a, b = twoNodes(t, func(cfg *config.Config) {
		cfg.Listeners[0].MaxUnreplicated, cfg.Sentinel.Timeout = config.Duration(50*time.Millisecond), config.Duration(2*patience)
	})
	a.Handle("PUBLISH", redistest.Raw(integer(0)))
	a.Handle("WAIT", redistest.Sequence(redistest.Hang, redistest.Raw(integer(1))))
	c = env.dial()
	c.want(ok, "SET", "k", "v")
	env.await(a, "WAIT")
	return env, a, b, c
}

// TestUnreplicatedWritesAreForgottenAfterFailover from the time before another one served.
func TestUnreplicatedWritesAreForgottenAfterFailover(t *testing.T) {
	env, a, b, c := newEnvWithHungAckRequest(t)
	c.silent(100 * time.Millisecond)
	env.move(b.Addr())
	env.applied()
	env.move(a.Addr())
	env.applied()
	c.want(ok, "SET", "k", "v")
}

// TestAckRequestDoesNotDelayDrain, not even while its connection is made.
func TestAckRequestDoesNotDelayDrain(t *testing.T) {
	env, a, _, _ := newEnvWithHungAckRequest(t)
	a.SetSilent(true)
	env.onLoop(env.p.loops[0], func(l *loop) { l.replies.onControlConnError(l.backends[0].ackTrackers[0], errControlConnBroken) })
	eventually(t, "a new connection to be begun", func() bool { return env.preparing() == 1 })
	env.ends(env.drain())
}

// TestWriteAnsweredDuringFenceIsTracked counts when the failover is called off, unless a replica has it.
func TestWriteAnsweredDuringFenceIsTracked(t *testing.T) {
	for frozen, want := range map[bool]string{true: "-NOREPLICAS", false: ok} {
		c := redistest.New(t, redistest.Options{Replicas: 1})
		env := newWorld(t, c.Nodes[0].Addr, longFence, func(cfg *config.Config) { cfg.Listeners[0].MaxUnreplicated = config.Duration(50 * time.Millisecond) })
		a := env.dial()
		a.cmd("BLPOP", "q", "0")
		env.blocked(c.Nodes[0], 1)
		if frozen {
			must(t, c.Nodes[1].Freeze())
		}
		env.fence()
		env.applied()
		env.do(c.Nodes[0], "RPUSH", "q", "x")
		a.expect(array(bulk("q"), bulk("x")))
		a.cmd("SET", "k", "v")
		a.silent(100 * time.Millisecond)
		eventually(t, "a replica that runs to confirm it", func() bool { return frozen || env.allReplicated() })
		env.abort()
		a.expectPrefix(want)
		must(t, c.Nodes[1].Thaw())
	}
}

// allReplicated reports whether replicas have confirmed all writes of the first listener.
func (env *world) allReplicated() (replicated bool) {
	env.onLoop(env.p.loops[0], func(l *loop) { replicated = l.backends[0].ackTrackers[0].unreplicatedFor(time.Now()) == 0 })
	return replicated
}
