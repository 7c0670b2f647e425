package machine

import "fmt"

// With release: promoted, a new master is served before any Sentinel's configuration names it. For
// up to a second, only the failover leader knows about it. If the leader dies or aborts before it
// informs the others, they revert the promotion and the writes made in the meantime are lost. At
// the first sign of that, holdfast therefore stops writing until a Sentinel reports the new master
// or a majority has kept the old one.

// failoverLeader is the Sentinel that has yet to announce a master that is already being served.
type failoverLeader struct {
	id      string // "" if no announcement is pending
	failure string // why it will not announce the master, if known

	replaced MasterConfig // the accepted configuration before the promotion
}

// clearLeaderIfAnnounced stops waiting for the leader once any Sentinel's configuration names the
// master.
func (m *Machine) clearLeaderIfAnnounced(t Tally) {
	if m.leader.id != "" && t.votesFor(m.addr, m.epoch) > 0 {
		m.leader = failoverLeader{}
	}
}

// adoptEarlierPromotion handles two leaders that have promoted the same replica. If the later one is
// lost or gives up, its epoch is never announced, but the earlier one's makes the promotion last.
func (m *Machine) adoptEarlierPromotion(t Tally) {
	if m.leaderLostReason() == "" || m.activeFence() != nil {
		return
	}
	var newest uint64
	for _, r := range t.Reachable {
		newest = max(newest, r.Epoch)
	}
	current := newest > m.leader.replaced.Epoch || m.leader.replaced == MasterConfig{m.addr, newest}
	if current && newest < m.epoch && t.votesFor(m.addr, newest) >= t.Majority() {
		m.adoptConfig(m.addr, newest, "master in the newest Sentinel configuration")
	}
}

// checkLeaderReset detects a leader that has forgotten its failover: it was restarted or reset, and
// reports that none is in progress.
func (m *Machine) checkLeaderReset(r Report) {
	if r.ID == m.leader.id && r.StartedAt.After(m.adoptedAt) && !isPromotionImminent(r.FailoverState) {
		m.leader.failure = "no longer reports the failover"
	}
}

// leaderLostReason returns why the unannounced promotion of the master may be reverted, or "".
func (m *Machine) leaderLostReason() string {
	if m.leader.id == "" {
		return ""
	}
	reason := m.leader.failure
	if reason == "" {
		reason = "is not replying"
		for _, s := range m.sentinels {
			if s.ID == m.leader.id && s.overdueSince.IsZero() && m.isRecent(s.report) {
				return ""
			}
		}
	}
	return fmt.Sprintf("the promotion of %s may be reverted: the failover leader, Sentinel %.8s, %s, and no other Sentinel reports the new master yet", m.addr, m.leader.id, reason)
}
