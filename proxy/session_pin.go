package proxy

import "holdfast/proxy/command"

// A session of a shared listener uses shared upstreams as long as its connection state is only a
// user, a database and a protocol. Commands that create more state in Redis, or that would delay
// other clients, pin the session to an exclusive upstream. It returns to sharing when all its
// commands are answered and its state is plain again. Pins are counted by reason, so that operators
// can see when a shared listener stops sharing.

// temporaryPinCommands is how many commands use an exclusive upstream after one that was unsuitable
// for a shared upstream.
const temporaryPinCommands = 64

// pinTemporarily makes the next temporaryPinCommands commands use an exclusive upstream.
func (p *pinState) pinTemporarily(reason command.Pin) {
	p.remaining, p.remainingReason = temporaryPinCommands, reason
}

// pinReason returns why a command needs an exclusive upstream, or command.PinNone. It counts the
// command against a temporary pin.
func (s *session) pinReason(r command.Route) command.Pin {
	if s.pin.remaining > 0 {
		s.pin.remaining--
		if r.Pin == command.PinNone {
			return s.pin.remainingReason
		}
	}
	switch {
	case r.Pin == command.PinNone && s.in.scanner.Inline():
		return command.PinInline
	case r.Pin == command.PinUnknown && !r.Lasts && s.sharedState() == nil && !s.backend.usersWithoutTable[sessionKey(s).user]:
		return command.PinNone // the first shared upstream fetches the server's command table
	}
	return r.Pin
}

// ensureUpstream gives the session the kind of upstream that a command needs. It returns false if
// the session must wait for it.
func (l *loop) ensureUpstream(s *session, r command.Route, frame []byte) bool {
	if s.listener.shared {
		if r.Writes && len(s.backend.pinWritesUsers) > 0 && s.backend.pinWritesUsers[sessionKey(s).user] {
			s.pin.pinTemporarily(command.PinBlocking)
		}
		switch reason := s.pinReason(r); {
		case reason == command.PinNone:
		case s.pin.forDepth, reason == command.PinMulti && s.usesSharedPool() && s.pending != nil && s.canMovePending() && l.moveToSpare(s):
			s.setPin(reason)
		case s.pin.reason == command.PinNone && !l.pin(s, reason, s.keyAfterCommand(r.Kind, frame)):
			return false
		}
	}
	return l.attachFor(s, r)
}

// attachFor is ensureUpstream once the pin that the command needs, if any, is set.
func (l *loop) attachFor(s *session, r command.Route) bool {
	if s.usesSharedPool() && s.pending == nil && s.membership.expectDeep > 0 {
		s.membership.expectDeep--
		l.pinForDepth(s)
	}
	if s.usesSharedPool() && !l.switchLane(s, s.backend.laneFor(r)) {
		return false
	}
	if s.phase == phaseIdle {
		l.requestUpstream(s)
	}
	return s.phase == phaseAttached && s.upstream.usable()
}

// pinPermanently pins a session that has sent a command whose effect on the connection holdfast
// cannot know. The pin lasts until RESET, or for the life of the session if Redis does not document
// that RESET clears the state.
func (s *session) pinPermanently(reason command.Pin) {
	s.pin.permanent = true
	if reason != command.PinLogin && reason != command.PinAdmin { // DEBUG changes the server, not the connection
		s.pin.unknownState = true
	}
	s.setPin(reason)
}

// hasUnknownState reports whether an unexpected reply may still belong to the client, because
// holdfast does not know the connection state. For example, the Lua debugger ends with two replies.
func (u *upstream) hasUnknownState() bool {
	s := u.session
	return (s.pending == nil || s.pending.Empty()) && (s.pin.permanent || !s.state.Known())
}

// pinForClientCommand pins a session permanently, with the reason command.PinClient. The session
// moves immediately or, if it has pending commands, with its next command.
func (l *loop) pinForClientCommand(s *session) {
	s.pin.permanent = true
	switch s.pin.pinTemporarily(command.PinClient); {
	case s.pending != nil:
	case s.pin.reason == command.PinNone:
		l.pin(s, command.PinClient, sessionKey(s))
		l.flush(s)
	default:
		l.requestUpstream(s) // it lost its exclusive upstream in a failover
	}
}

// setPin sets the reason why a session has an exclusive upstream; command.PinNone means that it
// shares one. All changes go through setPin to keep the counters correct.
func (s *session) setPin(reason command.Pin) {
	s.pin.forDepth = false
	if s.pin.reason == reason || s.pin.reason == command.PinMode {
		return
	}
	c := &s.backend.counters
	c.pinned[s.pin.reason].Add(-1)
	if c.pinned[reason].Add(1); reason != command.PinNone {
		c.pins[reason].Add(1)
	}
	s.pin.reason = reason
}

// pin moves a session without pending commands to an exclusive upstream. It returns false if the
// session must wait for its replies or for the upstream. A spare that already has target, the key
// that an AUTH or HELLO will produce, is also suitable, so a client library's first command needs
// no new connection.
func (l *loop) pin(s *session, reason command.Pin, target poolKey) bool {
	if s.stallIfPending() {
		return false
	}
	l.leaveSharedUpstream(s)
	s.setPin(reason)
	k := sessionKey(s)
	if target != k && l.takeSpare(s, target) {
		s.upstream.helloPending = true
		return true
	}
	if !s.needsAuthProbe() && l.takeSpare(s, k) { // the spare may be older than the node's password
		return true
	}
	l.requestUpstream(s)
	return false
}

// leaveSharedUpstream detaches a session that is about to be pinned. If its upstream is now unused, that
// becomes a spare, which the session can take.
func (l *loop) leaveSharedUpstream(s *session) {
	previous := s.upstream
	if l.detach(s); previous.isShared() {
		previous.shared.keepUntil = 0
		l.flushOrRetire(previous)
	}
}

// returnToShared unpins a session that no longer needs its exclusive upstream, and releases that
// upstream.
func (l *loop) returnToShared(s *session) {
	u := s.upstream
	if u == nil || s.pin.reason == command.PinNone || u.isShared() || s.pin.isNeeded() || s.has(blocksSharing) || !s.hasPlainState() || s.in.hasUnparsed() && !s.pin.forDepth || !u.isReusable() {
		return
	}
	s.upstream = nil
	l.setPhase(s, phaseIdle)
	s.setPin(command.PinNone)
	if u.tainted {
		l.closeUpstream(u)
	} else {
		l.releaseAsSpare(u, s)
	}
}

// isNeeded reports whether the pin outlasts the commands that caused it.
func (p *pinState) isNeeded() bool {
	return p.reason == command.PinMode || p.permanent || p.remaining > 0 && (p.remainingReason == command.PinBlocking || p.remainingReason == command.PinClient)
}

// tryUnpin unpins a session without an upstream if it no longer needs an exclusive one.
func (s *session) tryUnpin() {
	if s.listener.shared && !s.pin.permanent && s.hasPlainState() {
		s.setPin(command.PinNone)
	}
}

// hasPlainState reports whether the connection state is only a user, a database, a protocol and a
// label.
func (s *session) hasPlainState() bool {
	return !s.auth.needsRoleCheck && !s.pending.BlocksPipeline() && s.state.Plain()
}

// recordIfBlocking records seq, the number of the command just accepted, if that command may block,
// as opposed to merely waiting behind other commands.
func (in *clientInput) recordIfBlocking(r *command.Route, seq uint64) {
	switch r.Pin {
	case command.PinBlocking, command.PinModule, command.PinUnknown, command.PinAdmin:
		in.lastBlockingSeq = seq
	}
}

// mayBeBlocked reports whether a command that may block is still unanswered.
func (s *session) mayBeBlocked() bool {
	unanswered := uint32(s.stats.commands) - s.stopwatch.answered
	return s.in.lastBlockingSeq+uint64(unanswered) > s.stats.commands
}
