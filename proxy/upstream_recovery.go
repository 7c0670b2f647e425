package proxy

import (
	"syscall"
	"time"

	"holdfast/config"
	"holdfast/proxy/command"
	"holdfast/proxy/internal/inflight"
	"holdfast/proxy/internal/sys"
	"holdfast/resp"
)

// onUpstreamLost handles the loss of an upstream and recovers the commands in flight.
func (l *loop) onUpstreamLost(u *upstream, reason string) {
	if !l.ownsUpstream(u) {
		return
	}
	switch u.role {
	case roleSpare:
		u.backend.spares.remove(u)
		l.closeUpstream(u)
	case roleAuthProbe:
		l.abortAuthProbe(u.backend)
	case roleControl:
		u.control.owner.onError(l, errControlConnLost)
	case roleReplica:
		l.onReplicaLost(u.replica, reason)
	default:
		l.onMasterConnLost(u, reason)
	}
}

// onMasterConnLost is onUpstreamLost for a connection that carries clients' commands to a master.
func (l *loop) onMasterConnLost(u *upstream, reason string) {
	expected := !u.usable() // it was already being abandoned, so its loss says nothing about the node
	u.setState(upstreamDead)
	u.backend.counters.add(statUpstreamsLost, 1)
	if !expected {
		u.backend.master.tracker.Doubt(u.view, reason)
		l.log.Debug().Str("master", u.backend.master.name).Str("node", u.view.Master).Bool("shared", u.isShared()).Str("reason", reason).Str("why", reason).Msg("connection to the node lost")
	}
	switch s := u.session; {
	case u.isShared():
		l.onSharedLost(u, expected)
	case s.listener.tunnel && expected:
		l.closeAfterFlush(s, closeTunnelLost)
	case s.listener.tunnel, s.halfClosed(), u.writeShutdown && s.pending != nil && s.pending.CurrentFullySent():
		l.closeAfterFlush(s, closeNone)
	default:
		if !expected {
			s.wait.retry.fail(l.now)
		}
		l.leaveUpstream(s)
	}
}

// leaveUpstream detaches a session from its upstream. recoverSession handles the commands that were
// sent but not answered; the rest wait for the next upstream.
func (l *loop) leaveUpstream(s *session) {
	if s.upstream.isShared() && s.pending.AwaitsSharedReply() {
		s.upstream.setState(upstreamDraining) // the next reply, or the rest of a partial command, would have no owner
	}
	l.recoverAndDetach(s)
}

// recoverAndDetach is like leaveUpstream, but the caller must arrange for the session's outstanding
// replies to be discarded.
func (l *loop) recoverAndDetach(s *session) {
	if reason := l.recoverSession(s); reason != closeNone {
		l.closeAfterFlush(s, reason)
		return
	}
	l.detach(s)
	switch {
	case s.usesSharedPool() && (s.state.InMulti() || s.pending.Contains(command.Multi)):
		s.setPin(command.PinMulti) // what is left of it may not be whole
	case s.pending == nil:
		s.tryUnpin()
	case s.usesSharedPool() && s.pin.remaining > 0:
		s.setPin(s.pin.remainingReason)
	}
	if l.sendRecoveredReplies(s) && !s.awaitsOnlyInput() {
		l.requestUpstream(s)
	}
}

// detach removes a session from its upstream, if it has one. An exclusive upstream is closed.
func (l *loop) detach(s *session) {
	if s.phase == phaseClosed {
		return
	}
	if s.extra != nil {
		s.extra.lastEntries = nil
	}
	if u := s.upstream; u != nil {
		if s.upstream = nil; u.isShared() {
			l.detachShared(s, u)
		} else {
			l.closeUpstream(u)
		}
	}
	l.setPhase(s, phaseIdle)
}

// dropPending drops the unanswered commands of a session without an upstream.
func (l *loop) dropPending(s *session) {
	if s.pending != nil {
		s.backend.countCut(s, s.pending.NumClientCommands())
		l.releasePending(s)
	}
}

// maxResendAttempts is how many consecutive connections may fail on the same command before it is
// no longer resent.
const maxResendAttempts = 3

// recoverSession decides the fate of each pending command of a session that is leaving its
// upstream: it is either resent or answered, in order, with a synthetic error. A result other than
// closeNone means that the client must be closed.
func (l *loop) recoverSession(s *session) closeReason {
	switch {
	case s.midReply():
		return closePartialReply
	case !s.state.Known() || s.pin.unknownState:
		return closeStateLost
	case s.subscribesOnReplica():
		return closeMissedMessages
	case s.leavesMessagesUnread(l.now):
		return closeMissedMessages
	}
	l.recordLostSubscription(s)
	s.state.MarkDisconnected()
	old := s.pending
	if old == nil || old.Empty() {
		l.releasePending(s)
		return closeNone
	}
	if l.rebuildPending(s); !s.state.Known() {
		return closeStateLost
	}
	return closeNone
}

// rebuildPending replaces the pending queue with one that contains the commands to resend and
// synthetic replies for the rest.
func (l *loop) rebuildPending(s *session) {
	l.recordUnanswered(s)
	m, rebuilt := s.backend.master, popOrNew(&l.buffers.pending)
	node, silent, intact := "", false, false
	if u := s.upstream; u != nil {
		node, silent, intact = u.view.Master, u.isNodeSilent(l.now), u.state < upstreamClosedByNode
	}
	result := s.pending.Recover(rebuilt, inflight.Loss{
		Evidence: inflight.Evidence{
			Table: m.server.Table(), Replica: m.role == config.RoleReplica, ReissueBlocking: l.proxy.reissueBlocking, ClientLeft: s.in.peerClosed,
			Node: node, Silent: silent,
			Exhausted: s.wait.retry.unanswered() > maxResendAttempts && !intact && !s.pending.HasRetries(), // a refusal shows that the commands break no connections
		},
		State: s.state, Waited: l.now.Sub(s.lastSend.at),
		NamesClient: func(cmd []byte) bool { return s.extras().lookup.referencedClient(resp.Args(nil, cmd)) != 0 },
	})
	s.backend.counters.add(statResent, result.Resent)
	if result.GaveUp {
		s.wait.retry.failures = 0
	}
	if result.StateLost {
		s.ensureState().MarkUnknown()
	}
	if s.in.partial == partialStreamed {
		s.in.partial = partialDiscarded
	}
	l.buffers.putPending(s.pending)
	s.pending = rebuilt
	if rebuilt.Empty() {
		l.releasePending(s)
	}
}

// If a node closes an exclusive upstream, either the node is failing or the close is aimed at this
// client: an administrator killed it, or it exceeded a limit or a timeout. The tracker probes the
// master to find out. If it is the same process, still a master, and no Sentinel has reconfigured it,
// the client is closed, as it would be on a direct connection.

const reasonClosedByNode = "connection closed by the server"

// promotionGracePeriod is how long after a promotion a closed connection may still be part of the
// failover. In a coordinated failover (Valkey 9), the leading Sentinel closes all connections of
// the new master when it notices the promotion, up to a second later. With release: confirmed, no
// client is connected before then.
const promotionGracePeriod = 3 * time.Second

// mayBeNewlyPromoted reports whether the master may be within promotionGracePeriod. A process does
// not know when its first master was promoted, so the period also follows the start of service.
func (backend *backend) mayBeNewlyPromoted(now instant) bool {
	return now.Sub(backend.lastMasterSince) < promotionGracePeriod
}

// onUpstreamClosed handles EOF or an error on an upstream.
func (l *loop) onUpstreamClosed(u *upstream, errno syscall.Errno) {
	if wait := u.applyKill(errno); wait {
		return
	}
	reason := reasonClosedByNode
	if errno != 0 {
		reason = errno.Error()
	} else if u.isExclusive() && u.session.pending != nil && u.tls == nil && !u.writeShutdown {
		// The node's FIN acknowledges everything that it received, so the rest never arrived.
		u.session.pending.MarkUnsent(sys.UnackedBytes(u.fd))
	}
	closedByNode := errno == 0 || errno == syscall.ECONNRESET || errno == syscall.EPIPE
	if s := u.session; !closedByNode || !u.isExclusive() || !u.usable() || u.closedBeforeResume || s.listener.tunnel || s.halfClosed() || u.writeShutdown || l.proxy.releaseOnPromotion && u.backend.mayBeNewlyPromoted(l.now) {
		l.onUpstreamLost(u, reason)
		return
	}
	u.setState(upstreamClosedByNode)
	u.closedAt = readClock()
	l.closeOrReconnect(u)
}

// maxCloseDelay is how long a partition can hide that a node has closed a connection. TCP gives the
// connection up before that.
const maxCloseDelay = 2 * tcpUserTimeout

// maxProbeAge is how old the latest probe of a reachable node can be.
const maxProbeAge = 2 * time.Second

// nodeUnchanged reports whether probes rule out a restart or a Sentinel as the cause of a close that
// arrives at the given time.
func (u *upstream) nodeUnchanged(at instant) bool {
	return u.backend.master.tracker.Unchanged(u.view.Master, max(u.openedAt, at.Add(-maxCloseDelay)).Time(), at.Time())
}

// closeOrReconnect handles a client whose upstream the node has closed: it either closes the client
// or moves it to a new upstream. It is called on every tick until the outcome is known.
func (l *loop) closeOrReconnect(u *upstream) {
	s, tracker := u.session, u.backend.master.tracker
	stats := tracker.LastServing()
	unverifiable := stats != nil && stats.LoginRefused
	verified := tracker.VerifiedSince(u.view, u.closedAt.Time())
	switch {
	case verified && u.nodeUnchanged(u.closedAt):
		l.closeSession(s, closeByServer) // as Redis does, even if the client has unread replies
	case !verified && tracker.View() == u.view && l.now.Sub(u.closedAt) < l.proxy.nodeTimeout && !unverifiable:
		tracker.Doubt(u.view, reasonClosedByNode)
		l.wake(s)
	default: // the master has changed, is not responding, or refuses the probes
		s.wait.retry.fail(l.now)
		if tracker.View() != u.view {
			s.wait.retry.until = 0 // no backoff is needed under a new View
		}
		l.onUpstreamLost(u, reasonClosedByNode)
	}
}
