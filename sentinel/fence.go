package sentinel

import (
	"cmp"
	"fmt"
	"slices"
	"time"
)

// fence is a failover that a Sentinel is leading. Until it is decided, nothing new may be
// written to the old master.
type fence struct {
	leaderID       string    // the leader's id
	createdAt      time.Time // when it was raised
	confirmedAt    time.Time // the last message of the leader that confirms it
	deadline       time.Time // from then on the old master may continue if it proves its role
	epoch          uint64    // of the new configuration; 0 if the announcement was missed
	candidate      string    // the selected replica; "" if unknown
	selectedAt     time.Time // when the candidate became known
	promotableAt   time.Time // from then on the candidate may be promoted
	promotedAt     time.Time // when the promotion was first seen
	staleSentinels []string  // addresses of Sentinels that may revert the promotion
	reason         string
	expired        bool // it has expired, and polls do not raise it again
}

// activeFence returns the active fence, that of the newest failover if there are several; nil if
// there is none.
func (m *stateMachine) activeFence() *fence {
	var newest *fence
	for _, f := range m.fences {
		if f.expired {
			continue
		}
		if newest == nil || f.isNewerThan(newest) {
			newest = f
		}
	}
	return newest
}

func (f *fence) isNewerThan(g *fence) bool {
	return cmp.Or(cmp.Compare(f.epoch, g.epoch), f.confirmedAt.Compare(g.confirmedAt), cmp.Compare(f.leaderID, g.leaderID)) > 0
}

// isCandidate reports whether a current failover has selected this node.
func (m *stateMachine) isCandidate(addr string) bool {
	for _, f := range m.fences {
		if f.candidate == addr && !f.expired {
			return true
		}
	}
	return false
}

// raiseFence creates or confirms the fence for the failover that the Sentinel by leads. Events may
// be late: if the outcome of the failover is already believed, raise does nothing.
func (m *stateMachine) raiseFence(leaderID string, at time.Time, epoch uint64, candidate, reason string) {
	if m.addr == "" || candidate == m.addr || epoch != 0 && epoch <= m.epoch {
		return
	}
	f := m.fences[leaderID]
	if f == nil || f.expired || f.epoch != 0 && epoch > f.epoch {
		if m.isUntrustedLeader(leaderID) {
			return
		}
		f = &fence{leaderID: leaderID, createdAt: m.now, deadline: m.now.Add(m.opts.fenceTimeout)}
		m.fences[leaderID] = f
	}
	f.confirmedAt, f.reason = at, reason
	f.epoch = max(f.epoch, epoch)
	m.setCandidate(f, candidate)
}

// distrustPeriod is how long a leader must be known to another Sentinel of the group after a fence came to
// nothing. Otherwise a program at a Sentinel's address could keep the master from being served, with
// a new id for each fence.
const distrustPeriod = time.Hour

// isUntrustedLeader reports whether the failover of a leader that no other Sentinel knows is no longer
// believed. If it is the only one in sight, nobody else could.
func (m *stateMachine) isUntrustedLeader(leaderID string) bool {
	if m.fenceFailedAt.IsZero() || m.now.Sub(m.fenceFailedAt) > distrustPeriod || len(m.tallySentinels().reachable) < 2 {
		return false
	}
	for addr, w := range m.sentinels {
		// Old versions have no id but their address.
		if !m.foreign[addr] && w.id != leaderID && slices.ContainsFunc(w.report.peers, func(p member) bool { return p.id == leaderID || p.addr == leaderID }) {
			return false
		}
	}
	m.queueLog(levelWarn, "wolf", "the Sentinel %.8s leads a failover, but no other Sentinel knows it, and the last failover promoted no replica: ignored", leaderID)
	return true
}

// minPromotionDelay is the minimum time between a leader's +selected-slave and the promotion: the next
// tick of the leader's timer (serverCron, 52 to 100 ms), less the time for the event to arrive
// here and for a last write to reach the replica.
const minPromotionDelay = 40 * time.Millisecond

// setCandidate records the replica that a failover has selected.
func (m *stateMachine) setCandidate(f *fence, candidate string) {
	if candidate != "" && f.candidate != candidate {
		f.candidate, f.selectedAt, f.promotableAt, f.promotedAt = candidate, m.now, m.now.Add(minPromotionDelay), time.Time{}
		// There is also a tick between the election and this event. If both arrive together,
		// they are late by an unknown time: this process was short of CPU, or events were lost.
		if m.now.Sub(f.createdAt) < minPromotionDelay {
			f.promotableAt = m.now
		}
		f.staleSentinels = m.sentinelsWithStaleRole(candidate)
	}
}

// recordPromotionStart records that the leader has told its candidate to become master, which is the
// beginning of this stage.
func (m *stateMachine) recordPromotionStart(leaderID, state string) {
	if f := m.fences[leaderID]; f != nil && state == "wait_promotion" && m.now.Before(f.promotableAt) {
		f.promotableAt = m.now
	}
}

// sentinelsWithStaleRole returns the Sentinels that still consider a replica to be a master, as it was before
// the last failover, because they ask for the role only every ten seconds. If one asks between
// the promotion of that replica and the announcement, it sees what looks like an old master
// that has claimed the role for more than eight seconds, and demotes it at once.
func (m *stateMachine) sentinelsWithStaleRole(replica string) (sentinels []string) {
	for _, r := range m.tallySentinels().reachable {
		if slices.ContainsFunc(r.replicas, func(s Replica) bool {
			return s.Address == replica && s.Role == "master" && !hasFlag(s.Flags, "promoted")
		}) {
			sentinels = append(sentinels, r.via)
		}
	}
	return sentinels
}

// revertRiskReason returns why the promotion of the present master may still be reverted, or "": a
// mistaken Sentinel has not heard of it. The leader tells the others at once.
func (m *stateMachine) revertRiskReason() string {
	if m.served || m.now.Sub(m.adoptedAt) >= propagationTimeout {
		return ""
	}
	for _, addr := range m.staleSentinels {
		if w := m.sentinels[addr]; w != nil && m.isRecent(w.report) && w.report.epoch < m.epoch {
			return fmt.Sprintf("%s takes %s for an old master until it hears of the promotion, and may undo that", w, m.addr)
		}
	}
	return ""
}

// updateOvertaken records since when another node may have been promoted, by a known failover or
// (unseen) by one on another side of a partition.
func (m *stateMachine) updateOvertaken(maybePartitioned bool) {
	since := time.Time{}
	if maybePartitioned {
		since = m.now
		if v := &m.view; v.Master == m.addr && !v.Overtaken.IsZero() && v.Overtaken.Before(since) {
			since = v.Overtaken
		}
	}
	for _, f := range m.fences {
		if !f.expired && !f.promotableAt.IsZero() && (since.IsZero() || f.promotableAt.Before(since)) {
			since = f.promotableAt
		}
	}
	m.overtakenAt = since
}

// markPromoted records that the candidate was promoted. The fence then lasts its full time again,
// because the Sentinels are unlikely to revert that.
func (f *fence) markPromoted(now time.Time, timeout time.Duration) {
	if f.promotedAt.IsZero() {
		f.promotedAt, f.deadline = now, now.Add(timeout)
		if now.Before(f.promotableAt) {
			f.promotableAt = now
		}
	}
}

// fenceOnSwitch fences the old master until the poll that the event causes returns the new
// configuration, or shows that the event does not matter.
func (m *stateMachine) fenceOnSwitch(w *sentinelState, e event) {
	epoch := w.trackSwitch(e)
	if e.node == "" || e.node == m.addr {
		return
	}
	m.raiseFence(e.id, e.receivedAt, epoch, e.node, fmt.Sprintf("%s says %s, to %s", w, e.kind, e.node))
	if f := m.fences[e.id]; f != nil && f.candidate == e.node {
		f.markPromoted(m.now, m.opts.fenceTimeout)
	}
}

// trackSwitch returns the epoch of a switch; 0 if unknown, because the +switch-master of a
// follower does not contain it. The leader's own +switch-master ends the failover in which it
// promoted that node, and may come when the next failover is already over.
func (w *sentinelState) trackSwitch(e event) (epoch uint64) {
	if e.kind == "+promoted-slave" {
		w.promotedAddr = e.node
		return w.failoverEpoch
	}
	if w.promotedAddr == e.node {
		epoch = w.failoverEpoch
	}
	w.promotedAddr = ""
	return epoch
}

// syncFence adjusts the fence of the reporting Sentinel to the stage of its failover. If events
// are lost, this is how the beginning and the end of a failover are noticed.
func (m *stateMachine) syncFence(r report) {
	f, w := m.fences[r.id], m.sentinels[r.via]
	switch {
	case isPromotionImminent(r.failoverState) && (f == nil || f.isResumedBy(r.candidate())) && r.startedAt.After(m.masterChangedAt) && r.startedAt.After(w.abortedAt):
		m.raiseFence(r.id, r.startedAt, 0, r.candidate(), fmt.Sprintf("%s leads a failover: failover-state %s", w, r.failoverState))
		m.wantPoll = true
	case isPromotionImminent(r.failoverState) && f != nil:
		m.setCandidate(f, r.candidate())
	case f != nil && !f.promotedAt.IsZero() && r.addr == f.candidate && r.epoch > m.epoch && m.now.Sub(w.aheadSince) < propagationTimeout:
		// It is not believed alone, see unheeded, but the others may still adopt its new master.
	case !isPromotionImminent(r.failoverState) && f != nil && r.startedAt.After(f.confirmedAt):
		m.removeFence(r.id)
	}
	m.recordPromotionStart(r.id, r.failoverState)
}

// isResumedBy reports whether a failover has selected a replica after the fence for it has expired.
func (f *fence) isResumedBy(candidate string) bool {
	return f.expired && f.candidate == "" && candidate != ""
}

// removeFence removes the fence of a failover that came to nothing.
func (m *stateMachine) removeFence(leaderID string) {
	if m.fences[leaderID] != nil {
		delete(m.fences, leaderID)
		m.fenceFailedAt = m.now
	}
}

// expireFences marks the fences whose time has passed.
func (m *stateMachine) expireFences() {
	for _, f := range m.fences {
		if !f.expired && !m.now.Before(f.deadline) {
			f.expired = true
			if f.promotedAt.IsZero() {
				m.fenceFailedAt = m.now
			}
			m.queueLog(levelWarn, "fence", "the failover led by %.8s has promoted no replica within %v: the old master serves again if it proves its role",
				f.leaderID, m.opts.fenceTimeout)
		}
	}
}
