package proxy

import (
	"bytes"
	"time"

	"holdfast/config"
	"holdfast/proxy/command"
	"holdfast/proxy/internal/inflight"
)

// A command is resent if the node refused it without executing any part of it. The error text is
// the only evidence of that, so it must match the server's wording exactly, and the command must
// not be one that can return custom errors.

// maxRefusals is how many times in a row a command is resent after the node says that it is not a
// master, before the client gets that error. This takes about two seconds; a real demotion reaches
// the View much sooner.
const maxRefusals = 10

// handleRefusal marks the current command for retry if the node has refused it. It returns false if
// frame is not a refusal or must be delivered to the client.
func (l *loop) handleRefusal(u *upstream, frame []byte) bool {
	s, backend, e := u.session, u.backend, u.session.pending.Current()
	switch {
	case string(frame) != textUnblocked:
	case l.shouldCloseWhenIdle(s):
		l.closeAfterFlush(s, closeDrained)
		return true
	case u.unblock == unblockRequested:
		u.setState(upstreamDraining)
		s.pending.MarkForRetry()
		return true
	}
	refusal := command.ClassifyRefusal(frame)
	if refusal == command.RefusalNone || refusal == command.RefusalReadOnly && backend.master.role == config.RoleReplica || e.AllowsCustomErrors(s.pending.CurrentCommand(), backend.master.server.Table()) {
		return false
	}
	if refusal == command.RefusalNoReplicas && s.state.Subscribed() { // it must keep its upstream
		switch serving := backend.master.tracker.View().Serving(); {
		case serving && !s.canRetryAll():
			return false
		case !serving && s.canRetryAll(): // this master may serve again
			s.pending.MarkForRetry()
			return true
		}
	}
	if refusal == command.RefusalNoReplicas && backend.master.tracker.View().Serving() {
		// From an established master this is an ordinary error. A new master may still be waiting
		// for its replicas.
		if !backend.masterChangedWithin(s.listener.waitInService(), l.now) || e.Has(inflight.Large) || s.heldFor(l.now)+2*noReplicasRetryDelay > l.servingTimeout(s) {
			return false
		}
		if s.state.InMulti() {
			u.setState(upstreamDraining) // the node has aborted the transaction
			s.wait.retry.refuse(l.now)
		} else {
			s.wait.retry.delay(l.now, noReplicasRetryDelay) // for a draining upstream, which skips delayRetry
		}
		s.pending.MarkForRetry()
		return true
	}
	if s.wait.retry.failures >= maxRefusals {
		return false
	}
	u.setState(upstreamDraining)
	backend.master.tracker.Doubt(u.view, "replied "+firstLine(frame))
	s.wait.retry.refuse(l.now)
	if bytes.HasPrefix(frame, []byte("-UNBLOCKED ")) {
		s.pending.MarkUnsent(s.pending.BytesSentAfterCurrent()) // the node does not process further input from a client that was blocked
	}
	s.pending.MarkForRetry()
	return true
}

// noReplicasRetryDelay is how long to wait before resending a command that the master refused with
// NOREPLICAS.
const noReplicasRetryDelay = 50 * time.Millisecond

// delayRetry schedules the refused commands to be resent to the same master after a delay. The node
// has replied to every complete command that the session sent.
func (l *loop) delayRetry(s *session) {
	if !s.pending.CanRetryInPlace() {
		s.wait.retry.delay(l.now, noReplicasRetryDelay)
		l.leaveUpstream(s)
		return
	}
	l.rebuildPending(s)
	s.membership.queued = false // invalidates its writerEntry
	if !l.sendRecoveredReplies(s) || s.pending == nil {
		return
	}
	l.setPhase(s, phaseRetryWait)
	s.wait.retry.delay(l.now, noReplicasRetryDelay)
}

// wasTurnedAway reports whether the session's commands wait for another attempt, because the last
// one has failed or the node has no connection left for it.
func (s *session) wasTurnedAway(now instant) bool {
	if s.phase != phaseWaiting {
		return s.phase == phaseRetryWait || s.pending.HasRetries()
	}
	return s.wait.retry.isActive(now) || s.backend.master.hasReservedSlot(now) && (!s.usesSharedPool() || s.backend.dials.isActive(now))
}
