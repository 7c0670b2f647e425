package proxy

import "time"

// A drain has two steps, so that the listeners close last. First it waits for the stragglers, the
// clients that are in the middle of something when it begins, and serves all others as usual, new
// ones too. Then it closes the listeners and ends everybody. Otherwise one open MULTI would keep all
// applications out for drain.timeout.

// parting is the role of a session in the first step.
type parting uint8

const (
	partingLater     parting = iota // it is served until the second step
	partingAwaited                  // it has not been at rest since the drain began, or it only listens
	partingDismissed                // that has lasted for quietTime; it ends as soon as it is at rest
)

// outwait is the first step. Usually all clients come to rest within quietTime, and notice nothing.
// The others are let go ahead of the rest, and closed at the deadline.
func (p *Proxy) outwait(deadline time.Time) {
	p.everyClient(func(_ *loop, s *session) { s.end.parting = partingAwaited })
	if p.awaitStragglers(time.Now().Add(min(quietTime, p.drainTime))) {
		return
	}
	moving := p.movingPush()
	p.everyClient(func(l *loop, s *session) {
		if s.end.parting == partingAwaited {
			s.end.parting = partingDismissed
			l.local.move(s, moving)
		}
	})
	if p.awaitStragglers(deadline) {
		return
	}
	p.everyClient(func(l *loop, s *session) {
		if s.straggles() {
			l.close(s, cutDeadline)
		}
	})
}

// awaitStragglers waits until none is left, and reports whether that was before the deadline.
func (p *Proxy) awaitStragglers(deadline time.Time) bool {
	for pause := time.Millisecond; ; pause = min(2*pause, beat) {
		left := false
		p.everyClient(func(l *loop, s *session) {
			s.excuse()
			left = left || s.straggles()
			if l.dismisses(s) {
				l.hold.arm()
			}
		})
		if !left || !time.Now().Before(deadline) {
			return !left
		}
		time.Sleep(pause)
	}
}

// everyClient calls do for each session, in its loop, one loop after the other.
func (p *Proxy) everyClient(do func(*loop, *session)) {
	p.everyLoop(func(l *loop) {
		for s := range l.clients() {
			do(l, s)
		}
	})
}

// excuse leaves an awaited session to the second step if it has come to rest.
func (s *session) excuse() {
	if s.end.parting == partingAwaited && s.atRest() && s.out.size() == 0 && !s.state.Listens() {
		s.end.parting = partingLater
	}
}

// straggles reports whether the first step waits for the session.
func (s *session) straggles() bool {
	return s.end.parting != partingLater && (s.out.size() > 0 || !s.atRest() && !s.onlyWaits())
}

// dismisses reports whether the session ends as soon as it is at rest.
func (l *loop) dismisses(s *session) bool { return l.draining || s.end.parting == partingDismissed }

// drain is the second step: it ends each session as soon as it is at rest, and the others at the
// deadline.
func (l *loop) drain(deadline time.Time, moving []byte) {
	l.draining, l.deadline = true, deadline
	l.hold.arm()
	for s := range l.clients() {
		l.local.move(s, moving)
		l.dismiss(s)
	}
	l.unblockIdlers()
}

// dismiss ends a client that is at rest. If the client only waits in a blocking command, the
// node is asked to unblock it, so that an element that Redis has already given away still
// arrives.
func (l *loop) dismiss(s *session) (ended bool) {
	switch {
	case s.atRest() && !s.end.leaves(s.sent.at, l.now):
		l.finish(s, cutDrain)
		return true
	case s.onlyWaits():
		if s.up.become(upFinished); s.up.id == 0 {
			s.up.endWrites() // a server without HELLO
		} else {
			l.idlers = append(l.idlers, s)
		}
	}
	return false
}

// onlyWaits reports whether the only command in flight is a blocking one, such as BLPOP.
func (s *session) onlyWaits() bool {
	u, p := s.up, s.pend
	return u != nil && u.share == nil && !u.ended && p != nil && p.len() == 1 && p.sentWhole() && len(s.in.buf) == 0 && !s.state.InMulti() &&
		s.site.m.table.Load().Reissue(p.command(), 0) != nil
}

// atRest reports whether nothing is owed to the client: no answer, no rest of a command, no
// EXEC. A subscriber is at rest.
func (s *session) atRest() bool {
	return !s.on.tunnel && s.pend == nil && s.sight.batch == nil && len(s.in.buf) == 0 && !s.in.left && s.wait.since.IsZero() &&
		!s.end.closing && !s.state.InMulti()
}

// cutAll closes all sessions and relays, at the deadline of the drain.
func (l *loop) cutAll() {
	for s := range l.clients() {
		l.close(s, cutDeadline)
	}
	for fd := range l.slots {
		if r := l.slots[fd].r; r != nil {
			l.endRelay(r)
		}
	}
}
