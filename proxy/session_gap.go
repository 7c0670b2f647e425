package proxy

import (
	"holdfast/config"
	"holdfast/proxy/command"
	"holdfast/proxy/internal/snapshot"
	"holdfast/sentinel"
)

// The master keeps publishing while a subscriber has no upstream, or its replica resynchronizes. Such
// a subscriber is closed instead of subscribed again, because nothing else tells it that it has missed
// messages. Only the subscribers of a master that a failover replaces stay connected.

// recordLostSubscription remembers the master of a subscriber that is leaving its upstream. Whether a
// failover follows is known only at its next connection. A client that has closed its side only finishes
// its commands there.
func (l *loop) recordLostSubscription(s *session) {
	if u := s.upstream; u != nil && s.state.Subscribed() && !u.writeShutdown && !l.leavesForFailover(s, u) {
		s.editExtras().subscribedOn = &snapshot.Master{Node: u.view.Master, Epoch: u.view.Epoch}
	}
}

// leavesForFailover reports whether a failover makes a session leave u, although its next upstream may
// be to the same master: the failover may be aborted, or the master is the new one.
func (l *loop) leavesForFailover(s *session, u *upstream) bool {
	if s.pending.HasRetries() { // the old master is demoted, or the new one has no replicas yet
		return !s.backend.master.tracker.View().Serving() || s.backend.masterChangedWithin(s.listener.maxWait(), l.now)
	}
	aborted := u.fenced && s.backend.view.Serving()
	promotionSeenLate := s.backend.view.Serving() && s.backend.view.RunID == u.view.RunID && s.backend.view.Promotion != u.view.Promotion
	return aborted || u.kill >= killSent || (l.proxy.releaseOnPromotion || promotionSeenLate) && s.backend.masterChangedWithin(promotionGracePeriod, l.now)
}

// closeIfSameMaster closes a subscriber that has reconnected under v without a failover, and reports
// whether it did.
func (l *loop) closeIfSameMaster(s *session, v *sentinel.View) bool {
	last := s.extras().subscribedOn
	if last == nil {
		return false
	}
	if s.extra.subscribedOn = nil; last.Node != v.Master || last.Epoch != v.Epoch {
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
