package machine

import (
	"slices"
	"time"

	"holdfast/internal/nodeinfo"
)

// replicaHistory derives the ReplicaSet of one master from the table of nodes.
type replicaHistory struct {
	view     View // the first serving View of this master
	set      *ReplicaSet
	acking   int                // usable replicas that have acknowledged an offset, in the last probe
	absences map[string]absence // of the nodes that are not usable, by address
}

// reconfigureTimeout is how long after a promotion a running replica is expected to connect to the
// new master.
const reconfigureTimeout = 5 * time.Second

// updateReplicaSet brings the ReplicaSet up to date after an input.
func (m *Machine) updateReplicaSet() {
	h, v, t := &m.usable, m.view, m.tallySentinels()
	if v.Serving() && (v.Master != h.view.Master || v.RunID != "" && h.view.RunID != "" && (v.RunID != h.view.RunID || v.Promotion != h.view.Promotion)) {
		promotedAt := m.promotionTime()
		*h = replicaHistory{view: v, absences: make(map[string]absence),
			set: &ReplicaSet{PromotedAt: promotedAt, BelowMinReplicas: !promotedAt.IsZero() && m.verified.HasMinReplicas}}
	}
	if h.set == nil || m.addr != h.view.Master {
		return
	}
	if h.view.RunID == "" {
		h.view = v
	}
	old := h.set
	set := &ReplicaSet{PromotedAt: old.PromotedAt, Peak: old.Peak, LostAt: old.LostAt, PreferredAt: old.PreferredAt, BelowMinReplicas: old.BelowMinReplicas}
	acking := m.classifyReplicas(set, t)
	m.requireAbsentReplicas(set, t)
	if p := m.verified; m.hasMasterInfo() {
		switch {
		case acking < h.acking && len(set.silent) > len(old.silent):
			set.LostAt = m.now.Add(-MaxSilence)
		case acking < h.acking:
			set.LostAt = m.now
		}
		set.ObservedAt, set.Peak, h.acking = p.StartedAt, max(set.Peak, acking), acking
		set.BelowMinReplicas = set.BelowMinReplicas && p.HasMinReplicas && (p.MinReplicas == 0 || p.GoodReplicas < p.MinReplicas)
	}
	h.set = set
}

// promotionTime returns when the master that is now served took over, or zero. For holdfast's first
// master, that is when the Sentinel switched to it, provided that it continues another's stream.
func (m *Machine) promotionTime() time.Time {
	switch sources := m.listingSources(); {
	case m.usable.set != nil:
		return m.now
	case m.verified.History.PrevID != "" && len(sources) > 0: // a reset starts RoleSince again
		return slices.MinFunc(sources, func(a, b Report) int { return a.RoleSince.Compare(b.RoleSince) }).RoleSince
	}
	return time.Time{}
}

// canTakeOver reports whether Sentinel could promote a node once it is usable. A migration tool
// acknowledges like a replica, so a Sentinel or holdfast must have reached the node as a server.
func (n *Node) canTakeOver(t Tally) bool {
	switch {
	case n.Priority == 0, n.settings.HasPriority && n.settings.Priority == 0:
		return false
	case n.isDown() && len(t.Reachable) >= t.Majority(): // a minority may be cut off itself
		return false
	}
	return n.listing.hasInfo() || n.isServer
}

// classifyReplicas counts the usable replicas and makes them required. It returns how many of them
// have acknowledged an offset; the others may yet turn out to be loading.
func (m *Machine) classifyReplicas(set *ReplicaSet, t Tally) (acking int) {
	set.canTakeOver = make(map[string]bool)
	// Until each node has been probed once, a shortage is not proven.
	checking := slices.ContainsFunc(m.nodeProbes(), func(j Job) bool { return m.nodes[j.Addr].probe == unprobed })
	for i := range m.otherNodes {
		n := &m.otherNodes[i]
		name, counts := n.Name(), n.canTakeOver(t)
		if n.Older {
			set.older = append(set.older, name)
			continue
		}
		set.canTakeOver[name] = set.canTakeOver[name] || counts
		if counts && (n.Sync != "" || !n.isDown() && n.Role == "slave" && n.Master != "" && m.now.Sub(set.PromotedAt) < reconfigureTimeout) {
			set.Expected++
		}
		switch {
		case !m.hasMasterInfo() && n.isDown():
			set.silent = append(set.silent, ReplicaAck{name, anyOffset})
		case m.hasMasterInfo() && n.Usable() && (counts || checking && !n.listing.hasInfo() && !n.isServer):
			set.Usable++
		}
		if m.isPresent(n) {
			if set.required = append(set.required, name); counts {
				acking++
			}
		}
	}
	for _, c := range m.verified.replicas { // includes the previous connection of a replica that has restarted
		if ack := (ReplicaAck{c.Name, c.Offset}); m.hasMasterInfo() && c.State == "online" && !c.isAttached(MaxSilence) && !slices.Contains(set.silent, ack) {
			set.silent = append(set.silent, ack)
		}
	}
	set.Expected = max(set.Expected, set.Usable)
	return acking
}

// isPresent reports whether a node is usable and has acknowledged an offset.
func (m *Machine) isPresent(n *Node) bool {
	switch {
	case m.hasMasterInfo():
		return n.Usable() && n.link.Offset > 0
	case m.verified.Addr == m.addr && m.verified.LinksFromRole:
		return n.link.Offset > 0 && !n.Older && !n.isDown()
	}
	return n.Public && n.Usable() && !n.isDown() && !nodeinfo.ParseFlags(n.Flags).Disconnected
}

// Probe intervals while the ReplicaSet is about to change.
const (
	lateReplicaProbeInterval = 250 * time.Millisecond
	// minReplicasWatch is how long after a promotion probes are frequent because of BelowMinReplicas.
	minReplicasWatch = time.Minute
)

// replicaProbeInterval returns how often the master must be probed for its ReplicaSet.
func (m *Machine) replicaProbeInterval() time.Duration {
	switch set := m.usable.set; {
	case set == nil:
	case set.BelowMinReplicas && m.now.Sub(set.PromotedAt) < minReplicasWatch:
		return probeRetryInterval
	case m.verified.responsive < m.verified.Attached:
		return lateReplicaProbeInterval
	}
	return probeInterval
}
