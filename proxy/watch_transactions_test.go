package proxy

import (
	"context"
	"testing"

	"holdfast/config"
)

// deferWatches calls FinishWatches without waiting for the open transactions.
func (env *testEnv) deferWatches() (resume func()) {
	ctx, cancel := context.WithCancel(env.ctx)
	cancel()
	resume = env.proxy.FinishWatches(ctx, masterName)
	env.syncLoops()
	return resume
}

func (env *testEnv) awaitDeferredWatches(want int) {
	env.t.Helper()
	eventually(env.t, "the WATCH to be deferred", func() bool {
		n := 0
		env.forEachSession(func(s *session) { n += oneIf(s.wait.reason == waitSwitchover) })
		return n == want
	})
}

func (env *testEnv) expectWatches(want int) {
	env.t.Helper()
	if n := env.proxy.CountWatches(env.ctx, masterName); n != want {
		env.t.Fatalf("CountWatches = %d, want %d", n, want)
	}
}

// TestFinishWatches uses hold.max_wait: 0, which must not refuse a deferred WATCH.
func TestFinishWatches(t *testing.T) {
	env := newTestEnv(t, startRedis(t).Addr, func(cfg *config.Config) { cfg.Hold.MaxWait = 0 })
	open, late, other := env.dial(), env.dial(), env.dial()
	open.doExpect(ok, "WATCH", "a")
	env.expectWatches(1)
	finished := make(chan func(), 1)
	go func() { finished <- env.proxy.FinishWatches(env.ctx, masterName) }()
	eventually(t, "FinishWatches to begin", func() (begun bool) {
		env.runOnLoop(env.proxy.loops[0], func(l *loop) { begun = l.backends[0].defersWatches() })
		return begun
	})

	late.send(encodePipeline("INCR n", "WATCH b", "INCR n"))
	late.expect(integer(1))
	env.awaitDeferredWatches(1)
	other.doExpect(integer(2), "INCR", "n")
	other.send(encodePipeline("MULTI", "WATCH c", "DISCARD"))
	other.expect(ok)
	other.expectPrefix("-ERR ")
	other.expect(ok)
	open.send(encodePipeline("PING", "WATCH a2", "MULTI", "SET a 1"))
	open.expect(pong, ok, ok, queued)
	if len(finished) > 0 {
		t.Fatal("FinishWatches returned while a transaction was open")
	}

	open.send(encodePipeline("EXEC", "WATCH a", "GET a"))
	open.expect(array(ok))
	resume := <-finished
	env.awaitDeferredWatches(2)
	env.expectWatches(0)
	resume()
	late.expect(ok, integer(3))
	open.expect(ok, bulk("1"))
	env.expectWatches(2)
}

func TestFinishWatchesAwaitsUnansweredWatch(t *testing.T) {
	env, a, _ := newTransactionalEnv(t)
	release := replyOnSignal(a, "WATCH", ok)
	c := env.dial()
	c.sendCommand("WATCH", "k")
	env.awaitCommand(a, "WATCH")
	ctx, cancel := context.WithTimeout(env.ctx, 2*tickInterval)
	defer cancel()
	defer env.proxy.FinishWatches(ctx, masterName)()
	if ctx.Err() == nil {
		t.Error("FinishWatches returned before its deadline, although a WATCH was in flight")
	}
	close(release)
	c.expect(ok)
}

func TestDeferredWatchRunsOnNewMaster(t *testing.T) {
	env, a, b := newTransactionalEnv(t)
	c := env.dial()
	c.doExpect(pong, "PING")
	resume := env.deferWatches()
	c.sendCommand("WATCH", "k")
	env.awaitDeferredWatches(1)
	env.fenceMaster()
	resume()
	env.switchMaster(b.Addr())
	c.expect(ok)
	c.send(encodePipeline("MULTI", "SET k 1", "EXEC"))
	c.expect(ok, queued, array(ok))
	if len(connsThatReceived(a, "WATCH")) > 0 {
		t.Error("the old master received the WATCH")
	}
}

func TestWatchIsDeferredUntilAllCallersResume(t *testing.T) {
	env, _, _ := newTransactionalEnv(t)
	c := env.dial()
	first, second := env.deferWatches(), env.deferWatches()
	c.sendCommand("WATCH", "k")
	env.awaitDeferredWatches(1)
	first()
	first()
	env.dial().doExpect(pong, "PING")
	env.awaitDeferredWatches(1)
	second()
	c.expect(ok)
}

func TestDrainAwaitsDeferredWatch(t *testing.T) {
	env, _, _ := newTransactionalEnv(t, withLongDrainTimeout)
	c := env.dial()
	resume := env.deferWatches()
	c.send(encodePipeline("WATCH k", "MULTI", "SET k 1", "EXEC"))
	env.awaitDeferredWatches(1)
	done := env.startDrain()
	resume()
	c.expect(ok, ok, queued, array(ok))
	env.waitForDrain(done)
}
