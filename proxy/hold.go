package proxy

import (
	"time"

	"holdfast/proxy/command"
	"holdfast/proxy/internal/inflight"
)

// A command is held while it waits for a master or for a connection to one. It is not parsed, and
// stays in the socket or in the session's backlog. It expires after hold.max_wait.

// isHolding reports whether the session's hold timer runs.
func (s *session) isHolding() bool { return s.wait.since != 0 }

// updateHold runs the hold timer for as long as the session has a held command.
func (l *loop) updateHold(s *session, reason waitReason) {
	switch {
	case s.hasHeldCommand(reason):
		l.startHold(s, l.now)
	case !s.isHolding():
	case s.backend.view.Serving() && s.wait.reason != waitRetry:
		l.finishHold(s)
	default: // the commands are being retried, or there were none
		l.cancelHold(s)
	}
	l.stopHoldClock(s)
}

// startHold starts the hold timer, unless it is running, and counts the bytes that are held.
func (l *loop) startHold(s *session, since instant) {
	if !s.isHolding() {
		s.wait.since = since
		s.backend.master.waiting.Add(1)
		l.startStopwatch(s)
	}
	l.heldBytes -= s.wait.heldBytes
	s.wait.heldBytes = len(s.in.buf)
	if s.pending != nil {
		s.wait.heldBytes += len(s.pending.Bytes())
	}
	l.heldBytes += s.wait.heldBytes
	l.runHoldClock(s)
}

// readHeldInput is readInput for a session whose hold may be over. Later commands have their own
// hold. But the first one is parsed only now, and its hold goes on if it needs another upstream.
func (l *loop) readHeldInput(s *session) {
	if reason, _ := l.blockedOn(s); reason != notBlocked || s.wait.reason == waitRetry {
		l.updateHold(s, reason)
		l.readInput(s)
		return
	}
	since, accepted, counts := s.wait.since, s.stats.commands, s.holdCounts()
	if counts {
		l.warnOfDuplicateWrites(s)
	}
	l.cancelHold(s)
	l.readInput(s)
	if reason, _ := l.blockedOn(s); s.stats.commands == accepted && (s.hasHeldCommand(reason) || s.isBehindOthers(reason)) {
		l.startHold(s, since)
	} else if counts {
		s.backend.counters.holdDurations.Add(l.now.Sub(since))
	}
}

// holdCounts reports whether the session's hold was caused by a View that was not serving, and not
// merely by a missing connection.
func (s *session) holdCounts() bool {
	v := s.backend.view
	return s.isHolding() && (!v.Serving() || instantOf(v.Since) > s.wait.since || s.backend.master.inFailover.Load())
}

// finishHold stops the hold timer, and counts the hold if holdCounts.
func (l *loop) finishHold(s *session) {
	if s.holdCounts() {
		s.backend.counters.holdDurations.Add(l.now.Sub(s.wait.since))
		l.warnOfDuplicateWrites(s)
	}
	l.cancelHold(s)
}

// cancelHold stops the hold timer without counting the hold.
func (l *loop) cancelHold(s *session) {
	if s.isHolding() {
		l.heldBytes -= s.wait.heldBytes
		s.wait.since, s.wait.heldBytes = 0, 0
		s.backend.master.waiting.Add(-1)
	}
}

// writeClosedExpired reports whether a client that can no longer receive replies should be closed:
// all of its commands have been sent, or sending makes no progress. An exclusive upstream is kept
// open a little longer, because Redis may skip the remaining commands once it cannot reply.
func (l *loop) writeClosedExpired(s *session) bool {
	timeout := l.waitTimeout(s)
	if s.in.eof && s.upstream != nil && (s.pending == nil || len(s.pending.Unsent()) == 0) {
		if timeout = l.proxy.nodeTimeout; s.upstream.isShared() {
			timeout = 0
		}
	}
	return l.now.Sub(s.lastSend.at) >= timeout
}

// maxWait returns how long a command may be held for this master.
func (p *Proxy) maxWait(m *master) time.Duration { return p.hold.Wait(m.tracker.DownAfter()) }

// maxWait returns how long a command from this listener's clients may be held.
func (lis *listener) maxWait() time.Duration {
	return lis.proxy.listenerHolds[lis.index].Wait(lis.master.tracker.DownAfter())
}

// waitInService returns the wait for a master that answers, but lacks replicas or refuses connections.
// That is no outage, so fail_fast_after limits the wait itself.
func (lis *listener) waitInService() time.Duration {
	if limit := time.Duration(lis.cfg.FailFastAfter); limit > 0 {
		return min(lis.maxWait(), limit)
	}
	return lis.maxWait()
}

// waitTimeout returns how long a command of the session may wait. The limit is max_wait while there
// is no master. It is at least sentinel.timeout while the command waits for a connection to a
// serving master, or for the replies to earlier commands.
func (l *loop) waitTimeout(s *session) time.Duration {
	switch serving := s.backend.master.tracker.View().Serving(); {
	case !serving && (s.upstream == nil || !s.pending.CurrentFullySent() || s.pending.HasOnlyInternal()):
		return s.listener.maxWait()
	case s.upstream == nil && s.dialError() != "":
		return max(s.listener.waitInService(), l.proxy.nodeTimeout)
	}
	return l.servingTimeout(s)
}

// servingTimeout returns how long the session may wait for a node that is in service.
func (l *loop) servingTimeout(s *session) time.Duration {
	return max(s.listener.maxWait(), l.proxy.nodeTimeout)
}

// rejectWaiting answers all waiting commands of a session with reply. Later commands start a new
// wait, unless they belong to the same pipeline (see request_abort.go).
func (l *loop) rejectWaiting(s *session, reply inflight.Reply) {
	if s.listener.tunnel {
		l.closeSession(s, closeTunnelLost)
		return
	}
	keepsUpstream := s.pending == nil && s.wait.reason == waitReplicas
	if s.phase == phaseAttached && !keepsUpstream && !l.keepSubscription(s) {
		// Recover the commands in flight as if the connection were lost. A partly written command
		// has certainly not been executed.
		l.leaveUpstream(s)
		if s.phase != phaseWaiting && s.phase != phaseDialing {
			return
		}
	}
	s.in.abort.reply = reply
	s.wait.retry.failures = 0 // they were made for the rejected commands
	if reply == inflight.ReplyHoldExpired {
		s.wait.retry.until = 0
	}
	for e := range s.pending.All() {
		switch {
		case e.Kind == command.LocalReply:
		case e.Kind == command.AbortMarker:
			s.recordAborted(e.Kind, false)
			e.Answer(e.Reply())
		case e.IsInternal():
			s.pending.MarkSent(len(s.pending.Unsent()))
		case e.MayHaveRun:
			s.recordAborted(e.Kind, e.HasArg())
			e.Answer(inflight.ReplyUncertain)
		default:
			s.recordAborted(e.Kind, e.HasArg())
			e.Answer(reply)
		}
	}
	if s.phase == phaseRetryWait {
		l.setPhase(s, phaseAttached)
	}
	if l.sendSyntheticReplies(s) {
		l.readInput(s)
	}
	l.finishHold(s)
	l.wake(s)
}
