package sentinelmodel

import (
	"fmt"
	"slices"
	"time"
)

// Reset is SENTINEL RESET. The Sentinel forgets the replicas until the master's next regular INFO,
// and each other Sentinel until its next hello.
func (s *Sentinel) Reset() {
	if s.removed {
		return
	}
	hasInfo, infoAt := s.master.hasInfo, s.master.infoAt
	f := s.forget(s.master.server)
	s.master.hasInfo, s.master.infoAt = hasInfo, infoAt
	s.event("+reset-master", s.master)
	f.end()
}

// Remove is SENTINEL REMOVE.
func (s *Sentinel) Remove() {
	if !s.removed {
		s.event("-monitor", s.master)
		s.removed = true
		s.forget(s.announcedMaster()).end()
	}
}

// Monitor is SENTINEL MONITOR with the current master, after Remove. The configuration has epoch 0.
func (s *Sentinel) Monitor() {
	if !s.removed {
		return
	}
	servers, master := s.cluster.servers, s.cluster.Master()
	s.forget(servers[slices.IndexFunc(servers, func(n *server) bool { return n.Node == master })])
	s.removed, s.configEpoch, s.votedEpoch, s.monitoredAt = false, 0, 0, s.net.Now()
	s.publish("+monitor", fmt.Sprint(s.describe(s.master), " quorum ", s.opts.Quorum))
}

// Knows reports whether the Sentinel has a record of n.
func (s *Sentinel) Knows(n Node) bool {
	return slices.ContainsFunc(s.instances, func(in *instance) bool { return in.Node == n })
}

// LackedMaster reports whether the master has been removed at any moment since the given time.
func (s *Sentinel) LackedMaster(since time.Duration) bool {
	return s.removed || s.monitoredAt > max(since, 0)
}

// LackedReplicas reports whether Reset or Remove has left the Sentinel without the record of a node at
// any moment since the given time.
func (s *Sentinel) LackedReplicas(since time.Duration) bool {
	return len(s.instances) < len(s.cluster.servers) || s.discoveredAt > max(since, 0)
}

// forget drops all but the address of a master. It returns the failover that this interrupts, if any.
func (s *Sentinel) forget(master *server) *Failover {
	s.instances = nil
	for _, p := range s.peers {
		*p = peer{sentinel: p.sentinel, forgotten: true, nextHelloAt: s.net.Now() + s.rand.Between(0, s.periods(2))}
	}
	return s.resetView(master)
}

func (s *Sentinel) addInstance(n *server) *instance {
	in := s.newInstance(n, false)
	s.instances, s.discoveredAt = append(s.instances, &in), s.net.Now()
	return &in
}

// discoverReplicas adds the replicas that the master's INFO lists.
func (s *Sentinel) discoverReplicas() {
	for _, n := range s.cluster.servers {
		if !s.Knows(n.Node) && n.Running() && n.MasterAddr() == s.master.addr && n.LinkUp() {
			s.event("+slave", s.addInstance(n))
		}
	}
}

func (s *Sentinel) discoverPeer(p *peer) {
	if now := s.net.Now(); now >= p.nextHelloAt && s.talksTo(p.sentinel) {
		p.forgotten, p.repliedAt = false, now
		s.publish("+sentinel", s.describePeer(p.sentinel))
	}
}
