package machine

import (
	"cmp"
	"slices"
)

// currentReplicas returns the last that is known about the replicas of the accepted master, however
// old. See Stale.
func (m *Machine) currentReplicas() (all []Replica) {
	for _, n := range m.otherNodes {
		if n.Public && n.Address != m.addr {
			all = append(all, n.Replica)
		}
	}
	return all
}

// isPublic reports whether the Sentinels list a node, or will at their next INFO from the master.
// They learn all replicas from one INFO, so after a reset their lists are either empty or complete.
func (m *Machine) isPublic(n *Node, sources []Report) bool {
	switch {
	case len(n.Listings) > 0:
		return true
	case slices.ContainsFunc(sources, func(r Report) bool { return len(r.Replicas) > 0 }):
		return false
	case n.reply.Role != "":
		return n.reply.Status == StatusReplica && !n.reply.Hidden && (n.isLinked() || n.follows(m.addr))
	}
	// Without its INFO, only an earlier listing shows that it is not hidden.
	return n.listing.hasInfo() && !m.sentinelsHideNodes && (n.isLinked() || !m.hasMasterInfo() && n.isRunning() && n.listing.Master == m.addr)
}

// summarize combines the sources of a row. The Sentinels decide whether the node is down or can be
// promoted, and the master whether it is linked. The node itself fills in what they do not know.
func (m *Machine) summarize(n *Node) Replica {
	r := n.listing.Replica
	r.Address, r.Lag, r.announced = n.Address, -1, cmp.Or(n.linkName, n.Address)
	if len(n.Listings) > 0 {
		r.announced = cmp.Or(n.linkName, n.Announced)
	}
	if n.Announced == "" {
		r.Priority = DefaultPriority
	}
	if p := n.reply; p.Role != "" && !slices.ContainsFunc(n.Listings, Listing.hasInfo) && (n.isRunning() || n.isLinked()) {
		r.RunID, r.Role, r.Master, r.LinkUp, r.Offset = p.RunID, p.Role, p.MasterAddr, p.LinkUp, p.ReplicaOffset
		if p.HasPriority {
			r.Priority = p.Priority
		}
	}
	r.Flags, r.Refused = n.sentinelVerdict()
	r.Older = m.verified.Addr == m.addr && n.reply.Version.Lacks(m.verified.Version)
	if !m.hasMasterInfo() { // the master has reported nothing but its role
		return r
	}
	attached := n.link.isAttached(maxAttachedLag)
	// A replica's link is up only once it has loaded its data.
	loading := n.link.loading && !(n.probe.LinkUp && n.probe.StartedAt.After(n.link.unackedSince))
	r.LinkUp, r.Loading = attached && !loading, attached && loading
	r.Offset, r.Sync = max(r.Offset, n.link.Offset), n.link.State
	m.setLag(&r, n.reply)
	return r
}

// sentinelVerdict returns the flags of a node, and why it would not be promoted, according to most of
// the Sentinels that list it.
func (n *Node) sentinelVerdict() (flags, refused string) {
	if len(n.Listings) == 0 {
		return "slave", notKnown
	}
	down, disconnected := n.isDown(), n.mostListings(func(l Listing) bool { return l.flags.Disconnected })
	isRefused := n.mostListings(func(l Listing) bool { return l.Refused != "" })
	typical := slices.MinFunc(n.Listings, func(a, b Listing) int {
		return cmp.Or(TrueFirst(a.flags.Down == down, b.flags.Down == down), TrueFirst(a.flags.Disconnected == disconnected, b.flags.Disconnected == disconnected),
			TrueFirst((a.Refused != "") == isRefused, (b.Refused != "") == isRefused))
	})
	return typical.Flags, typical.Refused
}

// hasMasterInfo reports whether the accepted master's last verification included its INFO.
func (m *Machine) hasMasterInfo() bool { return m.verified.Addr == m.addr && m.verified.RunID != "" }
