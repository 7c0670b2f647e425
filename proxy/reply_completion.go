package proxy

import (
	"bytes"

	"holdfast/proxy/command"
	"holdfast/proxy/internal/inflight"
)

// This file handles what follows a reply: the synthetic replies queued behind it, and any work that
// was waiting for all pending commands to be answered.

// sendSyntheticReplies follows every delivery of replies. It sends the synthetic replies at the head
// of the pending queue, and wakes the session. It returns false if the session is closed, or
// will be because a command has failed.
func (l *loop) sendSyntheticReplies(s *session) bool {
	if s.wait.reason != waitInput || !s.awaitsOnlyInput() || s.holdClock() != nil {
		l.wake(s)
	}
	if s.has(blocksOwnOutput) {
		return true
	}
	if s.out.notificationPending {
		l.notifyFailover(s)
	}
	for p := s.pending; p != nil && !p.Empty(); {
		if !p.HeadIsSynthetic() {
			return true
		}
		reply, numReplies := p.Current().Reply(), 0
		if s.listener.closesInsteadOf(reply) {
			l.closeFailed(s)
			return false
		}
		if s.readPos != nil {
			s.readPos.skipReplicas = false // the commands that it applied to have failed
		}
		text := s.encodeReply(reply, l.now)
		for !p.Empty() && p.HeadIsSynthetic() && p.Current().Reply() == reply { // there may be a million after a failover
			s.backend.countRefused(s, refuseReasonOf(reply))
			if text[0] == '-' {
				s.countError(p.Current().ID)
			}
			if p.Pop(); s.consumeReplyMode() {
				numReplies++
			}
		}
		if numReplies > 0 && !l.send(s, bytes.Repeat(text, numReplies)) {
			return false
		}
	}
	l.releasePending(s)
	return l.onAllAnswered(s)
}

// onAllAnswered is called when a session has no pending commands left. It returns false if the
// session is closed.
func (l *loop) onAllAnswered(s *session) bool {
	if s.membership.targetKey != nil {
		l.finishPoolSwitch(s)
	}
	s.updateDrainState()
	switch {
	case s.extras().protocolErr != nil:
		l.sendProtocolError(s)
		return s.phase != phaseClosed
	case s.auth.needsRoleCheck:
		s.auth.needsRoleCheck = false
		l.sendRoleCheck(s)
	case l.shouldCloseWhenIdle(s) && s.isIdle() && !s.extras().mayBeReconnecting(s.lastSend.at, l.now):
		l.closeAfterFlush(s, closeDrained)
		return s.phase != phaseClosed
	case s.in.eof:
		l.closeAfterFlush(s, closeNone)
		return s.phase != phaseClosed
	default:
		s.in.stalled = false
	}
	return true
}

// afterReplies acts on the state changes caused by a buffer of replies on an exclusive upstream.
func (l *loop) afterReplies(u *upstream) {
	s := u.session
	if u.state == upstreamDead {
		l.closeAfterFlush(s, s.closure.reason)
		return
	}
	u.stateVersion = s.state.Version()
	l.updateRetainedBytes(s)
	l.updateDeepBytes(s)
	if !l.sendSyntheticReplies(s) || s.upstream != u {
		return
	}
	l.leaveIfDrained(s)
	l.returnToShared(s)
}

// leaveIfDrained moves on once a session has all the replies that it can expect. It leaves an
// upstream that cannot be written to, and schedules refused commands for a retry on one that can.
func (l *loop) leaveIfDrained(s *session) {
	switch u := s.upstream; {
	case u == nil || s.listener.tunnel || u.usable() && !s.pending.HasRetries():
	case u.state != upstreamRejected && !u.isDrainedFor(s):
	case u.usable():
		l.delayRetry(s)
	default:
		l.leaveUpstream(s)
	}
}

// isDrainedFor reports whether an upstream that can no longer be written to has delivered all
// replies for a session, so that the session need not wait for it.
func (u *upstream) isDrainedFor(s *session) bool {
	p := s.pending
	replyDue := p != nil && p.CurrentFullySent()
	if u.isShared() {
		// The rest of a partially written command can still be written if the same server process
		// serves again, unless the upstream is draining.
		return !replyDue && (p == nil || len(p.PartialRemainder()) == 0 || u.state >= upstreamDraining)
	}
	return !replyDue && u.state != upstreamSuspended && u.state != upstreamClosedByNode && u.streamMode == streamNone && len(u.in) == 0
}

// sendRoleCheck queries the node's role on a connection where that was impossible until the client
// logged in. Nothing else is sent until the node replies.
func (l *loop) sendRoleCheck(s *session) {
	proto := "2"
	if s.state.RESP3() {
		proto = "3"
	}
	s.in.stalled = true
	l.ensurePending(s).Push(inflight.Entry{Kind: command.VerifyRole, Flags: inflight.BlocksPipeline}, command.Encode("HELLO", proto))
	l.flush(s)
}
