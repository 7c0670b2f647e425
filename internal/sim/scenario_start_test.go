//go:build sim

package sim

import (
	"slices"
	"testing"
	"time"

	"holdfast/config"
	"holdfast/internal/sim/simnet"
	"holdfast/sentinel"
)

// A new process has not seen what happened before its start.

// reloadAndWait returns when the old process has exited.
func (s *scenario) reloadAndWait() {
	s.t.Helper()
	old := s.process()
	s.reload(s.holdfasts[0], 1)
	s.await("the old process to exit", func() bool { return !slices.Contains(s.holdfasts[0].processes, old) })
}

// A second promotion of the new master closes its connections. Later, that is an administrator's act.
func TestNewProcessKeepsClientsAfterRepeatedPromotion(t *testing.T) {
	runScenario(t, config.Dedicated, func(s *scenario) {
		c := s.dial()
		s.fenceMaster()
		s.finishFailover()
		s.reloadAndWait()
		c.doExpect("SET k 1", replyOK)
		s.second.KillClients()
		c.expectNoReply(500 * ms)
		c.doExpect("INCR k", intReply(2))
		s.net.Sleep(3 * time.Second)
		s.second.KillClients()
		c.expectClosed()
	}, func(s *settings) { s.sections[0] = "failover: {release: promoted}" })
}

// isolate leaves holdfast with the first Sentinel and the given number of nodes.
func (s *scenario) isolate(nodes int) {
	side := []*simnet.Host{s.holdfasts[0].host, s.sentinels[0].Host}
	rest := []*simnet.Host{s.sentinels[1].Host, s.sentinels[2].Host}
	for i, n := range s.nodes {
		if i < nodes {
			side = append(side, n.Host)
		} else {
			rest = append(rest, n.Host)
		}
	}
	for _, a := range side {
		for _, b := range rest {
			s.net.Partition(a, b)
		}
	}
}

// expectMinority checks that the current process is fenced without ever having served.
func (s *scenario) expectMinority() {
	s.t.Helper()
	s.net.Sleep(5 * time.Second)
	s.require(s.process().firstMaster == "", "the new process has served %s", s.process().firstMaster)
	s.require(s.view().State == sentinel.Fenced, "View = %+v, want Fenced", s.view())
	s.net.Heal()
	s.awaitServing(s.first)
}

func withThreeSentinels(s *settings) { s.sentinels, s.sentinel.Quorum = 3, 2 }

// The master lists lost replicas for a minute, and holdfast counts them as attached for seconds.
func TestProcessThatStartsOnMinoritySideDoesNotServe(t *testing.T) {
	for delay := time.Duration(0); delay < 2*time.Second; delay += 450 * ms {
		t.Run(delay.String(), func(t *testing.T) {
			runScenario(t, config.Shared, func(s *scenario) {
				s.isolate(1)
				s.killHoldfast(s.holdfasts[0], delay)
				s.net.Sleep(delay + ms)
				s.expectMinority()
			}, withThreeSentinels)
		})
	}
}

// Only the old process knows that the other three replicas were not removed on purpose.
func TestReloadOnMinoritySideKeepsReplicaCount(t *testing.T) {
	runScenario(t, config.Shared, func(s *scenario) {
		s.isolate(2)
		s.net.Sleep(10 * time.Second)
		s.require(s.view().State == sentinel.Fenced, "View = %+v, want Fenced", s.view())
		s.reloadAndWait()
		s.reloadAndWait()
		s.expectMinority()
	}, withThreeSentinels, func(s *settings) { s.nodes = 5 })
}
