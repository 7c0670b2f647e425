//go:build sim

package sim

import (
	"slices"
	"time"

	"holdfast/internal/sim/sentinelmodel"
	"holdfast/internal/sim/simnet"
)

// Clients should notice nothing of SENTINEL RESET and REMOVE, so these record no disturbance.

// injectReset sends SENTINEL RESET to one Sentinel or to all.
func (w *world) injectReset(all bool) bool {
	return w.changeSentinels("RESET", all, (*sentinelmodel.Sentinel).Reset)
}

// injectRemove sends SENTINEL REMOVE, and later SENTINEL MONITOR.
func (w *world) injectRemove(all bool) bool {
	d := w.faultLength()
	return !w.lackedMaster(w.net.Now()) && w.changeSentinels("REMOVE", all, func(s *sentinelmodel.Sentinel) { w.removeMaster(s, d) })
}

func (w *world) removeMaster(s *sentinelmodel.Sentinel, d time.Duration) {
	s.Remove()
	w.net.After(d, func() {
		w.poll(func() bool {
			if s.Responsive() {
				s.Monitor()
			}
			return s.Responsive()
		})
	})
}

// changeSentinels needs a healthy cluster, because a Sentinel only discovers the linked replicas.
func (w *world) changeSentinels(command string, all bool, change func(*sentinelmodel.Sentinel)) bool {
	if !w.healthy() || !w.sentinelsRespond() {
		return false
	}
	chosen := w.sentinels
	if !all {
		chosen = []*sentinelmodel.Sentinel{simnet.Pick(w.rand, chosen...)}
	}
	for _, s := range chosen {
		w.net.Logf("fault", "SENTINEL %s on %s", command, s.Host.Name)
		change(s)
	}
	return true
}

func (w *world) sentinelsRespond() bool {
	return !slices.ContainsFunc(w.sentinels, func(s *sentinelmodel.Sentinel) bool { return !s.Responsive() })
}

// lackedMaster reports whether any Sentinel has answered "no such master" since the given time.
func (w *world) lackedMaster(since time.Duration) bool {
	return slices.ContainsFunc(w.sentinels, func(s *sentinelmodel.Sentinel) bool { return s.LackedMaster(since) })
}

// lackedReplicas reports whether any Sentinel has had an incomplete list since the given time.
func (w *world) lackedReplicas(since time.Duration) bool {
	return slices.ContainsFunc(w.sentinels, func(s *sentinelmodel.Sentinel) bool { return s.LackedReplicas(since) })
}

// awaitDiscovery waits until the Sentinels know all nodes again. They never find a replica that a
// failover has left behind meanwhile, so an operator points it to the master. Nor do they find the
// replicas of a master that has been demoted.
func (w *world) awaitDiscovery() {
	for range 10 {
		if w.net.Await(15*time.Second, func() bool { return !w.lackedReplicas(w.net.Now()) }) {
			return
		}
		m := w.master()
		if m.Responsive() && !m.IsMaster() && !slices.ContainsFunc(w.nodes, (*node).IsMaster) {
			w.net.Logf("fault", "an operator makes %s a master again", m.Host.Name)
			m.ReplicaOf("")
		}
		for _, n := range w.nodes {
			if n != m && n.Responsive() && n.MasterAddr() != m.Addr() && w.cluster.Current() == nil {
				w.net.Logf("fault", "an operator makes %s a replica of %s", n.Host.Name, m.Host.Name)
				n.ReplicaOf(m.Addr())
			}
		}
	}
}
