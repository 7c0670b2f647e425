package sentinel

import (
	"cmp"
	"fmt"
	"slices"
	"time"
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
func (m *stateMachine) resetReplicaCounts(addr string) {
	if m.addr != "" || m.lineage.Last.Address != addr {
		m.lineage.Replicas = 0
	}
	m.replicas = replicaCounts{expected: m.lineage.Replicas, expectedSeenAt: m.now, countedWithQuorum: m.lineage.Replicas > 0}
}

// countReplicas updates the replica counts from a probe of the master.
func (m *stateMachine) countReplicas(p probeResult) {
	counts, t := &m.replicas, m.tallySentinels()
	counts.reported, counts.attached, counts.responsive = true, p.attached, p.responsive
	counts.loading = countLoading(m.verified.replicas)
	switch late := p.responsive*2 < counts.expected; {
	case !late:
		counts.lateProbes, counts.droppedSentinel = 0, false
	case t.responsive < t.quorum:
		counts.lateProbes++
	default:
		counts.lateProbes, m.wantPoll = 0, true // check whether the Sentinels still reply
	}
	if len(t.reachable) < t.quorum && p.attached < counts.expected {
		return
	}
	counts.countedWithQuorum = counts.countedWithQuorum || len(t.reachable) >= t.quorum
	if p.attached >= counts.expected || m.now.Sub(counts.expectedSeenAt) > replicaCountWindow {
		counts.expected, counts.expectedSeenAt = p.attached, m.now
	}
	if counts.countedWithQuorum {
		m.lineage.Replicas = counts.expected
	}
}

// remainingReplicas returns how many replicas the master still has, and how many it should have. If
// they were never counted with a quorum reachable, it falls back on the Sentinels' lists.
func (m *stateMachine) remainingReplicas(t sentinelTally) (remaining, expected int) {
	if !m.replicas.reported {
		return 0, 0
	}
	remaining, expected = m.replicas.attached, m.replicas.expected
	if m.replicas.lateProbes >= lateProbeThreshold {
		return m.replicas.responsive, expected
	}
	if !m.replicas.countedWithQuorum {
		for _, r := range t.reachable {
			if r.addr == m.addr {
				expected = max(expected, len(r.replicas))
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
func (m *stateMachine) partitionReason(t sentinelTally) string {
	if m.addr == "" || t.responsive >= t.quorum {
		return ""
	}
	replying, qualifier := len(t.reachable), ""
	if replying >= t.quorum {
		if m.replicas.lateProbes < lateProbeThreshold {
			return ""
		}
		replying, qualifier = t.responsive, " in time"
	}
	reason := noQuorumReason(replying, t.known, t.quorum, qualifier)
	if m.opts.requireQuorum && qualifier == "" {
		return reason
	}
	remaining, expected := m.remainingReplicas(t)
	if remaining*2 >= expected || !m.silentMayElect(t) {
		return ""
	}
	return fmt.Sprintf("%s, and %s has %d of %s left: holdfast may be on the minority side of a network partition", reason, m.addr, remaining, plural(expected, "replica"))
}

// silentMayElect reports whether the Sentinels that do not answer could elect a failover leader among
// themselves. A leader needs the votes of a majority of the Sentinels that it knows, whatever the
// quorum (sentinelGetLeader). A Sentinel that answers "no such master" is not silent.
func (m *stateMachine) silentMayElect(t sentinelTally) bool {
	var silent []*sentinelState
	watched, unmonitoring := make(map[string]bool), make(map[string]bool) // by id
	for _, s := range m.sentinels {
		watched[cmp.Or(s.id, s.addr)] = true
		switch answers := m.isRecent(s.report) && s.overdueSince.IsZero(); {
		case answers && s.report.unknownMaster:
			unmonitoring[s.id] = true
		case !answers && !m.isPresumedDuplicate(s):
			silent = append(silent, s)
		}
	}
	unwatched := make(map[string]bool)
	for _, s := range m.sentinels {
		listed := make(map[string]string)       // address by id
		for _, id := range s.report.downPeers { // their names may not resolve
			listed[id] = ""
		}
		for _, peer := range s.report.peers {
			listed[cmp.Or(peer.id, peer.addr)] = peer.addr
		}
		for id, addr := range listed {
			if !watched[id] && !watched[addr] {
				unwatched[id] = true
			}
		}
	}
	votes, answering := max(len(silent)+len(unwatched), t.known-t.responsive), cmp.Or(t.responsive, len(unmonitoring))
	if answering == 0 || votes > answering || m.replicas.droppedSentinel {
		return true
	}
	// They are no majority of all, but one of them may know fewer Sentinels.
	return slices.ContainsFunc(silent, func(s *sentinelState) bool {
		if s.report.receivedAt.IsZero() { // Sentinels discover each other, so it knows those that list it
			listings, _ := m.countListings(s)
			return listings < t.responsive
		}
		return !s.report.unknownMaster && 2*votes > 1+len(s.report.peers)
	})
}

// noQuorumReason explains that too few Sentinels reply. qualifier is "" or " in time".
func noQuorumReason(replying, known, quorum int, qualifier string) string {
	if known == 0 {
		return "no Sentinel of the group monitors this master"
	}
	return fmt.Sprintf("too few Sentinels reply%s (%d of %d, need %d)", qualifier, replying, known, quorum)
}
