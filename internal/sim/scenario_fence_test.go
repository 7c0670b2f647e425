//go:build sim

package sim

import (
	"testing"
	"time"

	"holdfast/config"
)

func TestProcessThatStartsDuringFailoverHoldsWrites(t *testing.T) {
	runScenario(t, config.Shared, func(s *scenario) {
		s.fenceMaster()
		s.killHoldfast(s.holdfasts[0], ms)
		s.net.Sleep(time.Second)
		c := s.dial()
		c.send("INCR n")
		c.expectNoReply(time.Second)
		s.finishFailover()
		c.expect(intReply(1))
	})
}

func TestPromotedReplicaIsNotServedBeforeItsAnnouncement(t *testing.T) {
	runScenario(t, config.Shared, func(s *scenario) {
		s.keepWriting(0)
		s.fenceMaster()
		s.finishFailover()
		s.require(s.master() == s.second, "no Sentinel names the master that is served")
	}, withAutomaticFailover, func(s *settings) { s.sections[0] = "failover: {release: confirmed}" })
}

func TestReplyBeforeSelectionIsDelivered(t *testing.T) {
	runInBothModes(t, func(s *scenario) {
		c := s.dialChecked(0, 0)
		c.do(c.overwrite)
		s.injectFreeze(s.first, time.Minute)
		write := c.send(c.overwrite)[0]
		s.net.Sleep(roundTrips)
		s.fenceMaster()
		s.first.endFault()
		s.expectOutcome(write, succeeded)
	})
}

func TestListenerLimitsWaitBehindUnansweredCommand(t *testing.T) {
	runInBothModes(t, func(s *scenario) {
		c := s.dialMany(1)[0]
		c.doExpect("SET k 0", replyOK)
		s.injectFreeze(s.first, time.Minute)
		c.send("INCR k")
		s.fenceMaster()
		start := s.net.Now()
		c.send("INCR k")
		c.expect("-UNCERTAIN ", "-MASTERDOWN ")
		s.expectTimeout(start, 2*time.Second)
	}, withMaxWait(10*time.Second), withListener("max_wait: 2s"))
}

func TestScanReturnsEveryKeyAfterTwoFailovers(t *testing.T) {
	runInBothModes(t, func(s *scenario) {
		c := s.dialChecked(0, 0)
		for range 2 {
			c.do(c.scan)
			c.do(c.scan)
			s.failOverBy(s.sentinels[0])
			s.await("a healthy cluster", s.healthy)
			s.net.Sleep(recoveryTime)
		}
		s.retry("the end of the scan", func() bool {
			c.do(c.scan)
			return s.result.Counts["scans"] == 1
		})
	}, withThreeNodes)
}
