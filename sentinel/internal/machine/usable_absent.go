package machine

import (
	"math"
	"slices"
	"time"

	"holdfast/internal/nodeinfo"
)

// With acknowledge: all, a write must reach every node that Sentinel could make the next master. A
// node that is not usable is therefore left out only if both of these hold:
//
//   - It has not been promoted. Its master cannot tell that from a shutdown.
//   - Sentinel would not prefer it to the usable replicas. compareSlavesForPromotion in sentinel.c
//     sorts by priority and then by offset, so at equal priority a replica that has a write wins.

// absence is a time during which a node is not usable.
type absence struct {
	since       time.Time // starts again when detached changes
	detached    bool      // it has made itself a master with the data of this one
	notPromoted bool      // see provesNoPromotion
	leftOut     bool      // "all" has confirmed writes without it
}

// requireAbsentReplicas adds the nodes that are not usable, but may not be left out, to the required
// ones.
func (m *Machine) requireAbsentReplicas(set *ReplicaSet, t Tally) {
	h, probes := &m.usable, m.nodeProbes()
	bestPriority, presentRunIDs := math.MaxInt, make(map[string]bool)
	for i := range m.otherNodes {
		if n := &m.otherNodes[i]; m.isPresent(n) {
			presentRunIDs[n.RunID] = n.RunID != ""
			if n.canTakeOver(t) && !n.isDown() {
				bestPriority = min(bestPriority, n.Priority)
			}
		}
	}
	absences, anyPresent := make(map[string]absence), bestPriority < math.MaxInt
	for i := range m.otherNodes {
		n := &m.otherNodes[i]
		if m.isPresent(n) || presentRunIDs[n.RunID] || n.Announced == "" && !n.isServer { // a second address, or no server
			continue
		}
		a, known := h.absences[n.Address]
		if !known {
			a.leftOut = len(h.set.required) > 0 && !slices.Contains(h.set.required, n.Name()) // it is new
		}
		detached := m.isDetached(n)
		if !known || detached && !a.detached {
			a.since, a.notPromoted, m.wantPoll = m.now, false, true
		}
		a.detached = detached
		a.notPromoted = a.notPromoted || m.view.Serving() && m.provesNoPromotion(n, a, t, n.isProbed(probes))
		if a.detached && !a.notPromoted && m.view.Serving() && n.reply.StartedAt.Sub(a.since) >= propagationTimeout {
			m.queueLog(levelWarn, "detached "+n.Address, "the replica %s reports role:master, and not every Sentinel denies having promoted it; "+
				"acknowledge: all confirms no write until they do, or the node is stopped or a replica again", n.Address)
		}
		switch {
		case !a.notPromoted || len(t.Reachable) < t.Quorum:
			set.required = append(set.required, n.Name())
		case m.wouldPrefer(n, bestPriority, t):
			set.required = append(set.required, n.Name())
			if anyPresent && !n.Usable() { // otherwise only its first acknowledgement is missing
				set.Preferred = n.Address
			}
			if anyPresent && a.leftOut {
				a.leftOut, set.PreferredAt = false, m.now
			}
		default:
			a.leftOut = true
		}
		absences[n.Address] = a
	}
	h.absences = absences
}

// isDetached reports whether a node was a replica of the master, and now reports role:master.
func (m *Machine) isDetached(n *Node) bool {
	switch p := n.reply; {
	case p.Status != StatusMaster || n.probe.ConnRefused || n.isDownForAll():
		return false
	case p.HasStream && m.verified.HasStream:
		return p.History.PrevID == m.verified.History.ID
	}
	return !m.awaitsDemotion(n)
}

// awaitsDemotion reports whether a node is an old master that has not been seen as a replica.
func (m *Machine) awaitsDemotion(n *Node) bool {
	old, ok := m.oldMasters[n.Address]
	return ok && !old.seenAsReplica
}

// provesNoPromotion reports whether an absent node is known not to be the next master. At first only
// the node and the leading Sentinel know of a promotion, so a quorum without both proves nothing.
func (m *Machine) provesNoPromotion(n *Node, a absence, t Tally, probed bool) bool {
	denials := 0
	for _, r := range t.Reachable {
		switch {
		case r.StartedAt.Before(a.since) && m.sentinels[r.Via].overdueSince.IsZero():
			return false // its reply is on its way
		case r.StartedAt.Before(a.since):
		case r.Epoch < m.epoch && r.Addr != m.addr, r.Addr != n.Address && r.candidate() != n.Address:
			denials++
		}
	}
	switch p := n.probe; {
	case denials < max(t.Quorum, 1):
		return false
	case probed && p.StartedAt.Before(a.since) && (n.isRunning() || p == unprobed && m.now.Sub(a.since) < m.opts.OverdueAfter()):
		return false
	case denials >= t.Known:
		return true
	case a.detached:
		return false
	case p.Status == StatusReplica || p.Status == StatusMaster || p.Status == StatusLoading:
		return true
	}
	// Neither replies. If the other Sentinels still hear the node, a promotion reaches them in time.
	// Otherwise its machine has failed, and waiting would stop all writes.
	return m.now.Sub(a.since) >= propagationTimeout ||
		!slices.ContainsFunc(n.Listings, func(l Listing) bool { return l.hasInfo() && !l.flags.Disconnected && l.pongAge < maxPingGap })
}

// wouldPrefer reports whether Sentinel would promote an absent node rather than a replica that has the
// given priority and all of the master's writes.
func (m *Machine) wouldPrefer(n *Node, priority int, t Tally) bool {
	for _, rep := range t.Reachable { // also those that have yet to learn of this master
		r, listed := rep.replica(n.Address)
		// An offset in the stream of an earlier master can exceed that of this one.
		otherStream := m.hasMasterInfo() && (r.Master != m.addr || !r.LinkUp) && rep.ReceivedAt.Add(-r.infoAge).Before(m.verified.StartedAt)
		ahead := otherStream && r.Offset > max(m.verified.Offset, nodeinfo.NoOffset)
		if listed && r.Refused == "" && (r.Priority < priority || r.Priority == priority && ahead) {
			return true
		}
	}
	// The Sentinels do not show the priority of a hidden node, nor that of a master. That can be promoted
	// as soon as they have demoted it, before it has any of the writes made in the meantime.
	known := len(n.Listings) > 0 || n.follows(m.addr) || m.awaitsDemotion(n) || m.sentinelsHideNodes
	eligible := n.isRunning() && !n.isDownForAll() && n.probe.LinkDownFor <= maxLinkDownFactor*m.downAfter()
	return known && eligible && 0 < n.settings.Priority && n.settings.Priority < priority
}
