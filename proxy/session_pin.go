package proxy

import "holdfast/proxy/command"

// A session of a shared listener uses a shared upstream as long as its connection is nothing
// but a user, a database and a protocol. Commands after which Redis remembers more, and
// commands that would delay other clients, need an upstream of the session's own: the session
// is pinned. It returns when everything is answered and its connection is plain again. Every
// pin is counted by its reason, so that a shared listener cannot stop sharing unnoticed.

// placement gives each session an upstream on which its next command may travel.
type placement struct{ *loop }

// temporaryPinCommands is how many commands use the session's own upstream after one that did not suit a
// shared one.
const temporaryPinCommands = 64

// pinTemporarily gives the session its own upstream for the next commands.
func (p *pinState) pinTemporarily(reason command.Pin) {
	p.remaining, p.remainingReason = temporaryPinCommands, reason
}

// pinReason returns why a command needs the session's own upstream now; command.PinNone if it does
// not.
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

// ensureUpstream gives the session the upstream that this command needs. It returns false if the
// session must wait for it.
func (l *placement) ensureUpstream(s *session, r command.Route, frame []byte) bool {
	if s.listener.shared {
		if r.Writes && s.backend.pinWritesUsers != nil && s.backend.pinWritesUsers[sessionKey(s).user] {
			s.pin.pinTemporarily(command.PinBlocking)
		}
		reason := s.pinReason(r)
		if reason != command.PinNone && s.pin.reason == command.PinNone && !l.pin(s, reason, s.keyAfterCommand(r.Kind, frame)) {
			return false
		}
		if s.pin.reason == command.PinNone && !l.switchLane(s, s.backend.laneFor(r)) {
			return false
		}
	}
	if s.phase == phaseIdle {
		l.hold.requestUpstream(s)
	}
	return s.phase == phaseAttached && s.upstream.usable()
}

// switchLane moves a session with nothing outstanding to the lane that a command needs, and
// away from a blocked upstream. It returns false if the session must wait for its answers
// first. Other commands may follow a script of the same client.
func (l *placement) switchLane(s *session, target lane) bool {
	switch {
	case s.pending == nil:
		if s.upstream != nil && (s.membership.lane != target || s.upstream.shouldAvoid(l.now)) {
			l.replies.detach(s)
		}
		s.membership.lane = target
	case target > s.membership.lane:
		s.in.stall()
		return false
	}
	return true
}

// pinPermanently gives a session its own upstream for good: until RESET, or for life if Redis does not
// document that RESET clears the state. It has sent a command whose effect on the connection
// holdfast cannot know.
func (s *session) pinPermanently(reason command.Pin) {
	s.pin.permanent = true
	if reason != command.PinLogin && reason != command.PinAdmin { // DEBUG changes the server, not the connection
		s.pin.unknownState = true
	}
	s.setPin(reason)
}

// hasUnknownState reports whether an unexpected reply may still be the client's, because holdfast
// does not know the state of the connection. (The debugger for scripts ends with two replies.)
func (u *upstream) hasUnknownState() bool {
	s := u.session
	return (s.pending == nil || s.pending.empty()) && (s.pin.permanent || !s.state.Known())
}

// pinForClientCommand gives a session its own upstream for good: at once, or with its next command.
func (l *placement) pinForClientCommand(s *session) {
	s.pin.permanent = true
	switch s.pin.pinTemporarily(command.PinClient); {
	case s.pending != nil:
	case s.pin.reason == command.PinNone:
		l.pin(s, command.PinClient, sessionKey(s))
		l.upstreams.flush(s)
	default:
		l.hold.requestUpstream(s) // it lost its own in a failover
	}
}

// setPin records why a session has its own upstream from now on; command.PinNone: it shares
// one. All changes are made here, so that the counts are right.
func (s *session) setPin(reason command.Pin) {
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

// pinOnSuccess records that the session keeps its own upstream if the command that it has just sent
// is accepted.
func (p *pendingQueue) pinOnSuccess(reason command.Pin) { p.last().arg = uint16(reason) }

// pin moves a session with nothing outstanding to its own upstream. It returns false if the
// session must wait, for its answers or for the upstream. A spare that has the key which a
// login or a HELLO leads to does as well, so that the first command of a client library needs
// no new connection.
func (l *placement) pin(s *session, reason command.Pin, target poolKey) bool {
	if s.stallIfPending() {
		return false
	}
	previous := s.upstream
	if l.replies.detach(s); previous != nil {
		l.upstreams.flushOrRetire(previous) // if unused, it becomes a spare, which is taken below
	}
	s.setPin(reason)
	k := sessionKey(s)
	if target != k && l.takeSpare(s, target) {
		s.upstream.helloPending = true
		return true
	}
	if l.takeSpare(s, k) {
		return true
	}
	l.hold.requestUpstream(s)
	return false
}

// returnToShared returns a session's own upstream to the spares when the session no longer needs it.
func (l *placement) returnToShared(s *session) {
	u := s.upstream
	if u == nil || u.shared != nil || s.pin.reason == command.PinNone || s.pin.reason == command.PinMode || s.pin.permanent || s.pending != nil || !s.hasPlainState() ||
		s.pin.remaining > 0 && (s.pin.remainingReason == command.PinBlocking || s.pin.remainingReason == command.PinClient) ||
		len(s.in.buf) > s.in.scanned || !u.usable() || len(u.in) > 0 || u.streamMode != streamNone || u.readPending || u.writeBlocked {
		return
	}
	s.upstream = nil
	s.setPhase(phaseIdle)
	s.setPin(command.PinNone)
	if u.tainted {
		l.upstreams.closeUpstream(u)
	} else {
		l.releaseAsSpare(u, s)
	}
	if s.in.mayHaveMore || len(s.in.buf) > 0 {
		l.scheduleRead(s)
	}
}

// tryUnpin lets a session without an upstream share one again, if it has no reason left for its
// own.
func (s *session) tryUnpin() {
	if s.listener.shared && !s.pin.permanent && s.hasPlainState() {
		s.setPin(command.PinNone)
	}
}

// hasPlainState reports whether the state of the connection is nothing but a user, a database, a
// protocol and a name.
func (s *session) hasPlainState() bool {
	return !s.auth.needsRoleCheck && !s.pending.blocksPipeline() && s.state.Plain()
}

// recordIfBlocking records that the command just accepted may keep its client waiting, other than by waiting
// for its turn.
func (in *clientInput) recordIfBlocking(r *command.Route, seq uint64) {
	switch r.Pin {
	case command.PinBlocking, command.PinModule, command.PinUnknown, command.PinAdmin:
		in.lastBlockingSeq = seq
	}
}

// mayBeBlocked reports whether such a command is not answered yet.
func (s *session) mayBeBlocked() bool {
	unanswered := uint32(s.stats.commands) - s.stopwatch.answered
	return s.in.lastBlockingSeq+uint64(unanswered) > s.stats.commands
}
