//go:build sim

package sim

import (
	"fmt"
	"testing"
	"time"

	"holdfast/config"
	"holdfast/internal/sim/redismodel"
)

func TestReplacedMasterTakesNoWrites(t *testing.T) {
	for _, holdfasts := range []int{1, 3} {
		for _, down := range []time.Duration{200 * ms, 700 * ms, 8 * time.Second} {
			t.Run(fmt.Sprint(holdfasts, " holdfasts, down for ", down), func(t *testing.T) {
				runScenario(t, config.Shared, func(s *scenario) {
					s.crash(false, down, redismodel.AppendOnly)
					s.net.Sleep(down + 30*ms)
					s.net.Await(3*time.Second, func() bool { return !s.first.IsMaster() || !s.first.WritesPaused() })
					s.require(!s.first.IsMaster(), "the old master is not demoted; paused: %v", s.first.WritesPaused())
					s.require(s.net.Await(1200*ms, func() bool { return !s.first.WritesPaused() }), "the pause continues")
					s.expectRequests(1)
				}, withRequests, withHoldfasts(holdfasts))
			})
		}
	}
}

func TestPauseOfReplacedMasterEnds(t *testing.T) {
	for name, end := range map[string]func(*scenario){
		"failover is aborted": func(s *scenario) { s.paused.Abort() },
		"holdfast dies":       func(s *scenario) { s.killHoldfast(s.holdfasts[0], 2*time.Second); s.paused.Paused = false },
	} {
		t.Run(name, func(t *testing.T) {
			runScenario(t, config.Shared, func(s *scenario) {
				s.crash(false, 300*ms, redismodel.AppendOnly)
				s.await("the failover", func() bool { return s.cluster.Current() != nil })
				s.paused = s.cluster.Current()
				s.paused.Paused = true
				s.await("the pause", s.first.WritesPaused)
				end(s)
				s.require(s.net.Await(1200*ms, func() bool { return !s.first.WritesPaused() }), "the pause continues")
			}, withRequests)
		})
	}
}

func TestNewProcessMakesNoRequestIfReplicasHadNoLink(t *testing.T) {
	runScenario(t, config.Shared, func(s *scenario) {
		s.second.SetConfig("repl-timeout", "2")
		s.net.Partition(s.first.Host, s.second.Host)
		s.net.Sleep(7 * time.Second)
		s.killHoldfast(s.holdfasts[0], 200*ms)
		s.killNode(s.first, 4*time.Second, redismodel.AppendOnly)
		s.net.Sleep(5 * time.Second)
		s.expectRequests(0)
	}, withRequests, withNodes(2))
}

func TestRequestWaitsForSlowReplica(t *testing.T) {
	runScenario(t, config.Shared, func(s *scenario) {
		s.crash(false, time.Hour, redismodel.Empty)
		for range 20 { // a probe needs two replies
			s.second.Freeze()
			s.net.Sleep(400 * ms)
			s.second.Thaw()
			s.net.Sleep(time.Microsecond)
		}
		s.require(len(s.sentRequests) == 1, "%d requests, want 1", len(s.sentRequests))
		s.revive()
	}, withRequests, withNodes(2))
}
