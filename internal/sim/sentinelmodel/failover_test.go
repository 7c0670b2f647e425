package sentinelmodel

import (
	"slices"
	"testing"
	"time"
)

func TestPlannedFailover(t *testing.T) {
	eachSeed(t, func(w *world) {
		w.check(w.Settled(), "a new cluster is not settled")
		w.planFailover()
		w.check(w.Current() != nil && w.Current().Planned && !w.Settled(), "the failover is not in progress")
		w.check(w.sentinels[0].Failover() == ErrInProgress, "a second failover is accepted")
		w.awaitStage(Switched)
		w.check(w.Master() == w.nodes[1], "the master is %s", w.Master().Addr())
		w.await("the followers", func() bool { return w.sentinels[1].configEpoch == 1 && w.sentinels[2].configEpoch == 1 })
		w.check(w.Now()-w.reachedAt[Switched] <= helloDelay, "the configuration took %v", w.Now()-w.reachedAt[Switched])
		w.await("the conversion", w.Settled)
		w.check(w.Now()-w.reachedAt[Switched] > convertAfter, "the old master was converted after %v", w.Now()-w.reachedAt[Switched])
		w.wantStages(Elected, Selected, Promoted, Switched, Done)
		for _, stage := range []Stage{Selected, Promoted} {
			gap := w.reachedAt[stage] - w.reachedAt[stage-1]
			w.check(50*time.Millisecond < gap && gap <= 100*time.Millisecond, "%v came after %v", stage, gap)
		}
		for i, n := range w.nodes {
			w.check(n.clientKills == 1, "the clients of node %d were killed %d times", i, n.clientKills)
		}
	})
}

func TestFailoverOfUnavailableMaster(t *testing.T) {
	for name, fault := range map[string]func(*world){
		"killed":   func(w *world) { w.nodes[0].killed = true },
		"frozen":   func(w *world) { w.nodes[0].frozen = true },
		"isolated": func(w *world) { w.isolate(w.nodes[0].host, w.sentinels[0].Host) },
	} {
		t.Run(name, func(t *testing.T) {
			eachSeed(t, func(w *world) {
				w.nodes[2].offset = 1
				fault(w)
				w.awaitStage(Done)
				w.check(w.reachedAt[Elected] > downAfter, "a leader was elected after %v", w.reachedAt[Elected])
				w.check(w.Master() == w.nodes[2], "the replica with the lower offset was promoted")
				w.Sleep(time.Minute)
				w.check(w.nodes[0].IsMaster(), "the old master was converted while it was unavailable")
				w.nodes[0].killed = false
				w.nodes[0].thaw()
				w.Heal()
				w.await("the conversion", w.Settled)
				w.wantStages(Elected, Selected, Promoted, Switched, Done)
			})
		})
	}
}

func TestMinorityElectsNoLeader(t *testing.T) {
	eachSeed(t, func(w *world) {
		w.opts.Quorum = 1
		w.isolate(w.sentinels[0].Host)
		w.Sleep(2 * failoverTimeout)
		w.check(w.published("-failover-abort-not-elected") == 1 && w.published("+try-failover") == 1, "events: %q", w.subscribers[0].events)
		w.check(w.connect(w.sentinels[0]).do("SENTINEL", "CKQUORUM", "mymaster").IsError(), "CKQUORUM succeeds")
		w.wantStages()
	})
}

func TestReplicaSelection(t *testing.T) {
	for name, c := range map[string]struct {
		change func(*world)
		want   int
	}{
		"run id":            {func(w *world) { w.nodes[1].runID = "9" }, 2},
		"offset":            {func(w *world) { w.nodes[2].offset = 1 }, 2},
		"priority":          {func(w *world) { w.nodes[2].offset, w.servers[1].priority = 1, 99 }, 1},
		"priority 0":        {func(w *world) { w.servers[1].priority = 0 }, 2},
		"killed":            {func(w *world) { w.nodes[1].killed = true }, 2},
		"unreachable":       {func(w *world) { w.Partition(w.nodes[1].host, w.sentinels[0].Host) }, 2},
		"link briefly down": {func(w *world) { w.nodes[1].linkDownFor = 10 * downAfter }, 1},
		"link down":         {func(w *world) { w.nodes[1].linkDownFor = 11 * downAfter }, 2},
	} {
		t.Run(name, func(t *testing.T) {
			simulate(t, 0, func(w *world) {
				c.change(w)
				w.Sleep(11 * time.Second)
				w.on[Selected] = func(f *Failover) { w.check(f.New == w.nodes[c.want], "selected %s", f.New.Addr()) }
				w.planFailover()
				w.awaitStage(Selected)
			})
		})
	}
}

func TestNoGoodReplica(t *testing.T) {
	eachSeed(t, func(w *world) {
		for _, n := range w.nodes {
			n.killed = true
		}
		w.awaitStage(Aborted)
		w.check(w.published("-failover-abort-no-good-slave") == 1, "no abort event")
		w.check(w.sentinels[0].Failover() == ErrNoGoodReplica, "a planned failover is accepted")
		first := w.reachedAt[Elected]
		w.nodes[1].killed = false
		w.awaitStage(Done)
		w.check(w.reachedAt[Elected]-first > 2*failoverTimeout-maxTick, "retried after %v", w.reachedAt[Elected]-first)
		w.wantStages(Elected, Aborted, Elected, Selected, Promoted, Switched, Done)
	})
}

func TestLatePromotion(t *testing.T) {
	eachSeed(t, func(w *world) {
		w.on[Selected] = func(*Failover) { w.nodes[1].frozen = true }
		w.on[Promoted] = func(f *Failover) { w.check(f.Late, "the promotion is not marked as late") }
		w.planFailover()
		w.awaitStage(Aborted)
		w.check(w.published("-failover-abort-slave-timeout") == 1, "no abort event")
		w.nodes[1].thaw()
		w.wantStages(Elected, Selected, Aborted, Promoted)
		w.check(w.nodes[1].IsMaster() && w.Current() == nil, "the replica is not a second master")
		w.await("the conversion", w.Settled)
		w.check(w.Master() == w.nodes[0], "the master has changed")
	})
}

func TestPartitionDelaysPromotion(t *testing.T) {
	eachSeed(t, func(w *world) {
		w.on[Selected] = func(f *Failover) { w.Partition(f.Leader.Host, w.nodes[1].host) }
		w.planFailover()
		w.Sleep(downAfter)
		w.wantStages(Elected, Selected)
		w.Heal()
		w.awaitStage(Done)
	})
}

func TestKilledLeader(t *testing.T) {
	for stage := Elected; stage <= Switched; stage++ {
		t.Run(stage.String(), func(t *testing.T) {
			eachSeed(t, func(w *world) {
				w.on[stage] = func(f *Failover) { f.Leader.Kill() }
				w.planFailover()
				w.awaitStage(stage)
				w.await("the end of the subscription", func() bool { return w.subscribers[0].ended })
				w.check(w.connect(w.sentinels[0]).ended, "the killed Sentinel accepts connections")
				w.sentinels[0].Start()
				w.subscribers[0] = w.connect(w.sentinels[0])
				w.subscribers[0].do("PSUBSCRIBE", "*")
				w.await("the end", w.Settled)
				last, master := Aborted, w.nodes[0]
				if stage == Switched {
					last, master = Done, w.nodes[1]
				}
				w.wantStages(append([]Stage{Elected, Selected, Promoted, Switched}[:stage+1], last)...)
				w.check(w.Master() == master, "the master is %s", w.Master().Addr())
				w.check((w.published("+fix-slave-config") > 0) == (stage == Switched), "wrong +fix-slave-config")
			})
		})
	}
}

func TestConfigurationSpreadsIndirectly(t *testing.T) {
	eachSeed(t, func(w *world) {
		w.Partition(w.sentinels[0].Host, w.sentinels[2].Host)
		w.planFailover()
		w.await("the end", w.Settled)
		w.check(w.Master() == w.nodes[1] && w.published("+switch-master") == 3, "not all Sentinels have switched")
	})
}

func TestOutdatedSentinelConvertsNewMaster(t *testing.T) {
	eachSeed(t, func(w *world) {
		outdated := w.sentinels[2]
		w.Partition(outdated.Host, w.sentinels[0].Host)
		w.Partition(outdated.Host, w.sentinels[1].Host)
		w.Partition(w.nodes[0].host, w.sentinels[0].Host)
		w.Partition(w.nodes[0].host, w.sentinels[1].Host)
		w.awaitStage(Done)
		w.await("the conversion", func() bool { return w.nodes[1].master == w.nodes[0].Addr() })
		w.check(w.Now()-w.reachedAt[Promoted] > convertAfter, "converted after %v", w.Now()-w.reachedAt[Promoted])
		w.Heal()
		w.await("the end", w.Settled)
	})
}

func TestLeaderKeepsPromotedReplica(t *testing.T) {
	eachSeed(t, func(w *world) {
		w.planFailover()
		w.awaitStage(Promoted)
		w.nodes[2].linkDownFor = time.Second // its reconfiguration lasts until the timeout
		w.Partition(w.nodes[0].host, w.sentinels[1].Host)
		w.Partition(w.nodes[0].host, w.sentinels[2].Host)
		w.awaitStage(Done)
		w.check(w.nodes[1].IsMaster(), "the promoted replica was converted")
	})
}

func TestTilt(t *testing.T) {
	eachSeed(t, func(w *world) {
		w.on[Selected] = func(f *Failover) { f.Leader.Freeze() }
		w.planFailover()
		w.Sleep(3 * time.Second)
		w.sentinels[0].Thaw()
		w.Sleep(29 * time.Second)
		w.wantStages(Elected, Selected)
		w.awaitStage(Promoted)
		w.check(w.published("+tilt") == 1 && w.published("-tilt") == 1, "events: %q", w.subscribers[0].events)
	})
}

// After any mix of faults, the cluster must settle once they end.
func TestSettlesAfterRandomFaults(t *testing.T) {
	for seed := range uint64(200) {
		simulate(t, seed, func(w *world) {
			r := w.Rand("faults")
			for range 20 {
				n, s := w.nodes[r.IntN(3)], w.sentinels[r.IntN(3)]
				faults := []func(){s.Kill, s.Start, s.Freeze, s.Thaw, w.Heal, func() { _ = s.Failover() }, func() { _ = s.Failover() },
					func() { n.killed = !n.killed }, func() { w.isolate(n.host, s.Host) }}
				if fault := faults[r.IntN(len(faults))]; r.OneIn(3) {
					w.on[Stage(r.IntN(int(Aborted)))] = func(*Failover) { fault() }
				} else {
					fault()
				}
				w.Sleep(r.Between(0, 3*time.Second))
			}
			clear(w.on)
			w.Heal()
			for i, s := range w.sentinels {
				w.nodes[i].killed = false
				s.Start()
				s.Thaw()
			}
			w.check(w.Await(5*time.Minute, w.Settled), "seed %d does not settle; stages: %v", seed, w.stages)
			w.check(!slices.Contains(w.stages, Started), "Started was reported")
		})
	}
}
