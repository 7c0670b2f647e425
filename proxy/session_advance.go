package proxy

import (
	"holdfast/proxy/internal/inflight"
)

// Handlers change a session's state and call wake. They need not know what the session was waiting
// for: advance derives that from the state, together with the session's deadline and hold timer.

// wake makes the loop advance a session soon, in this round or the next. Every change of phase or
// View, and every reply, does this.
func (l *loop) wake(s *session) {
	if !s.wait.woken {
		s.wait.woken = true
		l.ready = append(l.ready, s)
	}
}

// wakeAll wakes the sessions that wait for a reason with a deadline, so that they continue sooner.
func (l *loop) wakeAll(reason waitReason) {
	for _, s := range l.timed {
		if s.wait.reason == reason {
			l.wake(s)
		}
	}
}

// advance does what the session can do now, and records what it waits for next. It overwrites
// loop.buf, so handlers call wake instead.
func (l *loop) advance(s *session) {
	if u := s.upstream; u.isExclusive() && u.readPending {
		l.readUpstream(u)
	}
	failsLater := l.failsFast(s) && l.failAccepted(s)
	if s.isHolding() && s.backend.view.Serving() {
		l.readHeldInput(s)
	} else {
		l.readInput(s)
	}
	reason, until := l.blockedOn(s)
	if reason != waitInput && reason != notBlocked && s.phase != phaseClosed {
		l.unblock(s, reason)
		reason, until = l.blockedOn(s)
	}
	if s.in.peerClosed {
		l.onPeerClosed(s, reason)
	}
	if s.phase == phaseClosed {
		return
	}
	l.updateHold(s, reason)
	if s.isHolding() || failsLater || s.out.writeClosed || l.shouldCloseWhenIdle(s) {
		until = l.now // see onDeadline
	}
	l.setDeadline(s, until)
	if s.awaitsOnlyAckCheck(reason, l.now) { // like a dial, the check does not count towards hold.max_bytes
		s.ackTracker().rights.checkWanted, reason = true, waitUpstream
	}
	s.wait.reason = reason
	if reason == notBlocked {
		l.wake(s) // one buffer per round, so that a client that sends continuously cannot starve others
	}
}

// unblock requests what a blocked session needs, and reads enough to notice if its client leaves.
func (l *loop) unblock(s *session, reason waitReason) {
	switch u := s.upstream; {
	case u != nil && u.throttled && u.isShared() && s.in.hasMore():
		l.scheduleUpstreamRead(u) // see shouldThrottle
	case u != nil || !reason.holdsCommands() || reason == waitReplicas && s.pending == nil && !s.state.ReceivesPushes():
	case s.needsAuthProbe() && s.backend.view.Serving() && l.ensureAuthProbed(s):
	default:
		l.requestUpstream(s)
	}
	l.leaveIfDrained(s)
	l.readAhead(s)
	l.fillBacklog(s)
}

// onPeerClosed handles a client that has closed its side. Its commands are still executed, unless
// they wait for a master that accepts them, and not merely for a connection to it.
func (l *loop) onPeerClosed(s *session, reason waitReason) {
	u := s.upstream
	noReplyDue := u == nil || u.isExclusive() && !s.listener.tunnel && !s.pending.CurrentFullySent()
	if s.wasTurnedAway(l.now) || reason == waitReplicas && !s.awaitsOnlyAckCheck(reason, l.now) || reason.holdsCommands() && noReplyDue && !s.backend.master.tracker.View().Serving() {
		l.closeAfterFlush(s, closeClientGone)
	} else {
		s.propagateEOF()
	}
}

// setDeadline makes the first tick at or after until call onDeadline. until is zero for no deadline.
func (l *loop) setDeadline(s *session, until instant) {
	s.wait.until = until
	if until == 0 {
		return
	}
	if len(l.timed) == 0 || until < l.nextDeadline {
		l.nextDeadline = until
	}
	if !s.wait.timed {
		s.wait.timed = true
		l.timed = append(l.timed, s)
	}
}

// checkDeadlines calls onDeadline for the sessions that are due.
func (l *loop) checkDeadlines() {
	timed := l.timed
	l.timed = nil
	for _, s := range timed {
		s.wait.timed = false
		switch {
		case s.phase == phaseClosed:
		case s.wait.until == 0 || l.now < s.wait.until:
			l.setDeadline(s, s.wait.until)
		default:
			l.onDeadline(s)
		}
	}
}

// onDeadline advances a session whose deadline has passed. Retries and timeouts happen only here, so
// that the tick limits their rate.
func (l *loop) onDeadline(s *session) {
	switch u := s.upstream; {
	case l.shouldCloseWhenIdle(s) && l.closeIfIdle(s):
	case s.out.writeClosed && l.writeClosedExpired(s):
		l.closeSession(s, closeClientGone)
	case s.midReply() && u.state == upstreamSuspended && !u.throttled && l.now.Sub(u.lastReadAt) >= l.servingTimeout(s):
		l.closeSession(s, closePartialReply) // only that node can complete the reply, and it may never do so
	case u != nil && u.state == upstreamClosedByNode:
		l.closeOrReconnect(u)
	case s.awaitsFormerReplica() && l.now.Sub(u.silentSince()) >= l.waitTimeout(s):
		l.leaveUpstream(s)
	case s.phase == phaseWaiting && (s.pending != nil || s.in.hasMore() || s.listener.tunnel || s.state.ReceivesPushes()):
		l.tryAttach(s)
	case s.phase == phaseWaiting: // the command that needed an upstream has expired
		l.setPhase(s, phaseIdle)
		s.tryUnpin()
	case s.phase == phaseRetryWait && !s.wait.retry.isActive(l.now):
		l.setPhase(s, phaseAttached)
		l.flush(s)
	}
	l.advance(s)
	if s.isHolding() && s.heldFor(l.now) >= l.waitTimeout(s) && !l.endReplicaWait(s) && !l.releaseExpiredWrite(s) {
		l.rejectWaiting(s, inflight.ReplyHoldExpired)
	}
}
