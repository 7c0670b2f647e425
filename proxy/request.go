package proxy

import (
	"errors"

	"holdfast/config"
	"holdfast/proxy/command"
	"holdfast/proxy/internal/inflight"
	"holdfast/resp"
)

// processInput handles data from a client. buf[:at] has already been scanned. Whatever cannot be
// accepted yet is buffered.
func (l *loop) processInput(s *session, buf []byte, at int) {
	s.wait.needs = 0
	if s.listener.readsReplicas && !s.beginsWithOutageHandshake(buf) && (!s.listener.confirmsReads || l.admit(s, needsAck) == admitNow) && l.routeToReplica(s, buf) {
		return
	}
	accepted := s.stats.commands
	s.retryDeferredWrite()
	if rest := l.acceptCommands(s, buf, at); len(rest) > 0 && s.phase != phaseClosed {
		s.in.buf = l.buffers.appendTo(s.in.buf, rest)
	}
	if s.stats.commands != accepted && s.isWriteReleased() {
		s.in.deferredIn = 0
	}
	if s.in.scanned == 0 && s.in.partial == partialBuffered {
		l.releaseScanner(s)
	}
	l.forward(s)
}

// acceptCommands accepts the commands in buf, and returns those that must wait. It may stop
// before any command that it has not begun to scan; advance offers the rest again.
func (l *loop) acceptCommands(s *session, buf []byte, at int) (rest []byte) {
	for {
		isHeld := s.numberHeldInput(len(buf)) // held commands are accepted one by one, each with its own deadline
		if !isHeld {
			if n := l.acceptFastPath(s, buf); n > 0 {
				buf, at = buf[n:], 0
				l.releaseScanner(s) // it may have seen the start of the first command
			}
		}
		if len(buf) == 0 {
			return nil
		}
		if at == 0 && s.in.partial == partialBuffered && s.pending != nil && s.pending.Len() >= l.inFlightLimit(s) {
			if !s.upstream.isShared() || !l.onDeepPipeline(s) {
				return buf
			}
			continue
		}
		if size, r := l.findTransaction(s, buf); size > 0 && !isHeld {
			if l.releaseScanner(s); !l.acceptTransaction(s, buf[:size], &r) {
				return buf
			}
			buf, at = buf[size:], 0
			continue
		}
		if s.in.scanner == nil {
			s.in.scanner = popOrNew(&l.buffers.scanners)
		}
		s.in.scanner.MaxBulk = s.backend.master.maxArgSize()
		s.in.scanner.Unauthenticated(s.isUnauthenticated())
		n, done, err := s.in.scanner.Scan(buf[at:])
		at += n
		switch {
		case err != nil:
			l.onProtocolError(s, err)
			return nil
		case !done:
			l.handlePartial(s, buf)
			return nil
		case !l.handleRequest(s, buf[:at]):
			return buf
		case s.pending.BlocksPipeline():
			s.in.stalled = true
			return buf[at:]
		}
		buf, at = buf[at:], 0
	}
}

// takesOrdinaryCommands reports whether the session's next input begins a command, and no state of the
// session calls for a look at each one.
func (l *loop) takesOrdinaryCommands(s *session) bool {
	return !s.isUnauthenticated() && !s.in.stalled && s.in.partial == partialBuffered && !s.in.abort.active() && !l.failsFast(s) &&
		(s.pin.remaining == 0 || !s.listener.shared) && (len(s.backend.pinWritesUsers) == 0 || !s.backend.pinWritesUsers[sessionKey(s).user])
}

// acceptFastPath accepts the plain commands at the start of buf, and returns their size. These are
// the vast majority. It is a shortcut for handleCommand that never changes the session's upstream.
func (l *loop) acceptFastPath(s *session, buf []byte) (size int) {
	u, table := s.upstream, s.backend.master.server.Table()
	if s.phase != phaseAttached || !u.usable() || table == nil || !l.takesOrdinaryCommands(s) ||
		s.pending == nil && (!u.isShared() || s.backend.writesPaused || s.membership.lane != laneDefault || s.membership.expectDeep > 0 || u.shouldAvoid(l.now)) {
		return 0
	}
	count, limit, defersWrites := 0, l.inFlightLimit(s), l.defersWrites(s)
	for n, name := resp.WholeRequest(buf); n > 0 && (s.pending == nil || s.pending.Len() < limit); {
		r := table.FastPathRoute(name)
		if r == nil || defersWrites && mayWrite(r) || (r.Worded || s.listener.guardsWrites) && l.admit(s, s.listener.needsOf(r)) != admitNow {
			break
		}
		p, run, stores := l.ensurePending(s), 0, mayStore(r) // run counts commands with the same name
		for first := name; string(name) == string(first) && p.Len() < limit; n, name = resp.WholeRequest(buf[size:]) {
			p.PushPlain(n, r.ID, stores)
			size, run = size+n, run+1
		}
		s.backend.commands.of(r.ID).calls += uint64(run)
		s.recordRouted(r, run)
		count += run
	}
	if count > 0 {
		s.pending.AppendBytes(buf[:size])
		s.addAccepted(count)
	}
	return size
}

// recordRouted records n commands that were queued for the session's upstream.
func (s *session) recordRouted(r *command.Route, n int) {
	if r.Writes && s.lastSend.writeUpstream != s.upstream {
		s.lastSend.recordWrite(s.upstream)
	}
	s.traffic().countCommands(r, uint64(n))
}

// forward flushes the accepted commands.
func (l *loop) forward(s *session) {
	if s.pending != nil {
		if s.readPos != nil {
			if s.readPos.numMoved > 0 { // the call allocates
				s.pending.MarkUnansweredBy(s.readPos.movedFrom, s.readPos.numMoved)
			}
			s.readPos.skipReplicas, s.readPos.numMoved = false, 0
		}
		l.startStopwatch(s)
		s.chooseTimedCommand()
		if s.pending.Len() > maxSharedInFlight {
			s.membership.expectDeep = deepPipelineMemory
			l.updateDeepBytes(s)
		}
	}
	l.flush(s)
}

// handleRequest handles one complete request. It returns false if the request must wait or the session
// is closed.
func (l *loop) handleRequest(s *session, frame []byte) bool {
	mode := s.in.partial
	s.in.partial = partialBuffered
	switch {
	case mode == partialStreamed:
		s.pending.ExtendLast(frame, true)
		s.extendScriptCopy(uint32(s.stats.commands), frame)
		if l.keys != nil {
			l.keys.ExtendRequest(s.id, frame, true)
		}
		return true
	case mode == partialDiscarded:
		return true
	case s.in.scanner.Empty():
		return l.handleEmptyRequest(s)
	}
	return l.handleCommand(s, frame)
}

// handlePartial buffers an incomplete request, or starts streaming it if it is large.
func (l *loop) handlePartial(s *session, partial []byte) {
	switch {
	case len(partial) == 0 || s.in.partial == partialDiscarded:
	case s.in.partial == partialStreamed:
		s.pending.ExtendLast(partial, false)
		s.extendScriptCopy(uint32(s.stats.commands), partial)
		if l.keys != nil {
			l.keys.ExtendRequest(s.id, partial, false)
		}
	case len(partial) <= maxBufferedCommand && s.in.partial != partialDeferred && !s.exceedsNodeLimit():
		l.bufferPartial(s, partial)
	case !s.auth.authenticated:
		l.onProtocolError(s, errUnauthenticatedBulk)
	case l.abortsNext(s):
		l.abortCommand(s, s.backend.master.route(partial))
		s.in.partial = partialDiscarded
	case s.listener.mayHideLogin(partial):
		l.onProtocolError(s, errInvalidName)
	default:
		l.handleLarge(s, partial)
	}
}

//lint:ignore ST1005 the text is Redis' own
var errUnauthenticatedBulk = errors.New("Protocol error: unauthenticated bulk length")

var errInvalidName = errors.New("invalid command name")

// handleLarge starts streaming a command that is too large to buffer, or defers it until there is
// an upstream. A command that changes the connection state is buffered up to limits.replay_bytes,
// because holdfast must see all of it.
func (l *loop) handleLarge(s *session, partial []byte) {
	r := s.backend.master.route(partial)
	s.in.command = r.ID
	stateful := r.Kind.Stateful()
	if stateful && len(partial) <= l.proxy.replayBytes {
		l.bufferPartial(s, partial)
		return
	}
	if s.usesSharedPool() {
		l.pin(s, command.PinLarge, sessionKey(s))
	}
	s.pin.forDepth = false // the rest of this command must be read
	if s.upstream != nil && s.backend.master.tracker.View() != s.upstream.view {
		s.upstream.setState(upstreamSuspended) // the task that announces the new View has not run yet
	}
	admitted := l.admitCommand(s, &r)
	switch {
	case s.in.stalled || admitted == admitLater || (stateful || r.Blocks) && s.stallIfPending() || s.phase != phaseAttached || !s.upstream.usable(),
		admitted == admitNow && l.deferIfSilent(s, &r):
		s.in.partial = partialDeferred
		l.bufferPartial(s, partial)
	case stateful && r.Kind != command.Client && r.Kind != command.Watch:
		s.in.partial = partialDiscarded
		l.replySynthetic(s, inflight.ReplyStateTooLarge)
	case admitted == admitNever:
		s.in.partial = partialDiscarded
		l.replySynthetic(s, inflight.ReplyUnreplicated)
	default:
		if l.keys != nil {
			l.sampleLargeRequest(s, partial)
		}
		s.in.partial = partialStreamed
		k := command.Plain
		if stateful || r.Kind == command.Script {
			k = r.Kind
		}
		if l.enqueue(s, k, partial); k == command.Script {
			s.copyScript(uint32(s.stats.commands), partial)
		}
		s.backend.master.server.Scripts.Use(command.CalledSHA(partial))
		if s.pending.MarkStreamed(r.Worded); s.waitsAtNode(&r) {
			s.pending.Last().Flags |= inflight.BlocksPipeline
		}
		s.pending.Last().WriteClass = s.backend.master.server.Table().ClassifyWrite(partial)
		s.pending.Last().Observe = command.Is(resp.Name(partial), "function")
		s.in.recordIfBlocking(&r, s.stats.commands)
		s.recordRouted(&r, 1)
		if r.Lasts {
			s.pending.Last().SetPin(r.Pin)
		}
	}
}

// bufferPartial buffers an incomplete request.
func (l *loop) bufferPartial(s *session, partial []byte) {
	s.in.buf = l.buffers.appendTo(s.in.buf, partial)
	s.in.scanned = len(s.in.buf)
}

// handleCommand accepts one command, and either replies to it or queues it. It returns false if the
// command must wait.
func (l *loop) handleCommand(s *session, frame []byte) bool {
	if s.in.stalled || s.pending == nil && s.midReply() {
		s.in.stalled = true
		return false
	}
	if s.listener.mayHideLogin(frame) {
		frame = cmdInvalidName
	}
	r := s.backend.master.route(frame)
	k := r.Kind
	s.in.command = r.ID
	switch {
	case k == command.Quit:
		return l.handleQuit(s)
	case k == command.HTTP:
		return l.rejectHTTP(s)
	case !s.auth.authenticated:
		return l.handleUnauthenticated(s, k, frame)
	case l.abortsNext(s):
		l.abortCommand(s, r)
		return s.phase != phaseClosed && !s.closure.closing
	}
	switch l.admitCommand(s, &r) {
	case admitLater:
		return false
	case admitNever:
		l.replySynthetic(s, inflight.ReplyUnreplicated)
		return s.phase != phaseClosed
	}
	if handled, ok := l.tryHandle(s, k, frame); handled {
		return ok
	}
	switch {
	case k == command.Watch && s.deferWatch():
		return false
	case r.Kills && s.usesSharedPool() && sessionKey(s).db != 0:
		return l.handleScriptKill(s, frame)
	case !l.ensureUpstream(s, r, frame), l.deferIfSilent(s, &r):
		return false
	case r.Lasts && s.pending.HasOnlyInternal() && s.stallIfPending():
		return false // SCRIPT DEBUG must be the only command in flight, and internal commands count too
	case k == command.Plain && r.Blocks && r.Pin == command.PinBlocking && !s.pending.HasOnlyInternal() && s.stallIfPending():
		return false // if the node refused an earlier command, it could not be resent while this one blocks
	case k == command.Plain:
		if r.Blocks && r.Pin == command.PinBlocking {
			l.lookUpLastEntries(s, frame)
		}
		l.enqueue(s, k, frame)
		s.pending.Last().Inspect = r.UsesCursor || r.ReportsRole
		s.pending.Last().Observe = s.backend.master.needsObserving(&r, frame)
		if !mayStore(&r) {
			s.pending.Last().SetStoresNothing()
		}
		l.refreshServerInfo(s)
	case !l.handleSpecial(s, k, frame):
		return false
	}
	s.recordRouted(&r, 1)
	if r.Lasts {
		s.pending.Last().SetPin(r.Pin)
	}
	if s.in.recordIfBlocking(&r, s.stats.commands); r.Pin == command.PinBlocking {
		s.stopwatch.skipBlocking(s.stats.commands)
	}
	if s.waitsAtNode(&r) {
		s.stallIfPending()
	}
	return true
}

// waitsAtNode reports whether a command may wait for data or for replicas. Nothing is sent behind it,
// because after a failover it would be unknown whether that has run.
func (s *session) waitsAtNode(r *command.Route) bool {
	return (r.Blocks && r.Pin != command.PinNone || r.Kind == command.Wait) && !s.state.InMulti()
}

// handleSpecial is the part of handleCommand for commands whose kind is not command.Plain.
func (l *loop) handleSpecial(s *session, k command.Kind, frame []byte) bool {
	blocksPipeline := false
	switch k {
	case command.Auth, command.Hello, command.Reset:
		// Since 7.2, Redis does not reply to a failed AUTH while other replies are pending, so
		// these commands must be the only one in flight.
		if s.stallIfPending() {
			return false
		}
		if s.out.failoverNotified && command.LeavesRESP3(k, frame) && !l.notifyFailoverEnd(s) {
			return false
		}
		if s.listener.cfg.Password != "" && k != command.Reset {
			return l.handleAuth(s, k, frame)
		}
		blocksPipeline = true
	case command.Monitor: // Redis does not reply to a second MONITOR
		if s.stallIfPending() {
			return false
		}
		blocksPipeline = !s.state.InMulti()
	case command.Subscribe, command.Unsubscribe:
		// A subscription that follows a refused command is not recorded, so its messages would be
		// mistaken for replies.
		if p := s.pending; p != nil && !p.Empty() && !p.Last().Kind.Subscription() && s.stallIfPending() {
			return false
		}
	case command.Exec:
		if s.state.WatchLost() && s.state.MayExecute(frame) { // otherwise the client must get the server's own error
			if s.stallIfPending() { // a command in flight may clear the WATCH
				return false
			}
			l.enqueue(s, command.NullExec, cmdDiscard)
			return true
		}
	case command.Wait:
		if (s.lastSend.writeUpstream != s.upstream || s.lastSend.multipleUpstreams) && s.stallIfPending() { // a MULTI may be in flight, and internal commands must stay out of it
			return false
		}
		if l.handleWait(s, frame) {
			return true
		}
	case command.Watch:
		if !s.state.InMulti() && !l.ensureTracking(s, frame) { // inside a MULTI, ensureTracking would switch upstreams and lose the WATCH
			return false
		}
	case command.Client:
		if handled, ok := l.handleClientReply(s, frame); handled {
			return ok
		}
		if !l.ensureTracking(s, frame) {
			return false
		}
		if frame, blocksPipeline = l.resolveClientIDs(s, frame); frame == nil {
			return false
		}
		if s.backend.master.role == config.RoleReplica {
			frame = command.WithoutRedirect(frame)
		}
	}
	l.enqueueSpecial(s, k, frame, blocksPipeline)
	return true
}

// enqueueSpecial queues a command that handleSpecial has accepted, followed by any internal
// commands that it needs. If blocksPipeline is set, the next command waits until this one is
// answered.
func (l *loop) enqueueSpecial(s *session, k command.Kind, frame []byte, blocksPipeline bool) {
	if l.enqueue(s, k, frame); blocksPipeline {
		s.pending.Last().Flags |= inflight.BlocksPipeline
	}
	if s.state.ReceivesPushes() && !s.state.InMulti() && (k == command.Auth || k == command.Hello || k == command.Monitor) {
		l.enqueueInternal(s, cmdPing) // see handleMissingReply
	}
	if k == command.Client && s.upstream.isShared() {
		l.restoreLabel(s, frame)
	}
}

var (
	cmdDiscard = command.Encode("DISCARD")
	cmdUnwatch = command.Encode("UNWATCH")
	cmdPing    = command.Encode("PING")
)

// handleQuit replies to QUIT as Redis does and closes the session, once all earlier commands are
// answered.
func (l *loop) handleQuit(s *session) bool {
	if s.stallIfPending() {
		return false
	}
	l.replyAsServer(s, "+OK\r\n")
	l.closeAfterFlush(s, closeNone)
	return false
}

// rejectHTTP closes a client that sends an HTTP request, as Redis does (securityWarningCommand): a
// web page may be using a browser to send commands.
func (l *loop) rejectHTTP(s *session) bool {
	if s.stallIfPending() {
		return false
	}
	l.rateLimited("HTTP", l.log.Warn()).Str("listener", s.listener.cfg.Address).Str("client", s.endpoints().Peer.String()).
		Msg("closed a client that sent POST or Host:; this may be a cross-protocol attack through a browser or a web server")
	s.countAccepted(1)
	s.backend.countRefused(s, refusedProtocol)
	l.closeAfterFlush(s, closeHTTPRequest)
	return false
}

// enqueue queues a command for the upstream.
func (l *loop) enqueue(s *session, k command.Kind, cmd []byte) {
	s.countAccepted(1)
	l.ensurePending(s).Push(inflight.Entry{Kind: k, ID: s.in.command}, cmd)
}

// ensureState returns the session's connection state, allocating it on first use.
func (s *session) ensureState() *command.State {
	if s.state == nil {
		s.state = &command.State{}
	}
	return s.state
}

// onProtocolError handles a malformed request as Redis does: once all earlier commands are
// answered, the client gets Redis' error text and is closed.
func (l *loop) onProtocolError(s *session, err error) {
	s.in.buf, s.in.scanned = l.buffers.put(s.in.buf), 0
	s.in.setEOF()
	s.editExtras().protocolErr = err
	if resp.IsBulkLength(err) && !s.isUnauthenticated() { // the node's limit may have been raised
		s.backend.master.server.MarkOutdated()
		l.refreshServerInfo(s)
	}
	if s.in.partial == partialStreamed {
		// The node has received the start of the command and must not receive the rest.
		s.in.partial = partialDiscarded
		s.pending.DropLast()
		s.dropScriptCopies() // countCut changes the numbers of the earlier commands
		s.backend.countCut(s, 1)
		s.upstream.setState(upstreamDraining)
	}
	if s.phase != phaseClosed && (s.pending == nil || s.pending.Empty()) {
		l.sendSyntheticReplies(s)
	}
}

// sendProtocolError sends the error recorded by onProtocolError and closes the session.
func (l *loop) sendProtocolError(s *session) {
	if s.closure.closing {
		return
	}
	s.in.command = command.Other
	s.countAccepted(1)
	s.countError(command.Other)
	s.backend.countRefused(s, refusedProtocol)
	text := "-ERR " + s.extras().protocolErr.Error() + "\r\n"
	if pe, ok := s.extras().protocolErr.(*resp.ProtocolError); ok {
		text = pe.Text()
	}
	if l.sendLocalReply(s, text) {
		l.closeAfterFlush(s, closeNone)
	}
}
