package proxy

import (
	"context"
	"time"

	"holdfast/proxy/command"
	"holdfast/proxy/internal/inflight"
	"holdfast/proxy/internal/sys"
	"holdfast/sentinel"
)

// A session that needs an upstream and has none waits. It is held if it waits for a master, and not
// merely for a connection to one. Its input is not parsed; it stays in the socket or in the
// session's backlog. While any session is waiting, every tick scans for sessions that have waited
// too long.

// requestUpstream attaches a session to an upstream, or makes it wait for one.
func (l *loop) requestUpstream(s *session) {
	if s.phase != phaseIdle || s.closure.closing {
		return
	}
	if s.usesSharedPool() && l.mayAttach(s) && l.joinSharedPool(s) {
		return
	}
	s.setPhase(phaseWaiting)
	l.startWaiting(s)
	l.tryAttach(s)
}

// startWaiting starts the wait timer if the client has something to send. Clients that only receive
// messages wait without a time limit.
func (l *loop) startWaiting(s *session) {
	if s.wait.since.IsZero() && (s.pending != nil || !s.in.abort.active() && (s.in.mayHaveMore || len(s.in.buf) > 0)) {
		s.wait.since = l.now
		l.startStopwatch(s)
		s.backend.master.waiting.Add(1)
		s.wait.heldBytes = len(s.in.buf)
		if s.pending != nil {
			s.wait.heldBytes += len(s.pending.Bytes())
		}
		l.heldBytes += s.wait.heldBytes
	}
	l.scheduleScan()
}

// resumeWait restarts the wait timer of a session, counting the time that it has already waited in
// another process.
func (l *loop) resumeWait(s *session, waited time.Duration) {
	if waited <= 0 {
		return
	}
	l.requestUpstream(s)
	if l.startWaitingIfSuspended(s); !s.wait.since.IsZero() {
		s.wait.since = l.now.Add(-waited)
	}
}

// finishWaiting stops the wait timer. The wait is recorded as a hold if it was caused by a View
// that was not serving, and not merely by a missing connection.
func (l *loop) finishWaiting(s *session) {
	if s.wait.since.IsZero() {
		return
	}
	if v := s.backend.view; !v.Serving() || v.Since.After(s.wait.since) || s.backend.master.inFailover.Load() {
		s.backend.counters.holdDurations.Add(l.now.Sub(s.wait.since))
		if s.upstream != nil && s.upstream.usable() && !s.in.abort.active() {
			l.warnOfDuplicateWrites(s)
		}
	}
	l.cancelWaiting(s)
}

// cancelWaiting stops the wait timer without recording the wait.
func (l *loop) cancelWaiting(s *session) {
	if !s.wait.since.IsZero() {
		l.heldBytes -= s.wait.heldBytes
		s.wait.since, s.wait.heldBytes = time.Time{}, 0
		s.backend.master.waiting.Add(-1)
	}
}

// cancelWaitingIfNoInput stops the wait timer if no command is left to wait, so that the next one
// gets the whole hold.max_wait. It is called whenever a client's input has been read.
func (l *loop) cancelWaitingIfNoInput(s *session) {
	if !s.wait.since.IsZero() && s.pending == nil && s.readPos.batch == nil && !s.in.mayHaveMore && !s.hasUnsentInput() {
		l.cancelWaiting(s)
	}
}

// backOff delays the next attempt of a session that the node refused. Other sessions are not
// delayed, because the refusal may be specific to this client.
func (l *loop) backOff(s *session) {
	s.wait.notBefore = l.now.Add(min(minBackoff<<min(s.wait.attempts, 10), maxBackoff))
	s.wait.attempts++
}

// scheduleScan schedules a tick that scans the waiting sessions.
func (l *loop) scheduleScan() {
	l.scanScheduled = true
	l.scheduleTick(tickInterval)
}

// tick runs the loop's periodic checks and, if a scan is scheduled, visits all waiting sessions.
func (l *loop) tick() {
	l.tickScheduled = false
	if l.draining {
		l.scheduleScan()
		if l.now.After(l.drainDeadline) {
			l.closeAll()
			return
		}
	}
	for _, backend := range l.backends {
		l.pruneSpares(backend, false)
		l.closeIdleReplicaPools(backend)
		l.expireAcks(backend)
		l.checkAuthProbeStall(backend)
	}
	l.checkWatched()
	l.checkStalledReplicas()
	if !l.scanScheduled {
		return
	}
	l.scanScheduled = false
	for s := range l.allSessions() {
		if l.shouldCloseWhenIdle(s) && l.closeIfIdle(s) {
			continue
		}
		if s.hasInterruptedReply() {
			l.scheduleScan()
			if !s.upstream.throttled && l.now.Sub(s.upstream.lastReadAt) >= max(l.waitTimeout(s), l.proxy.nodeTimeout) {
				l.closeSession(s, closePartialReply)
				continue
			}
		}
		if l.wantsBacklog(s) {
			l.scheduleRead(s)
		}
		if !s.isWaiting() && !s.out.writeClosed {
			continue
		}
		l.scheduleScan()
		if s.in.peerClosed && s.isHeld() || s.out.writeClosed && l.writeClosedExpired(s) {
			l.dropDisconnected(s)
			continue
		}
		switch {
		case s.phase == phaseWaiting:
			l.retryHeld(s)
			l.attachOrIdle(s)
		case s.upstream != nil && s.upstream.state == upstreamClosedByNode:
			l.closeOrReconnect(s.upstream)
			continue
		case s.phase == phaseRetryWait && !l.now.Before(s.wait.notBefore):
			l.resumeAfterRetryDelay(s)
		}
		if !s.wait.since.IsZero() && l.now.Sub(s.wait.since) >= l.waitTimeout(s) {
			l.rejectWaiting(s, inflight.ReplyHoldExpired)
		}
	}
	l.unblockClients()
	if l.heldBytes > l.proxy.maxHeldBytes {
		l.enforceHoldLimit()
	}
}

// dropDisconnected drops the held commands of a client that has closed its side of the connection.
// Replies to earlier commands are still delivered if the client can receive them.
func (l *loop) dropDisconnected(s *session) {
	if s.out.writeClosed {
		l.closeSession(s, closeClientGone)
		return
	}
	l.discardInputAndClose(s, closeClientGone)
}

// discardInputAndClose closes a session after flushing the replies that it already has. None of its
// remaining commands is executed.
func (l *loop) discardInputAndClose(s *session, reason closeReason) {
	l.cancelWaiting(s)
	l.discardInput(s) // closing a socket with unread data resets it and drops unsent output
	l.closeAfterFlush(s, reason)
	l.dropPending(s)
}

// writeClosedExpired reports whether a client that can no longer receive replies should be closed:
// all of its commands have been sent, or sending makes no progress. An exclusive upstream is kept
// open a little longer, because Redis may skip the remaining commands once it cannot reply.
func (l *loop) writeClosedExpired(s *session) bool {
	timeout := l.waitTimeout(s)
	if s.in.eof && s.upstream != nil && (s.pending == nil || len(s.pending.Unsent()) == 0) {
		if timeout = l.proxy.nodeTimeout; s.sharedState() != nil {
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

// waitTimeout returns how long a command of the session may wait. The limit is max_wait while there
// is no master. It is at least sentinel.timeout while the command waits for a connection to a
// serving master, or for the replies to earlier commands.
func (l *loop) waitTimeout(s *session) time.Duration {
	if !s.backend.master.tracker.View().Serving() && (s.upstream == nil || !s.pending.CurrentFullySent()) {
		return s.listener.maxWait()
	}
	return max(s.listener.maxWait(), l.proxy.nodeTimeout)
}

// attachOrIdle retries attaching the session, or makes it idle if the command that needed an
// upstream has expired.
func (l *loop) attachOrIdle(s *session) {
	if !s.wait.since.IsZero() || s.listener.tunnel || s.state.ReceivesPushes() {
		l.tryAttach(s)
		return
	}
	s.setPhase(phaseIdle)
	s.tryUnpin()
}

// isWaiting reports whether the session is waiting for an upstream, or for its current upstream to
// become writable again.
func (s *session) isWaiting() bool {
	switch s.phase {
	case phaseWaiting, phaseDialing, phaseRetryWait:
		return true
	case phaseAttached:
		return !s.wait.since.IsZero() || s.upstream.state == upstreamClosedByNode
	}
	return false
}

// rejectWaiting answers all waiting commands of a session with reply. Later commands start a new
// wait, unless they belong to the same pipeline (see request_abort.go).
func (l *loop) rejectWaiting(s *session, reply inflight.Reply) {
	if s.listener.tunnel {
		l.closeSession(s, closeTunnelLost)
		return
	}
	if s.phase == phaseAttached {
		// Recover the commands in flight as if the connection were lost. A partly written command
		// has certainly not been executed.
		since := s.wait.since
		l.cancelWaiting(s) // the wait is recorded below
		if l.leaveUpstream(s); !s.isWaiting() {
			return
		}
		if s.wait.since.IsZero() && !since.IsZero() {
			s.backend.master.waiting.Add(1) // as startWaiting would have
		}
		s.wait.since = since
	}
	s.in.abort.reply = reply
	s.wait.attempts = 0 // they were made for the rejected commands
	for e := range s.pending.All() {
		switch {
		case e.Kind == command.LocalReply:
		case e.Kind == command.AbortMarker:
			s.recordAborted(e.Kind, false)
			e.Answer(e.Reply())
		case e.IsInternal():
			s.pending.MarkSent(len(s.pending.Unsent()))
		default:
			s.recordAborted(e.Kind, e.HasArg())
			e.Answer(reply)
		}
	}
	if s.phase == phaseRetryWait {
		s.setPhase(phaseAttached)
	}
	if l.sendSyntheticReplies(s) {
		l.resume(s)
	}
	l.updatePipelineAbort(s)
}

// onView applies a new View of a master. priority tracks the sessions that reconnect before all
// others.
func (l *loop) onView(masterIndex int, v *sentinel.View, priority *priorityReconnect) {
	backend := l.backends[masterIndex]
	old := backend.view
	if v.Seq <= old.Seq {
		l.priorityReconnectDone(priority, backend.master)
		return
	}
	backend.cancel() // cancel the dials for the previous View
	backend.ctx, backend.cancel = context.WithCancel(context.Background())
	backend.view, backend.nextDialAt, backend.backoff, backend.lastDialError = v, time.Time{}, 0, ""
	backend.priority = priority
	clear(backend.revokedLogins)
	backend.recordMaster(v, l.now)
	l.applyViewToReplicas(backend)
	l.applyViewToAcks(backend)
	l.applyViewToShared(backend, v)
	l.abortAuthProbe(backend)
	l.applyViewToSessions(backend, old, v, true)
	l.priorityReconnectDone(priority, backend.master)
	l.applyViewToSessions(backend, old, v, false)
}

// recordMaster records a change of the serving master.
func (backend *backend) recordMaster(v *sentinel.View, now time.Time) {
	if !v.Serving() || v.Master == backend.lastMaster {
		return
	}
	if backend.lastMaster != "" {
		backend.masterChangedAt, backend.masterChangedSeq = now, v.Seq
	}
	backend.master.cursors.recordServer(v)
	backend.lastMaster = v.Master
}

// masterChangedAfter reports whether another node has served since v, even if v's master is back. It
// returns false for a View from before a handover, which has no number.
func (backend *backend) masterChangedAfter(v *sentinel.View) bool {
	return v.Seq != 0 && v.Seq < backend.masterChangedSeq
}

// masterChangedWithin reports whether the serving master changed less than window ago.
func (backend *backend) masterChangedWithin(window time.Duration, now time.Time) bool {
	return !backend.masterChangedAt.IsZero() && now.Sub(backend.masterChangedAt) < window
}

// applyViewToSessions applies a new View to the sessions with reconnect priority if prioritized is
// true, and to all other sessions otherwise.
func (l *loop) applyViewToSessions(backend *backend, old, v *sentinel.View, prioritized bool) {
	for s := range l.sessionsOf(backend) {
		if s.hasReconnectPriority() != prioritized {
			continue
		}
		switch {
		case s.upstream != nil && s.in.peerClosed && s.hasUnsentInput() && !old.Serving() && v.Serving() && s.closure.protocolErr == nil:
			l.dropDisconnected(s) // it disconnected while its commands were held behind unanswered ones
		case s.upstream != nil && s.upstream.view != v:
			l.handleStaleUpstream(s, s.upstream, v)
		case s.sharedState() != nil:
			l.finishWaiting(s)
			l.scheduleRead(s) // the upstream is open again
		case s.phase == phaseWaiting || s.phase == phaseDialing:
			s.setPhase(phaseWaiting) // its dial was for the previous View
			if v.Master != old.Master {
				s.wait.notBefore = time.Time{} // the backoff applied to the previous master
			}
			l.tryAttach(s)
		case s.phase == phaseIdle && prioritized:
			l.requestUpstream(s)
		}
	}
}

// handleStaleUpstream handles an upstream whose View has been superseded.
func (l *loop) handleStaleUpstream(s *session, u *upstream, v *sentinel.View) {
	switch {
	case u.state == upstreamClosedByNode:
		l.closeOrReconnect(u)
	case s.listener.tunnel && !v.Serving():
		u.setState(upstreamSuspended)
	case u.resumeIfSameProcess(v):
		l.finishWaiting(s)
		l.flush(s)
		l.scheduleRead(s)
		if s.pending.HasRetries() && u.isDrainedFor(s) {
			l.retryRefused(s) // the last reply arrived while the upstream was suspended
		}
	case v.Serving() && u.shared != nil, !v.Serving() && s.awaitsReplica():
		l.leaveUpstream(s)
	case v.Serving():
		u.setState(upstreamSuspended)
		l.onUpstreamLost(u, "")
	default:
		u.setState(upstreamSuspended)
		if u.isDrainedFor(s) {
			l.leaveUpstream(s)
		}
		if l.startWaitingIfSuspended(s); s.hasInterruptedReply() || l.wantsBacklog(s) {
			l.scheduleScan()
		}
	}
}

// hasInterruptedReply reports whether the client has received part of a reply from an upstream that
// is now suspended. Only that node can complete the reply, and it may never do so.
func (s *session) hasInterruptedReply() bool {
	return s.midReply() && s.upstream.state == upstreamSuspended
}

// startWaitingIfSuspended starts the wait timer of a session that keeps its upstream after the View
// was superseded. The upstream is kept because it resumes if the same process serves again.
func (l *loop) startWaitingIfSuspended(s *session) {
	switch u := s.upstream; {
	case u == nil || u.usable() || s.listener.tunnel:
	case u.shared == nil && u.state == upstreamSuspended && !s.pending.CurrentFullySent():
		l.startWaiting(s)
	case s.hasUnsentInput() && s.cannotBeServed() && !s.midReply():
		l.startWaiting(s) // its input is held behind replies that a frozen master may never send
	}
}

// resumeIfSameProcess reopens the upstream under a new View if that View serves the same process,
// and reports whether it did.
func (u *upstream) resumeIfSameProcess(v *sentinel.View) bool {
	if !v.Serving() || !sameProcess(v, u.view) || u.state > upstreamSuspended {
		return false
	}
	u.view, u.closedBeforeResume = v, u.shared == nil && sys.PeerClosed(u.fd)
	u.setState(upstreamOpen)
	return true
}

// sameProcess reports whether two Views are known to have the same master process.
func sameProcess(a, b *sentinel.View) bool {
	return a == b || a.Master == b.Master && a.RunID == b.RunID && a.RunID != ""
}

// otherProcess reports whether two Views are known to have different master processes. If a run id
// is missing, both it and sameProcess can be false.
func otherProcess(a, b *sentinel.View) bool {
	return a.Master != b.Master || a.RunID != b.RunID && a.RunID != "" && b.RunID != ""
}

// applyViewToShared applies a new View to the shared upstreams and closes the spares. It runs
// before the View is applied to the sessions.
func (l *loop) applyViewToShared(backend *backend, v *sentinel.View) {
	for _, pool := range backend.sharedPools {
		for _, u := range pool.upstreams {
			switch {
			case u.resumeIfSameProcess(v):
			case v.Serving():
				u.setState(upstreamDraining)
			default:
				u.setState(upstreamSuspended)
			}
			l.scheduleFlush(u)
		}
	}
	l.pruneSpares(backend, true)
}
