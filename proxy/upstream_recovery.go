package proxy

import (
	"slices"
	"syscall"
	"time"

	"holdfast/config"
	"holdfast/proxy/command"
	"holdfast/resp"
)

// onUpstreamLost ends an upstream whose connection is lost, and settles the commands in flight.
func (l *replyHandler) onUpstreamLost(u *upstream, reason string) {
	expected := !u.usable()
	if u.setState(upstreamDead); !expected {
		u.backend.master.tracker.Doubt(u.view, reason)
		l.log.Debug().Str("master", u.backend.master.name).Str("node", u.view.Master).Bool("shared", u.shared != nil).Str("reason", reason).Str("why", reason).Msg("upstream lost")
	}
	u.backend.counters.add(statUpstreamsLost, 1)
	if u.shared != nil {
		l.upstreams.onSharedLost(u, expected)
		return
	}
	switch s := u.session; {
	case s.listener.tunnel && expected:
		l.closeAfterFlush(s, closeTunnelLost)
	case s.listener.tunnel, s.halfClosed(), u.writeShutdown && s.pending != nil && s.pending.currentFullySent():
		l.closeAfterFlush(s, closeNone)
	default:
		if !expected {
			l.hold.backOff(s)
		}
		l.leaveUpstream(s)
	}
}

// leaveUpstream detaches a session from its upstream. carry settles what it has sent and has no answer
// to; the rest waits for the next upstream.
func (l *replyHandler) leaveUpstream(s *session) {
	if s.sharedState() != nil && s.pending.awaitsSharedReply() {
		s.upstream.setState(upstreamDraining) // the next reply, or the rest of a command, would belong to nobody
	}
	l.recoverAndDetach(s)
}

// recoverAndDetach is leave for a caller that lets the upstream know which replies belong to nobody.
func (l *replyHandler) recoverAndDetach(s *session) {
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
		l.hold.requestUpstream(s)
	}
}

// detach removes a session from its upstream, if it has one, and closes an upstream of its own.
func (l *replyHandler) detach(s *session) {
	if s.phase == phaseClosed {
		return
	}
	if u := s.upstream; u != nil {
		if s.upstream = nil; u.shared != nil {
			l.upstreams.detachShared(s, u)
		} else {
			l.upstreams.closeUpstream(u)
		}
	}
	s.setPhase(phaseIdle)
}

// dropPending drops the unanswered commands of a session without an upstream.
func (l *replyHandler) dropPending(s *session) {
	if s.pending != nil {
		s.backend.countCut(s, s.pending.numClientCommands())
		l.releasePending(s)
	}
}

// maxResendAttempts is how many connections in a row may break over the same command before it is no
// longer sent again.
const maxResendAttempts = 3

// recoverSession decides what becomes of each command that was accepted and not answered, now that the
// session leaves its upstream: it is sent again, or an error of holdfast's own answers it when
// its turn comes. The returned reason is not closeNone if the client itself must be closed.
func (l *replyHandler) recoverSession(s *session) closeReason {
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

// rebuildPending rebuilds the queue from the commands to be sent again and from answers of holdfast's
// own.
func (l *replyHandler) rebuildPending(s *session) {
	old := s.pending
	states := old.txStates(s.state.InMulti())
	if s.wait.attempts <= maxResendAttempts {
		s.markReadOnlyTxRetryable(states)
	}
	watchLost := s.state.WatchLost()
	if slices.Contains(states, txExecuting) {
		s.wait.attempts = 0
		s.state.Unwatch() // EXEC ends a WATCH, whatever its result
	}
	rebuilt := l.buffers.getPending()
	at := old.headOff
	hasWrite := false // a write goes to the next upstream
	for i, e := range old.entries[old.head:] {
		cmd := old.log[at : at+int(e.size)]
		at += int(e.size)
		if e.kind == command.Wait && !hasWrite && states[i] == txOutside && isValidWait(cmd) {
			rebuilt.push(pendingEntry{kind: command.LocalReply, arg: uint16(zeroWaitReply(cmd))}, nil)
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
			s.state.MarkUnknown() // the client may go on as if its SELECT had been executed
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
	txOutside   txStatus = iota // not part of one
	txQueued                    // part of one whose EXEC was not sent: it has not run
	txExecuting                 // part of one whose EXEC was sent: it may have run, and more than read
)

// clearsWatch reports whether no key is watched any more after this command.
func clearsWatch(k command.Kind, state txStatus) bool {
	switch k {
	case command.Exec, command.NullExec, command.Discard, command.Reset:
		return true
	}
	return k == command.Unwatch && state == txOutside
}

// txStates returns the state of each pending command. open: a MULTI was in force before the
// first.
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

// markReadOnlyTxRetryable changes the state of transactions that may have run, but only read and are kept: they
// may run again.
func (s *session) markReadOnlyTxRetryable(states []txStatus) {
	start, readOnly := 0, s.state.AllQueued(s.backend.master.isRead)
	at := s.pending.headOff
	for i, e := range s.pending.entries[s.pending.head:] {
		cmd := s.pending.log[at : at+int(e.size)]
		at += int(e.size)
		switch {
		case states[i] == txExecuting && e.kind == command.Multi:
			continue
		case states[i] == txExecuting && e.kind != command.Exec:
			readOnly = readOnly && e.size > 0 && e.flags&flagLarge == 0 && s.backend.master.isRead(cmd)
			continue
		case states[i] == txExecuting && readOnly:
			for j := start; j <= i; j++ {
				states[j] = txQueued
			}
		}
		start, readOnly = i+1, true
	}
}

// recoverCommand settles one command. sent: it was written completely.
func (l *replyHandler) recoverCommand(s *session, rebuilt *pendingQueue, e pendingEntry, cmd []byte, sent bool, state txStatus) {
	arg, refused := e.arg, e.flags&flagRetry != 0
	if e.flags&flagLarge != 0 {
		cmd = nil // the log holds only its end
	}
	e.flags &^= flagRetry
	replyWith := func(reply syntheticReply) {
		if state == txQueued {
			// Redis aborts a transaction if it refuses one of its commands. The next node must
			// abort this one, too; holdfast's answer replaces what that node says.
			rebuilt.push(pendingEntry{kind: command.Poison, arg: uint16(reply)}, command.Abort)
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
		rebuilt.push(e, nil) // the command that it answers is never sent again
	case e.kind == command.Poison:
		e.arg = arg
		rebuilt.push(e, cmd)
	case e.kind == command.Internal:
	case e.kind == command.VerifyRole:
	case e.kind == command.Client && s.clientRefs.lookup.referencedClient(resp.Args(nil, cmd)) != 0:
		replyWith(replyUncertain) // the ids in it mean other clients to the next node
	case e.kind.AffectsLaterCommands() && (e.flags&flagLarge != 0 || state == txExecuting):
		s.ensureState().MarkUnknown() // the client may go on as if it had been executed
		replyWith(replyUncertain)
	case e.flags&flagLarge != 0 && (!sent || refused):
		replyWith(replyTooLarge)
	case e.flags&flagLarge != 0 || state == txExecuting:
		replyWith(replyUncertain)
	case refused:
		if reissued := s.backend.master.commandTable.Load().Reissue(cmd, l.now.Sub(s.lastSend.at)); reissued != nil {
			cmd = reissued // it was waiting when the node lost its role
		}
		resend(cmd)
	case !sent:
		resend(cmd)
	case len(cmd) == 0:
		replyWith(replyUncertain)
	case s.wait.attempts > maxResendAttempts:
		// This command may be what breaks the connections; those behind it are sent again.
		s.wait.attempts = 0
		if replyWith(replyUncertain); e.kind.AffectsLaterCommands() || e.kind == command.Multi || e.kind == command.Discard {
			s.ensureState().MarkUnknown() // they would mean something else without it
		}
	case state == txQueued || e.kind.Resendable(cmd), e.kind == command.Wait, e.kind == command.Exec: // outside of a transaction, as states go
		resend(cmd)
	default:
		reissued, route := s.backend.master.commandTable.Load().Reissue(cmd, l.now.Sub(s.lastSend.at)), s.backend.master.route(cmd)
		safeToResend := route.Reads || route.ReportsRole || route.Writes && s.backend.master.role == config.RoleReplica // a replica only refuses it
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

// If a node closes a client's own connection, either the node is failing, or it means this
// client: an administrator has killed it, or it has exceeded a limit or a timeout. The tracker
// probes the master. If that is the same process and still master, the client is closed, as on
// a direct connection.

const reasonClosedByNode = "connection closed by the server"

// promotionGracePeriod is how long after a promotion a closed connection may be part of the failover: in a
// coordinated one (Valkey 9) the leading Sentinel closes all connections of the new master when it notices
// the promotion, up to a second later. With release: confirmed no client is there before.
const promotionGracePeriod = 3 * time.Second

// onUpstreamClosed handles the end of a connection, by the node or with an error.
func (l *replyHandler) onUpstreamClosed(u *upstream, errno syscall.Errno) {
	reason := reasonClosedByNode
	if errno != 0 {
		reason = errno.Error()
	} else if u.shared == nil && u.session.pending != nil && u.tls == nil && !u.writeShutdown {
		// With its end the node acknowledges everything that it has received. The rest did not
		// arrive.
		u.session.pending.markUnsent(unackedBytes(u.fd))
	}
	byNode := errno == 0 || errno == syscall.ECONNRESET || errno == syscall.EPIPE
	if s := u.session; !byNode || u.shared != nil || !u.usable() || s.listener.tunnel || s.halfClosed() || u.writeShutdown || l.proxy.releaseOnPromotion && u.backend.masterChangedWithin(promotionGracePeriod, l.now) {
		l.onUpstreamLost(u, reason)
		return
	}
	u.setState(upstreamClosedByNode)
	u.closedAt = time.Now()
	l.closeOrReconnect(u)
}

// closeOrReconnect closes the client of a connection that its node has closed, or continues the client
// on another connection. It is called with each beat until the decision is clear.
func (l *replyHandler) closeOrReconnect(u *upstream) {
	s, tracker := u.session, u.backend.master.tracker
	switch {
	case tracker.Affirmed(u.view, u.closedAt):
		l.closeSession(s, closeByServer) // as Redis does, even if the client has unread replies
	case tracker.View() == u.view && l.now.Sub(u.closedAt) < l.proxy.nodeTimeout:
		tracker.Doubt(u.view, reasonClosedByNode)
		l.hold.scheduleScan()
	default: // the master has changed or does not answer
		if l.hold.backOff(s); tracker.View() != u.view {
			s.wait.notBefore = time.Time{} // under a new View there is nothing to wait for
		}
		l.onUpstreamLost(u, reasonClosedByNode)
	}
}
