//go:build sim

package sim

import (
	"time"

	"holdfast/internal/sim/redismodel"
	"holdfast/internal/sim/sentinelmodel"
	"holdfast/internal/sim/simnet"
)

// The two procedures in which holdfast itself asks for a failover are the switchover and
// failover.on_crash: request.

var procedureFaults = []fault{
	{"kill holdfast", (*world).injectDeath},
	{"fail the failover", (*world).injectFailedFailover},
	{"kill master, one replica lags", (*world).injectKillWithUnequalReplicas},
	{"restart master at once", (*world).injectQuickRestart},
	{"leave no master", (*world).injectNoMaster},
}

// keepFewFaults leaves the cluster healthy often enough for a procedure, and may add holdfast's death.
func (s *settings) keepFewFaults(r *simnet.Rand) {
	r.Shuffle(len(s.faults), func(i, j int) { s.faults[i], s.faults[j] = s.faults[j], s.faults[i] })
	if s.faults = s.faults[:min(len(s.faults), r.IntN(3))]; r.OneIn(2) {
		s.faults = append(s.faults, faultsNamed("kill holdfast")...)
	}
}

func useSwitchovers(s *settings, r *simnet.Rand) {
	s.keepFewFaults(r)
	s.switchovers, s.faultInFailover, s.holdfasts = true, r.OneIn(2), simnet.Pick(r, 1, 1, 2, 3)
	if r.OneIn(3) {
		s.faults = append(s.faults, faultsNamed("fail the failover")...)
	}
}

func useSwitchoversWithLag(s *settings, r *simnet.Rand) {
	s.switchovers, s.holdfasts, s.clients = true, simnet.Pick(r, 1, 1, 2, 3), min(s.clients, 6)
	s.faults, s.faultGap = faultsNamed("lag", simnet.Pick(r, "lag", "all replicas lag")), 700*ms
}

func useRequests(s *settings, r *simnet.Rand) {
	s.keepFewFaults(r)
	s.requests, s.switchovers = true, r.OneIn(5)
	crashes := faultsNamed("kill master", "kill master, one replica lags", "kill master, one replica lags", "restart master at once", "leave no master", "leave no master", "leave no master")
	s.faults = append(s.faults, simnet.Pick(r, crashes...), simnet.Pick(r, crashes...), simnet.Pick(r, crashes...))
	s.nodes, s.holdfasts, s.clients = max(s.nodes, simnet.Pick(r, 2, 3)), 1+r.IntN(3), min(s.clients, 5)
	s.faultGap, s.failoverGap = simnet.Pick(r, time.Second, 3*time.Second), simnet.Pick(r, 4*time.Second, 20*time.Second)
	s.firstFailover = simnet.Pick(r, s.firstFailover, 6*time.Second, 6*time.Second) // the cluster is slow to settle after one
	// holdfast does not ask if the Sentinels are about to act. With long periods, their records are old.
	s.sentinel.DownAfter = simnet.Pick(r, 3*time.Second, 5*time.Second, 8*time.Second, 8*time.Second)
	s.sentinel.Period, s.sentinel.ConvertAfter = simnet.Pick(r, 200*ms, time.Second, time.Second), simnet.Pick(r, 200*ms, 2*time.Second, 8*time.Second)
	s.redis.SyncDelay = simnet.Pick(r, 0, 600*ms, 5*time.Second)
}

// injectFailedFailover kills the leader of the current or the next failover, or the replica that it
// selects, before the promotion.
func (w *world) injectFailedFailover() bool {
	leader, d := w.rand.OneIn(2), w.faultLength()
	w.whenSelected(func(f *sentinelmodel.Failover) {
		w.injectAfter(w.rand.Between(0, 50*ms), func(w *world) bool {
			if leader {
				return w.killSentinel(f.Leader, d)
			}
			return w.injectKill(f.New.(*node))
		})
	})
	return true
}

// whenSelected calls do once a failover has selected a replica.
func (w *world) whenSelected(do func(*sentinelmodel.Failover)) {
	if f := w.cluster.Current(); f != nil && f.Stage == sentinelmodel.Selected {
		do(f)
	} else {
		w.afterSelection = do
	}
}

func (w *world) killSentinel(s *sentinelmodel.Sentinel, d time.Duration) bool {
	if !s.Running() {
		return false
	}
	end := w.disturb(eventsLost)
	s.Kill()
	w.net.After(d, func() {
		s.Start()
		end(3 * time.Second)
	})
	return true
}

// injectKillWithUnequalReplicas kills the master while one replica lacks writes that the other has,
// and usually before the Sentinels know that.
func (w *world) injectKillWithUnequalReplicas() bool {
	master, slow := w.master(), w.someNode()
	if !w.healthy() || slow == master || !w.setLag(slow, 400*ms, time.Second) {
		return w.injectKill(master)
	}
	w.hurryClients(400 * ms)
	w.injectAfter(w.rand.Between(50*ms, 400*ms), func(w *world) bool { return w.injectKill(master) })
	return true
}

// injectQuickRestart kills the master, which a supervisor restarts without its newest writes.
func (w *world) injectQuickRestart() bool {
	if w.master().faulty {
		return false
	}
	w.killNode(w.master(), simnet.Pick(w.rand, 100*ms, w.rand.Between(0, 300*ms)), simnet.Pick(w.rand, redismodel.Empty, redismodel.Snapshot))
	return true
}

// injectNoMaster makes the master a replica of one of its replicas, as a Sentinel with an outdated
// configuration does. Only a failover ends that.
func (w *world) injectNoMaster() bool {
	n := w.master()
	if !w.healthy() || n.faulty {
		return false
	}
	other := w.findNode(func(other *node) bool { return other != n })
	w.net.Logf("fault", "make %s a replica of %s", n.Host.Name, other.Host.Name)
	n.Do(func() {
		n.ReplicaOf(other.Addr())
		n.KillClients()
	})
	w.disturbUntil(func() bool { return w.master().IsMaster() })
	return true
}

// disturbUntil records a disturbance until a second after over returns true.
func (w *world) disturbUntil(over func() bool) {
	end := w.disturb(unsettled)
	w.poll(func() bool {
		done := over()
		if done {
			end(time.Second)
		}
		return done
	})
}

// poll calls done now and then regularly, until it returns true.
func (w *world) poll(done func() bool) {
	if !done() {
		w.net.After(watchInterval, func() { w.poll(done) })
	}
}
