package proxy

import (
	"net"
	"strings"
	"testing"
	"time"

	"holdfast/config"
	"holdfast/internal/redistest"
)

// becomes sends a command until the reply begins so.
func (c *client) becomes(prefix string, args ...string) {
	c.t.Helper()
	eventually(c.t, strings.Join(args, " ")+" to be answered "+prefix, func() bool {
		return strings.HasPrefix(c.ask(args...), prefix)
	})
}

// TestWritesWithoutReplicas are refused, or go on, as the listener says; reads go on.
func TestWritesWithoutReplicas(t *testing.T) {
	for _, without := range []config.ShortagePolicy{config.Refuse, config.Continue} {
		t.Run(string(without), func(t *testing.T) {
			c := redistest.New(t, redistest.Options{Replicas: 1})
			_, port, _ := net.SplitHostPort(c.Nodes[0].Addr)
			w := newWorld(t, c.Nodes[0].Addr, acknowledged(1, 100*time.Millisecond), func(cfg *config.Config) {
				cfg.Listeners[0].AcknowledgeWithout = without
			})
			a := w.dial()
			a.want(ok, "SET", "k", "0")
			w.do(c.Nodes[1], "REPLICAOF", "NO", "ONE")
			if without == config.Continue {
				a.becomes(ok, "SET", "k", "1")
				a.want(ok, "SET", "k", "2")
				a.want(bulk("2"), "GET", "k")
				return
			}
			a.becomes("-NOREPLICAS 0 of 1 replicas follow the master", "SET", "k", "1")
			n := w.counters().Refused["unreplicated"]
			before := w.do(c.Nodes[0], "GET", "k")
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
			if got := w.counters().Refused["unreplicated"] - n; got != 3 {
				t.Errorf("%d are counted as refused", got)
			}
			confirming := func() (c ackTracker) {
				w.onLoop(w.p.loops[0], func(l *loop) { c = *l.backends[0].ackTrackers[0] })
				return c
			}
			asked := confirming().requestSeq
			eventually(t, "replicas to be asked about while nobody writes", func() bool { return confirming().requestSeq > asked+2 })
			w.do(c.Nodes[1], "REPLICAOF", "127.0.0.1", port)
			eventually(t, "the replica to be noticed", func() bool { return confirming().linkedReplicas == 1 })
			a.becomes(ok, "SET", "k", "9") // it may still be loading
		})
	}
}

// TestWhatIsTheMastersAloneIsBounded: writes are refused while an older one is on no replica,
// and only then.
func TestWhatIsTheMastersAloneIsBounded(t *testing.T) {
	c := redistest.New(t, redistest.Options{Replicas: 1})
	w := newWorld(t, c.Nodes[0].Addr, func(cfg *config.Config) {
		cfg.Listeners[0].MaxUnreplicated = config.Duration(time.Second)
	})
	a, b := w.dial(), w.dial()
	a.want(ok, "SET", "k", "0")
	must(t, c.Nodes[1].Freeze())
	a.want(ok, "SET", "k", "1")
	b.becomes("-NOREPLICAS what was written ", "SET", "k", "2")
	b.want(ok, "CLIENT", "SETNAME", "b")
	must(t, c.Nodes[1].Thaw())
	b.becomes(ok, "SET", "k", "3")
	for range 100 {
		a.want(ok, "SET", "k", "4")
	}
}

// TestListenersWantDifferentlyMany: that a write on one waits for more replicas than there are concerns no
// other.
func TestListenersWantDifferentlyMany(t *testing.T) {
	const limit = 500 * time.Millisecond
	c := redistest.New(t, redistest.Options{Replicas: 2})
	w := newWorld(t, c.Nodes[0].Addr, func(cfg *config.Config) {
		strict := cfg.Listeners[0]
		strict.Acknowledge, strict.AcknowledgeTimeout = 2, config.Duration(patience)
		cfg.Listeners[0].MaxUnreplicated = config.Duration(limit)
		cfg.Listeners = append(cfg.Listeners, strict)
	})
	a, b := w.dial(), dialTo(t, w.p.Stats().Listeners[1].Address)
	must(t, c.Nodes[1].Freeze())
	b.cmd("SET", "k", "0")
	for end := time.Now().Add(2 * limit); time.Now().Before(end); {
		a.want(ok, "SET", "l", "1")
	}
	must(t, c.Nodes[1].Thaw())
	b.expect(ok)
}

// TestTransactionWritesWhenItIsExecuted, however long ago its commands were queued.
func TestTransactionWritesWhenItIsExecuted(t *testing.T) {
	c := redistest.New(t, redistest.Options{Replicas: 1})
	w := newWorld(t, c.Nodes[0].Addr, func(cfg *config.Config) {
		cfg.Listeners[0].MaxUnreplicated = config.Duration(100 * time.Millisecond)
	})
	a := w.dial()
	a.want(ok, "MULTI")
	a.want(queued, "SET", "k", "1")
	eventually(t, "what was written before to be replicated", w.allReplicated)
	must(t, c.Nodes[1].Freeze())
	a.want(array(ok), "EXEC")
	if w.allReplicated() {
		t.Error("what it has written counts as replicated")
	}
	must(t, c.Nodes[1].Thaw())
	eventually(t, "it to be replicated", w.allReplicated)
}

// TestWhatCannotBeAskedIsNotReplicated: then the bound holds all the more.
func TestWhatCannotBeAskedIsNotReplicated(t *testing.T) {
	c := redistest.New(t, redistest.Options{Replicas: 1, Args: []string{"--rename-command", "WAIT", "HIDDEN"}})
	w := newWorld(t, c.Nodes[0].Addr, func(cfg *config.Config) {
		cfg.Listeners[0].MaxUnreplicated = config.Duration(50 * time.Millisecond)
	})
	a := w.dial()
	a.becomes("-NOREPLICAS", "SET", "k", "1")
	for end := time.Now().Add(2 * maxBackoff); time.Now().Before(end); {
		a.wantPrefix("-NOREPLICAS", "SET", "k", "1")
	}
}

// TestWhatCannotBeAskedIsAskedAgain though nobody writes meanwhile, so that the next write is not refused for nothing.
func TestWhatCannotBeAskedIsAskedAgain(t *testing.T) {
	w, a, _ := twoNodes(t, func(cfg *config.Config) { cfg.Listeners[0].MaxUnreplicated = config.Duration(time.Minute) })
	a.Handle("WAIT", redistest.Raw("-ERR not now\r\n"))
	w.dial().want(integer(1), "INCR", "k")
	eventually(t, "a second question", func() bool { return a.CountCommands("WAIT") > 1 })
}

// TestReplicaThatConfirmsFollows, though it came too late for the list of replicas.
func TestReplicaThatConfirmsFollows(t *testing.T) {
	whole := []byte(integer(0) + array(bulk("master"), integer(7), array()) + integer(1))
	if said, done, err := parseAckResult(whole); said != (ackResult{acked: 1, linked: 1}) || !done || err != nil {
		t.Errorf("%+v, done %v: %v", said, done, err)
	}
	for n := range whole {
		if _, done, err := parseAckResult(whole[:n]); done || err != nil {
			t.Errorf("%q: done %v: %v", whole[:n], done, err)
		}
	}
}

// TestWriteCountsWhenItIsAnswered: a question from before it was executed says nothing about it.
func TestWriteCountsWhenItIsAnswered(t *testing.T) {
	c := redistest.New(t, redistest.Options{Replicas: 1})
	w := newWorld(t, c.Nodes[0].Addr, func(cfg *config.Config) { cfg.Listeners[0].MaxUnreplicated = config.Duration(50 * time.Millisecond) })
	a := w.dial()
	a.cmd("BLPOP", "q", "0")
	w.blocked(c.Nodes[0], 1)
	a.silent(200 * time.Millisecond)
	must(t, c.Nodes[1].Freeze())
	w.do(c.Nodes[0], "RPUSH", "q", "x")
	a.expect(array(bulk("q"), bulk("x")))
	a.silent(100 * time.Millisecond)
	a.wantPrefix("-NOREPLICAS what was written ", "SET", "k", "v")
	must(t, c.Nodes[1].Thaw())
}

// unanswered returns a world whose master a has a write, and does not answer the first question about it.
func unanswered(t *testing.T) (w *world, a, b *redistest.ScriptedNode, c *client) {
	w, a, b = twoNodes(t, func(cfg *config.Config) {
		cfg.Listeners[0].MaxUnreplicated, cfg.Sentinel.Timeout = config.Duration(50*time.Millisecond), config.Duration(2*patience)
	})
	a.Handle("PUBLISH", redistest.Raw(integer(0)))
	a.Handle("WAIT", redistest.Sequence(redistest.Hang, redistest.Raw(integer(1))))
	c = w.dial()
	c.want(ok, "SET", "k", "v")
	w.await(a, "WAIT")
	return w, a, b, c
}

// TestMasterThatReturnsOwesNothing from the time before another one served.
func TestMasterThatReturnsOwesNothing(t *testing.T) {
	w, a, b, c := unanswered(t)
	c.silent(100 * time.Millisecond)
	w.move(b.Addr())
	w.applied()
	w.move(a.Addr())
	w.applied()
	c.want(ok, "SET", "k", "v")
}

// TestQuestionDoesNotProlongADrain, not even while its connection is made.
func TestQuestionDoesNotProlongADrain(t *testing.T) {
	w, a, _, _ := unanswered(t)
	a.SetSilent(true)
	w.onLoop(w.p.loops[0], func(l *loop) { l.replies.onControlConnError(l.backends[0].ackTrackers[0], errControlConnBroken) })
	eventually(t, "a new connection to be begun", func() bool { return w.preparing() == 1 })
	w.ends(w.drain())
}

// TestWriteThatIsAnsweredDuringAFence counts when the failover is called off, unless a replica has it.
func TestWriteThatIsAnsweredDuringAFence(t *testing.T) {
	for frozen, want := range map[bool]string{true: "-NOREPLICAS", false: ok} {
		c := redistest.New(t, redistest.Options{Replicas: 1})
		w := newWorld(t, c.Nodes[0].Addr, longFence, func(cfg *config.Config) { cfg.Listeners[0].MaxUnreplicated = config.Duration(50 * time.Millisecond) })
		a := w.dial()
		a.cmd("BLPOP", "q", "0")
		w.blocked(c.Nodes[0], 1)
		if frozen {
			must(t, c.Nodes[1].Freeze())
		}
		w.fence()
		w.applied()
		w.do(c.Nodes[0], "RPUSH", "q", "x")
		a.expect(array(bulk("q"), bulk("x")))
		a.cmd("SET", "k", "v")
		a.silent(100 * time.Millisecond)
		eventually(t, "a replica that runs to confirm it", func() bool { return frozen || w.allReplicated() })
		w.abort()
		a.expectPrefix(want)
		must(t, c.Nodes[1].Thaw())
	}
}

// allReplicated reports whether replicas have confirmed all writes of the first listener.
func (w *world) allReplicated() (have bool) {
	w.onLoop(w.p.loops[0], func(l *loop) { have = l.backends[0].ackTrackers[0].unreplicatedFor(time.Now()) == 0 })
	return have
}
