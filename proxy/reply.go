package proxy

import (
	"bytes"
	"fmt"

	"holdfast/config"
	"holdfast/node"
	"holdfast/proxy/command"
	"holdfast/proxy/internal/inflight"
	"holdfast/resp"
)

// processReply handles one complete reply, or the end of a streamed one, and reports whether to
// deliver it to the client. It updates the pending queue and the connection state, but does not
// send or close anything, because earlier replies may still be unsent.
func (l *loop) processReply(u *upstream, frame []byte) bool {
	s := u.session
	mode, last := u.streamMode, frame
	u.streamMode = streamNone
	switch mode {
	case streamPush:
		return true
	case streamDiscard:
		switch p := s.pending; {
		case u.abandonedReplies > 0:
			u.abandonedReplies--
		case p == nil || p.Current() == nil:
		case p.HasRetries():
			p.SkipReply(nil, s.backend.master.server.Table(), s.state.InMulti())
		case p.Current().Inspect && u.state != upstreamDead:
			l.retryAfterRoleMismatch(u) // see inspectLargeReply
		default:
			u.applyDiscardedReply(p.Current())
		}
		return false
	case streamNone:
		if s.state.ExecInProgress() && (u.scanner.Type() != '>' || !command.IsMessageFrame(frame)) {
			return s.processExtraExecReply(frame)
		}
		if isPush, deliver := u.handlePush(frame); isPush {
			return deliver
		}
		if u.abandonedReplies > 0 {
			u.abandonedReplies--
			return false
		}
	case streamReply, streamSuppressed:
		frame = nil
	}
	p, typ := s.pending, u.scanner.Type()
	if u.hasUnknownState() {
		u.backend.writes.AddUnparsed()
		return true
	}
	if p == nil || !p.CurrentFullySent() {
		return l.handleEarlyReply(u, typ, frame)
	}
	if l.keys != nil {
		l.sampleReply(u, last, mode != streamNone)
	}
	e := p.Current()
	if s.auth.access == accessNeedsLogin && typ != '-' && e.Kind != command.Reset && e.Kind != command.Internal {
		s.setLoginRequired(false) // the password was removed, or the client has logged in
	}
	l.recordReply(s, frame)
	s.out.needsAck = mode == streamNone && s.replyNeedsAck(frame, false) // must be decided before an EXEC clears the transaction state
	if mode == streamNone {
		l.countWritesOfReply(u, frame, s.out.needsAck)
	}
	if e.MayHaveRun && s.out.replyEffect == command.ResultEmpty {
		s.out.replyEffect = command.ResultTaken // no error may say that it changed nothing
	}
	if s.listener.cfg.MaxUnreplicated > 0 && s.isReplicatedWrite(frame) {
		s.ackTracker().RecordWrite(l.now.Time())
	}
	if e.Kind == command.Plain && !e.HasArg() && !e.Inspect && !e.Observe && typ != '-' && !u.staleMaster && !p.HasRetries() && !s.state.Transient() {
		return s.completeCommand()
	}
	return l.processSpecialReply(u, e, typ, frame)
}

// handleEarlyReply handles a reply to a command that the node has received only in part or not at
// all. A node may reply to a partial command with an error and then close the connection, as Redis
// does on protocol errors. The client gets that error and is closed too. Any other early reply may
// belong to another client and is not delivered.
func (l *loop) handleEarlyReply(u *upstream, typ byte, frame []byte) (deliver bool) {
	s := u.session
	u.setState(upstreamDead)
	if typ != '-' || s.pending == nil || s.pending.Current() == nil {
		l.reportUnexpectedReply(u, frame, "closing the client connection")
		s.closure.reason = closeStrayReply
		return false
	}
	if s.in.partial == partialStreamed && s.pending.CurrentIsLast() {
		s.in.partial = partialDiscarded
	}
	s.countError(s.pending.Current().ID)
	return s.completeCommand()
}

// reportUnexpectedReply counts and logs a reply that no command is waiting for.
func (l *loop) reportUnexpectedReply(u *upstream, frame []byte, action string) {
	u.backend.master.unexpectedFrom.Store(&u.view.Master) // first, so that a snapshot with the count has it
	u.backend.counters.add(statUnexpectedReplies, 1)
	l.rateLimited("stray reply", l.log.Error()).Str("master", u.backend.master.name).Str("node", u.view.Master).Str("reply", describeReply(frame)).
		Msg("unexpected reply from the node; " + action)
}

// processSpecialReply is the part of processReply for replies that affect the connection state or
// reveal something about the node.
func (l *loop) processSpecialReply(u *upstream, e *inflight.Entry, typ byte, frame []byte) bool {
	s, p := u.session, u.session.pending
	if typ == '-' && bytes.HasPrefix(frame, []byte("-ERR Protocol error")) {
		u.tainted = true // Redis closes the connection after this error
	}
	if p.HasRetries() {
		p.SkipReply(frame, s.backend.master.server.Table(), s.state.InMulti())
		return false
	}
	if u.handleMissingReply(e, frame) {
		return false
	}
	if e.Kind == command.Internal {
		l.processInternalReply(u, e, typ, frame)
		return false
	}
	if typ == '-' && l.handleRefusal(u, frame) {
		return false
	}
	if typ == '-' && e.MayHaveRun && command.ClassifyRefusal(frame) != command.RefusalNone {
		e.Answer(inflight.ReplyUncertain) // the refusal says nothing about the earlier master
		return false
	}
	if s.state.InMulti() && string(frame) == "+QUEUED\r\n" {
		l.recordQueued(s, e)
		return s.completeCommand()
	}
	if typ == '-' {
		s.state.Refuse(e.Kind, frame)
		if e.Kind == command.Client {
			s.recordRefusedLibrary(p.CurrentCommand())
		}
		if bytes.HasPrefix(frame, []byte("-BUSY ")) || bytes.HasPrefix(frame, []byte("-NOSCRIPT ")) {
			u.replaceIfServerInfoMissing()
		}
	} else if s.needsInspection(e) && u.replyContradictsRole(e, frame) {
		l.retryAfterRoleMismatch(u)
		return false
	}
	rewritten, stale := l.rewriteReply(u, e, frame), u.isStaleWriteReply(s, frame)
	switch e.Kind {
	case command.ClientReply:
		if typ != '-' {
			return u.applyReplyMode(replyMode(e.ReplyMode()))
		}
	case command.NullExec:
		u.applyNullExec(e, typ)
		return false
	case command.AbortMarker:
		e.Answer(e.Reply())
		return false
	case command.VerifyRole:
		u.applyRoleCheck(typ, frame)
		return false
	case command.Subscribe, command.Unsubscribe: // handlePush handles confirmations, so this reply is an error
	case command.Exec:
		if u.applyExec(typ, frame); s.state.ExecInProgress() {
			return u.beginExtraExecReplies(e)
		}
	case command.Auth, command.Hello, command.Reset:
		u.applyLoginReply(e.Kind, typ, frame)
	default:
		if typ != '-' {
			u.applySuccess(e)
			l.refreshServerInfo(s)
		} else {
			s.observeScriptError(e, frame)
		}
	}
	if e.Kind != command.Client {
		s.state.ConsumeCaching()
	}
	if stale || e.Has(inflight.WaitBarrier) && typ != '-' {
		p.Current().AnswerStale(p.CurrentCommand())
		return false
	}
	if typ == '-' {
		s.countError(e.ID)
	}
	if !s.completeCommand() {
		return false
	}
	u.replacement = rewritten
	return rewritten == nil
}

// applySuccess records the effects of a command that succeeded.
func (u *upstream) applySuccess(e *inflight.Entry) {
	s := u.session
	if e.Kind.Stateful() {
		u.applyStateChange(e.Kind)
	}
	if e.HasArg() {
		s.pinPermanently(e.Pin())
	}
	if e.Kind == command.Script {
		s.observeScript(nil)
	} else if e.Observe {
		s.backend.master.observeSuccess(s.pending.CurrentCommand())
	}
}

// processInternalReply handles the reply to an internal command.
func (l *loop) processInternalReply(u *upstream, e *inflight.Entry, typ byte, frame []byte) {
	s, flags := u.session, e.Flags
	if e.Required() && typ == '-' {
		s.closure.reason = closeLoginRefused
		u.setState(upstreamDead)
	}
	if typ == '-' && bytes.HasPrefix(frame, []byte("-BUSY ")) {
		u.wrongLabel, u.tainted = true, true
	}
	if frame != nil && s.isLastEntryReply(e) { // see chooseStreamMode for a large reply
		l.recordLastEntry(s, frame)
	}
	if flags&inflight.OrderCheck != 0 {
		u.shared.finishOrderCheck(s)
	}
	if s.pending.Pop(); flags&inflight.WaitBarrier != 0 && typ == '-' {
		l.onWaitBarrierRefused(s, frame)
	}
	s.applyLastEntries()
}

// applyExec applies the effects of a transaction to the connection state. After an error other than
// EXECABORT, such as a wrong number of arguments, the transaction is still open.
func (u *upstream) applyExec(typ byte, frame []byte) {
	s := u.session
	_, stateful := s.state.Queued()
	u.tainted = u.tainted || stateful
	aborted := bytes.HasPrefix(frame, []byte("-EXECABORT"))
	if s.state == nil || !aborted && (typ == '-' || !s.state.InMulti()) {
		return
	}
	if reason := s.state.PinAfterExec(); !aborted && reason != command.PinNone {
		s.pinPermanently(reason)
	}
	s.state.Execute(frame, s.backend.master.server.Scripts.Observe)
}

// beginExtraExecReplies handles an EXEC reply that will be followed by more elements than its
// header announced (see command.State.ExecInProgress), and reports whether to deliver it.
func (u *upstream) beginExtraExecReplies(e *inflight.Entry) (deliver bool) {
	s := u.session
	if u.staleMaster {
		e.SetReply(inflight.ReplyStaleMaster)
	}
	deliver = !e.HasArg() && s.out.replyMode == replyModeOn
	s.out.needsAck = deliver && s.out.needsAck
	return deliver
}

// processExtraExecReply handles an element of an EXEC reply beyond those that its header announced;
// see command.State.ExecInProgress. The client gets either the whole reply or none of it.
func (s *session) processExtraExecReply(frame []byte) (deliver bool) {
	e := s.pending.Current()
	deliver = !e.HasArg() && s.out.replyMode == replyModeOn
	s.state.ApplyResult(frame, s.backend.master.server.Scripts.Observe)
	switch {
	case s.state.ExecInProgress():
	case e.HasArg():
		e.AnswerStale(nil)
	default:
		s.completeCommand()
	}
	return deliver
}

// isStaleWriteReply reports whether the next reply for s, which starts with frame, acknowledges a
// write that the next master may never see. The result of a read or query is valid whichever node
// is master, and so is an error, unless a script wrote something before it failed. At the end of a
// streamed reply, frame is nil and the result is false: the client must get the rest, and the write
// was executed before the reply began.
func (u *upstream) isStaleWriteReply(s *session, frame []byte) bool {
	if !u.staleMaster || len(frame) == 0 || s.pending == nil || s.pending.Current() == nil {
		return false
	}
	m, e, cmd := u.backend.master, s.pending.Current(), s.pending.CurrentCommand()
	switch {
	case e.Kind == command.Exec:
		return frame[0] != '-' && !resp.IsNull(frame) && !s.state.AllQueued(m.isRepeatable)
	case frame[0] == '-' && !e.AllowsCustomErrors(cmd, m.server.Table()):
		return false
	case resp.IsNull(frame) && m.route(cmd).Blocks:
		return false // a blocking command that timed out has not consumed anything
	}
	return !e.ChangesNothing(cmd, m.server.Table())
}

// applyDiscardedReply handles the end of a large reply that was discarded, usually because of
// isStaleWriteReply. The node has still executed the command.
func (u *upstream) applyDiscardedReply(e *inflight.Entry) {
	if e.Kind == command.Exec {
		u.applyExec(u.scanner.Type(), nil)
	} else {
		u.applySuccess(e)
	}
	e.AnswerStale(u.session.pending.CurrentCommand())
}

// applyStateChange applies a successful command to the connection state.
func (u *upstream) applyStateChange(k command.Kind) {
	s, state := u.session, u.session.ensureState()
	switch k {
	case command.Multi:
		state.Begin()
	case command.Discard:
		state.End()
	default:
		cmd := s.pending.CurrentCommand()
		if len(cmd) > 0 {
			state.Accept(k, cmd)
		} else {
			state.AcceptOversized(k)
		}
		if k == command.Client && !s.hasPlainState() {
			s.setPin(command.PinClient)
		}
		u.tainted = u.tainted || state.Tracks() || state.IsOptIn(cmd)
	}
}

// applyLoginReply handles the reply to AUTH, HELLO or RESET. Nothing else is pending.
func (u *upstream) applyLoginReply(k command.Kind, typ byte, frame []byte) {
	s := u.session
	if typ == '-' {
		// Redis 7.0 may have logged the client in before finding an error in later arguments.
		u.tainted = true
		if u.helloPending {
			u.setState(upstreamDraining)
		}
		return
	}
	u.helloPending = false
	if k == command.Reset {
		u.tainted = u.tainted || s.pin.permanent
		s.pin.permanent, s.pin.unknownState = false, false
		s.state = s.state.Reset()
		s.out.enableReplies()
		s.setAuthenticated(s.listener.cfg.Password == "")
		// Redis has dropped holdfast's login, so it is unknown again whether the node accepts this
		// client without one.
		s.auth.access = accessUnknown
		u.setState(upstreamDraining)
		return
	}
	s.ensureState().Accept(k, s.pending.CurrentCommand())
	s.lendLogin()
	switch {
	case u.roleVerified && u.id != 0:
	case !u.roleVerified && u.backend.master.role == config.RoleReplica:
		u.setState(upstreamDraining) // only a handshake with this login can check that the replica has its data
	case k == command.Auth:
		s.auth.needsRoleCheck = true
	default:
		u.roleVerified = true
		if role := node.Reply(frame).Role(); !u.backend.master.acceptsRole(role) {
			u.rejectRole("reports role:" + role)
		}
	}
	u.replaceIfServerInfoMissing()
}

// applyRoleCheck handles the reply to the HELLO that holdfast sends after the client's AUTH.
func (u *upstream) applyRoleCheck(typ byte, frame []byte) {
	u.roleVerified = true
	u.session.pending.Pop()
	if typ != '-' {
		u.id, _ = command.ReplaceMapInt(frame, "id", 0)
		if role := node.Reply(frame).Role(); !u.backend.master.acceptsRole(role) {
			u.rejectRole("reports role:" + role)
		}
	}
	u.replaceIfServerInfoMissing()
}

// rejectRole abandons an upstream whose node has the wrong role, and notifies the tracker.
func (u *upstream) rejectRole(reason string) {
	u.setState(upstreamRejected)
	u.session.backend.master.tracker.Doubt(u.view, reason)
	u.session.backend.counters.add(statRoleDenied, 1)
}

// applyNullExec handles the reply to a DISCARD that was sent in place of an EXEC.
func (u *upstream) applyNullExec(e *inflight.Entry, typ byte) {
	s := u.session
	switch {
	case typ == '-':
		e.Answer(inflight.ReplyExecWithoutMulti) // the WATCH remains lost
		return
	case s.state.Aborts():
		e.Answer(inflight.ReplyExecAbort)
	default:
		e.Answer(inflight.ReplyNullExec)
	}
	s.state.End()
}

// completeCommand removes the first entry, which the server has answered, and reports whether to
// deliver the reply to the client.
func (s *session) completeCommand() (deliver bool) {
	s.pending.Pop()
	s.wait.retry.failures = 0
	s.backend.countAnswered(s, 1)
	return s.consumeReplyMode()
}

// handlePush handles replies that do not belong to a command: pushes, messages to a RESP2
// subscriber, and MONITOR output. It also handles subscription confirmations, of which one command
// can produce many. isPush reports whether frame is one of these, and deliver whether the client
// gets it.
func (u *upstream) handlePush(frame []byte) (isPush, deliver bool) {
	s := u.session
	switch typ := u.scanner.Type(); {
	case typ == '>':
	case typ == '*' && s.expectsMessages():
	case typ == '+' && s.state.Monitors():
		isMonitorLine := len(frame) > 1 && '0' <= frame[1] && frame[1] <= '9'
		return isMonitorLine, isMonitorLine && s.out.replyMode == replyModeOn
	default:
		return false, false
	}
	kind, channel := resp.FirstTwo(frame)
	u.backend.recordMessage()
	switch {
	case bytes.HasSuffix(kind, []byte("subscribe")):
		return true, u.confirmSubscription(kind, channel)
	case u.scanner.Type() == '>' && string(kind) == "tracking-redir-broken" && s.extras().redirectID != 0:
		u.replacement = fmt.Appendf(nil, ">2\r\n$21\r\ntracking-redir-broken\r\n:%d\r\n", s.extras().redirectID)
		return true, false
	case u.scanner.Type() == '>':
		return true, true
	}
	isMessage := command.IsMessage(kind)
	return isMessage, isMessage
}

// confirmSubscription records a subscription confirmation. The last one completes the command.
// Confirmations for a command that follows a refused one are not delivered, because that command
// will be resent.
func (u *upstream) confirmSubscription(kind, channel []byte) (deliver bool) {
	s := u.session
	state := s.ensureState()
	var e *inflight.Entry
	if s.pending != nil {
		if e = s.pending.Current(); e != nil && !e.Kind.Subscription() {
			e = nil
		}
	}
	last := e != nil && s.pending.Confirm(state.Confirmations)
	afterRefusal := e != nil && s.pending.HasRetries()
	if !afterRefusal {
		state.Confirm(kind, channel)
	}
	switch {
	case !last:
	case afterRefusal:
		s.pending.MarkForRetry()
	default:
		s.completeCommand()
	}
	return !afterRefusal
}

// expectsMessages reports whether an array may be a message to a RESP2 subscriber.
func (s *session) expectsMessages() bool {
	if s.state.RESP3() {
		return false
	}
	if s.state.Subscribed() {
		return true
	}
	if s.pending == nil || s.pending.Current() == nil {
		return !s.state.Known() // a transaction too large to be retained may have subscribed
	}
	return s.pending.Current().Kind.Subscription()
}

func firstLine(frame []byte) string {
	line, _, _ := bytes.Cut(frame, []byte("\r\n"))
	return string(line)
}

// replaceIfServerInfoMissing is called after a client's login, and after BUSY or NOSCRIPT. No
// handshake so far may have been able to load the server info, because all clients log in
// themselves or the node was busy. The client then moves to a new upstream, whose handshake has its
// login and tries again.
func (u *upstream) replaceIfServerInfoMissing() {
	if s := u.session; !s.auth.needsRoleCheck && s.state.Plain() && !s.pin.unknownState && u.backend.master.server.CanLoad(u.view, sessionKey(s).user) {
		u.setState(upstreamDraining)
	}
}
