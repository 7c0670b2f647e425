//go:build sim

package sim

import (
	"fmt"
	"testing"
	"time"

	"holdfast/config"
	"holdfast/internal/sim/redismodel"
	"holdfast/internal/sim/sentinelmodel"
	"holdfast/internal/testkit/suite"
)

// withRequests sets on_crash: request, and Sentinel's default down-after-milliseconds.
func withRequests(s *settings) {
	withProcedures(s)
	s.requests, s.sentinel.DownAfter = true, 30*time.Second
	s.sections[0] = "failover: {on_crash: request}"
}

// withShortPeriods saves simulated time: the Sentinels read INFO every 2.5 s, and fail over after 10 s.
func withShortPeriods(s *settings) {
	s.sentinel.DownAfter, s.sentinel.ConvertAfter, s.sentinel.HelloDelay = 10*time.Second, 2*time.Second, 500*ms
}

func withHoldfasts(n int) option { return func(s *settings) { s.holdfasts = n } }

// crash kills the first node for d, and returns the newest write that a replica has. With lag, the
// replica that the Sentinels prefer lacks that write.
func (s *scenario) crash(lag bool, d time.Duration, data redismodel.Data) *redismodel.Entry {
	if lag {
		s.setLag(s.sentinels[0].Choice().(*node), time.Second, time.Second)
	}
	s.dial().doExpect("SET newest v", replyOK)
	newest := s.first.Last()
	s.net.Sleep(ms)
	s.killNode(s.first, d, data)
	return newest
}

// expectNewMaster checks that another node, which has the write, is served within limit.
func (s *scenario) expectNewMaster(write *redismodel.Entry, limit time.Duration) {
	s.t.Helper()
	served := s.net.Await(limit, func() bool {
		return s.allServing() && s.view().Master != s.first.Addr()
	})
	s.require(served, "no new master is served after %v: %+v", limit, s.view())
	s.require(s.master().Has(write), "%s lacks a write that a replica had", s.master().Host.Name)
}

func (s *scenario) expectRequests(want int) {
	s.t.Helper()
	s.require(len(s.sentRequests) == want && len(s.failovers) == want, "%d requests and %d failovers, want %d", len(s.sentRequests), len(s.failovers), want)
}

// revive ends the crash of the first node early.
func (s *scenario) revive() {
	if s.first.faulty {
		s.first.endFault()
	}
}

func TestRequestShortensCrash(t *testing.T) {
	for _, c := range []struct {
		nodes, holdfasts int
		lag              bool
		limit            time.Duration
	}{{2, 1, false, 1500 * ms}, {3, 3, false, 1500 * ms}, {3, 1, true, 12 * time.Second}, {3, 3, true, 12 * time.Second}} {
		t.Run(fmt.Sprintf("%+v", c), func(t *testing.T) {
			runScenario(t, config.Shared, func(s *scenario) {
				s.startApplications()
				s.expectNewMaster(s.crash(c.lag, time.Hour, redismodel.Empty), c.limit)
				s.revive()
				s.expectRecovery()
				s.expectRequests(1)
			}, withRequests, withNodes(c.nodes), withHoldfasts(c.holdfasts))
		})
	}
}

func TestMasterThatRestartsWithLessDataIsReplaced(t *testing.T) {
	for name, data := range map[string]redismodel.Data{"empty": redismodel.Empty, "snapshot": redismodel.Snapshot} {
		for _, holdfasts := range []int{1, 3} {
			t.Run(fmt.Sprint(name, ", ", holdfasts, " holdfasts"), func(t *testing.T) {
				runScenario(t, config.Shared, func(s *scenario) {
					s.startApplications()
					s.expectNewMaster(s.crash(false, 100*ms, data), 3*time.Second)
					s.expectRecovery()
					s.expectRequests(1)
				}, withRequests, withHoldfasts(holdfasts))
			})
		}
	}
}

// Without a delay before the copy, only holdfast's pause keeps the replicas from losing their data when
// they next connect, which they try once a second.
func TestRestartedMasterIsPausedUntilThePromotion(t *testing.T) {
	for delay := time.Duration(0); delay < time.Second; delay += 170 * ms {
		t.Run(delay.String(), func(t *testing.T) {
			runScenario(t, config.Shared, func(s *scenario) {
				s.startApplications()
				s.net.Sleep(delay)
				s.expectNewMaster(s.crash(true, 100*ms, redismodel.Empty), 3*time.Second)
				s.expectRecovery()
			}, withRequests, func(s *settings) { s.redis.SyncDelay = 0 })
		})
	}
}

// The Sentinels would need down-after-milliseconds and another 20 s.
func TestRequestReplacesDemotedMaster(t *testing.T) {
	runScenario(t, config.Shared, func(s *scenario) {
		s.startApplications()
		s.require(s.injectNoMaster(), "the cluster is not healthy")
		s.expectNewMaster(s.first.Last(), 20*time.Second)
		s.expectRecovery()
		s.expectRequests(1)
	}, withRequests, withHoldfasts(2))
}

// Another holdfast, or the next process, takes over. If the failover fails, the Sentinels may be the
// next to act.
func TestHoldfastDiesAtEachStepOfRequest(t *testing.T) {
	suite.Slow(t)
	for name, c := range map[string]struct {
		holdfasts  int
		lag        bool
		masterDown time.Duration
		failure    func(*scenario, *sentinelmodel.Failover)
		limit      time.Duration
	}{
		"alone":                 {1, false, time.Hour, nil, 5 * time.Second},
		"one of three":          {3, true, time.Hour, nil, 6 * time.Second},
		"master restarts":       {2, false, 100 * ms, nil, 5 * time.Second},
		"leader dies":           {1, false, time.Hour, failures["leader dies"], time.Minute},
		"selected replica dies": {1, false, time.Hour, failures["selected replica dies"], time.Minute},
	} {
		t.Run(name, func(t *testing.T) {
			atEachStep(t, func(s *scenario, kill func(time.Duration)) {
				s.startApplications()
				newest := s.crash(c.lag, c.masterDown, redismodel.Empty)
				s.killDuring(c.failure, func() { kill(200 * ms) })
				s.expectNewMaster(newest, c.limit)
				s.afterStep = nil
				s.revive()
				s.expectRecovery()
				if c.failure == nil {
					s.expectRequests(1)
				}
			}, withRequests, withHoldfasts(c.holdfasts), withShortPeriods)
		})
	}
}

// runWithVerifiedDials runs a scenario with acknowledge, and with each setting under which a new
// connection waits for a probe of the View that it was dialed for.
func runWithVerifiedDials(t *testing.T, script func(*scenario)) {
	t.Run("on_crash", func(t *testing.T) {
		runScenario(t, config.Shared, script, withRequests, withListener("acknowledge: 1"))
	})
	t.Run("lineage", func(t *testing.T) {
		requireLineage := func(s *settings) { s.sections[0] = "failover: {lineage: require}" }
		runScenario(t, config.Shared, script, withProcedures, requireLineage, withListener("acknowledge: 1"))
	})
}

func TestAcknowledgeSurvivesNewViewDuringDial(t *testing.T) {
	runWithVerifiedDials(t, func(s *scenario) {
		c := s.dialChecked(0, 0)
		c.do(c.get)
		s.net.Sleep(recoveryTime)
		s.first.Freeze()
		write := c.send(c.overwrite)[0]
		s.fenceMaster()
		s.first.Thaw()
		s.abortFailover()
		s.net.Sleep(5 * tick)
		s.require(write.outcome == succeeded, "the write is not confirmed")
	})
}

func TestAcknowledgeReconnectsForWriteOfEarlierView(t *testing.T) {
	runWithVerifiedDials(t, func(s *scenario) {
		c := s.dialChecked(0, 0)
		s.net.Sleep(recoveryTime)
		c.do(c.overwrite)
		for _, n := range s.nodes[1:] {
			n.Freeze()
		}
		write := c.send(c.overwrite)[0]
		s.net.Sleep(tick)
		s.fenceMaster()
		s.abortFailover()
		s.net.Sleep(tick)
		s.require(write.outcome == unanswered, "the write is answered without a replica")
		for _, u := range s.holdfasts[0].upstreams {
			if u.control {
				u.Break()
			}
		}
		for _, n := range s.nodes[1:] {
			n.Thaw()
		}
		s.net.Sleep(5 * tick)
		s.require(write.outcome == succeeded, "the write is not confirmed")
	})
}

func TestRestartedMasterIsServedOnceReplicasHaveCopiedIt(t *testing.T) {
	runScenario(t, config.Shared, func(s *scenario) {
		s.keepWriting(0)
		s.net.Sleep(recoveryTime)
		s.net.Partition(s.holdfasts[0].host, s.second.Host)
		s.killNode(s.first, 500*ms, redismodel.Empty) // the copy then ends in the middle of a query
		s.net.Sleep(recoveryTime)
		s.awaitServing(s.first)
	}, withRequests, withNodes(2))
}
