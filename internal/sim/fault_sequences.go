//go:build sim

package sim

import (
	"time"

	"holdfast/internal/sim/redismodel"
	"holdfast/internal/sim/simnet"
	"holdfast/internal/testkit/respclient"
)

// Some promises are tested only by two events in a certain order, or by a fault that outlasts one of
// holdfast's timers. Independent faults almost never produce these, so each has a focus.

// longPartition is longer than holdfast remembers a replica that was removed.
const longPartition = 40 * time.Second

// useOnly leaves the seed one fault, and no planned failover that would keep the cluster unhealthy.
func (s *settings) useOnly(f fault) {
	s.faults, s.faultGap, s.firstFailover = []fault{f}, time.Second, time.Hour
	s.clients, s.largeValues = min(s.clients, 4), false
}

func cutOffReplica(s *settings, r *simnet.Rand) {
	s.useOnly(fault{"cut off a replica, then crash master", (*world).injectCrashAfterCut})
	s.listeners, s.operations = []string{"acknowledge: all, mode: " + simnet.Pick(r, "shared", "dedicated")}, []operation{(*plan).overwrite}
	s.nodes, s.preferredReplica, s.duration = max(s.nodes, 3), !r.OneIn(4), 12*time.Second
}

// injectCrashAfterCut kills the master when it has long lost a replica that the Sentinels still reach.
func (w *world) injectCrashAfterCut() bool {
	master, replica := w.master(), w.nodes[len(w.nodes)-1]
	if !w.healthy() || master != w.nodes[0] || w.disturbed(partitioned, w.net.Now()) {
		return false
	}
	d, end := w.rand.Between(6*time.Second, 8*time.Second), w.disturb(partitioned)
	w.net.Logf("fault", "partition between %s and %s for %v", master.Host.Name, replica.Host.Name, d)
	w.net.Partition(master.Host, replica.Host)
	w.net.After(d, func() {
		down := w.sentinel.DownAfter + 3*time.Second
		w.killNode(master, down, redismodel.AppendOnly)
		w.net.After(down, func() {
			w.net.Heal()
			end(time.Second)
		})
	})
	return true
}

func loseRepliesInOutages(s *settings, r *simnet.Rand) {
	s.useOnly(fault{"crash before a reply", func(w *world) bool { return w.injectCrashBeforeReply(simnet.Pick(w.rand, kindPop, kindPop, kindWrite)) }})
	s.operations = []operation{simnet.Pick(r, (*plan).script, (*plan).transaction), (*plan).push, (*plan).push, (*plan).pop}
	s.sentinel.DownAfter, s.maxWait = 3*time.Second, simnet.Pick(r, "150ms", "700ms")
}

// injectCrashBeforeReply kills the master when the next command of this kind has changed data.
func (w *world) injectCrashBeforeReply(k kind) bool {
	w.afterExecution = func(cmd *command, run *execution) {
		if w.winding || cmd.kind != k || run.Entry == nil || run.node.faulty {
			return
		}
		w.afterExecution = nil
		run.Conn.Socket.Close() // the node writes replies only after the commands
		w.net.After(0, func() { w.killNode(run.node, w.rand.Between(time.Second, 4*time.Second), redismodel.AppendOnly) })
	}
	return true
}

func stayInMinority(s *settings, _ *simnet.Rand) {
	s.useOnly(fault{"long minority partition", func(w *world) bool { return w.healthy() && w.partitionFor(minoritySide, longPartition) }})
	s.sentinels, s.sentinel.Quorum, s.sentinel.Period = 3, 2, time.Second
	s.clients, s.holdfasts, s.duration, s.operations = 2, 1, longPartition, []operation{(*plan).set}
}

// readDuringReloads has a tunnel, whose clients keep writing through the old process.
func readDuringReloads(s *settings, r *simnet.Rand) {
	s.shareHotKey(r)
	s.holdfasts, s.clients, s.duration, s.firstFailover = 1, 6, 6*time.Second, 4*time.Second
	s.listeners, s.operations = []string{"mode: shared, reads: replicas", "mode: tunnel"}, []operation{(*plan).overwrite}
	s.faults = faultsNamed("reload", "all replicas lag", "all replicas lag")
}

func delayRequests(s *settings, r *simnet.Rand) {
	useRequests(s, r)
	s.useOnly(fault{"restart master during a lease", (*world).injectRestartDuringLease})
	s.redis.SyncDelay, s.faultGap = 5*time.Second, 500*ms
	s.sentinel.DownAfter = simnet.Pick(r, 4*time.Second, 4*time.Second, 8*time.Second) // holdfast pauses the master only with a long one
}

// injectRestartDuringLease restarts the master while a holdfast that never asks for a failover has the
// right to do so.
func (w *world) injectRestartDuringLease() bool {
	if m := w.master(); !w.healthy() || m.faulty || w.net.Now()-m.StartedAt() < recoveryTime {
		return false
	}
	for _, n := range w.nodes {
		if n != w.master() {
			w.sendDirectly(n, respclient.Request("SUBSCRIBE", "holdfast:failover"))
		}
	}
	w.hurryClients(time.Second)
	return w.injectQuickRestart()
}

func stallSwitchovers(s *settings, _ *simnet.Rand) {
	s.useOnly(fault{"stall replication in a switchover", (*world).injectStalledSwitchover})
	s.switchovers, s.holdfasts = true, 1
}

// injectStalledSwitchover starts a switchover whose replicas fall behind just after its checks.
func (w *world) injectStalledSwitchover() bool {
	if !w.healthy() || w.startSwitchover(w.someHoldfast(), w.rand.OneIn(2)) == nil {
		return false
	}
	w.hurryClients(300 * ms)
	w.net.After(w.rand.Between(5*ms, 30*ms), func() {
		for _, n := range w.nodes {
			if n != w.master() {
				w.setLag(n, 500*ms, 400*ms)
			}
		}
	})
	return true
}
