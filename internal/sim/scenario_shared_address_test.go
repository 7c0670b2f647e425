//go:build sim

package sim

import (
	"slices"
	"testing"
	"time"

	"holdfast/config"
	"holdfast/internal/sim/redismodel"
	"holdfast/internal/sim/sentinelmodel"
	"holdfast/sentinel"
)

// addLoneSentinel starts a Sentinel that monitors an empty node under the master's name.
func (s *scenario) addLoneSentinel() (*sentinelmodel.Sentinel, *redismodel.Node) {
	host := s.net.AddHost("lone", "10.0.9.1")
	empty := redismodel.NewCluster(s.net, s.redis).AddNode(host)
	cluster := sentinelmodel.NewCluster(s.net, s.sentinel)
	cluster.AddNode(host, empty, 100)
	return cluster.AddSentinel(host), empty
}

// restartBehindService starts a holdfast that knows only a load balancer. Its connections reach
// lone while onlyLone returns true, and otherwise each Sentinel in turn.
func (s *scenario) restartBehindService(lone *sentinelmodel.Sentinel, onlyLone func(conn int) bool) {
	all, conns := append(slices.Clone(s.sentinels), lone), 0
	s.sentinelService = "10.0.9.9:26379"
	s.net.Balance(s.sentinelService, func() string {
		if conns++; onlyLone(conns) {
			return lone.Addr()
		}
		return all[conns%len(all)].Addr()
	})
	s.killHoldfast(s.holdfasts[0], 0)
	s.net.Sleep(100 * ms)
}

func (s *scenario) sentinelStats() (all []sentinel.SentinelStats) {
	s.call(func() { all = s.process().group.Stats().Sentinels })
	return all
}

func TestStartBehindServiceNeverUsesLoneSentinel(t *testing.T) {
	for _, form := range []string{"no master", "placeholder", "empty node"} {
		t.Run(form, func(t *testing.T) {
			runScenario(t, config.Shared, func(s *scenario) {
				lone, empty := s.addLoneSentinel()
				switch form {
				case "no master":
					lone.Remove()
				case "placeholder":
					empty.Kill()
				}
				s.restartBehindService(lone, func(conn int) bool { return conn <= 5 })
				s.require(s.view().Serving() && s.view().Master == s.first.Addr(), "View = %+v", s.view())
				for _, v := range s.process().views {
					s.require(v.Master != empty.Addr(), "View = %+v", v)
				}
				s.net.Sleep(5 * time.Second)
				s.keepWriting(0)
				s.failOverBy(s.sentinels[0])
				s.awaitServing(s.second)
			}, withThreeSentinels)
		})
	}
}

func TestSentinelsThatJoinServiceLaterAreFound(t *testing.T) {
	for _, form := range []string{"no master", "placeholder"} {
		t.Run(form, func(t *testing.T) {
			runScenario(t, config.Shared, func(s *scenario) {
				lone, empty := s.addLoneSentinel()
				if empty.Kill(); form == "no master" {
					lone.Remove()
				}
				joinAt := s.net.Now() + 10*time.Second
				s.restartBehindService(lone, func(int) bool { return s.net.Now() < joinAt })
				s.awaitServing(s.first)
				s.require(s.net.Now() < joinAt+5*time.Second, "served %v after they joined", s.net.Now()-joinAt)
			}, withThreeSentinels)
		})
	}
}

func TestSearchDoesNotDisturbSingleSentinel(t *testing.T) {
	runScenario(t, config.Shared, func(s *scenario) {
		view, before := s.view(), s.sentinelStats()[0]
		s.net.Sleep(time.Minute)
		after := s.sentinelStats()[0]
		s.require(s.view() == view && after.Subscribed && after.ErrorCount == 0 && after.Since == before.Since, "View = %+v, Sentinel = %+v", s.view(), after)
	})
}

func TestRepeatedResetsBehindServiceChangeNothing(t *testing.T) {
	runScenario(t, config.Shared, func(s *scenario) {
		lone, _ := s.addLoneSentinel()
		s.restartBehindService(lone, func(int) bool { return false })
		s.net.Sleep(10 * time.Second)
		s.keepWriting(0)
		view, before := s.view(), s.sentinelStats()
		for pause := 10 * ms; pause < 4*time.Second; pause += pause / 4 {
			for _, each := range s.sentinels {
				each.Reset()
			}
			s.net.Sleep(pause)
			m := s.trackerStats()
			s.require(s.view() == view && m.KnownSentinels == 3, "View = %+v with %d Sentinels", s.view(), m.KnownSentinels)
		}
		after := s.sentinelStats()
		s.require(slices.EqualFunc(before, after, func(a, b sentinel.SentinelStats) bool {
			return a.ID == b.ID && a.ErrorCount == b.ErrorCount && b.Subscribed
		}), "the Sentinels changed from %+v to %+v", before, after)
	}, withAutomaticFailover)
}

func TestRemovedMasterIsNotReplacedByLoneNodeBehindService(t *testing.T) {
	runScenario(t, config.Shared, func(s *scenario) {
		lone, _ := s.addLoneSentinel()
		s.restartBehindService(lone, func(int) bool { return false })
		s.net.Sleep(5 * time.Second)
		view := s.view()
		for _, each := range s.sentinels {
			s.removeMaster(each, 15*time.Second)
		}
		s.net.Sleep(20 * time.Second)
		s.require(s.view() == view && view.Serving(), "View = %+v", s.view())
	}, withThreeSentinels)
}
