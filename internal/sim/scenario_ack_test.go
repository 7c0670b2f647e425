//go:build sim

package sim

import (
	"testing"
	"time"

	"holdfast/config"
	"holdfast/internal/sim/redismodel"
	"holdfast/internal/testkit/respclient"
)

// freezeReplica freezes the second node.
func (s *scenario) freezeReplica() {
	s.second.Freeze()
}

// A write that is not confirmed in time gets an error, and its client can continue normally.
func TestUnconfirmedWriteReturnsUncertain(t *testing.T) {
	runInBothModes(t, func(s *scenario) {
		c := s.dial()
		c.doExpect("SET k 0", replyOK)
		s.freezeReplica()
		start := s.net.Now()
		c.send("INCR k", "GET k")
		c.expect("-UNCERTAIN executed, but not enough replicas confirmed it within 300ms (1 required)", bulkReply("1"))
		s.expectTimeout(start, 300*ms)
		s.second.Thaw()
		c.doExpect("INCR k", intReply(2))
		s.require(s.counters().Unconfirmed == 1, "Unconfirmed = %d, want 1", s.counters().Unconfirmed)
	}, withListener("acknowledge: all, acknowledge_timeout: 300ms"))
}

// A popped element is delivered. A script's result is not, however long the failover takes, because
// it would look like an acknowledgement.
func TestUnconfirmedRepliesAfterMasterCrash(t *testing.T) {
	runInBothModes(t, func(s *scenario) {
		pop, script, setter := s.dial(), s.dial(), s.dial()
		s.onNode(s.first, "RPUSH q job")
		s.freezeReplica()
		pop.send("LPOP q")
		script.sendRaw(respclient.Request("EVAL", redismodel.ScriptSet, "1", "n", "1"))
		setter.send("SET k v")
		s.retry("the replies to await acknowledgement", func() bool { return s.counters().Answered == 3 })
		s.killMaster()
		setter.expect("-UNCERTAIN executed")
		pop.expect(bulkReply("job"))
		script.expectNoReply(5 * time.Second)
		s.second.Thaw()
		s.fenceMaster()
		s.finishFailover()
		script.expect("-UNCERTAIN executed, but the master was lost")
	}, withListener("acknowledge: 1, acknowledge_timeout: 2s"))
}

// Writes are refused while an older write has reached no replica, and only then.
func TestMaxUnreplicatedRefusesWrites(t *testing.T) {
	runInBothModes(t, func(s *scenario) {
		a, b := s.dial(), s.dial()
		a.doExpect("SET k 0", replyOK)
		s.net.Sleep(time.Second)
		s.freezeReplica()
		a.doExpect("SET k 1", replyOK)
		s.net.Sleep(time.Second - roundTrips)
		b.doExpect("SET k 2", replyOK)
		s.net.Sleep(2 * roundTrips)
		b.doExpect("SET k 2", "-NOREPLICAS a write made ")
		b.doExpect("CLIENT SETNAME b", replyOK)
		s.second.Thaw()
		s.retry("writes to be accepted", func() bool { return b.do("SET k 3") == replyOK })
		for range 100 {
			a.doExpect("SET k 4", replyOK)
			s.net.Sleep(tick)
		}
	}, withListener("max_unreplicated: 1s"))
}

// A write that waits for more replicas than are available does not affect other listeners.
func TestRequiredReplicasArePerListener(t *testing.T) {
	runInBothModes(t, func(s *scenario) {
		a, strict := s.dial(), s.dialListener(1)
		s.freezeReplica()
		strict.send("SET k 0")
		for range 50 {
			a.doExpect("SET l 1", replyOK)
			strict.expectNoReply(tick)
		}
		s.second.Thaw()
		strict.expect(replyOK)
	}, func(s *settings) {
		s.nodes, s.listeners = 3, append(s.listeners, s.listeners[0]+", acknowledge: 2, acknowledge_timeout: 20s")
	}, withListener("max_unreplicated: 500ms"))
}

// An ack request that was sent before a write was executed does not confirm that write.
func TestBlockingWriteIsTrackedFromItsReply(t *testing.T) {
	runInBothModes(t, func(s *scenario) {
		c := s.dial()
		c.send("BLPOP q 0")
		c.expectNoReply(200 * ms)
		s.freezeReplica()
		s.onNode(s.first, "RPUSH q x")
		c.expect(arrayReply(bulkReply("q"), bulkReply("x")))
		c.expectNoReply(100 * ms)
		c.doExpect("SET k v", "-NOREPLICAS a write made ")
	}, withListener("max_unreplicated: 50ms"))
}

// A write that is answered during a fence counts as unreplicated after the failover is aborted,
// unless a replica has confirmed it.
func TestWriteAnsweredDuringFenceIsTracked(t *testing.T) {
	for replica, want := range map[string]string{"frozen": "-NOREPLICAS", "running": replyOK} {
		t.Run(replica, func(t *testing.T) {
			runInBothModes(t, func(s *scenario) {
				c := s.dial()
				c.send("BLPOP q 0")
				s.fenceMaster()
				if replica == "frozen" {
					s.freezeReplica()
				}
				s.onNode(s.first, "RPUSH q x")
				c.expect(arrayReply(bulkReply("q"), bulkReply("x")))
				c.send("SET k v")
				c.expectNoReply(100 * ms)
				s.abortFailover()
				c.expect(want)
			}, withListener("max_unreplicated: 50ms"))
		})
	}
}

func TestReloadsKeepAgeOfUnreplicatedWrite(t *testing.T) {
	runInBothModes(t, func(s *scenario) {
		c := s.dial()
		s.injectFreeze(s.second, 10*time.Second)
		c.doExpect("SET k v", replyOK)
		for range 3 {
			s.net.Sleep(time.Second)
			s.reloadAndWait()
		}
		c.doExpect("SET k v", "-NOREPLICAS ")
		s.net.Sleep(10 * time.Second)
		c.doExpect("SET k v", replyOK)
	}, withListener("max_unreplicated: 2500ms"))
}

// A replica that has yet to acknowledge its first offset is not missing.
func TestFirstWriteWaitsOnceForAllReplicas(t *testing.T) {
	runScenario(t, config.Shared, func(s *scenario) {
		waits := s.watchCommands(s.first, "WAIT")
		s.setLag(s.second, 5*ms, time.Second)
		s.dial().doExpect("SET k v", replyOK)
		s.require(len(waits()) == 2, "holdfast sent %q, want one WAIT for its rights and one for the write", waits())
	}, withListener("acknowledge: all"), func(s *settings) { s.nodes = 3 })
}
