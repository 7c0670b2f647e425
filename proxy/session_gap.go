package proxy

import (
	"time"

	"holdfast/config"
	"holdfast/proxy/command"
	"holdfast/proxy/internal/snapshot"
	"holdfast/sentinel"
)

// The master keeps publishing while a subscriber has no upstream, or its replica resynchronizes. Such
// a subscriber is closed instead of subscribed again, because nothing else tells it that it has missed
// messages. Only the subscribers of a master that a failover replaces stay connected, and only if
// they are back before this holdfast sends anything to the new master.

// subscriptionGap describes how a subscriber came to have no upstream.
type subscriptionGap struct {
	view      *sentinel.View // of its last upstream; see viewOf for a Seq of 0
	inService bool           // that View was still current
	inReload  bool           // it was handed over while a master was serving
}

// recordUse records that a client's command is about to be written under v.
func (m *master) recordUse(v *sentinel.View) {
	for last := m.lastUsed.Load(); last == nil || last.Seq < v.Seq; last = m.lastUsed.Load() {
		m.lastUsed.CompareAndSwap(last, v)
	}
}

// isBackTooLate reports whether other clients may have published before a subscriber's new connection
// under v had its subscriptions. Any command counts, because of scripts and keyspace events. In a
// reload, what the other process has sent is unknown.
func (l *loop) isBackTooLate(s *session, v *sentinel.View) bool {
	gap, used := s.extras().gap, s.backend.master.lastUsed.Load()
	switch {
	case gap == nil:
		return false
	case gap.inReload, l.isReloading(), gap.inService && sameMaster(gap.view, v):
		return true
	}
	return used != nil && used.Seq > gap.view.Seq && (gap.view.Seq > 0 || used.Master == v.Master)
}

// maxReloadTime is how long two processes count as one holdfast. Clients can stay behind for hours, and
// that is no reason to close all subscribers in each failover.
const maxReloadTime = 20 * time.Second

func (l *loop) isReloading() bool {
	return l.proxy.overlaps.Load() > 0 && l.now.Sub(instant(l.proxy.overlapBeganAt.Load())) < maxReloadTime
}

// maxFinalReads limits readLastMessages, because the old master may keep sending.
const maxFinalReads = 32

// readLastMessages reads what is left in the socket of a subscriber that may be about to leave it.
func (l *loop) readLastMessages(s *session) {
	u := s.upstream
	for i := 0; u != nil && s.upstream == u && (i == 0 || u.readPending && !u.throttled); i++ {
		if i == maxFinalReads {
			u.backlogged = u.backlogged || u.state < upstreamClosedByNode
			return
		}
		l.readUpstream(u)
	}
}

// leavesMessagesUnread reports whether a subscriber is so slow that messages may be left in its
// upstream's socket, or in the node's buffer.
func (s *session) leavesMessagesUnread(now instant) bool {
	u := s.upstream
	return u != nil && u.mayHaveBacklog(now) && s.state.Subscribed() && !u.writeShutdown
}

// mayHaveBacklog reports whether output from the time of a throttling may be unread. An empty socket does
// not disprove that, because the node sends the next part only once it learns that there is room.
func (u *upstream) mayHaveBacklog(now instant) bool {
	return u.backlogged || u.catchingUp && !u.nodeClosed && now.Sub(u.lastReadAt) < max(tickInterval, u.backend.silence.threshold())
}

// recordLostSubscription remembers the master of a subscriber that is leaving its upstream. Whether a
// failover follows is known only at its next connection. A client that has closed its side only finishes
// its commands there.
func (l *loop) recordLostSubscription(s *session) {
	if u := s.upstream; u != nil && s.state.Subscribed() && !u.writeShutdown {
		s.editExtras().gap = &subscriptionGap{view: u.view, inService: u.view == s.backend.master.tracker.View()}
		if !l.leavesForFailover(s, u) {
			s.extra.subscribedOn = &snapshot.Master{Node: u.view.Master, Epoch: u.view.Epoch}
		}
	}
}

// leavesForFailover reports whether a failover makes a session leave u, although its next upstream may
// be to the same master: the failover may be aborted, or the master is the new one.
func (l *loop) leavesForFailover(s *session, u *upstream) bool {
	if s.pending.HasRetries() && s.backend.master.tracker.View().State == sentinel.Fenced {
		return true
	}
	v := s.backend.view
	restarted := v.Master == u.view.Master && v.RunID != u.view.RunID && v.RunID != "" && u.view.RunID != ""
	aborted := u.fenced && v.Serving() && !restarted
	promotionSeenLate := s.backend.view.Serving() && s.backend.view.RunID == u.view.RunID && s.backend.view.Promotion != u.view.Promotion
	return aborted || u.kill >= killSent || promotionSeenLate && s.backend.view.Seq == u.view.Seq+1 && s.backend.masterChangedWithin(promotionGracePeriod, l.now)
}

// closeIfMissedMessages closes a subscriber that has reconnected without a failover or too late, and
// reports whether it did.
func (l *loop) closeIfMissedMessages(req dialRequest) bool {
	s, v := req.session, req.view
	if last := s.extras().subscribedOn; !req.tooLate && (last == nil || last.Node != v.Master || last.Epoch != v.Epoch) {
		return false
	}
	l.rateLimited("missed messages", l.log.Warn()).Str("master", s.backend.master.name).Str("node", v.Master).
		Msg("closed a subscriber that lost its connection to the master and may have missed messages")
	l.closeAfterFlush(s, closeMissedMessages)
	return true
}

// subscribesOnReplica reports whether the client has subscriptions on a listener with role: replica.
func (s *session) subscribesOnReplica() bool {
	return s.state.Subscribed() && s.backend.master.role == config.RoleReplica
}

// closeIfGap closes a subscriber if the step from one View to another shows that it may have missed
// messages, or will. It reports whether it did.
func (l *loop) closeIfGap(s *session, old, v *sentinel.View) bool {
	if v.Gaps == old.Gaps && !v.NoReplicaLeft || s.upstream == nil {
		return false
	}
	subscribed := s.state.Subscribed()
	for e := range s.pending.All() { // the replica may have executed it before the gap
		subscribed = subscribed || e.Kind == command.Subscribe
	}
	switch {
	case !subscribed:
	case s.midReply():
		l.closeAfterFlush(s, closePartialReply)
	default:
		l.closeAfterFlush(s, closeMissedMessages)
	}
	return subscribed
}
