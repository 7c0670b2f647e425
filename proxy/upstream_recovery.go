package proxy

import (
	"slices"
	"syscall"
	"time"

	"holdfast/config"
	"holdfast/proxy/command"
	"holdfast/proxy/internal/sys"
	"holdfast/resp"
)

// onUpstreamLost handles the loss of an upstream and recovers the commands in flight.
func (l *loop) onUpstreamLost(u *upstream, reason string) {
	expected := !u.usable() // it was already being abandoned, so its loss says nothing about the node
	if u.setState(upstreamDead); !expected {
		u.backend.master.tracker.Doubt(u.view, reason)
		l.log.Debug().Str("master", u.backend.master.name).Str("node", u.view.Master).Bool("shared", u.shared != nil).Str("reason", reason).Str("why", reason).Msg("connection to the node lost")
	}
	u.backend.counters.add(statUpstreamsLost, 1)
	if u.shared != nil {
		l.onSharedLost(u, expected)
		return
	}
	switch s := u.session; {
	case s.listener.tunnel && expected:
		l.closeAfterFlush(s, closeTunnelLost)
	case s.listener.tunnel, s.halfClosed(), u.writeShutdown && s.pending != nil && s.pending.currentFullySent():
		l.closeAfterFlush(s, closeNone)
	default:
		if !expected {
			l.backOff(s)
		}
		l.leaveUpstream(s)
	}
}

// leaveUpstream detaches a session from its upstream. recoverSession handles the commands that were
// sent but not answered; the rest wait for the next upstream.
func (l *loop) leaveUpstream(s *session) {
	if s.sharedState() != nil && s.pending.awaitsSharedReply() {
		s.upstream.setState(upstreamDraining) // the next reply, or the rest of a partial command, would have no owner
	}
	l.recoverAndDetach(s)
}

// recoverAndDetach is like leaveUpstream, but the caller must arrange for the session's outstanding
// replies to be discarded.
func (l *loop) recoverAndDetach(s *session) {
	if reason := l.recoverSession(s); reason != closeNone {
		l.closeSession(s, reason)
		return
	}
	l.detach(s)
	if s.pending == nil {
		s.tryUnpin()
	} else if s.usesSharedPool() && s.pin.remaining > 0 {
		s.setPin(s.pin.remainingReason)
	}
	if !l.sendSyntheticReplies(s) || s.closure.closing {
		return
	}
	if s.in.eof && s.pending == nil {
		l.closeAfterFlush(s, closeNone)
		return
	}
	if s.pending != nil || s.in.mayHaveMore || len(s.in.buf) > 0 || s.state.ReceivesPushes() {
		l.requestUpstream(s)
	}
}

// detach removes a session from its upstream, if it has one. An exclusive upstream is closed.
func (l *loop) detach(s *session) {
	if s.phase == phaseClosed {
		return
	}
	if u := s.upstream; u != nil {
		if s.upstream = nil; u.shared != nil {
			l.detachShared(s, u)
		} else {
			l.closeUpstream(u)
		}
	}
	s.setPhase(phaseIdle)
}

// dropPending drops the unanswered commands of a session without an upstream.
func (l *loop) dropPending(s *session) {
	if s.pending != nil {
		s.backend.countCut(s, s.pending.numClientCommands())
		l.releasePending(s)
	}
}

// maxResendAttempts is how many consecutive connections may fail on the same command before it is
// no longer resent.
const maxResendAttempts = 3

// resendsExhausted reports whether the session's commands may be what breaks its connections. That
// is not so if the node has refused one of them.
func (s *session) resendsExhausted() bool {
	return s.wait.attempts > maxResendAttempts && !s.pending.hasRetries()
}

// recoverSession decides the fate of each pending command of a session that is leaving its
// upstream: it is either resent or answered, in order, with a synthetic error. A result other than
// closeNone means that the client must be closed.
func (l *loop) recoverSession(s *session) closeReason {
	switch {
	case !s.state.Known() || s.pin.unknownState:
		return closeStateLost
	case s.midReply():
		return closePartialReply
	}
	s.state.MarkDisconnected()
	old := s.pending
	if old == nil || old.empty() {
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
	old := s.pending
	states := old.txStates(s.state.InMulti())
	if !s.resendsExhausted() {
		s.markReadOnlyTxRetryable(states)
	}
	watchLost := s.state.WatchLost()
	if slices.Contains(states, txExecuting) {
		s.wait.attempts = 0
		s.state.Unwatch() // EXEC clears a WATCH, whatever its result
	}
	rebuilt := l.buffers.getPending()
	at := old.headOff
	hasWrite := false // a write has been queued for the next upstream
	for i, e := range old.entries[old.head:] {
		cmd := old.log[at : at+int(e.size)]
		at += int(e.size)
		if e.kind == command.Wait && !hasWrite && states[i] == txOutside && isValidWait(cmd) {
			rebuilt.push(pendingEntry{kind: command.LocalReply, arg: uint16(zeroWaitReply(cmd))}, nil)
			continue
		}
		if e.kind == command.Watch && states[i] == txOutside && endsInUncertainExec(old.entries[old.head+i:], states[i:]) {
			// That EXEC is not resent, so the keys would stay watched for the next transaction.
			rebuilt.push(pendingEntry{kind: command.LocalReply, arg: uint16(replyUncertain)}, nil)
			continue
		}
		if watchLost && e.kind == command.Exec && states[i] != txExecuting && len(resp.Args(nil, cmd)) == 1 {
			e.kind, cmd = command.NullExec, cmdDiscard
		}
		watchLost = watchLost && !clearsWatch(e.kind, states[i])
		l.recoverCommand(s, rebuilt, e, cmd, at <= old.sentOff && e.flags&flagIncomplete == 0, states[i])
		hasWrite = hasWrite || !rebuilt.empty() && rebuilt.last().kind != command.LocalReply && s.backend.master.route(cmd).Writes
	}
	if s.state.InMulti() && states[0] == txExecuting {
		if _, stateful := s.state.Queued(); stateful {
			s.state.MarkUnknown() // the client may continue as if, say, its SELECT had been executed
		}
		s.state.End()
	}
	if s.in.partial == partialStreamed {
		s.in.partial = partialDiscarded
	}
	l.buffers.putPending(old)
	if s.pending = rebuilt; rebuilt.empty() {
		l.releasePending(s)
	}
}

// txStatus is how a pending command relates to a transaction.
type txStatus uint8

const (
	txOutside   txStatus = iota // not part of a transaction
	txQueued                    // part of a transaction whose EXEC was not sent, so it has not run
	txExecuting                 // part of a transaction whose EXEC was sent, so it may have run and written
)

// clearsWatch reports whether a command unwatches all keys.
func clearsWatch(k command.Kind, tx txStatus) bool {
	switch k {
	case command.Exec, command.NullExec, command.Discard, command.Reset:
		return true
	}
	return k == command.Unwatch && tx == txOutside
}

// endsInUncertainExec reports whether the first of the entries that unwatches all keys is an EXEC
// that may have run.
func endsInUncertainExec(entries []pendingEntry, states []txStatus) bool {
	for i, e := range entries {
		if clearsWatch(e.kind, states[i]) {
			return states[i] == txExecuting
		}
	}
	return false
}

// txStates returns the txStatus of each pending command. inMulti is whether a transaction was open
// before the first.
func (p *pendingQueue) txStates(inMulti bool) []txStatus {
	states := make([]txStatus, p.len())
	start, end := 0, p.headOff
	for i, e := range p.entries[p.head:] {
		end += int(e.size)
		if e.kind == command.Multi && !inMulti {
			inMulti, start = true, i
		}
		if !inMulti {
			continue
		}
		states[i] = txQueued
		switch e.kind {
		case command.Exec:
			if end <= p.sentOff && e.flags&flagRetry == 0 {
				for j := start; j <= i; j++ {
					states[j] = txExecuting
				}
			}
			inMulti = false
		case command.Discard, command.NullExec, command.Reset:
			inMulti = false
		}
	}
	return states
}

// markReadOnlyTxRetryable changes txExecuting to txQueued for transactions that change nothing and
// are fully retained, because they are safe to run again.
func (s *session) markReadOnlyTxRetryable(states []txStatus) {
	start, readOnly := 0, s.state.AllQueued(s.backend.master.isRepeatable)
	at := s.pending.headOff
	for i, e := range s.pending.entries[s.pending.head:] {
		cmd := s.pending.log[at : at+int(e.size)]
		at += int(e.size)
		switch {
		case states[i] == txExecuting && e.kind == command.Multi:
			continue
		case states[i] == txExecuting && e.kind != command.Exec:
			readOnly = readOnly && e.size > 0 && e.flags&flagLarge == 0 && s.backend.master.isRepeatable(cmd)
			continue
		case states[i] == txExecuting && readOnly:
			for j := start; j <= i; j++ {
				states[j] = txQueued
			}
		}
		start, readOnly = i+1, true
	}
}

// recoverCommand appends a command to be resent, or a synthetic reply for it, to rebuilt. sent is
// whether the command was written completely.
func (l *loop) recoverCommand(s *session, rebuilt *pendingQueue, e pendingEntry, cmd []byte, sent bool, tx txStatus) {
	arg, refused := e.arg, e.flags&flagRetry != 0
	if e.flags&flagLarge != 0 {
		cmd = nil // the log contains only its end
	}
	e.flags &^= flagRetry
	replyWith := func(reply syntheticReply) {
		if tx == txQueued {
			// Redis aborts a transaction if it refuses one of its commands, so the next node must
			// be made to abort this one. The synthetic reply replaces that node's error.
			rebuilt.push(pendingEntry{kind: command.AbortMarker, arg: uint16(reply)}, command.Abort)
			return
		}
		rebuilt.push(pendingEntry{kind: command.LocalReply, arg: uint16(reply)}, nil)
	}
	resend := func(cmd []byte) {
		s.backend.counters.add(statResent, 1)
		rebuilt.push(e, cmd)
	}
	switch {
	case e.kind == command.LocalReply:
		e.arg = arg
		rebuilt.push(e, nil) // the command that it replies to is never resent
	case e.kind == command.AbortMarker:
		e.arg = arg
		rebuilt.push(e, cmd)
	case e.kind == command.Internal:
	case e.kind == command.VerifyRole:
	case e.kind == command.Client && s.clientRefs.lookup.referencedClient(resp.Args(nil, cmd)) != 0:
		replyWith(replyUncertain) // its client ids would refer to different clients on the next node
	case e.kind.AffectsLaterCommands() && (e.flags&flagLarge != 0 || tx == txExecuting):
		s.ensureState().MarkUnknown() // the client may continue as if it had been executed
		replyWith(replyUncertain)
	case e.flags&flagLarge != 0 && (!sent || refused):
		replyWith(replyTooLarge)
	case e.flags&flagLarge != 0 || tx == txExecuting:
		replyWith(replyUncertain)
	case refused:
		if reissued := s.backend.master.commandTable.Load().Reissue(cmd, l.now.Sub(s.lastSend.at)); reissued != nil {
			cmd = reissued // it was blocked when the node lost its role
		}
		resend(cmd)
	case !sent:
		resend(cmd)
	case len(cmd) == 0:
		replyWith(replyUncertain)
	case s.resendsExhausted():
		// This command may be what breaks the connections. Later commands are still resent.
		s.wait.attempts = 0
		if replyWith(replyUncertain); e.kind.AffectsLaterCommands() || e.kind == command.Multi || e.kind == command.Discard {
			s.ensureState().MarkUnknown() // later commands would have a different meaning without it
		}
	case tx == txQueued || e.kind.Resendable(cmd), e.kind == command.Wait, e.kind == command.Exec: // not txExecuting, so this EXEC is safe to resend
		resend(cmd)
	default:
		table := s.backend.master.commandTable.Load()
		reissued := table.Reissue(cmd, l.now.Sub(s.lastSend.at))
		safeToResend := table.Repeatable(cmd) || s.backend.master.role == config.RoleReplica && table.RefusedByReplica(cmd)
		switch {
		case reissued != nil && !s.in.peerClosed && (safeToResend || l.proxy.reissueBlocking):
			resend(reissued)
		case safeToResend:
			resend(cmd)
		default:
			replyWith(replyUncertain)
		}
	}
}

// If a node closes an exclusive upstream, either the node is failing or the close is aimed at this
// client: an administrator killed it, or it exceeded a limit or a timeout. The tracker probes the
// master to find out. If it is the same process and still a master, the client is closed, as it
// would be on a direct connection.

const reasonClosedByNode = "connection closed by the server"

// promotionGracePeriod is how long after a promotion a closed connection may still be part of the
// failover. In a coordinated failover (Valkey 9), the leading Sentinel closes all connections of
// the new master when it notices the promotion, up to a second later. With release: confirmed, no
// client is connected before then.
const promotionGracePeriod = 3 * time.Second

// onUpstreamClosed handles EOF or an error on an upstream.
func (l *loop) onUpstreamClosed(u *upstream, errno syscall.Errno) {
	reason := reasonClosedByNode
	if errno != 0 {
		reason = errno.Error()
	} else if u.shared == nil && u.session.pending != nil && u.tls == nil && !u.writeShutdown {
		// The node's FIN acknowledges everything that it received, so the rest never arrived.
		u.session.pending.markUnsent(sys.UnackedBytes(u.fd))
	}
	closedByNode := errno == 0 || errno == syscall.ECONNRESET || errno == syscall.EPIPE
	if s := u.session; !closedByNode || u.shared != nil || !u.usable() || u.closedBeforeResume || s.listener.tunnel || s.halfClosed() || u.writeShutdown || l.proxy.releaseOnPromotion && u.backend.masterChangedWithin(promotionGracePeriod, l.now) {
		l.onUpstreamLost(u, reason)
		return
	}
	u.setState(upstreamClosedByNode)
	u.closedAt = time.Now()
	l.closeOrReconnect(u)
}

// closeOrReconnect handles a client whose upstream the node has closed: it either closes the client
// or moves it to a new upstream. It is called on every tick until the outcome is known.
func (l *loop) closeOrReconnect(u *upstream) {
	s, tracker := u.session, u.backend.master.tracker
	switch {
	case tracker.VerifiedSince(u.view, u.closedAt):
		l.closeSession(s, closeByServer) // as Redis does, even if the client has unread replies
	case tracker.View() == u.view && l.now.Sub(u.closedAt) < l.proxy.nodeTimeout:
		tracker.Doubt(u.view, reasonClosedByNode)
		l.startWaitingIfSuspended(s)
		l.scheduleScan()
	default: // the master has changed or is not responding
		if l.backOff(s); tracker.View() != u.view {
			s.wait.notBefore = time.Time{} // no backoff is needed under a new View
		}
		l.onUpstreamLost(u, reasonClosedByNode)
	}
}
