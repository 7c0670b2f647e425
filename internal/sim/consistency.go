//go:build sim

package sim

import (
	"time"

	"holdfast/internal/sim/redismodel"
	"holdfast/internal/sim/simnet"
)

// Reads are hardest to get right when another holdfast writes the same keys and replicas lag. Some
// seeds do nothing else, and have only faults that excuse no stale read.

func readStrongly(s *settings, r *simnet.Rand) {
	s.shareHotKey(r)
	s.listeners = []string{"mode: shared, reads: replicas, consistency: strong", simnet.Pick(r, "mode: shared", "mode: tunnel")}
	s.faults = faultsNamed("lag", "small lag", "small lag", "reload")
	s.operations = []operation{(*plan).set, (*plan).set, (*plan).setMany, (*plan).transaction}
}

// readOwnWrites uses few kinds of commands at a time. Scripts, messages, pops and reloads keep all reads
// from the replicas, which would hide a write that is not recorded.
func readOwnWrites(s *settings, r *simnet.Rand) {
	s.shareHotKey(r)
	s.listeners = []string{"mode: shared, reads: replicas", simnet.Pick(r, "mode: shared, reads: replicas", "mode: dedicated", "mode: dedicated", "mode: tunnel")}
	s.faults = faultsNamed(simnet.Pick(r, "lag", "lag", "reload"), "all replicas lag")
	s.operations = append([]operation{(*plan).overwrite}, simnet.Pick(r, nil, []operation{(*plan).set}, []operation{(*plan).transaction}, []operation{(*plan).script},
		[]operation{(*plan).setMany}, []operation{(*plan).setMany, (*plan).getMany},
		[]operation{(*plan).push, (*plan).pop}, []operation{(*plan).publish, (*plan).subscribeAndRead})...)
}

// confirmEverything makes every listener promise that no crash loses a write or takes back a read.
func confirmEverything(s *settings, r *simnet.Rand) {
	s.shareHotKey(r)
	const keys = "consistency: strong, acknowledge: all"
	s.listeners = []string{"mode: shared, reads: replicas, " + keys, simnet.Pick(r, "mode: shared, reads: replicas, ", "mode: shared, ", "mode: dedicated, ") + keys}
	s.faults = append(faultsNamed("lag", "small lag", "reload"), crashFaults...)
	s.faults = append(s.faults, crashFaults...) // they need a healthy cluster, so many attempts fail
	s.operations = []operation{(*plan).overwrite, (*plan).overwrite}
	s.losesNothing, s.preferredReplica, s.sentinel.DownAfter = true, !r.OneIn(3), simnet.Pick(r, 500*ms, time.Second)
	s.failoverGap = simnet.Pick(r, 4*time.Second, 20*time.Second)
}

// shareHotKey gives the seed two holdfasts whose clients read each other's writes.
func (s *settings) shareHotKey(r *simnet.Rand) {
	s.holdfasts, s.clients, s.minReplicas, s.hotKey, s.largeValues = 2, 4+r.IntN(3), 0, true, false
	s.maxWait, s.faultGap, s.failoverGap = "auto", 500*ms, simnet.Pick(r, 4*time.Second, 20*time.Second)
}

var crashFaults = []fault{
	{"crash master", func(w *world) bool { return w.injectCrash(w.master()) }},
	{"crash master during lag", (*world).injectCrashDuringLag},
	{"crash node", func(w *world) bool { return w.injectCrash(w.someNode()) }},
}

// injectCrash kills a node of a healthy cluster. It restarts with all its data, because a master that
// quickly returns without it is the documented limit of acknowledge.
func (w *world) injectCrash(n *node) bool {
	if !w.healthy() || n.faulty {
		return false
	}
	w.killNode(n, w.rand.Between(0, 4*w.sentinel.DownAfter), redismodel.AppendOnly)
	return true
}

// injectCrashDuringLag kills the master while the replica that Sentinel prefers, if any, lacks writes.
func (w *world) injectCrashDuringLag() bool {
	master, slow := w.master(), w.nodes[len(w.nodes)-1]
	if slow == master {
		slow = w.nodes[0]
	}
	if !w.healthy() {
		return false
	}
	w.setLag(slow, w.rand.Between(100*ms, 400*ms), time.Second)
	w.hurryClients(400 * ms)
	w.injectAfter(w.rand.Between(100*ms, 400*ms), func(w *world) bool { return w.injectCrash(master) })
	return true
}

func (w *world) injectLagEverywhere() (injected bool) {
	for _, n := range w.nodes {
		injected = w.setLag(n, w.rand.Between(20*ms, 200*ms), 3*time.Second) || injected
	}
	return injected
}
