package proxy

import (
	"bytes"

	"holdfast/proxy/command"
)

// What follows a reply: answers of holdfast's own that stand behind it, and whatever waited until
// everything was answered.

// giveDue gives the client those answers of holdfast's own that are due, and continues a session
// that waited until everything was answered. It returns false if the session is closed.
func (l *answers) giveDue(s *session) bool {
	if s.midReply() || s.sight.batch != nil {
		return true
	}
	if s.out.untold {
		l.local.notify(s)
	}
	for p := s.pend; p != nil && !p.empty(); {
		if !p.ours() {
			return true
		}
		a, heard := answer(p.q[p.head].want), 0
		text := a.text(s, l.now)
		for !p.empty() && p.ours() && answer(p.q[p.head].want) == a { // after a failover that may be a million
			s.site.refuse(s, a.reason())
			if p.pop(); s.hears() {
				heard++
			}
		}
		if heard > 0 && !l.send(s, bytes.Repeat(text, heard)) {
			return false
		}
	}
	l.releasePending(s)
	if s.up != nil || s.phase == phaseIdle {
		l.hold.waited(s) // holdfast has answered what waited
	}
	return l.quiet(s)
}

// quiet is called when a session has nothing outstanding. It returns false if the session is
// closed.
func (l *answers) quiet(s *session) bool {
	if sh := s.shared(); sh != nil && sh.trunk.key.lane == laneScripts {
		l.detach(s) // others wait for this upstream
		if s.in.left || len(s.in.buf) > 0 {
			l.again(s)
		}
	}
	if s.seat.heading != nil {
		l.local.arrive(s)
	}
	s.excuse()
	switch {
	case s.end.failed != nil:
		l.requests.endProtocol(s)
		return s.phase != phaseClosed
	case s.login.prove:
		s.login.prove = false
		l.proveRole(s)
	case l.dismisses(s) && s.atRest() && !s.end.leaves(s.sent.at, l.now):
		l.finish(s, cutDrain)
		return s.phase != phaseClosed
	case s.in.eof:
		l.finish(s, cutNone)
		return s.phase != phaseClosed
	case s.in.stalled:
		l.requests.proceed(s)
	}
	return true
}

// afterReplies completes a round of replies: it does what they led to.
func (l *answers) afterReplies(u *upstream) {
	s := u.s
	if u.condition == upGone {
		l.finish(s, s.end.why)
		return
	}
	u.knows = s.state.Version()
	l.weigh(s)
	if !l.giveDue(s) || s.up != u {
		return
	}
	switch {
	case u.condition == upDenied || (!u.usable() || s.pend.aside()) && u.drained(s):
		l.depart(s)
	case s.in.left:
		l.again(s)
	default:
		l.hold.await(s)
	}
	l.places.returnToShared(s)
}

// depart continues a session that has received everything due, with the commands that were not
// executed: on another upstream, or on the same one if that is still usable.
func (l *answers) depart(s *session) {
	if !s.up.usable() {
		l.leave(s)
	} else {
		l.pause(s)
	}
}

// drained reports whether an upstream that can no longer be written to has delivered everything
// due to a session, and need not be waited for.
func (u *upstream) drained(s *session) bool {
	p := s.pend
	due := p != nil && p.sentWhole()
	if u.share != nil {
		// The rest of a partly written command may still be written, if the same process serves
		// again.
		return !due && (p == nil || len(p.begunRest()) == 0)
	}
	return !due && u.condition != upSuspended && u.condition != upClosed && u.tail == tailHeld && len(u.in) == 0
}

// proveRole asks the node for its role, on a connection where that was not possible before the
// client had logged in. Nothing else is sent until the node has answered.
func (l *answers) proveRole(s *session) {
	proto := "2"
	if s.state.RESP3() {
		proto = "3"
	}
	s.in.stall()
	s.pend = l.spare.getPending()
	s.pend.push(entry{kind: command.Prove, flag: flagAlone}, command.Encode("HELLO", proto))
	l.links.flush(s)
}
