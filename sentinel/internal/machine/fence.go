package machine

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"holdfast/internal/nodeinfo"
)

// fence represents a failover that a Sentinel is leading. No new command may be sent to the old
// master until the outcome is known.
type fence struct {
	leaderID       string
	createdAt      time.Time
	confirmedAt    time.Time // time of the leader's latest message that confirms the failover
	deadline       time.Time // after this, the old master may be served again if it is verified
	epoch          uint64    // epoch of the new configuration; 0 if the event was missed
	replaces       string    // the master that the leader is replacing; "" if unknown
	candidate      string    // the selected replica; "" if unknown
	selectedAt     time.Time // when the candidate became known
	promotableAt   time.Time // earliest time at which the candidate may be promoted
	promotedAt     time.Time // when the promotion was first seen
	staleSentinels []string  // addresses of Sentinels that may revert the promotion
	contested      bool      // another leader has selected a different replica, and may demote this one
	reason         string
	expired        bool // the deadline has passed; polls do not raise the fence again
}

// activeFence returns the unexpired fence of the newest failover, or nil if there is none.
func (m *Machine) activeFence() *fence {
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

func (f *fence) isNewerThan(other *fence) bool {
	return cmp.Or(cmp.Compare(f.epoch, other.epoch), f.confirmedAt.Compare(other.confirmedAt), cmp.Compare(f.leaderID, other.leaderID)) > 0
}

// isCandidate reports whether a failover in progress has selected addr for promotion.
func (m *Machine) isCandidate(addr string) bool {
	for _, f := range m.fences {
		if f.candidate == addr && !f.expired {
			return true
		}
	}
	return false
}

// raiseFence creates or confirms the fence for the failover led by leaderID. Events can arrive
// late, so it does nothing if the outcome of that failover is already accepted.
func (m *Machine) raiseFence(leaderID string, at time.Time, epoch uint64, candidate, reason string) {
	if m.addr == "" || candidate == m.addr || epoch != 0 && epoch <= m.epoch {
		return
	}
	f := m.fences[leaderID]
	if f == nil || f.expired || f.epoch != 0 && epoch > f.epoch {
		if m.isUntrustedLeader(leaderID) {
			return
		}
		f = &fence{leaderID: leaderID, createdAt: m.now, deadline: m.now.Add(m.opts.FenceTimeout)}
		m.fences[leaderID] = f
	}
	f.confirmedAt, f.reason = at, reason
	f.epoch = max(f.epoch, epoch)
	m.setCandidate(f, candidate)
}

// recordReplacedMaster records which master a leader is replacing. It differs from the accepted one
// if an earlier failover was missed.
func (m *Machine) recordReplacedMaster(leaderID, addr string) {
	if f := m.fences[leaderID]; f != nil && addr != "" {
		f.replaces = addr
	}
}

// isEndedBy reports whether a configuration is the outcome of f's failover or of a later one.
func (f *fence) isEndedBy(addr string, epoch uint64) bool {
	if f.epoch == 0 && f.replaces == addr {
		return false
	}
	return f.candidate == addr || f.epoch <= epoch
}

// distrustPeriod is how long, after a fence ends without a promotion, only leaders known to another
// Sentinel of the group can raise a fence. Otherwise a rogue process at a Sentinel's address could
// keep the master fenced by using a new id each time.
const distrustPeriod = time.Hour

// isUntrustedLeader reports whether a leader's failover must be ignored because no other Sentinel
// knows it during distrustPeriod.
func (m *Machine) isUntrustedLeader(leaderID string) bool {
	if m.fenceFailedAt.IsZero() || m.now.Sub(m.fenceFailedAt) > distrustPeriod || !m.isUnknownToPeers(leaderID) {
		return false
	}
	m.queueLog(levelWarn, "unknown leader", "ignoring a failover led by Sentinel %.8s: no other Sentinel knows that Sentinel, and a recent failover promoted no replica", leaderID)
	return true
}

// isUnknownToPeers reports whether no other Sentinel knows this one. The check is skipped if fewer
// than two Sentinels are reachable.
func (m *Machine) isUnknownToPeers(id string) bool {
	for addr, s := range m.sentinels {
		// Old Sentinel versions have no id and are identified by address.
		if !m.foreign[addr] && s.ID != id && slices.ContainsFunc(s.report.Peers, func(p Member) bool { return p.ID == id || p.Addr == id }) {
			return false
		}
	}
	return len(m.tallySentinels().Reachable) >= 2
}

// minPromotionDelay is the minimum time from a leader's +selected-slave to the promotion. It is one
// tick of the leader's timer (serverCron, 52 to 100 ms), minus the time for the event to arrive
// here and for a last write to reach the replica.
const minPromotionDelay = 40 * time.Millisecond

// setCandidate records the replica that a failover has selected.
func (m *Machine) setCandidate(f *fence, candidate string) {
	if candidate != "" && f.candidate != candidate {
		f.candidate, f.selectedAt, f.promotableAt, f.promotedAt = candidate, m.now, m.now.Add(minPromotionDelay), time.Time{}
		// The election and the selection are also a tick apart. If both events arrive together,
		// they are late by an unknown amount: this process was starved of CPU, or events were lost.
		if m.now.Sub(f.createdAt) < minPromotionDelay {
			f.promotableAt = m.now
		}
		f.staleSentinels = m.tallySentinels().withStaleRole(candidate)
		f.contested = f.contested || m.leader.id != "" && m.leader.id != f.leaderID && candidate != m.addr
		for _, other := range m.fences {
			if !other.expired && other.candidate != "" && other.candidate != candidate {
				f.contested, other.contested = true, true
			}
		}
	}
}

// recordPromotionStart records that the leader has sent the promotion command to its candidate,
// which is how the state wait_promotion begins.
func (m *Machine) recordPromotionStart(leaderID, state string) {
	if f := m.fences[leaderID]; f != nil && state == "wait_promotion" && m.now.Before(f.promotableAt) {
		f.promotableAt = m.now
	}
}

// withStaleRole returns the Sentinels that still record replica as a master, its role
// before the last failover. Sentinels refresh roles only every ten seconds. If such a Sentinel
// refreshes between the replica's promotion and the announcement, it sees what looks like an old
// master that has claimed the role for more than eight seconds, and demotes it immediately.
func (t Tally) withStaleRole(replica string) (sentinels []string) {
	for _, r := range t.Reachable {
		if slices.ContainsFunc(r.Replicas, func(listed Replica) bool {
			return listed.Address == replica && listed.Role == "master" && !nodeinfo.ParseFlags(listed.Flags).Promoted
		}) {
			sentinels = append(sentinels, r.Via)
		}
	}
	return sentinels
}

// presumedStaleSentinels returns the Sentinels that may revert a recent promotion that this process has
// not watched, as after a reload. Their record of the role may be from before or after it.
func (m *Machine) presumedStaleSentinels() []string {
	for _, r := range m.tallySentinels().Reachable {
		// RoleSince starts again at a Sentinel's switch. Until then, a leader reports the old master's.
		if r.hasConfig(MasterConfig{m.addr, m.epoch}) && r.FailoverState == "" && !r.RoleSince.IsZero() && m.now.Sub(r.RoleSince) >= propagationTimeout {
			return nil
		}
	}
	return slices.DeleteFunc(m.tallySentinels().withStaleRole(m.addr), func(via string) bool {
		listed, _ := m.sentinels[via].report.replica(m.addr)
		return IsDown(listed)
	})
}

// revertRiskReason returns why the promotion of the current master may still be reverted, or "".
// The risk lasts until every Sentinel with a stale role has learnt of the promotion, which the
// leader broadcasts immediately.
func (m *Machine) revertRiskReason() string {
	if m.served || m.now.Sub(m.adoptedAt) >= propagationTimeout {
		return ""
	}
	if s := m.rivalLeader(); s != nil {
		return fmt.Sprintf("%s was promoting %s instead, and has not been polled since", s, s.report.candidate())
	}
	stale := m.staleSentinels
	if !m.sawSelection {
		stale = m.presumedStaleSentinels()
	}
	for _, addr := range stale {
		if s := m.sentinels[addr]; s != nil && m.isRecent(s.report) && s.report.Epoch < m.epoch && s.report.Addr != m.addr {
			return fmt.Sprintf("%s has not yet learned that %s was promoted, and may demote it as an old master", s, m.addr)
		}
	}
	return ""
}

// rivalLeader returns a responsive Sentinel that was promoting another replica when the master was
// accepted, or nil. If it still is, its next report raises a fence, which makes the writes in flight
// uncertain.
func (m *Machine) rivalLeader() *sentinelState {
	for _, r := range m.tallySentinels().Reachable {
		s, promotesOther := m.sentinels[r.Via], isPromotionImminent(r.FailoverState) && r.candidate() != "" && r.candidate() != m.addr
		if promotesOther && !r.StartedAt.After(m.masterChangedAt) && r.StartedAt.After(s.abortedAt) && s.overdueSince.IsZero() {
			return s
		}
	}
	return nil
}

// updateOvertaken records the earliest time at which another node may have been promoted, either by
// a known failover or, if maybePartitioned is set, by one on the other side of a partition.
func (m *Machine) updateOvertaken(maybePartitioned bool) {
	since := time.Time{}
	if maybePartitioned {
		since = m.now
		if v := &m.view; v.Master == m.addr && !v.Overtaken.IsZero() && v.Overtaken.Before(since) {
			since = v.Overtaken
		}
	}
	for _, f := range m.fences {
		if !f.expired && f.candidate != m.addr && !f.promotableAt.IsZero() && (since.IsZero() || f.promotableAt.Before(since)) {
			since = f.promotableAt
		}
	}
	m.overtakenAt = since
}

// markPromoted records that the candidate was promoted. It restarts the fence timeout, because the
// Sentinels are unlikely to revert a promotion.
func (f *fence) markPromoted(now time.Time, timeout time.Duration) {
	if f.contested { // with release: promoted, fence_timeout may be too short for an announcement
		timeout = max(timeout, propagationTimeout)
	}
	if f.promotedAt.IsZero() {
		f.promotedAt, f.deadline = now, now.Add(timeout)
		if now.Before(f.promotableAt) {
			f.promotableAt = now
		}
	}
}

// fenceOnSwitch fences the old master after a switch event. The fence lasts until the poll
// triggered by the event returns the new configuration or shows that the event is irrelevant.
func (m *Machine) fenceOnSwitch(s *sentinelState, e Event) {
	epoch := s.trackSwitch(e)
	if e.Node == "" || e.Node == m.addr {
		return
	}
	m.raiseFence(e.ID, e.ReceivedAt, epoch, e.Node, fmt.Sprintf("%s sent %s for the new master %s", s, e.Kind, e.Node))
	if f := m.fences[e.ID]; f != nil && f.candidate == e.Node {
		f.markPromoted(m.now, m.opts.FenceTimeout)
	}
}

// trackSwitch records a switch event and returns its epoch, or 0 if that is unknown, as for the
// +switch-master of a Sentinel that is not the leader. The leader's own +switch-master belongs to
// the failover in which it promoted that node, and may arrive after the next failover has finished.
func (s *sentinelState) trackSwitch(e Event) (epoch uint64) {
	if e.Kind == "+promoted-slave" {
		s.promotedAddr = e.Node
		return s.failoverEpoch
	}
	if s.promotedAddr == e.Node {
		epoch = s.failoverEpoch
	}
	s.promotedAddr = ""
	return epoch
}

// syncFence updates the reporting Sentinel's fence to match its failover state. This is how the
// start and end of a failover are noticed when events are lost.
func (m *Machine) syncFence(r Report) {
	f, s := m.fences[r.ID], m.sentinels[r.Via]
	isCurrent := r.StartedAt.After(m.masterChangedAt) || r.hasConfig(MasterConfig{m.addr, m.epoch})
	switch {
	case isPromotionImminent(r.FailoverState) && (f == nil || f.isResumedBy(r.candidate())) && isCurrent && r.StartedAt.After(s.abortedAt):
		m.raiseFence(r.ID, r.StartedAt, 0, r.candidate(), fmt.Sprintf("%s is leading a failover (failover-state %s)", s, r.FailoverState))
		m.recordReplacedMaster(r.ID, r.Addr)
		m.wantPoll = true
	case isPromotionImminent(r.FailoverState) && f != nil:
		m.setCandidate(f, r.candidate())
	case f != nil && !f.promotedAt.IsZero() && r.Addr == f.candidate && r.Epoch > m.epoch && m.now.Sub(s.aheadSince) < propagationTimeout:
		// Keep the fence. This Sentinel alone is not trusted (see isEpochIgnored), but the others
		// may still adopt its new master.
	case !isPromotionImminent(r.FailoverState) && f != nil && r.StartedAt.After(f.confirmedAt):
		m.removeFence(r.ID)
	}
	m.recordPromotionStart(r.ID, r.FailoverState)
}

// isResumedBy reports whether candidate shows that the failover selected a replica after its fence
// expired.
func (f *fence) isResumedBy(candidate string) bool {
	return f.expired && f.candidate == "" && candidate != ""
}

// removeFence removes the fence of a failover that ended without a new master.
func (m *Machine) removeFence(leaderID string) {
	if m.fences[leaderID] != nil {
		delete(m.fences, leaderID)
		m.fenceFailedAt = m.now
	}
}

// expireFences marks the fences whose deadline has passed.
func (m *Machine) expireFences() {
	for _, f := range m.fences {
		if !f.expired && !m.now.Before(f.deadline) {
			f.expired = true
			if f.promotedAt.IsZero() {
				m.fenceFailedAt = m.now
			}
			m.queueLog(levelWarn, "fence", "the failover led by Sentinel %.8s did not finish within failover.fence_timeout; returning to the old master if it still reports role:master",
				f.leaderID).setDuration("timeout_ms", m.opts.FenceTimeout)
		}
	}
}

// predatesExpiry reports whether p is older than the end of a fence during which only the candidate
// was probed. It then cannot show a coordinated failover.
func (m *Machine) predatesExpiry(p Probe) bool {
	for _, f := range m.fences {
		if f.expired && f.candidate != "" && p.StartedAt.Before(f.deadline) {
			return true
		}
	}
	return false
}

// isCoordinating reports whether a master that was fenced is handing over to a replica, as in Valkey's
// coordinated failover. It would not answer a write, and the leader then closes its connections. A
// FAILOVER without a Sentinel closes none, and is no reason to hold reads.
func (m *Machine) isCoordinating() bool {
	return m.probes[m.addr].FailingOver && (len(m.fences) > 0 || !m.outage.Fenced.IsZero())
}
