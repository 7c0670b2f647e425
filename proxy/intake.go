package proxy

import (
	"syscall"

	"holdfast/proxy/command"
	"holdfast/resp"
)

// intake is what has arrived from a client and is not accepted yet.
type intake struct {
	buf      []byte
	backlog  backlog      // follows buf
	scanned  int          // how much of buf req has scanned
	req      resp.Request // finds the end of the current request
	part     part         // what happens to the rest of a command that is being received
	shedding shedding
	kept     int    // bytes counted in loop.kept
	lasting  uint64 // the number of the last command that may keep the client waiting, see mayLast; 0: none

	left    bool // its backlog or its socket may hold more
	listed  bool // in loop.ready
	stalled bool // the next command waits until everything is answered
	gone    bool // the client has closed its side; what it sent may not be read yet
	eof     bool // everything that the client sent is read
}

// end records that no more will arrive.
func (in *intake) end() { in.eof, in.left = true, false }

// part is what happens to the rest of a command whose beginning was received.
type part uint8

const (
	partKept    part = iota // it is kept until the command is whole
	partLate                // it is forwarded as soon as there is an upstream
	partPassed              // it is forwarded while it arrives: the command is the last of pend
	partDropped             // it is discarded: the command is already answered
)

// maxInFlight is how many commands one client may have in flight on its own upstream. Like
// Redis, holdfast lets a client send a whole pipeline before it reads a reply, so this is far
// above any intended use: a script may well put 200 000 GETs into one pipeline.
const maxInFlight = 1 << 20

// clientEvent handles an event of a client's socket.
func (l *requests) clientEvent(s *session, ev uint32) {
	if ev&evWrite != 0 && len(s.out.buf) > 0 {
		if !l.answers.flushClient(s) {
			return
		}
	}
	if ev&evRead == 0 {
		return
	}
	if ev&evDead != 0 {
		l.answers.deafen(s)
	}
	// The peer's end is one edge-triggered event: while the session is not read, nothing else
	// will tell that its client has gone. Even after a reset the socket still holds what was
	// received before.
	s.in.gone = s.in.gone || ev&evGone != 0
	s.in.left, s.in.backlog.drained = !s.in.eof, false
	l.receive(s)
	switch {
	case !s.in.gone || s.phase == phaseClosed:
	case s.held():
		l.hold.giveUp(s)
	default:
		s.passEnd()
	}
}

// readable reports whether more of the session's input may be handled.
func (l *requests) readable(s *session) bool {
	switch {
	case s.end.closing || s.in.eof || s.in.stalled || s.sight.batch != nil || len(s.out.buf) > l.p.mostUnread() || s.summoned(l.now):
		return false
	case s.in.shedding.active():
		return true
	case s.phase == phaseAttached:
		switch {
		case !s.up.usable():
			return l.reads.open(s)
		case s.up.full || s.pend.aside():
			return false
		case s.pend == nil:
			return true
		case s.shared() != nil:
			return s.pend.len() < sharedInFlight && !l.links.behind(s) && !s.up.share.wanted()
		}
		return s.pend.len() < maxInFlight
	case s.phase == phaseIdle && (s.on.shared || s.in.gone) && s.login.authed:
		return s.site.view.Serving() && !s.stranger() || l.reads.open(s)
	default:
		return !s.login.authed || l.reads.open(s)
	}
}

// held reports whether the session waits for a master that accepts its commands, not just for a
// connection to it.
func (s *session) held() bool {
	awaits := s.phase == phaseAttached && s.up.share == nil && s.waits() && !s.pend.sentWhole()
	return s.phase == phasePaused || (s.phase == phaseWaiting || s.phase == phasePreparing || awaits) && !s.site.m.tracker.View().Serving()
}

// resume continues a session that was put off.
func (l *requests) resume(s *session) {
	if s.phase == phaseClosed {
		return
	}
	if s.up != nil && s.up.more {
		l.links.readUpstream(s.up)
		if s.phase == phaseClosed {
			return
		}
	}
	if len(s.in.buf) > 0 && (s.in.scanned < len(s.in.buf) || s.in.part == partLate) {
		if !l.readable(s) {
			l.putOff(s)
			l.hold.fillBacklog(s)
			return
		}
		in, scanned := s.in.buf, s.in.scanned
		s.in.buf, s.in.scanned = in[:0], 0 // what consume leaves moves to the front, without a new buffer
		l.consume(s, in, scanned)
		s.in.buf = l.spare.fit(s.in.buf)
		l.weigh(s)
		if s.phase == phaseClosed || len(s.in.buf) > s.in.scanned {
			return
		}
	}
	l.receive(s)
}

// receive reads what the client has sent, if there is any use in that.
func (l *requests) receive(s *session) {
	switch {
	case s.in.left:
		l.read(s, s.in.gone)
	case s.end.failed != nil:
		l.discard(s)
	}
	l.afterShedding(s)
}

// read reads what the client has sent, one buffer per round, so that a client that never stops
// sending does not keep others waiting.
func (l *requests) read(s *session, toEnd bool) {
	for s.phase != phaseClosed {
		if !l.readable(s) {
			l.readAhead(s)
			l.putOff(s)
			l.hold.fillBacklog(s)
			return
		}
		if s.in.scanned < len(s.in.buf) {
			l.again(s) // handle earlier data first, and keep no more behind it
			return
		}
		start := min(len(s.in.buf), readBuffer/2)
		piece := l.buf[start:]
		n, full, errno := l.hold.readClient(s, piece[:min(len(piece), l.most(s))])
		if errno == syscall.EAGAIN {
			s.watch.sentNothing(s.record.commands)
			s.in.left = false
			return
		}
		if n == 0 {
			if errno != 0 {
				l.answers.deafen(s)
			}
			l.clientEOF(s)
			return
		}
		switch piece = piece[:n]; {
		case s.on.tunnel:
			l.links.tunnelOut(s, piece)
		case !l.extend(s, piece):
			buf, scanned := l.buf[:start+n], s.in.scanned
			if len(s.in.buf) > start {
				buf = append(s.in.buf, piece...)
			} else {
				copy(buf, s.in.buf)
			}
			s.in.buf, s.in.scanned = l.spare.put(s.in.buf), 0
			l.consume(s, buf, scanned)
		}
		if s.in.buf != nil || s.in.kept > 0 {
			l.weigh(s)
		}
		if full {
			l.again(s)
			return
		}
		if !toEnd {
			s.in.left = false
			return
		}
	}
}

// extend keeps another piece of a command with a long beginning, if the command is still not
// whole. consume would copy and examine the beginning for each piece, however small.
func (l *requests) extend(s *session, piece []byte) bool {
	most := keepCommand
	if len(s.in.buf) > most {
		most = l.p.replayBytes
	}
	if len(s.in.buf) <= smallBuffer || s.in.part != partKept || len(s.in.buf)+len(piece) > most {
		return false
	}
	before := s.in.req
	if _, done, err := s.in.req.Scan(piece); done || err != nil {
		s.in.req = before
		return false
	}
	s.in.buf = append(s.in.buf, piece...)
	s.in.scanned = len(s.in.buf)
	return true
}

// readAhead reads on behind a command that may block, and keeps up to limits.replay_bytes, so
// that holdfast notices when the client leaves. Redis does the same, and gives no element to a
// client that has gone.
func (l *requests) readAhead(s *session) {
	if !s.in.stalled || s.in.eof || !s.mayLast() {
		return
	}
	for len(s.in.buf) < l.p.replayBytes {
		n, _, errno := l.hold.readClient(s, l.buf)
		if n == 0 {
			s.in.left = errno != syscall.EAGAIN
			s.in.gone = s.in.gone || s.in.left
			break
		}
		s.in.buf = l.spare.join(s.in.buf, l.buf[:n])
	}
	l.weigh(s)
}

// discard reads what follows a malformed command while the session still waits for earlier
// answers, so that holdfast notices when the client leaves: its end is behind all that it sent.
func (l *requests) discard(s *session) {
	l.hold.dropBacklog(s)
	for range 64 { // more than a socket holds; what arrives later is another event
		n, _, errno := l.readFrom(s.fd, s.tls, l.buf)
		if n == 0 {
			s.in.gone = s.in.gone || errno != syscall.EAGAIN
			return
		}
		s.received(n)
	}
}

// most returns how much is read from a client at once.
func (l *requests) most(s *session) int {
	switch {
	case !s.on.shared || s.pin.why != command.PinNone:
		return len(l.buf) * 2 // the whole buffer
	case s.tls != nil:
		return sharedRead + keptByTLS
	}
	return sharedRead
}

// putOff makes sure that a session that cannot be read now will be read later.
func (l *requests) putOff(s *session) {
	if s.sight.batch != nil {
		return // the answers continue it
	}
	switch s.phase {
	case phaseIdle:
		if s.stranger() && s.site.view.Serving() && l.hold.entered(s) {
			l.again(s)
			return
		}
		l.hold.need(s)
	case phaseWaiting, phasePreparing:
		l.hold.startWaiting(s)
	case phaseAttached, phasePaused:
		switch u := s.up; {
		case !u.usable() && !s.on.tunnel && u.drained(s):
			l.answers.leave(s)
		case u.share == nil:
			l.hold.await(s)
		case u.full:
			if !s.seat.parked {
				s.seat.parked = true
				u.share.parked = append(u.share.parked, s)
			}
		case u.throttled:
			l.links.readOn(u) // its client has more to send
		}
	}
}

// clientEOF handles a client that has closed its side. As with Redis, what it sent is still
// executed and answered, then the connection ends.
func (l *requests) clientEOF(s *session) {
	s.in.end()
	if s.pend == nil && !s.on.tunnel {
		l.finish(s, cutNone)
		return
	}
	s.passEnd()
}

// halfClosed reports whether the client has closed its writing side, and waits for its answers.
// (After a malformed command nothing more is read either.)
func (s *session) halfClosed() bool { return s.in.eof && s.end.failed == nil }

// passEnd closes the writing side of a client's own upstream once the client has gone and
// everything accepted is written. Redis then gives up a blocking command.
func (s *session) passEnd() {
	u, p := s.up, s.pend
	switch {
	case !s.in.gone && !s.in.eof || u == nil || u.share != nil || u.full || u.ended || p != nil && len(p.unsent()) > 0:
	case s.halfClosed():
		u.endWrites()
	case (s.in.stalled || s.end.failed != nil) && s.in.gone && s.mayLast():
		u.become(upFinished) // commands behind the blocking one need another upstream
		u.endWrites()
	}
}

// stall makes the client's next command wait until everything is answered.
func (in *intake) stall() { in.stalled = true }

// busy reports whether anything is outstanding. If so, the client's next command waits until it
// is answered.
func (s *session) busy() bool {
	if s.pend != nil {
		s.in.stall()
	}
	return s.pend != nil
}

// proceed continues a stalled session.
func (l *requests) proceed(s *session) {
	s.in.stalled = false
	l.again(s)
}
