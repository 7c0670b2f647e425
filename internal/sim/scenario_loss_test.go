//go:build sim

package sim

import (
	"strings"
	"testing"
	"time"

	"holdfast/config"
	"holdfast/internal/sim/redismodel"
	"holdfast/internal/sim/sentinelmodel"
	"holdfast/internal/sim/simnet"
	"holdfast/internal/testkit/respclient"
)

// In these scenarios, the world's checks judge what becomes of each write.

// keepWriting starts a client that sends a write every 10 ms, unless it awaits a reply.
func (s *scenario) keepWriting(holdfast int) {
	c := s.dialChecked(holdfast, 0)
	c.do(c.authenticate, c.overwrite)
	var write func()
	write = func() {
		if len(c.c.pending) == 0 && !c.c.closed && !s.shuttingDown {
			c.send(c.overwrite)
		}
		s.net.After(10*ms, write)
	}
	write()
}

// failOverBy runs a planned failover until its leader names the new master.
func (s *scenario) failOverBy(leader *sentinelmodel.Sentinel) {
	s.t.Helper()
	old := s.master()
	s.retry("the Sentinel to start a failover", func() bool { return leader.Failover() == nil })
	s.await("a new master", func() bool { return s.master() != old })
}

func withPreferredHiddenReplica(s *settings) {
	withPreferredReplica(s)
	s.hiddenReplica = true
}

func TestAllWaitsForReplicaThatUnreachableLeaderPromoted(t *testing.T) {
	runScenario(t, config.Shared, func(s *scenario) {
		s.keepWriting(0)
		s.net.Partition(s.holdfasts[0].host, s.sentinels[0].Host)
		s.net.Sleep(recoveryTime)
		s.failOverBy(s.sentinels[0])
		s.awaitServing(s.master())
	}, withAutomaticFailover, withThreeNodes, withListener("acknowledge: all, consistency: strong"))
}

// The old master of one failover lags as it rejoins, and wins the next.
func TestAllWaitsForPreferredReplicaThatRejoins(t *testing.T) {
	runScenario(t, config.Shared, func(s *scenario) {
		preferred := s.nodes[2]
		s.failOverBy(s.sentinels[0])
		s.await("a healthy cluster", s.healthy)
		s.net.Sleep(recoveryTime)
		s.keepWriting(0)
		s.setLag(preferred, 400*ms, time.Minute)
		s.failOverBy(s.sentinels[0])
		s.await("the demotion", func() bool { return !preferred.IsMaster() })
		s.net.Sleep(100 * ms)
		s.killNode(s.master(), time.Minute, redismodel.AppendOnly)
		s.awaitServing(preferred)
	}, withPreferredReplica, withListener("acknowledge: all"), func(s *settings) {
		s.sentinel.DownAfter, s.sentinel.FailoverTimeout, s.sentinel.ConvertAfter = time.Second, 2*time.Second, 2*time.Second
	})
}

func TestAllWaitsForHiddenReplica(t *testing.T) {
	runScenario(t, config.Shared, func(s *scenario) {
		s.keepWriting(0)
		s.net.Partition(s.first.Host, s.nodes[2].Host)
		s.net.Sleep(6 * time.Second)
		s.failOverBy(s.sentinels[0])
	}, withPreferredHiddenReplica, withListener("acknowledge: all"))
}

// failBackBeforeStaleSentinel promotes the first node again while the last Sentinel still takes it for an
// old master. That Sentinel does not learn of the promotion, and reverts it.
func failBackBeforeStaleSentinel(t *testing.T, meanwhile func(*scenario)) {
	runScenario(t, config.Shared, func(s *scenario) {
		s.keepWriting(0)
		s.failOverBy(s.sentinels[0])
		s.net.Sleep(500 * ms)
		s.first.ReplicaOf(s.second.Addr())
		for _, other := range s.sentinels[:2] {
			s.net.Partition(s.sentinels[2].Host, other.Host)
		}
		s.net.Sleep(500 * ms)
		s.failOverBy(s.sentinels[0])
		meanwhile(s)
		s.await("the demotion", func() bool { return !s.first.IsMaster() })
		s.net.Sleep(100 * ms)
	}, withThreeSentinels, func(s *settings) { s.sentinel.ConvertAfter = 2 * time.Second })
}

func TestWritesWaitForStaleSentinel(t *testing.T) { failBackBeforeStaleSentinel(t, func(*scenario) {}) }

func TestReloadKeepsHoldForStaleSentinel(t *testing.T) {
	failBackBeforeStaleSentinel(t, func(s *scenario) { s.reload(s.holdfasts[0], 1) })
}

// After a partition, the subscription returns in time for an election, and the polls only later.
func TestFenceOutlastsNewsOfEarlierFailover(t *testing.T) {
	runScenario(t, config.Shared, func(s *scenario) {
		leader, p, c := s.sentinels[0], s.process().sim, s.dialChecked(0, 0)
		record := p.OnConnWrite
		p.OnConnWrite = func(socket *simnet.Socket, b []byte) {
			if record(socket, b); strings.Contains(string(b), "\r\n"+masterName+"\r\n") {
				socket.Blackhole()
			}
		}
		s.net.Partition(p.Host, leader.Host)
		s.failOverBy(leader)
		s.net.Sleep(recoveryTime)
		s.require(leader.Failover() == nil, "no second failover starts")
		f := leader.Leading()
		f.Paused = true
		s.net.Heal()
		s.net.Sleep(recoveryTime)
		f.Paused = false
		s.await("the election", func() bool { return f.Stage == sentinelmodel.Elected })
		f.Paused = true
		s.net.Sleep(tick)
		c.send(c.overwrite)
		p.OnConnWrite = record
		s.net.Sleep(recoveryTime)
	})
}

// The other two Sentinels find each other first.
func TestFailoverAfterResetIsFenced(t *testing.T) {
	runScenario(t, config.Shared, func(s *scenario) {
		s.keepWriting(0)
		for _, other := range s.sentinels[1:] {
			s.net.Partition(s.sentinels[0].Host, other.Host)
		}
		s.injectReset(true)
		s.net.Sleep(1100 * ms)
		s.failOverBy(s.sentinels[0])
	}, withThreeSentinels)
}

func TestMaxUnreplicatedRefusesUntilReplicaCatchesUp(t *testing.T) {
	runInBothModes(t, func(s *scenario) {
		c, other := s.dialChecked(0, 0), s.dialChecked(0, 0)
		s.injectFreeze(s.second, time.Second)
		for _, step := range []struct {
			after time.Duration
			c     *checkedConn
			want  outcome
		}{{0, c, succeeded}, {450 * ms, c, succeeded}, {100 * ms, c, notExecuted}, {0, other, notExecuted}, {600 * ms, c, succeeded}} {
			s.net.Sleep(step.after)
			cmd := step.c.do(step.c.overwrite)[0]
			s.require(cmd.outcome == step.want, "%v has the outcome %d, want %d", cmd, cmd.outcome, step.want)
		}
	}, withListener("max_unreplicated: 500ms"))
}

func TestMaxUnreplicatedHasOneClock(t *testing.T) {
	for name, loops := range map[string]int{"reload": 1, "two loops": 2} {
		t.Run(name, func(t *testing.T) {
			runScenario(t, config.Shared, func(s *scenario) {
				s.injectFreeze(s.second, time.Minute)
				s.keepWriting(0)
				if s.net.Sleep(time.Second); loops == 1 {
					s.reload(s.holdfasts[0], 1)
					s.net.Sleep(200 * ms)
				}
				for range 8 {
					s.keepWriting(0)
				}
			}, withListener("max_unreplicated: 500ms"), func(s *settings) { s.loops = loops })
		})
	}
}

// switchOverWithLag switches over on the first holdfast, while a client writes through the last.
func (s *scenario) switchOverWithLag(lateDemotion bool, slow ...*node) {
	for _, n := range slow {
		s.setLag(n, 400*ms, time.Minute)
	}
	s.keepWriting(len(s.holdfasts) - 1)
	s.net.Sleep(time.Second)
	err := s.switchOver(lateDemotion).err
	s.require(err == nil, "the switchover fails: %v", err)
	s.net.Sleep(time.Second)
}

func TestSwitchoverKeepsWritesOfOtherHoldfast(t *testing.T) {
	runScenario(t, config.Shared, func(s *scenario) { s.switchOverWithLag(true, s.nodes[1:]...) }, withProcedures, withHoldfasts(2))
}

func TestSwitchoverWaitsForHiddenReplica(t *testing.T) {
	runScenario(t, config.Shared, func(s *scenario) {
		s.switchOverWithLag(true, s.nodes[2])
		s.require(s.master() == s.nodes[2], "the hidden replica is not promoted")
	}, withProcedures, withPreferredHiddenReplica)
}

// The Sentinels' hello messages extend the old master's stream while the clients are held.
func TestSwitchoverWithLagNeedsNoFullCopy(t *testing.T) {
	runScenario(t, config.Shared, func(s *scenario) {
		s.poll(func() bool {
			s.sendDirectly(s.first, respclient.Request("PUBLISH", "__sentinel__:hello", "x"))
			return !s.first.IsMaster()
		})
		s.switchOverWithLag(false, s.nodes[1:]...)
	}, withProcedures)
}

// The replica runs its promotion when it wakes up, whether or not the failover was aborted.
func TestSwitchoverHoldsWhilePromotionIsPending(t *testing.T) {
	for name, test := range map[string]struct {
		option
		aborts bool
	}{
		"no right to abort": {withoutReset, false},
		"one Sentinel":      {func(s *settings) { s.sentinels, s.sentinel.Quorum = 1, 1 }, false},
		"abort":             {func(*settings) {}, true},
	} {
		t.Run(name, func(t *testing.T) {
			runScenario(t, config.Shared, func(s *scenario) {
				s.keepWriting(0)
				s.whenSelected(func(f *sentinelmodel.Failover) { s.injectFreeze(f.New.(*node), s.fenceTimeout()+2*time.Second) })
				err := s.switchOver(false).err
				s.net.Sleep(3 * time.Second)
				s.require(s.net.Await(time.Minute, s.healthy), "the cluster does not recover")
				s.require((err != nil) == test.aborts && (s.master() == s.first) == test.aborts, "the master is %s, and the result %v", s.master().Host.Name, err)
				s.expectNoLostWrite()
			}, withProcedures, withDefaultTimeouts, test.option)
		})
	}
}

func TestSwitchoverFailsIfSelectedReplicaRestartsEmpty(t *testing.T) {
	runScenario(t, config.Shared, func(s *scenario) {
		s.keepWriting(0)
		s.net.Sleep(time.Second)
		s.failNextFailover(func(s *scenario, f *sentinelmodel.Failover) {
			n := f.New.(*node)
			s.killNode(n, 100*ms, redismodel.Empty)
			s.net.After(100*ms, func() { n.ReplicaOf("") }) // as if its configuration file had no replicaof
		})
		s.require(s.switchOver(true).err != nil, "the switchover reports success")
		s.net.Sleep(recoveryTime)
	}, withProcedures)
}

func TestNoRequestIfReplicasHadNoLink(t *testing.T) {
	runScenario(t, config.Shared, func(s *scenario) {
		s.keepWriting(0)
		s.second.SetConfig("repl-timeout", "2")
		s.net.Partition(s.first.Host, s.second.Host)
		s.net.Sleep(5 * time.Second)
		s.killNode(s.first, time.Second, redismodel.AppendOnly)
		s.net.Sleep(5 * time.Second)
	}, withRequests, withNodes(2))
}

func TestRestartedMasterIsComparedWithOldMaster(t *testing.T) {
	runScenario(t, config.Shared, func(s *scenario) {
		s.keepWriting(0)
		s.net.Sleep(recoveryTime)
		s.failOverBy(s.sentinels[0])
		s.cluster.Current().Paused = true
		s.awaitServing(s.second)
		s.first.ReplicaOf(s.second.Addr())
		s.await("the link of the old master", s.first.LinkUp)
		s.killNode(s.second, 100*ms, redismodel.Empty)
		s.net.Sleep(recoveryTime)
	}, withRequests, withNodes(2))
}

func TestRestartedMasterIsComparedWithReplicaOfEarlierProcess(t *testing.T) {
	runScenario(t, config.Shared, func(s *scenario) {
		s.keepWriting(0)
		s.net.Sleep(recoveryTime)
		for _, data := range []redismodel.Data{redismodel.AppendOnly, redismodel.Snapshot, redismodel.Snapshot} {
			s.killNode(s.first, ms, data)
			s.net.Sleep(recoveryTime + time.Second) // less than the delay of a full sync
		}
	}, withRequests)
}

// The master gets a new replication id with its first replica, and crashes before the next probe.
func TestRestartedMasterIsComparedWithItsFirstReplica(t *testing.T) {
	runScenario(t, config.Shared, func(s *scenario) {
		s.net.Partition(s.first.Host, s.second.Host)
		s.killNode(s.first, ms, redismodel.AppendOnly)
		s.net.Sleep(2 * recoveryTime)
		s.net.Heal()
		s.await("the full sync", func() bool { return s.second.LinkUp() && s.second.ReplicationIDs()[0] == s.first.ReplicationIDs()[0] })
		s.net.Partition(s.first.Host, s.second.Host) // so that it keeps the data
		s.killNode(s.first, ms, redismodel.Empty)
		s.keepWriting(0)
		s.net.Sleep(recoveryTime)
	}, withRequests, withNodes(2), func(s *settings) { s.redis.SyncDelay = 0 })
}

// The restart falls between two probes, and holdfast has no other connection that would show it.
func TestBusyMasterIsNotVerified(t *testing.T) {
	runScenario(t, config.Shared, func(s *scenario) {
		s.net.Sleep(recoveryTime)
		s.net.Partition(s.holdfasts[0].host, s.first.Host)
		s.killNode(s.first, ms, redismodel.Empty)
		s.net.Sleep(2 * ms)
		s.sendDirectly(s.first, respclient.Request("EVAL", redismodel.ScriptSlowSet, "1", "slow", "v", "1000"))
		s.net.Sleep(110 * ms)
		s.net.Heal()
		s.keepWriting(0)
		s.net.Sleep(recoveryTime)
	}, withRequests)
}

// After the failover of two nodes there is no replica until the old master is demoted.
func TestEventualReplicaListenerLeavesPromotedReplica(t *testing.T) {
	runScenario(t, config.Shared, func(s *scenario) {
		c := s.dialChecked(0, 0)
		s.require(c.do(c.get)[0].outcome == succeeded, "the replica does not answer")
		s.require(s.sentinels[0].Failover() == nil, "no failover starts")
		for range 100 {
			c.do(c.get)
			s.net.Sleep(10 * ms)
		}
	}, withListener("role: replica, consistency: eventual"), withMaxWait(50*ms), func(s *settings) { s.sentinel.ConvertAfter = 8 * time.Second })
}
