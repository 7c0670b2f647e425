package machine

import (
	"slices"
	"time"
)

// SENTINEL RESET makes a Sentinel forget its peers until their next hello messages, and some
// operators send it all the time. It is also the only way to remove a peer that is gone or has
// joined another group. A forgotten peer therefore stays in the Sentinel's reports if it has
// replied since the reset, and still names the same master.

// forgottenPeer is a peer that a Sentinel no longer lists.
type forgottenPeer struct {
	Member
	forgottenAt time.Time
	agreedAt    time.Time // when the two last named the same master
}

// restoreForgottenPeers adds to r, the next report of s, the peers that still count.
func (m *Machine) restoreForgottenPeers(s *sentinelState, r *Report) {
	earlier := s.forgotten
	s.forgotten = nil
	if r.UnknownMaster || r.ID != s.report.ID || r.RunID != s.report.RunID {
		return
	}
	for _, peer := range s.report.Peers {
		if slices.ContainsFunc(r.Peers, func(p Member) bool { return p.Addr == peer.Addr || p.ID == peer.ID }) {
			continue
		}
		f := forgottenPeer{Member: peer, forgottenAt: m.now, agreedAt: m.now}
		if i := slices.IndexFunc(earlier, func(f forgottenPeer) bool { return f.Member == peer }); i >= 0 {
			f = earlier[i]
		}
		last := m.latestReportOf(peer)
		if last.Addr == r.Addr {
			f.agreedAt = m.now
		}
		gone := !m.isRecent(last) && (last.StartedAt.Before(f.forgottenAt) || last.StartedAt.Before(s.resetAt))
		if !gone && m.now.Sub(f.agreedAt) < maxMinorityVeto { // they disagree during a failover
			s.forgotten, r.Peers = append(s.forgotten, f), append(slices.Clip(r.Peers), peer)
			r.numForgotten++
		}
	}
}

// latestReportOf returns the latest report of a peer at any of its addresses, or the zero value.
func (m *Machine) latestReportOf(peer Member) (last Report) {
	for _, s := range m.sentinels {
		if s.is(peer) && (s.report.StartedAt.After(last.StartedAt) || s.report.StartedAt.Equal(last.StartedAt) && s.Addr < last.Via) {
			last = s.report
		}
	}
	return last
}

// NumListedPeers returns how many peers the Sentinel itself counts in an election.
func (r Report) NumListedPeers() int { return len(r.Peers) - r.numForgotten }
