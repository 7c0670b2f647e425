package machine

import (
	"maps"
	"math"
	"slices"
	"time"

	"holdfast/internal/nodeinfo"
)

// With acknowledge: all, a write must reach every replica that Sentinel could make the next master.
// A replica that is not usable is therefore left out only if both of these hold:
//
//   - It has not been promoted. Its master cannot tell that from a shutdown, so a quorum of Sentinels
//     must have replied, without reporting a failover, after the master lost the replica.
//   - Sentinel would not prefer it to the usable replicas. compareSlavesForPromotion in sentinel.c
//     sorts by priority and then by offset, so at equal priority a replica that has a write wins.

// replicaHistory derives the ReplicaSet from the probes of one master and the Sentinels' reports.
type replicaHistory struct {
	view     View // the first serving View of this master
	set      *ReplicaSet
	acking   int                    // usable replicas that have acknowledged an offset, in the last probe
	absences map[string]absence     // of the listed replicas that are not usable, by address
	versions map[string]nodeVersion // by address; kept across masters
}

// reconfigureTimeout is how long after a promotion a running replica is expected to connect to the
// new master.
const reconfigureTimeout = 5 * time.Second

// absence is a time during which a replica is not usable.
type absence struct {
	since       time.Time
	notPromoted bool // the Sentinels have reported no failover after that
	leftOut     bool // "all" has confirmed writes without it
}

// updateReplicaSet brings the ReplicaSet up to date after an input. replicas are the current ones.
func (m *Machine) updateReplicaSet(replicas []Replica) {
	h, v, t := &m.usable, m.view, m.tallySentinels()
	if v.Serving() && (v.Master != h.view.Master || v.RunID != "" && h.view.RunID != "" && (v.RunID != h.view.RunID || v.Promotion != h.view.Promotion)) {
		promotedAt := m.promotionTime()
		*h = replicaHistory{view: v, versions: h.versions, absences: make(map[string]absence),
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
	acking := m.classifyReplicas(set, replicas)
	m.requireAbsentReplicas(set, replicas, t)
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
	switch {
	case m.usable.set != nil:
		return m.now
	case m.verified.History.PrevID != "":
		return m.replicaSource().RoleSince
	}
	return time.Time{}
}

// classifyReplicas counts the usable replicas and makes them required. It returns how many of them
// have acknowledged an offset; the others may yet turn out to be loading.
func (m *Machine) classifyReplicas(set *ReplicaSet, replicas []Replica) (acking int) {
	for i := range replicas {
		r := &replicas[i]
		set.listed = append(set.listed, r.announced)
		switch {
		case r.Older:
			set.older = append(set.older, r.announced)
		case r.Sync != "" || !IsDown(*r) && r.Role == "slave" && r.Master != "" && m.now.Sub(set.PromotedAt) < reconfigureTimeout:
			set.Expected++
		}
		switch {
		case m.hasMasterInfo():
		case IsDown(*r):
			set.silent = append(set.silent, ReplicaAck{r.announced, anyOffset})
		case r.Usable() && !nodeinfo.ParseFlags(r.Flags).Disconnected:
			set.required = append(set.required, r.announced)
		}
	}
	if !m.hasMasterInfo() {
		return len(set.required)
	}
	set.older = append(set.older, m.olderUnlistedNodes(replicas)...)
	for _, c := range m.verified.replicas {
		switch {
		case c.State != "online" || c.loading || slices.Contains(set.older, c.Name):
		case !c.isAttached(MaxSilence):
			set.silent = append(set.silent, ReplicaAck{c.Name, c.Offset})
		default:
			if set.Usable++; c.Offset > 0 {
				set.required = append(set.required, c.Name)
			}
		}
	}
	set.Expected = max(set.Expected, set.Usable)
	slices.Sort(set.required)
	return len(set.required)
}

// requireAbsentReplicas adds the replicas that are not usable, but may not be left out, to the
// required ones.
func (m *Machine) requireAbsentReplicas(set *ReplicaSet, replicas []Replica, t Tally) {
	h, present := &m.usable, slices.Clip(set.required)
	isPresent := func(r Replica) bool { return slices.Contains(present, r.announced) }
	maps.DeleteFunc(h.absences, func(addr string, _ absence) bool {
		return !slices.ContainsFunc(replicas, func(r Replica) bool { return r.Address == addr && !isPresent(r) })
	})
	bestPriority, hostNames := bestPriority(present, replicas), 0
	for _, name := range present {
		if set.isUnlistedHostName(name) {
			hostNames++
		}
	}
	prefers := func(r Replica) bool {
		return slices.ContainsFunc(t.Reachable, func(rep Report) bool { return m.wouldPrefer(rep, r.Address, bestPriority) })
	}
	if hostNames > 0 && slices.ContainsFunc(replicas, prefers) {
		bestPriority = math.MaxInt // any of the host names may be the preferred replica
	}
	var preferred []Replica
	for _, r := range replicas {
		if isPresent(r) || r.RunID != "" && slices.ContainsFunc(replicas, func(o Replica) bool { return o.RunID == r.RunID && isPresent(o) }) { // listed under two addresses
			continue
		}
		a, known := h.absences[r.Address]
		if !known {
			a.since, m.wantPoll = m.now, true
			a.leftOut = len(h.set.required) > 0 && !slices.Contains(h.set.required, r.announced) // it is new
		}
		a.notPromoted = a.notPromoted || m.view.Serving() && m.haveSentinelsRepliedSince(a.since, t)
		switch {
		case !a.notPromoted || len(t.Reachable) < t.Quorum:
			set.required = append(set.required, r.announced)
		case prefers(r):
			preferred = append(preferred, r)
		default:
			a.leftOut = true
		}
		h.absences[r.Address] = a
	}
	for _, r := range preferred {
		if set.required = append(set.required, r.announced); len(present) > 0 && len(preferred) > hostNames {
			set.Preferred = r.Address
		}
		if a := h.absences[r.Address]; a.leftOut && set.Preferred != "" {
			a.leftOut, set.PreferredAt = false, m.now
			h.absences[r.Address] = a
		}
	}
}

// bestPriority returns the lowest replica-priority among the named replicas that Sentinel can
// promote. One that no Sentinel lists is assumed to have the default.
func bestPriority(names []string, replicas []Replica) (best int) {
	best = math.MaxInt
	for _, name := range names {
		switch i := slices.IndexFunc(replicas, func(r Replica) bool { return r.announced == name }); {
		case i < 0:
			best = min(best, DefaultPriority)
		case replicas[i].Priority > 0 && !IsDown(replicas[i]):
			best = min(best, replicas[i].Priority)
		}
	}
	return best
}

// wouldPrefer reports whether a Sentinel would promote the replica at addr rather than one that has
// the given priority and all of the master's writes.
func (m *Machine) wouldPrefer(rep Report, addr string, priority int) bool {
	r, listed := rep.replica(addr)
	if !listed || r.Refused != "" {
		return false
	}
	// An offset in the stream of an earlier master can exceed that of this one.
	otherStream := m.hasMasterInfo() && (r.Master != m.addr || !r.LinkUp) && rep.ReceivedAt.Add(-r.infoAge).Before(m.verified.StartedAt)
	return r.Priority < priority || r.Priority == priority && otherStream && r.Offset > max(m.verified.Offset, nodeinfo.NoOffset)
}

// haveSentinelsRepliedSince reports whether every responsive Sentinel, and at least a quorum, has
// replied to a poll that began at or after the given time.
func (m *Machine) haveSentinelsRepliedSince(since time.Time, t Tally) bool {
	replied := 0
	for _, r := range t.Reachable {
		switch s := m.sentinels[r.Via]; {
		case !r.StartedAt.Before(since):
			replied++
		case s != nil && s.overdueSince.IsZero():
			return false
		}
	}
	return replied >= max(t.Quorum, 1)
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
