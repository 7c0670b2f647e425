//go:build sim

package sim

import (
	"slices"
	"testing"
	"time"

	"holdfast/config"
	"holdfast/internal/sim/redismodel"
	"holdfast/sentinel"
)

// withAutomaticFailover gives the scenario three Sentinels with the timers of real ones.
func withAutomaticFailover(s *settings) {
	s.sentinels, s.sentinel.Quorum = 3, 2
	s.sentinel.DownAfter, s.sentinel.FailoverTimeout = time.Second, 5*time.Second
	s.sentinel.Period, s.sentinel.ConvertAfter = time.Second, 8*time.Second
}

func (s *scenario) trackerStats() (m sentinel.MasterStats) {
	s.call(func() { m = s.process().group.Stats().Masters[0] })
	return m
}

// awaitDemotion waits until the first node is a replica, and checks that it is not served until then.
func (s *scenario) awaitDemotion() {
	s.t.Helper()
	s.require(s.first.IsMaster(), "the old master does not claim to be a master")
	s.await("the old master to be demoted", func() bool {
		v := s.view()
		s.require(!v.Serving() || v.Master != s.first.Addr(), "the old master is served again: %+v", v)
		return !s.first.IsMaster()
	})
}

// A killed master is detected immediately. It is not served when it restarts empty and reports
// role:master, but only after it has been elected again.
func TestCrashedMasterIsNotServedUntilReelected(t *testing.T) {
	runScenario(t, config.Shared, func(s *scenario) {
		s.dial().doExpect("SET k v", replyOK)
		start := s.net.Now()
		s.killMaster()
		s.require(s.view().State == sentinel.Doubt && s.net.Now()-start < 100*ms, "View = %+v after %v, want Doubt after the next probe", s.view(), s.net.Now()-start)
		s.awaitView("serving", (*sentinel.View).Serving)
		s.require(s.view().Master == s.second.Addr(), "View = %+v, want the new master", s.view())
		s.first.Start(redismodel.Empty)
		s.awaitDemotion()
		s.retry("the old master to be listed as a replica", func() bool {
			return slices.ContainsFunc(s.trackerStats().Replicas, func(r sentinel.Replica) bool {
				return r.Address == s.first.Addr() && r.Role == "slave" && r.Master == s.second.Addr()
			})
		})
		s.net.Sleep(10 * time.Second) // until every Sentinel has the new role
		s.require(s.sentinels[0].Failover() == nil, "the second failover does not start")
		s.awaitServing(s.first)
	}, withAutomaticFailover)
}

// A frozen master is replaced when the Sentinels fail over. After it thaws it reports role:master
// for seconds, but is not served.
func TestFrozenMasterIsNotServedAfterFailover(t *testing.T) {
	runScenario(t, config.Shared, func(s *scenario) {
		before := s.view()
		s.first.Freeze()
		s.await("a new View", func() bool { return s.view() != before })
		s.require(!s.view().Serving(), "View = %+v, want not serving", s.view())
		s.awaitView("serving", (*sentinel.View).Serving)
		s.require(s.view().Master == s.second.Addr(), "View = %+v, want the new master", s.view())
		s.first.Thaw()
		s.awaitDemotion()
	}, withAutomaticFailover)
}

// Without events, polling finds a planned failover before the promotion, whenever it begins between
// two polls. That needs prompt replies from the Sentinels, which a busy machine does not give.
func TestPlannedFailoverWithoutEventsLosesNothing(t *testing.T) {
	for delay := time.Duration(0); delay < 100*ms; delay += 13 * ms {
		t.Run(delay.String(), func(t *testing.T) {
			runInBothModes(t, func(s *scenario) {
				c := s.dial()
				s.net.After(delay, func() { _ = s.sentinels[0].Failover() })
				for i, end := 1, s.net.Now()+awaitLimit; s.view().Master != s.second.Addr(); i++ {
					s.require(s.net.Now() < end, "no failover has happened")
					c.doExpect("INCR n", intReply(i))
					s.net.Sleep(ms)
				}
			}, withAutomaticFailover, func(s *settings) {
				s.sentinel.DenyEvents, s.sections[0] = true, "failover: {release: promoted}"
			})
		})
	}
}
