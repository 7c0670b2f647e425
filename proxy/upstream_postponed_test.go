package proxy

import (
	"fmt"
	"strings"
	"syscall"
	"testing"

	"holdfast/config"
	"holdfast/internal/testkit/redistest"
	"holdfast/proxy/internal/inflight"
)

// newPausableEnv starts a proxy in front of a real master, and a second one to switch to.
func newPausableEnv(t *testing.T, overrides ...func(*config.Config)) (env *testEnv, old, next *redistest.Node) {
	old, next = startRedis(t), startRedis(t)
	return newTestEnv(t, old.Addr, append(overrides, withLongFence, withLongNodeTimeout)...), old, next
}

func withLongNodeTimeout(cfg *config.Config) { cfg.Sentinel.Timeout = config.Duration(testTimeout) }

func (env *testEnv) pauseWrites(n *redistest.Node) {
	env.doOnNode(n, "CLIENT", "PAUSE", "600000", "WRITE")
}

// awaitSent waits until n clients have sent all their commands and await a reply.
func (env *testEnv) awaitSent(n int) {
	env.t.Helper()
	eventually(env.t, fmt.Sprint(n, " clients to await a reply"), func() bool {
		sent := 0
		env.forEachSession(func(s *session) {
			sent += oneIf(s.upstream != nil && s.pending.CurrentFullySent() && !s.pending.HasOnlyInternal() && !s.hasUnsentInput())
		})
		return sent == n
	})
}

// awaitPostponedCheck waits until the check that follows a fence has had all its effects.
func (env *testEnv) awaitPostponedCheck() {
	env.t.Helper()
	env.waitForViewApplied()
	eventually(env.t, "the check for postponed commands", func() bool {
		done := true
		env.proxy.runOnAllLoops(func(l *loop) { done = done && l.backends[0].postponedCheckAt == 0 })
		env.forEachSession(func(s *session) { done = done && (s.upstream == nil || s.upstream.kill == killNone) })
		return done
	})
}

// expectNeverRan ends the pause of n, and checks that this creates no key.
func (env *testEnv) expectNeverRan(n *redistest.Node) {
	env.t.Helper()
	env.doOnNode(n, "CLIENT", "UNPAUSE")
	if size := env.doOnNode(n, "DBSIZE"); size != int64(0) {
		env.t.Errorf("the old master has %v keys, want none", size)
	}
}

// TestPauseBeforeFailoverGivesNoError does what the stop hook of Bitnami's chart does.
func TestPauseBeforeFailoverGivesNoError(t *testing.T) {
	for _, gap := range []bool{false, true} {
		t.Run(fmt.Sprint("gap=", gap), func(t *testing.T) {
			c := redistest.New(t, redistest.Options{Replicas: 1})
			old, next := c.Nodes[0], c.Nodes[1]
			env := newTestEnv(t, old.Addr, withLongFence, withLongNodeTimeout, func(cfg *config.Config) { cfg.Limits.Loops = 2 })
			var writers []*listWriter
			for i := range 20 {
				writers = append(writers, env.startListWriter(i))
			}
			eventually(t, "all clients to write", func() bool { return env.doOnNode(old, "DBSIZE") == int64(len(writers)) })
			env.pauseWrites(old)
			if gap {
				env.awaitSent(len(writers))
			}
			env.fenceMaster()
			env.awaitPostponedCheck()
			length := func(n *redistest.Node) (sum int64) {
				for _, w := range writers {
					sum += env.doOnNode(n, "LLEN", w.key).(int64)
				}
				return sum
			}
			atPause := length(old)
			eventually(t, "the replica to catch up", func() bool { return length(next) == atPause })
			env.doOnNode(next, "REPLICAOF", "NO", "ONE")
			env.switchMaster(next.Addr)
			for _, w := range writers {
				if lost := w.stopAndVerify(env, next); lost > 0 || len(w.uncertain) > 0 {
					t.Errorf("%s: %d writes are lost and %d are uncertain, want none", w.key, lost, len(w.uncertain))
				}
			}
			env.doOnNode(old, "CLIENT", "UNPAUSE")
			if n := length(old); n != atPause {
				t.Errorf("the old master has executed %d writes after the pause", n-atPause)
			}
		})
	}
}

func TestPostponedCommandsAreResent(t *testing.T) {
	env, old, next := newPausableEnv(t)
	cases := []struct {
		before  []string // answered before the pause
		paused  string
		replies []string
	}{
		{nil, encodePipeline("INCR a", "GET a", "INCR a"), []string{integer(1), bulk("1"), integer(2)}},
		{nil, encodePipeline("PUBLISH c m", "INCR b"), []string{integer(0), integer(1)}},
		{nil, encodePipeline("MULTI", "INCR c", "EXEC"), []string{ok, queued, array(integer(1))}},
		{[]string{"MULTI", "INCR d"}, encodePipeline("EXEC"), []string{array(integer(1))}},
		{[]string{"WATCH e", "MULTI", "INCR e"}, encodePipeline("EXEC"), []string{"*-1\r\n"}},
		{nil, encodePipeline("EVAL return(redis.call('incr','f')) 0"), []string{integer(1)}},
	}
	clients := env.dialMany(len(cases))
	for i, tc := range cases {
		for _, command := range tc.before {
			clients[i].do(strings.Fields(command)...)
		}
	}
	env.pauseWrites(old)
	for i, tc := range cases {
		clients[i].send(tc.paused)
	}
	env.awaitSent(len(cases))
	env.fenceMaster()
	env.awaitPostponedCheck()
	env.expectNeverRan(old)
	env.switchMaster(next.Addr)
	for i, tc := range cases {
		clients[i].expect(tc.replies...)
	}
}

func TestPostponedWriteRunsOnceAfterAbortedFailover(t *testing.T) {
	env, old, _ := newPausableEnv(t)
	c := env.dial()
	c.doExpect(pong, "PING")
	env.pauseWrites(old)
	c.sendCommand("INCR", "n")
	env.awaitSent(1)
	env.fenceMaster()
	env.awaitPostponedCheck()
	env.expectNeverRan(old)
	env.abortFailover()
	c.expect(integer(1))
	c.doExpect(bulk("1"), "GET", "n")
}

// TestPostponedWriteWithoutProof checks that the upstream is left alone if holdfast lacks a right.
func TestPostponedWriteWithoutProof(t *testing.T) {
	for _, denied := range []string{"-client|list", "-client|kill", "-multi"} {
		t.Run(denied, func(t *testing.T) {
			env, old, next := newPausableEnv(t)
			env.doOnNode(old, "ACL", "SETUSER", "default", denied)
			c := env.dial()
			c.doExpect(pong, "PING")
			pauseAndFence := func() {
				env.pauseWrites(old)
				c.sendCommand("INCR", "n")
				env.awaitSent(1)
				env.fenceMaster()
				env.awaitPostponedCheck()
			}
			pauseAndFence()
			env.abortFailover()
			env.doOnNode(old, "CLIENT", "UNPAUSE")
			c.expect(integer(1))

			pauseAndFence()
			env.switchMaster(next.Addr)
			c.expectPrefix("-UNCERTAIN ")
			c.doExpect(integer(0), "EXISTS", "n")
		})
	}
}

// TestBlockedClientIsNotTakenForPostponed has a client with the flag b that is not postponed.
func TestBlockedClientIsNotTakenForPostponed(t *testing.T) {
	env, old, next := newPausableEnv(t)
	c := env.dial()
	c.send(encodePipeline("BLPOP q 0", "INCR n"))
	env.waitForBlockedClients(old, 1)
	env.fenceMaster()
	env.awaitPostponedCheck()
	env.waitForBlockedClients(old, 1)
	env.doOnNode(next, "RPUSH", "q", "x")
	env.switchMaster(next.Addr)
	c.expect(array(bulk("q"), bulk("x")), integer(1))
}

func TestOnlyProofAndFINMarkCommandsUnsent(t *testing.T) {
	for name, tc := range map[string]struct {
		u            upstream
		errno        syscall.Errno
		unsent, wait bool
	}{
		"proof and FIN":      {u: upstream{kill: killProven}, unsent: true},
		"FIN before proof":   {u: upstream{kill: killSent}, wait: true},
		"no proof":           {u: upstream{kill: killUnproven}},
		"not killed":         {u: upstream{kill: killListing}},
		"reset":              {u: upstream{kill: killProven}, errno: syscall.ECONNRESET},
		"reset before proof": {u: upstream{kill: killSent}, errno: syscall.ECONNRESET},
		"reset in a write":   {u: upstream{kill: killProven, writeErr: syscall.ECONNRESET}},
		"part of a reply":    {u: upstream{kill: killProven, in: []byte(":")}},
		"part of a stream":   {u: upstream{kill: killProven, streamMode: streamDiscard}},
	} {
		q := &inflight.Queue{}
		q.Push(inflight.Entry{}, []byte(encodeCommand("INCR n")))
		q.MarkSent(len(q.Unsent()))
		tc.u.session = &session{pending: q}
		if wait := tc.u.applyKill(tc.errno); wait != tc.wait || q.NothingSent() != tc.unsent {
			t.Errorf("%s: wait = %t and unsent = %t, want %t and %t", name, wait, q.NothingSent(), tc.wait, tc.unsent)
		}
	}
}
