package proxy

import (
	"context"
	"time"
)

// A drain has two phases, so that the listeners close last. The first phase waits for the clients
// that were busy when the drain began (the stragglers) and serves all others as usual, including
// new ones. The second phase closes the listeners and then all clients. With a single phase, one
// open MULTI would lock out all applications for drain.timeout.

// drainState is a session's state in the first phase of a drain.
type drainState uint8

const (
	drainLater         drainState = iota // served until the second phase
	drainAwaited                         // has not been idle since the drain began, or receives pushes
	drainCloseWhenIdle                   // was drainAwaited for drainQuietPeriod; closed as soon as it is idle
)

// markStragglers marks the current sessions as awaited. Clients that connect later are not marked.
func (p *Proxy) markStragglers() {
	for _, l := range p.loops {
		l.post(func(l *loop) {
			for s := range l.allSessions() {
				s.closure.drain = drainAwaited
			}
		})
	}
}

// drainBusyClients runs the first phase. Usually all clients become idle within drainQuietPeriod
// and are unaffected. The others are closed as soon as they are idle, or at the deadline.
func (p *Proxy) drainBusyClients(deadline time.Time) {
	if p.awaitStragglers(time.Now().Add(min(drainQuietPeriod, p.drainTimeout))) {
		return
	}
	movingPush := p.movingPush()
	p.forEachSession(func(l *loop, s *session) {
		if s.closure.drain == drainAwaited {
			s.closure.drain = drainCloseWhenIdle
			l.wake(s)
			l.sendMovingPush(s, movingPush)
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

// awaitStragglers waits until no session delays the drain, and reports whether that happened before
// the deadline.
func (p *Proxy) awaitStragglers(deadline time.Time) bool {
	ctx, cancel := context.WithDeadline(context.Background(), deadline)
	defer cancel()
	return poll(ctx, tickInterval/4, func() bool {
		remaining := false
		p.forEachSession(func(_ *loop, s *session) {
			s.updateDrainState()
			remaining = remaining || s.delaysDrain()
		})
		return !remaining
	})
}

// forEachSession calls fn for each session, in the session's loop, one loop at a time.
func (p *Proxy) forEachSession(fn func(*loop, *session)) {
	p.runOnAllLoops(func(l *loop) {
		for s := range l.allSessions() {
			fn(l, s)
		}
	})
}

// updateDrainState defers an awaited session to the second phase once it is idle.
func (s *session) updateDrainState() {
	if s.closure.drain == drainAwaited && s.isIdle() && !s.has(bufferedOutput) && !s.state.ReceivesPushes() {
		s.closure.drain = drainLater
	}
}

// delaysDrain reports whether the first phase must wait for the session.
func (s *session) delaysDrain() bool {
	return s.closure.drain != drainLater && (s.has(bufferedOutput) || !s.isIdle() && !s.isOnlyBlocking())
}

// shouldCloseWhenIdle reports whether the drain closes the session as soon as it is idle.
func (l *loop) shouldCloseWhenIdle(s *session) bool {
	return l.draining || s.closure.drain == drainCloseWhenIdle
}

// drain starts the second phase. Each session is closed as soon as it is idle, or at the deadline.
func (l *loop) drain(deadline time.Time, movingPush []byte) {
	l.draining, l.drainDeadline = true, instantOf(deadline)
	for s := range l.allSessions() {
		l.sendMovingPush(s, movingPush)
		l.closeIfIdle(s)
		l.wake(s)
	}
	l.unblockClients()
}

// closeIfIdle closes an idle client and reports whether it did. If the client is only waiting in a
// blocking command, it is queued for CLIENT UNBLOCK, so that an element that Redis has already
// popped is still delivered.
func (l *loop) closeIfIdle(s *session) (closed bool) {
	switch {
	case s.isIdle() && !s.extras().mayBeReconnecting(s.lastSend.at, l.now):
		l.closeAfterFlush(s, closeDrained)
		return true
	case s.isOnlyBlocking():
		if s.upstream.setState(upstreamDraining); s.upstream.id == 0 {
			s.upstream.closeWrite() // a server without HELLO reports no id for CLIENT UNBLOCK
		} else {
			l.toUnblock = append(l.toUnblock, s)
		}
	}
	return false
}

// isOnlyBlocking reports whether the only command in flight is a blocking one, such as BLPOP.
func (s *session) isOnlyBlocking() bool {
	u, p := s.upstream, s.pending
	return u.isExclusive() && !u.writeShutdown && p != nil && p.Len() == 1 && p.CurrentFullySent() && len(s.in.buf) == 0 && !s.state.InMulti() &&
		s.backend.master.server.Table().Reissue(p.CurrentCommand(), 0) != nil
}

// isIdle reports whether a drain may close the session. A subscriber counts as idle. This is
// independent of phaseIdle.
func (s *session) isIdle() bool {
	return !s.listener.tunnel && !s.has(blocksIdle)
}

// closeAll closes all sessions and relays. It is called at the drain deadline.
func (l *loop) closeAll() {
	for s := range l.allSessions() {
		l.closeSession(s, closeDrainDeadline)
	}
	for _, r := range l.relays {
		l.closeRelay(r)
	}
}
