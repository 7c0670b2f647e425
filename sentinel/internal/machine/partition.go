package machine

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"holdfast/internal/plural"
)

// On the minority side of a partition, holdfast cannot reach the Sentinels and the master has lost
// its replicas, one of which may have been promoted on the other side. Neither sign alone is a
// reason to stop serving. The replica count comes from the master, because the Sentinels are
// unreachable. Nor is there a reason if the silent Sentinels are too few to elect a leader.
//
// With a down-after-milliseconds of one second, the other side promotes a replica one to two
// seconds after the partition begins. Both signs are therefore detected early, from an overdue
// Sentinel reply and an overdue replica acknowledgement. An overloaded host can show one of them,
// or briefly both, which is why lateProbeThreshold exists.

// replicaCountWindow is how long a lower replica count must last before it becomes the expected
// count. It ensures that replicas lost in a partition are still expected when the loss of the
// Sentinels is noticed.
const replicaCountWindow = 30 * time.Second

// lateProbeThreshold is how many consecutive probes, probeRetryInterval apart, must show that most
// replicas are late while too few Sentinels are responsive.
const lateProbeThreshold = 2

// replicaCounts tracks how many replicas the master reports.
type replicaCounts struct {
	reported          bool      // the master has reported a count since it was accepted
	countedWithQuorum bool      // it did so while a quorum of Sentinels was reachable
	expected          int       // highest recent count
	expectedSeenAt    time.Time // when that count was last seen
	attached          int       // count in the last probe
	responsive        int       // attached replicas that are not late
	loading           int       // attached replicas that are loading; they are no sign of a partition
	lateProbes        int       // consecutive probes with too few responsive replicas and Sentinels
	droppedSentinel   bool      // since the replicas were lost, a Sentinel that may be beyond a partition is no longer watched
}

// resetReplicaCounts starts the counts of a master that is being accepted. A successor expects what
// its predecessor did, because the master and the Sentinels cannot tell it which replicas were
// lost in a partition, and which were removed.
func (m *Machine) resetReplicaCounts(addr string) {
	if m.addr != "" || m.lineage.Last.Address != addr {
		m.lineage.Replicas = 0
	}
	m.replicas = replicaCounts{expected: m.lineage.Replicas, expectedSeenAt: m.now, countedWithQuorum: m.lineage.Replicas > 0}
}

// countReplicas updates the replica counts from a probe of the master.
func (m *Machine) countReplicas(p Probe) {
	counts, t := &m.replicas, m.tallySentinels()
	counts.reported, counts.attached, counts.responsive = true, p.Attached, p.responsive
	counts.loading = countLoading(m.verified.replicas)
	switch late := p.responsive*2 < counts.expected; {
	case !late:
		counts.lateProbes, counts.droppedSentinel = 0, false
	case t.Responsive < t.Quorum:
		counts.lateProbes++
	default:
		counts.lateProbes, m.wantPoll = 0, true // check whether the Sentinels still reply
	}
	if len(t.Reachable) < t.Quorum && p.Attached < counts.expected {
		return
	}
	counts.countedWithQuorum = counts.countedWithQuorum || len(t.Reachable) >= t.Quorum
	if p.Attached >= counts.expected || m.now.Sub(counts.expectedSeenAt) > replicaCountWindow {
		counts.expected, counts.expectedSeenAt = p.Attached, m.now
	}
	if counts.countedWithQuorum {
		m.lineage.Replicas = counts.expected
	}
}

// remainingReplicas returns how many replicas the master still has, and how many it should have. If
// they were never counted with a quorum reachable, it falls back on the Sentinels' lists.
func (m *Machine) remainingReplicas(t Tally) (remaining, expected int) {
	if !m.replicas.reported {
		return 0, 0
	}
	remaining, expected = m.replicas.attached, m.replicas.expected
	if m.replicas.lateProbes >= lateProbeThreshold {
		return m.replicas.responsive, expected
	}
	if !m.replicas.countedWithQuorum {
		for _, r := range t.Reachable {
			if r.Addr == m.addr {
				expected = max(expected, len(r.Replicas))
			}
		}
		if remaining > 0 {
			expected = remaining // the lists also contain permanently removed replicas
		}
	}
	if !m.served { // lateProbeThreshold only keeps a served master from being fenced by mistake
		remaining = m.replicas.responsive
	}
	return remaining, expected
}

// partitionReason returns why this may be the minority side of a partition, or "". The replicas
// count as lost when fewer than half remain.
func (m *Machine) partitionReason(t Tally) string {
	if m.addr == "" || t.Responsive >= t.Quorum {
		return ""
	}
	replying, qualifier := len(t.Reachable), ""
	if replying >= t.Quorum {
		if m.replicas.lateProbes < lateProbeThreshold {
			return ""
		}
		replying, qualifier = t.Responsive, " in time"
	}
	reason := NoQuorumReason(replying, t.Known, t.Quorum, qualifier)
	if m.opts.RequireQuorum && qualifier == "" {
		return reason
	}
	remaining, expected := m.remainingReplicas(t)
	if remaining*2 >= expected || !m.silentMayElect(t) {
		return ""
	}
	return fmt.Sprintf("%s, and %s has %d of %s left: holdfast may be on the minority side of a network partition", reason, m.addr, remaining, plural.Count(expected, "replica"))
}

// silentMayElect reports whether the Sentinels that do not answer could elect a failover leader among
// themselves. A leader needs the votes of a majority of the Sentinels that it knows, whatever the
// quorum (sentinelGetLeader). A Sentinel that answers "no such master" is not silent.
func (m *Machine) silentMayElect(t Tally) bool {
	var silent []*sentinelState
	watched, unmonitoring := make(map[string]bool), make(map[string]bool) // by id
	for _, s := range m.sentinels {
		watched[cmp.Or(s.ID, s.Addr)] = true
		switch answers := m.isRecent(s.report) && s.overdueSince.IsZero(); {
		case answers && s.report.UnknownMaster:
			unmonitoring[s.ID] = true
		case !answers && !m.isPresumedDuplicate(s):
			silent = append(silent, s)
		}
	}
	unwatched := make(map[string]bool)
	for _, s := range m.sentinels {
		listed := make(map[string]string)       // address by id
		for _, id := range s.report.DownPeers { // their names may not resolve
			listed[id] = ""
		}
		for _, peer := range s.report.Peers {
			listed[cmp.Or(peer.ID, peer.Addr)] = peer.Addr
		}
		for id, addr := range listed {
			if !watched[id] && !watched[addr] {
				unwatched[id] = true
			}
		}
	}
	votes, answering := max(len(silent)+len(unwatched), t.Known-t.Responsive), cmp.Or(t.Responsive, len(unmonitoring))
	if answering == 0 || votes > answering || m.replicas.droppedSentinel {
		return true
	}
	// They are no majority of all, but one of them may know fewer Sentinels.
	return slices.ContainsFunc(silent, func(s *sentinelState) bool {
		if s.report.ReceivedAt.IsZero() { // Sentinels discover each other, so it knows those that list it
			listings, _ := m.countListings(s)
			return listings < t.Responsive
		}
		return !s.report.UnknownMaster && 2*votes > 1+s.report.NumListedPeers()
	})
}

// NoQuorumReason explains that too few Sentinels reply. qualifier is "" or " in time".
func NoQuorumReason(replying, known, quorum int, qualifier string) string {
	if known == 0 {
		return "no Sentinel of the group monitors this master"
	}
	return fmt.Sprintf("too few Sentinels reply%s (%d of %d, need %d)", qualifier, replying, known, quorum)
}
