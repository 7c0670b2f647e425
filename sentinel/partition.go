package sentinel

import (
	"fmt"
	"time"
)

// A master without its replicas, seen by a process that cannot reach the Sentinels, is what the
// minority side of a partition looks like: a replica may have been promoted on the other side.
// Either sign alone is no reason to stop. The replicas are counted by the master itself,
// because the Sentinels cannot be asked.
//
// The other side promotes a replica one to two seconds after the partition begins, if its
// down-after-milliseconds is a second. So both signs are noticed early: an overdue answer of a
// Sentinel, and an overdue acknowledgement of a replica. A slow machine shows one of them, or
// both for a moment; hence lateProbeThreshold.

// replicaCountWindow is how long a lower number of replicas must last before it counts as normal.
// Until then, replicas that a partition took away are still missed when the loss of the
// Sentinels is noticed.
const replicaCountWindow = 30 * time.Second

// lateProbeThreshold is how many consecutive proofs, probeRetryInterval apart, must show that most replicas
// are late while too few Sentinels answer promptly.
const lateProbeThreshold = 2

// replicaCounts counts the replicas of the master.
type replicaCounts struct {
	reported          bool      // the master has reported a number since it is believed
	countedWithQuorum bool      // it has done so while a quorum of Sentinels was in sight
	expected          int       // the highest recent number
	expectedSeenAt    time.Time // when there were last that many
	attached          int       // number in the last proof
	responsive        int       // how many of these are not late
	lateProbes        int       // consecutive proofs with too few prompt replicas while too few Sentinels answered promptly
}

// countReplicas updates the roster from a proof.
func (m *stateMachine) countReplicas(p probeResult) {
	r, t := &m.replicas, m.tallySentinels()
	r.reported, r.attached, r.responsive = true, p.attached, p.responsive
	switch late := p.responsive*2 < r.expected; {
	case !late:
		r.lateProbes = 0
	case t.responsive < t.quorum:
		r.lateProbes++
	default:
		r.lateProbes, m.wantPoll = 0, true // do the Sentinels still answer?
	}
	if len(t.reachable) < t.quorum && p.attached < r.expected {
		return
	}
	r.countedWithQuorum = r.countedWithQuorum || len(t.reachable) >= t.quorum
	if p.attached >= r.expected || m.now.Sub(r.expectedSeenAt) > replicaCountWindow {
		r.expected, r.expectedSeenAt = p.attached, m.now
	}
}

// remainingReplicas returns how many replicas the master has left, and how many it should have. If they
// were never counted, the list of the Sentinels is used.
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
			expected = remaining // the list also contains replicas that are gone for good
		}
	}
	return remaining, expected
}

// partitionReason returns why this may be the minority side of a partition, or "". The replicas count as
// lost when fewer than half of them are left.
func (m *stateMachine) partitionReason(t sentinelTally) string {
	if m.addr == "" || t.responsive >= t.quorum {
		return ""
	}
	answering, qualifier := len(t.reachable), ""
	if answering >= t.quorum {
		if m.replicas.lateProbes < lateProbeThreshold {
			return ""
		}
		answering, qualifier = t.responsive, " in time"
	}
	reason := fmt.Sprintf("%d of %d Sentinels answer%s and %d are needed", answering, t.known, qualifier, t.quorum)
	if m.opts.requireQuorum && qualifier == "" {
		return reason
	}
	remaining, expected := m.remainingReplicas(t)
	if remaining*2 >= expected {
		return ""
	}
	return fmt.Sprintf("%s, and %s has %d of its %d replicas left: this may be the smaller side of a partition", reason, m.addr, remaining, expected)
}
