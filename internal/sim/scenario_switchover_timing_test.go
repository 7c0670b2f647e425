//go:build sim

package sim

import (
	"fmt"
	"testing"
	"time"

	"holdfast/config"
	"holdfast/internal/testkit/suite"
)

// switchOverAndSettle runs a switchover that must succeed, and waits until the next one can begin.
// It calls step until the switchover has ended; step must let time pass.
func (s *scenario) switchOverAndSettle(lateDemotion bool, step func()) {
	s.t.Helper()
	run := s.startSwitchover(s.holdfasts[0], lateDemotion)
	for end := s.net.Now() + time.Minute; !run.done; step() {
		s.require(s.net.Now() < end, "the switchover does not end")
	}
	s.require(run.err == nil, "the switchover fails: %v", run.err)
	s.require(s.net.Await(time.Minute, s.healthy), "the cluster does not recover")
	s.net.Sleep(2 * time.Second) // until holdfast knows that
}

// Messages make the old master's replication stream grow, as expiring keys do. It needs a full copy
// unless it is demoted in the 50 ms between the selection and the promotion.
func TestEverySwitchoverDemotesInTime(t *testing.T) {
	runScenario(t, config.Shared, func(s *scenario) {
		copies := func(lateDemotion bool) int64 {
			before, direct := s.fullCopies(), s.dialAddress(s.master().Addr())
			defer direct.socket.Close()
			s.switchOverAndSettle(lateDemotion, func() {
				direct.send("PUBLISH direct x")
				s.net.Sleep(5 * ms)
			})
			return s.fullCopies() - before
		}
		for i := range 8 {
			s.require(copies(false) == 0, "switchover %d needs a full copy", i+1)
		}
		s.require(copies(true) > 0, "a late demotion needs no full copy, so this scenario proves nothing")
	}, withProcedures)
}

// Two clients take turns so that one always has a transaction open, as on a busy lock. A third keeps
// its WATCH, which does not stop the switchover.
func TestSwitchoverLetsWatchTransactionsFinish(t *testing.T) {
	suite.Slow(t)
	runInBothModes(t, func(s *scenario) {
		busy, idle := s.dialMany(2), s.dial()
		commit := func(c *scriptedConn, want string) {
			c.send("MULTI", fmt.Sprint("SET ", c.name, " v"), "EXEC")
			c.expect(replyOK, replyQueued, want)
		}
		for i, pause := range []time.Duration{ms, 3 * ms, 10 * ms, 30 * ms, 60 * ms, 100 * ms} {
			keepsWatch := i%2 == 1
			if keepsWatch {
				idle.doExpect("WATCH k", replyOK)
			}
			for _, c := range busy {
				c.send("WATCH " + c.name)
			}
			s.net.Sleep(roundTrips)
			s.switchOverAndSettle(false, func() {
				for _, c := range busy {
					if s.net.Sleep(pause); len(c.frames) > 0 { // otherwise its WATCH is held
						c.expect(replyOK)
						commit(c, arrayReply(replyOK))
						c.send("WATCH " + c.name)
					}
				}
			})
			for _, c := range busy {
				c.expect(replyOK)
				commit(c, arrayReply(replyOK))
			}
			if keepsWatch {
				commit(idle, "*-1\r\n")
			}
		}
	}, withProcedures)
}

// After a late demotion, the only other node stays a master for ten seconds.
func TestSwitchoverEndsWhenWritesWork(t *testing.T) {
	runScenario(t, config.Shared, func(s *scenario) {
		err := s.switchOver(true).err
		s.require(err == nil, "the switchover fails: %v", err)
		s.dial().doExpect("SET k v", replyOK)
	}, withProcedures, func(s *settings) { s.nodes, s.minReplicas = 2, 1 })
}

// A fork or a slow command keeps the master from renewing its pause.
func TestSwitchoverSurvivesStallOfPausedMaster(t *testing.T) {
	runScenario(t, config.Shared, func(s *scenario) {
		s.delayReplicas(300 * ms)
		s.keepWriting(1)
		s.net.Sleep(time.Second)
		run := s.startSwitchover(s.holdfasts[0], false)
		s.await("the pause", s.first.WritesPaused)
		s.injectFreeze(s.first, 550*ms)
		s.require(s.net.Await(time.Minute, func() bool { return run.done }) && run.err == nil, "the switchover fails: %v", run.err)
		s.expectNoLostWrite()
	}, withProcedures, withDefaultTimeouts, withHoldfasts(2))
}

// The master replicates a PING every ten seconds. down-after-milliseconds leaves no time to wait for
// it within the same pause.
func TestPingOfPausedMasterCausesNoFullCopy(t *testing.T) {
	suite.Slow(t)
	for start := 8600 * ms; start < 9600*ms; start += 40 * ms {
		runScenario(t, config.Shared, func(s *scenario) {
			s.delayReplicas(300 * ms)
			s.keepWriting(0)
			s.net.Sleep(start - s.net.Now())
			before := s.fullCopies()
			err := s.switchOver(false).err
			s.require(err == nil && s.fullCopies() == before, "start at %v: %d full copies, error %v", start, s.fullCopies()-before, err)
		}, withProcedures, func(s *settings) { s.sentinel.DownAfter = 500 * ms })
	}
}
