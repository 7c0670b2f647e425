package sentinel

import "fmt"

// With release: promoted, a new master is served before any Sentinel's configuration names it.
// For up to a second only the leader of the failover knows about it. If that leader dies or
// gives up before it tells the others, they will revert the promotion, and what was written
// meanwhile is lost. So at the first sign of that, nothing more is written until a Sentinel
// names the new master, or a majority has kept the old one.

// failoverLeader is the Sentinel that must still announce the master that is already served.
type failoverLeader struct {
	id      string // "": nothing needs to be announced
	failure string // why it will not, if known
}

// clearLeaderIfAnnounced ends the wait once a Sentinel's configuration names the master.
func (m *stateMachine) clearLeaderIfAnnounced(t sentinelTally) {
	if m.leader.id != "" && t.votesFor(m.addr, m.epoch) > 0 {
		m.leader = failoverLeader{}
	}
}

// checkLeaderReset notes that the herald has forgotten its failover: it was restarted or reset, and answers as
// if nothing had happened.
func (m *stateMachine) checkLeaderReset(r report) {
	if r.id == m.leader.id && r.startedAt.After(m.adoptedAt) && !isPromotionImminent(r.failoverState) {
		m.leader.failure = "has forgotten it"
	}
}

// leaderLostReason returns why the master may lose its role again, or "".
func (m *stateMachine) leaderLostReason() string {
	if m.leader.id == "" {
		return ""
	}
	reason := m.leader.failure
	if reason == "" {
		reason = "does not answer"
		for _, w := range m.sentinels {
			if w.id == m.leader.id && w.overdueSince.IsZero() && m.isRecent(w.report) {
				return ""
			}
		}
	}
	return fmt.Sprintf("%s was promoted, but the Sentinel %.8s that leads the failover %s and no other names it yet: the promotion may be undone", m.addr, m.leader.id, reason)
}
