package proxy

import (
	"holdfast/config"
	"holdfast/proxy/command"
	"holdfast/proxy/internal/inflight"
)

// A write that is sent to a failed master gets -UNCERTAIN, but an unsent one runs on the next master.
// So while the master is silent, a write stays in its client's input. Any bytes from the master
// release it. It does not wait for all earlier replies, which would serialize pipelines.

// mayWrite reports whether a command waits for a silent master. MULTI does, because no check can be
// sent inside a transaction.
func mayWrite(r *command.Route) bool {
	return r.Writes || r.Pauses || r.Kind == command.Multi || r.Kind == command.Exec
}

// period identifies the writes that the master's next bytes release. It is never zero.
func (si *silence) period() uint8 { return si.releases<<1 | 1 }

// defersWrites reports whether the session's writes should wait for the master to answer.
func (l *loop) defersWrites(s *session) bool {
	switch si := &s.backend.silence; {
	case !si.isOverdue(l.now) && (s.listener.cfg.CheckMaster != config.CheckIdle || !si.isIdle(l.now)):
		return false
	case si.ignored:
		return false
	case s.isWriteReleased(): // or a slow loop could starve it
		return false
	case s.extras().deferralEndedAt > si.heardAt: // see releaseExpiredWrite
		return false
	case l.retainedBytes > l.proxy.maxRetainedBytes()/2: // at the limit, clients are closed
		return false
	case s.upstream.isShared() && s.membership.lane == laneWrites: // the master answers, but a check would wait behind paused writes
		return false
	case s.timesOutWithoutClosing(): // the next master would run writes that the application has given up
		return false
	}
	return s.backend.master.role != config.RoleReplica && s.canDeferWrite()
}

// canDeferWrite reports whether the client can wait. One that has closed its side expects its commands
// to be sent. One with unread replies may read them only once it has sent everything, and its upstream
// may be throttled until then.
func (s *session) canDeferWrite() bool {
	return !s.in.peerClosed && len(s.out.buf) == 0 && !s.in.abort.active()
}

// deferIfSilent makes the next command of an attached session wait if it may write and the master is
// silent, and reports whether it did.
func (l *loop) deferIfSilent(s *session, r *command.Route) bool {
	if !mayWrite(r) || !l.defersWrites(s) || !s.isReplyDue(l.now) && !l.checkMaster(s) {
		return false
	}
	si := &s.backend.silence
	s.in.deferredIn, si.hasDeferred = si.period(), true
	return true
}

// isReplyDue reports whether a healthy master will send something on the session's upstream.
func (s *session) isReplyDue(now instant) bool {
	u := s.upstream
	return s.pending != nil || u.isShared() && !u.shared.replyOrder.empty() && !u.throttled && !u.isStalled(now)
}

// checkMaster asks the master for a reply, which may be an error. It returns false if another command
// could change the meaning of the client's, or is not allowed in its state.
func (l *loop) checkMaster(s *session) bool {
	if s.state.Transient() || !s.state.Known() || s.pin.permanent || s.state.Subscribed() && !s.state.RESP3() || s.state.Monitors() {
		return false
	}
	l.enqueueInternal(s, cmdOrderCheck) // unlike PING, it needs no right, so it adds nothing to ACL LOG
	if s.upstream.isShared() {
		s.pending.Last().Flags |= inflight.OrderCheck // isExpectedReply cannot tell their replies apart
	}
	s.backend.counters.add(statMasterChecks, 1)
	return true
}

// awaitsSilentMaster reports whether the write that deferIfSilent has deferred still has to wait.
func (s *session) awaitsSilentMaster(now instant) bool {
	si := &s.backend.silence
	return si.hasDeferred && s.in.deferredIn == si.period() && s.canDeferWrite() && s.isReplyDue(now)
}

// releaseExpiredWrite sends a write that has waited for max_wait behind its own client's commands, and
// reports whether there was one. To refuse it would fail those too, although they may only be slow. To
// keep it would run it on the next master, after the application has given up. The client's later writes
// do not wait in this silence either.
func (l *loop) releaseExpiredWrite(s *session) bool {
	if s.pending == nil || s.pending.HasOnlyInternal() || s.wait.reason != waitUpstream || l.needsUpstream(s) || !s.awaitsSilentMaster(l.now) {
		return false
	}
	l.cancelHold(s)
	extra := s.editExtras()
	s.in.deferredIn, extra.deferralEndedAt, extra.holdClock = 0, l.now, nil
	l.wake(s)
	return true
}

// isWriteReleased reports whether the master has answered since the session's write was deferred.
func (s *session) isWriteReleased() bool {
	return s.in.deferredIn != 0 && s.in.deferredIn != s.backend.silence.period()
}

// retryDeferredWrite lets deferIfSilent decide again about a write that was not released.
func (s *session) retryDeferredWrite() {
	if !s.isWriteReleased() {
		s.in.deferredIn = 0
	}
}

// onSentToMaster follows a write of the session's commands to its upstream.
func (l *loop) onSentToMaster(s *session) {
	l.markSent(s)
	blocks := s.in.stalled && s.mayBeBlocked()
	if !blocks && (s.pending.CurrentFullySent() || s.upstream.writeBlocked) {
		s.backend.silence.recordAsked(l.now)
	}
}

// onHeardFromMaster ends a silence, and wakes the sessions whose writes were deferred.
func (l *loop) onHeardFromMaster(backend *backend) {
	si := &backend.silence
	if si.askedAt != 0 && l.now.Sub(si.askedAt) > silenceThreshold {
		for _, acks := range backend.ackTrackers {
			acks.resumedAt = l.now
		}
	}
	si.recordHeard(l.now)
	if !si.hasDeferred {
		return
	}
	si.hasDeferred = false
	si.releases++
	for _, s := range l.timed {
		if s.backend == backend && s.in.deferredIn != 0 {
			l.wake(s)
		}
	}
}
