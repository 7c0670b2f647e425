package proxy

import (
	"context"
	"time"

	"holdfast/config"
	"holdfast/proxy/internal/sys"
	"holdfast/sentinel"
)

// A failover reaches a loop as a series of Views. This file applies them to upstreams and sessions.

// onView applies a new View of a master. priority tracks the sessions that reconnect before all
// others.
func (l *loop) onView(masterIndex int, v *sentinel.View, priority *priorityReconnect) {
	backend := l.backends[masterIndex]
	old := backend.view
	if v.Seq <= old.Seq {
		l.subscribingDone(priority)
		l.priorityReconnectDone(priority, backend.master)
		return
	}
	for s := range l.sessionsOf(backend) {
		if v.Serving() && s.state.Subscribed() && !s.subscribesOnReplica() {
			l.readLastMessages(s)
		}
	}
	backend.cancel() // cancel the dials for the previous View
	backend.ctx, backend.cancel = context.WithCancel(context.Background())
	backend.view, backend.dials, backend.lastDialError = v, backoff{}, ""
	backend.priority = priority
	clear(backend.revokedLogins)
	clear(backend.refusedLogins)
	if old.State == sentinel.Doubt {
		backend.doubtSeq = old.Seq
	}
	if v.Serving() && !old.Serving() {
		l.onHeardFromMaster(backend) // by a probe; this loop may have nothing to send
	}
	backend.recordMaster(v, l.now)
	backend.schedulePostponedCheck(l.now)
	backend.applyViewToReplicas()
	l.applyViewToOffsetQuery(backend)
	l.applyViewToAcks(backend)
	l.applyViewToShared(backend, v)
	l.abortAuthProbe(backend)
	l.applyViewToSessions(backend, old, v, true)
	l.subscribingDone(priority)
	l.priorityReconnectDone(priority, backend.master)
	l.applyViewToSessions(backend, old, v, false)
	backend.cutWrites(v)
}

// recordMaster records a change of the serving master.
func (backend *backend) recordMaster(v *sentinel.View, now instant) {
	if !v.Serving() || v.Master == backend.lastMaster {
		return
	}
	if backend.lastMaster != "" {
		backend.masterChangedAt = now
		backend.master.slotReservedUntil.Store(0) // the slot was on the previous master
	}
	backend.recordChange(v.Master, now)
	backend.master.cursors.recordServer(v)
	backend.lastMaster, backend.lastMasterSince = v.Master, instantOf(v.Since)
}

// masterChangedWithin reports whether the serving master changed less than window ago.
func (backend *backend) masterChangedWithin(window time.Duration, now instant) bool {
	return backend.masterChangedAt != 0 && now.Sub(backend.masterChangedAt) < window
}

// applyViewToShared applies a new View to the shared upstreams and closes the spares. It runs
// before the View is applied to the sessions.
func (l *loop) applyViewToShared(backend *backend, v *sentinel.View) {
	for _, pool := range backend.sharedPools {
		for _, u := range pool.upstreams {
			switch {
			case u.resumeIfSameMaster(v):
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

// applyViewToSessions applies a new View to the sessions with reconnect priority if prioritized is
// true, and to all other sessions otherwise.
func (l *loop) applyViewToSessions(backend *backend, old, v *sentinel.View, prioritized bool) {
	for s := range l.sessionsOf(backend) {
		if s.hasReconnectPriority() != prioritized {
			continue
		}
		l.wake(s)
		if v.Serving() && s.state.Subscribed() {
			s.wait.retry.until = 0 // the other clients wait only for subscribers that dial now
		}
		switch {
		case l.closeIfNoReplica(s), l.closeIfGap(s, old, v):
		case s.upstream != nil && s.in.peerClosed && s.hasUnsentInput() && !old.Serving() && v.Serving() && s.extras().protocolErr == nil:
			l.closeAfterFlush(s, closeClientGone) // it disconnected while its commands were held behind unanswered ones
		case s.upstream != nil && s.upstream.view != v:
			l.handleStaleUpstream(s, s.upstream, v)
		case s.phase == phaseWaiting || s.phase == phaseDialing:
			l.setPhase(s, phaseWaiting) // its dial was for the previous View
			if v.Master != old.Master {
				s.wait.retry.until = 0 // the backoff applied to the previous master
			}
			l.tryAttach(s)
		}
	}
}

// handleStaleUpstream handles an upstream whose View has been superseded.
func (l *loop) handleStaleUpstream(s *session, u *upstream, v *sentinel.View) {
	switch {
	case u.state == upstreamClosedByNode:
		l.closeOrReconnect(u)
	case u.resumeIfSameMaster(v):
		l.flush(s)
	case s.awaitsReplica() && s.mayHaveSilencedNode():
		u.setState(upstreamDraining) // see awaitsFormerReplica
	case v.Serving() && u.isShared(), !v.Serving() && !s.listener.tunnel && s.awaitsReplica():
		l.leaveUpstream(s)
	case v.Serving():
		u.setState(upstreamSuspended)
		s.wait.retry.failures = min(s.wait.retry.failures, maxResendAttempts) // no command has broken this connection
		l.onUpstreamLost(u, "")
	default:
		u.setState(upstreamSuspended)
		u.fenced = u.fenced || v.State == sentinel.Fenced
	}
}

// resumeIfSameMaster reopens the upstream under a new View if that View serves the same master,
// and reports whether it did.
func (u *upstream) resumeIfSameMaster(v *sentinel.View) bool {
	if !v.Serving() || u.state > upstreamSuspended || u.kill >= killSent || !u.reachesMasterOf(v) {
		return false
	}
	u.view, u.fenced, u.closedBeforeResume = v, false, u.isExclusive() && sys.PeerClosed(u.fd)
	u.setState(upstreamOpen)
	return true
}

// reachesMasterOf is like sameMaster for the upstream's View and v. Where a View lacks a fact, the
// connection itself is evidence: a restart closes it, and so does a Sentinel that changes the node's
// role. A dead machine or a partition delays that close, but causes a doubt or a new epoch.
func (u *upstream) reachesMasterOf(v *sentinel.View) bool {
	switch old := u.view; {
	case sameMaster(v, old):
		return true
	case v.Master != old.Master:
		return false
	case v.RunID == "" || old.RunID == "":
		return v.Epoch == old.Epoch && old.Seq >= u.backend.doubtSeq && !sys.PeerClosed(u.fd)
	default: // a handover does not tell the promotion; see viewOf
		return old.Seq == 0 && v.RunID == old.RunID && !sys.PeerClosed(u.fd)
	}
}

// sameMaster reports whether two Views are known to have the same master: one process, which has
// not been a replica in between.
func sameMaster(a, b *sentinel.View) bool {
	return a == b || a.Master == b.Master && a.RunID == b.RunID && a.RunID != "" && a.Promotion == b.Promotion
}

// otherMaster reports whether two Views are known to have different masters. If a run id is
// missing, both it and sameMaster can be false.
func otherMaster(a, b *sentinel.View) bool {
	return a.Master != b.Master || (a.RunID != b.RunID || a.Promotion != b.Promotion) && a.RunID != "" && b.RunID != ""
}

// awaitsReplica reports whether a client is waiting for replies from a replica. A replica that no
// longer serves may never reply, so the commands are then held for the next one, for up to
// hold.max_wait.
func (s *session) awaitsReplica() bool {
	return s.backend.master.role == config.RoleReplica && s.pending != nil && !s.midReply()
}

// awaitsFormerReplica reports whether a slow read has stayed on a replica that no longer serves. It
// would block the next replica too, so the client waits for this one, for up to hold.max_wait.
func (s *session) awaitsFormerReplica() bool {
	return s.awaitsReplica() && s.upstream != nil && s.upstream.view != s.backend.view && s.pending.CurrentFullySent()
}
