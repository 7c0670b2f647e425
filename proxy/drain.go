package proxy

import "time"

// A drain has two steps, so that the listeners close last. First it waits for the stragglers, the
// clients that are in the middle of something when it begins, and serves all others as usual, new
// ones too. Then it closes the listeners and ends everybody. Otherwise one open MULTI would keep all
// applications out for drain.timeout.

// drainState is the role of a session in the first step.
type drainState uint8

const (
	drainLater         drainState = iota // it is served until the second step
	drainAwaited                         // it has not been at rest since the drain began, or it only listens
	drainCloseWhenIdle                   // that has lasted for drainQuietPeriod; it ends as soon as it is at rest
)

// drainBusyClients is the first step. Usually all clients come to rest within drainQuietPeriod, and notice nothing.
// The others are let go ahead of the rest, and closed at the deadline.
func (p *Proxy) drainBusyClients(deadline time.Time) {
	p.forEachSession(func(_ *loop, s *session) { s.closure.drain = drainAwaited })
	if p.awaitStragglers(time.Now().Add(min(drainQuietPeriod, p.drainTimeout))) {
		return
	}
	movingPush := p.movingPush()
	p.forEachSession(func(l *loop, s *session) {
		if s.closure.drain == drainAwaited {
			s.closure.drain = drainCloseWhenIdle
			l.local.sendMovingPush(s, movingPush)
		}
	})
	if p.awaitStragglers(deadline) {
		return
	}
	p.forEachSession(func(l *loop, s *session) {
		if s.delaysDrain() {
			l.closeSession(s, closeDrainDeadline)
		}
	})
}

// awaitStragglers waits until none is left, and reports whether that was before the deadline.
func (p *Proxy) awaitStragglers(deadline time.Time) bool {
	for delay := time.Millisecond; ; delay = min(2*delay, tickInterval) {
		remaining := false
		p.forEachSession(func(l *loop, s *session) {
			s.updateDrainState()
			remaining = remaining || s.delaysDrain()
			if l.shouldCloseWhenIdle(s) {
				l.hold.scheduleScan()
			}
		})
		if !remaining || !time.Now().Before(deadline) {
			return !remaining
		}
		time.Sleep(delay)
	}
}

// forEachSession calls do for each session, in its loop, one loop after the other.
func (p *Proxy) forEachSession(fn func(*loop, *session)) {
	p.runOnAllLoops(func(l *loop) {
		for s := range l.allSessions() {
			fn(l, s)
		}
	})
}

// updateDrainState leaves an awaited session to the second step if it has come to rest.
func (s *session) updateDrainState() {
	if s.closure.drain == drainAwaited && s.isIdle() && s.out.size() == 0 && !s.state.ReceivesPushes() {
		s.closure.drain = drainLater
	}
}

// delaysDrain reports whether the first step waits for the session.
func (s *session) delaysDrain() bool {
	return s.closure.drain != drainLater && (s.out.size() > 0 || !s.isIdle() && !s.isOnlyBlocking())
}

// shouldCloseWhenIdle reports whether the session ends as soon as it is at rest.
func (l *loop) shouldCloseWhenIdle(s *session) bool {
	return l.draining || s.closure.drain == drainCloseWhenIdle
}

// drain is the second step: it ends each session as soon as it is at rest, and the others at the
// deadline.
func (l *loop) drain(deadline time.Time, movingPush []byte) {
	l.draining, l.drainDeadline = true, deadline
	l.hold.scheduleScan()
	for s := range l.allSessions() {
		l.local.sendMovingPush(s, movingPush)
		l.closeIfIdle(s)
	}
	l.unblockClients()
}

// closeIfIdle ends a client that is at rest. If the client only waits in a blocking command, the
// node is asked to unblock it, so that an element that Redis has already given away still
// arrives.
func (l *loop) closeIfIdle(s *session) (closed bool) {
	switch {
	case s.isIdle() && !s.closure.mayBeReconnecting(s.lastSend.at, l.now):
		l.closeAfterFlush(s, closeDrained)
		return true
	case s.isOnlyBlocking():
		if s.upstream.setState(upstreamDraining); s.upstream.id == 0 {
			s.upstream.closeWrite() // a server without HELLO
		} else {
			l.toUnblock = append(l.toUnblock, s)
		}
	}
	return false
}

// isOnlyBlocking reports whether the only command in flight is a blocking one, such as BLPOP.
func (s *session) isOnlyBlocking() bool {
	u, p := s.upstream, s.pending
	return u != nil && u.shared == nil && !u.writeShutdown && p != nil && p.len() == 1 && p.currentFullySent() && len(s.in.buf) == 0 && !s.state.InMulti() &&
		s.backend.master.commandTable.Load().Reissue(p.currentCommand(), 0) != nil
}

// isIdle reports whether nothing is owed to the client: no answer, no rest of a command, no
// EXEC. A subscriber is at rest.
func (s *session) isIdle() bool {
	return !s.listener.tunnel && s.pending == nil && s.readPos.batch == nil && len(s.in.buf) == 0 && !s.in.mayHaveMore && s.wait.since.IsZero() &&
		!s.closure.closing && !s.state.InMulti()
}

// closeAll closes all sessions and relays, at the deadline of the drain.
func (l *loop) closeAll() {
	for s := range l.allSessions() {
		l.closeSession(s, closeDrainDeadline)
	}
	for fd := range l.slots {
		if r := l.slots[fd].relay; r != nil {
			l.closeRelay(r)
		}
	}
}
