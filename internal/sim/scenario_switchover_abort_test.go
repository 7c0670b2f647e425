//go:build sim

package sim

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"holdfast/config"
	"holdfast/internal/sim/redismodel"
	"holdfast/internal/sim/sentinelmodel"
	"holdfast/internal/testkit/suite"
)

func withDefaultTimeouts(s *settings) {
	s.sentinel.DownAfter, s.sentinel.FailoverTimeout = 30*time.Second, 3*time.Minute
}

// The leader would promote the replica when it returns, without the writes that the old master has
// accepted since.
func TestFailedSwitchoverPreventsLaterPromotion(t *testing.T) {
	suite.Slow(t)
	for name, fail := range map[string]func(*scenario, *node){
		"dead":   func(s *scenario, n *node) { s.killNode(n, 8*time.Second, redismodel.AppendOnly) },
		"frozen": func(s *scenario, n *node) { s.injectFreeze(n, switchoverTimeout+3*time.Second) },
	} {
		for _, late := range []bool{false, true} {
			t.Run(fmt.Sprint(name, " late=", late), func(t *testing.T) {
				runScenario(t, config.Shared, func(s *scenario) {
					s.whenSelected(func(f *sentinelmodel.Failover) { fail(s, f.New.(*node)) })
					run := s.switchOver(late)
					s.require(run.err != nil, "the switchover reports success")
					s.require(run.endedAt-run.startedAt < 10*time.Second, "clients were held for %v", run.endedAt-run.startedAt)
					s.awaitServing(s.first)
					s.dial().doExpect("SET k v", replyOK)
					s.net.Sleep(10 * time.Second)
					s.require(s.master() == s.first, "a replica was promoted after the switchover")
					s.dial().doExpect("GET k", bulkReply("v"))
				}, withProcedures, withDefaultTimeouts)
			})
		}
	}
}

func withoutReset(s *settings) { s.sentinel.DenyReset = true }

// No Sentinel would ever promote the old master again.
func TestSwitchoverThatCannotAbortLeavesAMaster(t *testing.T) {
	suite.Slow(t)
	runScenario(t, config.Shared, func(s *scenario) {
		s.whenSelected(func(f *sentinelmodel.Failover) { s.killNode(f.New.(*node), 4*time.Minute, redismodel.AppendOnly) })
		err := s.switchOver(false).err
		s.require(strings.Contains(fmt.Sprint(err), "may still promote"), "the result is %v", err)
		s.awaitServing(s.first)
		s.dial().doExpect("SET k v", replyOK)
	}, withProcedures, withDefaultTimeouts, withoutReset, func(s *settings) { s.nodes = 2 })
}

// The promotion comes after fence_timeout, while the old master has its role.
func TestSlowSwitchoverHoldsOtherHoldfast(t *testing.T) {
	suite.Slow(t)
	for _, late := range []bool{false, true} {
		t.Run(fmt.Sprint("late=", late), func(t *testing.T) {
			runScenario(t, config.Shared, func(s *scenario) {
				s.keepWriting(1)
				s.net.Sleep(time.Second)
				s.whenSelected(func(f *sentinelmodel.Failover) {
					if late {
						s.injectFreeze(f.New.(*node), 8*time.Second)
					} else {
						s.killNode(f.New.(*node), 8*time.Second, redismodel.AppendOnly)
					}
				})
				s.require(s.switchOver(late).err != nil, "the switchover reports success, although it has not stopped all writers")
				s.net.Sleep(15 * time.Second)
				s.require(s.master() != s.first, "no replica was promoted")
				s.expectNoLostWrite()
			}, withProcedures, withDefaultTimeouts, withoutReset, withHoldfasts(2))
		})
	}
}

func TestConcurrentSwitchoversMakeOneFailover(t *testing.T) {
	for _, gap := range []time.Duration{0, 5 * ms, 60 * ms, 150 * ms} {
		t.Run(gap.String(), func(t *testing.T) {
			runScenario(t, config.Shared, func(s *scenario) {
				s.keepWriting(1)
				s.net.Sleep(time.Second)
				a := s.startSwitchover(s.holdfasts[0], false)
				s.net.Sleep(gap)
				b := s.startSwitchover(s.holdfasts[1], false)
				s.require(s.net.Await(time.Minute, func() bool { return a.done && b.done }), "a switchover does not end")
				s.require(a.succeeded() != b.succeeded() && len(s.sentRequests) == 1, "%d requests; results: %v, %v", len(s.sentRequests), a.err, b.err)
				s.expectNoLostWrite()
			}, withProcedures, withHoldfasts(2))
		})
	}
}

// The pause ends while the holdfast that should renew it is stalled, and the other one writes again.
func TestStalledSwitchoverReportsNoFalseSuccess(t *testing.T) {
	suite.Slow(t)
	for n, stalled := 1, true; stalled && !t.Failed(); n++ {
		stalled = false
		runScenario(t, config.Shared, func(s *scenario) {
			for _, replica := range s.nodes[1:] {
				s.setLag(replica, 300*ms, time.Minute)
			}
			s.keepWriting(1)
			s.net.Sleep(time.Second)
			steps := 0
			s.afterStep = func(p *process, _ string) {
				if p.switchover != nil && s.first.WritesPaused() && s.first.IsMaster() {
					if steps++; steps == n {
						stalled = true
						p.sim.StallReaders(700 * ms)
					}
				}
			}
			s.switchOver(false)
			s.net.Sleep(2 * time.Second)
			s.expectNoLostWrite()
			s.require(stalled || n > 1, "the switchover takes no step during a pause")
		}, withProcedures, withHoldfasts(2), withDefaultTimeouts)
	}
}

// Without notices, the other holdfast serves the old master again before the promotion.
func TestSwitchoverFailsIfFenceOfOtherHoldfastHasExpired(t *testing.T) {
	runScenario(t, config.Shared, func(s *scenario) {
		s.whenSelected(func(f *sentinelmodel.Failover) { s.injectFreeze(f.New.(*node), 1200*ms) })
		err := s.switchOver(true).err
		s.require(strings.Contains(fmt.Sprint(err), "writes may be lost"), "the result is %v", err)
	}, withProcedures, withDefaultTimeouts, withHoldfasts(2), func(s *settings) {
		s.sentinel.DenySet, s.sections[0] = true, "failover: {fence_timeout: 500ms}"
	})
}
