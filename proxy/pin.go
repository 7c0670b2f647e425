package proxy

import "holdfast/proxy/command"

// A session of a shared listener uses a shared upstream as long as its connection is nothing
// but a user, a database and a protocol. Commands after which Redis remembers more, and
// commands that would delay other clients, need an upstream of the session's own: the session
// is pinned. It returns when everything is answered and its connection is plain again. Every
// pin is counted by its reason, so that a shared listener cannot stop sharing unnoticed.

// places gives each session an upstream on which its next command may travel.
type places struct{ *loop }

// runApart is how many commands use the session's own upstream after one that did not suit a
// shared one.
const runApart = 64

// keepApart gives the session its own upstream for the next commands.
func (p *pinning) keepApart(why command.Pin) { p.run, p.runWhy = runApart, why }

// apart returns why a command needs the session's own upstream now; command.PinNone if it does
// not.
func (s *session) apart(r command.Route) command.Pin {
	if s.pin.run > 0 {
		s.pin.run--
		if r.Pin == command.PinNone {
			return s.pin.runWhy
		}
	}
	switch {
	case r.Pin == command.PinNone && s.in.req.Inline():
		return command.PinInline
	case r.Pin == command.PinUnknown && !r.Lasts && s.shared() == nil && !s.site.unlisted[keyOf(s).user]:
		return command.PinNone // the first shared upstream fetches the server's command table
	}
	return r.Pin
}

// takesPlace gives the session the upstream that this command needs. It returns false if the
// session must wait for it.
func (l *places) takesPlace(s *session, r command.Route, frame []byte) bool {
	if s.on.shared {
		if r.Writes && s.site.closely != nil && s.site.closely[keyOf(s).user] {
			s.pin.keepApart(command.PinBlocking)
		}
		why := s.apart(r)
		if why != command.PinNone && s.pin.why == command.PinNone && !l.pinTo(s, why, s.keyTo(r.Kind, frame)) {
			return false
		}
		if s.pin.why == command.PinNone && !l.changesLane(s, s.site.laneFor(r)) {
			return false
		}
	}
	if s.phase == phaseIdle {
		l.hold.need(s)
	}
	return s.phase == phaseAttached && s.up.usable()
}

// changesLane moves a session with nothing outstanding to the lane that a command needs, and
// away from a blocked upstream. It returns false if the session must wait for its answers
// first. Other commands may follow a script of the same client.
func (l *places) changesLane(s *session, to lane) bool {
	switch {
	case s.pend == nil:
		if s.up != nil && (s.seat.lane != to || s.up.strained(l.now)) {
			l.answers.detach(s)
		}
		s.seat.lane = to
	case to > s.seat.lane:
		s.in.stall()
		return false
	}
	return true
}

// stays gives a session its own upstream for good: until RESET, or for life if Redis does not
// document that RESET clears the state. It has sent a command whose effect on the connection
// holdfast cannot know.
func (s *session) stays(why command.Pin) {
	s.pin.forGood = true
	if why != command.PinLogin && why != command.PinAdmin { // DEBUG changes the server, not the connection
		s.pin.unknown = true
	}
	s.pinnedBy(why)
}

// unfollowed reports whether an unexpected reply may still be the client's, because holdfast
// does not know the state of the connection. (The debugger for scripts ends with two replies.)
func (u *upstream) unfollowed() bool {
	s := u.s
	return (s.pend == nil || s.pend.empty()) && (s.pin.forGood || !s.state.Known())
}

// setApart gives a session its own upstream for good: at once, or with its next command.
func (l *places) setApart(s *session) {
	s.pin.forGood = true
	switch s.pin.keepApart(command.PinClient); {
	case s.pend != nil:
	case s.pin.why == command.PinNone:
		l.pinTo(s, command.PinClient, keyOf(s))
		l.links.flush(s)
	default:
		l.hold.need(s) // it lost its own in a failover
	}
}

// pinnedBy records why a session has its own upstream from now on; command.PinNone: it shares
// one. All changes are made here, so that the counts are right.
func (s *session) pinnedBy(why command.Pin) {
	if s.pin.why == why || s.pin.why == command.PinMode {
		return
	}
	c := &s.site.count
	c.pinned[s.pin.why].Add(-1)
	if c.pinned[why].Add(1); why != command.PinNone {
		c.pins[why].Add(1)
	}
	s.pin.why = why
}

// mayStay records that the session keeps its own upstream if the command that it has just sent
// is accepted.
func (p *pending) mayStay(why command.Pin) { p.last().want = uint16(why) }

// pinTo moves a session with nothing outstanding to its own upstream. It returns false if the
// session must wait, for its answers or for the upstream. A spare that has the key which a
// login or a HELLO leads to does as well, so that the first command of a client library needs
// no new connection.
func (l *places) pinTo(s *session, why command.Pin, to key) bool {
	if s.busy() {
		return false
	}
	was := s.up
	if l.answers.detach(s); was != nil {
		l.links.tend(was) // if unused, it becomes a spare, which is taken below
	}
	s.pinnedBy(why)
	k := keyOf(s)
	if to != k && l.takeSpare(s, to) {
		s.up.awry = true
		return true
	}
	if l.takeSpare(s, k) {
		return true
	}
	l.hold.need(s)
	return false
}

// returnToShared returns a session's own upstream to the spares when the session no longer needs it.
func (l *places) returnToShared(s *session) {
	u := s.up
	if u == nil || u.share != nil || s.pin.why == command.PinNone || s.pin.why == command.PinMode || s.pin.forGood || s.pend != nil || !s.plain() ||
		s.pin.run > 0 && (s.pin.runWhy == command.PinBlocking || s.pin.runWhy == command.PinClient) ||
		len(s.in.buf) > s.in.scanned || !u.usable() || len(u.in) > 0 || u.tail != tailHeld || u.more || u.full {
		return
	}
	s.up = nil
	s.become(phaseIdle)
	s.pinnedBy(command.PinNone)
	if u.soiled {
		l.links.dropUpstream(u)
	} else {
		l.keepSpare(u, s)
	}
	if s.in.left || len(s.in.buf) > 0 {
		l.again(s)
	}
}

// unpin lets a session without an upstream share one again, if it has no reason left for its
// own.
func (s *session) unpin() {
	if s.on.shared && !s.pin.forGood && s.plain() {
		s.pinnedBy(command.PinNone)
	}
}

// plain reports whether the state of the connection is nothing but a user, a database, a
// protocol and a name.
func (s *session) plain() bool { return !s.login.prove && !s.pend.alone() && s.state.Plain() }

// notes records that the command just accepted may keep its client waiting, other than by waiting
// for its turn.
func (in *intake) notes(r *command.Route, commands uint64) {
	switch r.Pin {
	case command.PinBlocking, command.PinModule, command.PinUnknown, command.PinAdmin:
		in.lasting = commands
	}
}

// mayLast reports whether such a command is not answered yet.
func (s *session) mayLast() bool {
	due := uint32(s.record.commands) - s.watch.answered
	return s.in.lasting+uint64(due) > s.record.commands
}
