package proxy

import (
	"syscall"

	"holdfast/proxy/command"
	"holdfast/resp"
)

// clientInput is what has arrived from a client and is not accepted yet.
type clientInput struct {
	buf             []byte
	backlog         backlog      // follows buf
	scanned         int          // how much of buf req has scanned
	scanner         resp.Request // finds the end of the current request
	partial         partialMode  // what happens to the rest of a command that is being received
	abort           pipelineAbort
	retainedBytes   int    // bytes counted in loop.kept
	lastBlockingSeq uint64 // the number of the last command that may keep the client waiting, see mayBeBlocked; 0: none

	mayHaveMore bool // its backlog or its socket may hold more
	scheduled   bool // in loop.ready
	stalled     bool // the next command waits until everything is answered
	peerClosed  bool // the client has closed its side; what it sent may not be read yet
	eof         bool // everything that the client sent is read
}

// setEOF records that no more will arrive.
func (in *clientInput) setEOF() { in.eof, in.mayHaveMore = true, false }

// partialMode is what happens to the rest of a command whose beginning was received.
type partialMode uint8

const (
	partialBuffered  partialMode = iota // it is kept until the command is whole
	partialDeferred                     // it is forwarded as soon as there is an upstream
	partialStreamed                     // it is forwarded while it arrives: the command is the last of pend
	partialDiscarded                    // it is discarded: the command is already answered
)

// maxInFlight is how many commands one client may have in flight on its own upstream. Like
// Redis, holdfast lets a client send a whole pipeline before it reads a reply, so this is far
// above any intended use: a script may well put 200 000 GETs into one pipeline.
const maxInFlight = 1 << 20

// onClientEvent handles an event of a client's socket.
func (l *requestHandler) onClientEvent(s *session, ev uint32) {
	if ev&evWrite != 0 && len(s.out.buf) > 0 {
		if !l.replies.flushClient(s) {
			return
		}
	}
	if ev&evRead == 0 {
		return
	}
	if ev&evHangup != 0 {
		l.replies.markWriteClosed(s)
	}
	// The peer's end is one edge-triggered event: while the session is not read, nothing else
	// will tell that its client has gone. Even after a reset the socket still holds what was
	// received before.
	s.in.peerClosed = s.in.peerClosed || ev&evPeerClosed != 0
	s.in.mayHaveMore, s.in.backlog.socketDrained = !s.in.eof, false
	l.readOrDiscard(s)
	switch {
	case !s.in.peerClosed || s.phase == phaseClosed:
	case s.isHeld():
		l.hold.dropDisconnected(s)
	default:
		s.propagateEOF()
	}
}

// canRead reports whether more of the session's input may be handled.
func (l *requestHandler) canRead(s *session) bool {
	switch {
	case s.closure.closing || s.in.eof || s.in.stalled || s.readPos.batch != nil || len(s.out.buf) > l.proxy.maxClientOutput() || s.isQuiescing(l.now):
		return false
	case s.in.abort.active():
		return true
	case s.phase == phaseAttached:
		switch {
		case !s.upstream.usable():
			return l.replicas.canServeWithoutMaster(s)
		case s.upstream.writeBlocked || s.pending.hasRetries():
			return false
		case s.pending == nil:
			return true
		case s.sharedState() != nil:
			return s.pending.len() < maxSharedInFlight && !l.upstreams.isSlowClient(s) && !s.upstream.shared.hasWaiter()
		}
		return s.pending.len() < maxInFlight
	case s.phase == phaseIdle && (s.listener.shared || s.in.peerClosed) && s.auth.authenticated:
		return s.backend.view.Serving() && !s.needsAuthProbe() || l.replicas.canServeWithoutMaster(s)
	default:
		return !s.auth.authenticated || l.replicas.canServeWithoutMaster(s)
	}
}

// isHeld reports whether the session waits for a master that accepts its commands, not just for a
// connection to it.
func (s *session) isHeld() bool {
	awaitsResume := s.phase == phaseAttached && s.upstream.shared == nil && s.isWaiting() && !s.pending.currentFullySent()
	return s.phase == phaseRetryWait || (s.phase == phaseWaiting || s.phase == phaseDialing || awaitsResume) && !s.backend.master.tracker.View().Serving()
}

// resume continues a session that was put off.
func (l *requestHandler) resume(s *session) {
	if s.phase == phaseClosed {
		return
	}
	if s.upstream != nil && s.upstream.readPending {
		l.upstreams.readUpstream(s.upstream)
		if s.phase == phaseClosed {
			return
		}
	}
	if len(s.in.buf) > 0 && (s.in.scanned < len(s.in.buf) || s.in.partial == partialDeferred) {
		if !l.canRead(s) {
			l.deferRead(s)
			l.hold.fillBacklog(s)
			return
		}
		in, scanned := s.in.buf, s.in.scanned
		s.in.buf, s.in.scanned = in[:0], 0 // what consume leaves moves to the front, without a new buffer
		l.processInput(s, in, scanned)
		s.in.buf = l.buffers.shrink(s.in.buf)
		l.updateRetainedBytes(s)
		if s.phase == phaseClosed || len(s.in.buf) > s.in.scanned {
			return
		}
	}
	l.readOrDiscard(s)
}

// readOrDiscard reads what the client has sent, if there is any use in that.
func (l *requestHandler) readOrDiscard(s *session) {
	switch {
	case s.in.mayHaveMore:
		l.read(s, s.in.peerClosed)
	case s.closure.protocolErr != nil:
		l.discardInput(s)
	}
	l.updatePipelineAbort(s)
}

// read reads what the client has sent, one buffer per round, so that a client that never stops
// sending does not keep others waiting.
func (l *requestHandler) read(s *session, untilEOF bool) {
	for s.phase != phaseClosed {
		if !l.canRead(s) {
			l.readAhead(s)
			l.deferRead(s)
			l.hold.fillBacklog(s)
			return
		}
		if s.in.scanned < len(s.in.buf) {
			l.scheduleRead(s) // handle earlier data first, and keep no more behind it
			return
		}
		start := min(len(s.in.buf), readBufferSize/2)
		chunk := l.buf[start:]
		n, full, errno := l.hold.readClient(s, chunk[:min(len(chunk), l.readSize(s))])
		if errno == syscall.EAGAIN {
			s.stopwatch.resetIfNoCommand(s.stats.commands)
			s.in.mayHaveMore = false
			return
		}
		if n == 0 {
			if errno != 0 {
				l.replies.markWriteClosed(s)
			}
			l.onClientEOF(s)
			return
		}
		switch chunk = chunk[:n]; {
		case s.listener.tunnel:
			l.upstreams.forwardTunnel(s, chunk)
		case !l.extendPartial(s, chunk):
			buf, scanned := l.buf[:start+n], s.in.scanned
			if len(s.in.buf) > start {
				buf = append(s.in.buf, chunk...)
			} else {
				copy(buf, s.in.buf)
			}
			s.in.buf, s.in.scanned = l.buffers.put(s.in.buf), 0
			l.processInput(s, buf, scanned)
		}
		if s.in.buf != nil || s.in.retainedBytes > 0 {
			l.updateRetainedBytes(s)
		}
		if full {
			l.scheduleRead(s)
			return
		}
		if !untilEOF {
			s.in.mayHaveMore = false
			return
		}
	}
}

// extendPartial keeps another piece of a command with a long beginning, if the command is still not
// whole. consume would copy and examine the beginning for each piece, however small.
func (l *requestHandler) extendPartial(s *session, chunk []byte) bool {
	limit := maxBufferedCommand
	if len(s.in.buf) > limit {
		limit = l.proxy.replayBytes
	}
	if len(s.in.buf) <= smallBufferSize || s.in.partial != partialBuffered || len(s.in.buf)+len(chunk) > limit {
		return false
	}
	before := s.in.scanner
	if _, done, err := s.in.scanner.Scan(chunk); done || err != nil {
		s.in.scanner = before
		return false
	}
	s.in.buf = append(s.in.buf, chunk...)
	s.in.scanned = len(s.in.buf)
	return true
}

// readAhead reads on behind a command that may block, and keeps up to limits.replay_bytes, so
// that holdfast notices when the client leaves. Redis does the same, and gives no element to a
// client that has gone.
func (l *requestHandler) readAhead(s *session) {
	if !s.in.stalled || s.in.eof || !s.mayBeBlocked() {
		return
	}
	for len(s.in.buf) < l.proxy.replayBytes {
		n, _, errno := l.hold.readClient(s, l.buf)
		if n == 0 {
			s.in.mayHaveMore = errno != syscall.EAGAIN
			s.in.peerClosed = s.in.peerClosed || s.in.mayHaveMore
			break
		}
		s.in.buf = l.buffers.appendTo(s.in.buf, l.buf[:n])
	}
	l.updateRetainedBytes(s)
}

// discardInput reads what follows a malformed command while the session still waits for earlier
// answers, so that holdfast notices when the client leaves: its end is behind all that it sent.
func (l *requestHandler) discardInput(s *session) {
	l.hold.dropBacklog(s)
	for range 64 { // more than a socket holds; what arrives later is another event
		n, _, errno := l.readFrom(s.fd, s.tls, l.buf)
		if n == 0 {
			s.in.peerClosed = s.in.peerClosed || errno != syscall.EAGAIN
			return
		}
		s.countBytesIn(n)
	}
}

// readSize returns how much is read from a client at once.
func (l *requestHandler) readSize(s *session) int {
	switch {
	case !s.listener.shared || s.pin.reason != command.PinNone:
		return len(l.buf) * 2 // the whole buffer
	case s.tls != nil:
		return sharedReadSize + maxTLSBuffered
	}
	return sharedReadSize
}

// deferRead makes sure that a session that cannot be read now will be read later.
func (l *requestHandler) deferRead(s *session) {
	if s.readPos.batch != nil {
		return // the answers continue it
	}
	switch s.phase {
	case phaseIdle:
		if s.needsAuthProbe() && s.backend.view.Serving() && l.hold.ensureAuthProbed(s) {
			l.scheduleRead(s)
			return
		}
		l.hold.requestUpstream(s)
	case phaseWaiting, phaseDialing:
		l.hold.startWaiting(s)
	case phaseAttached, phaseRetryWait:
		switch u := s.upstream; {
		case !u.usable() && !s.listener.tunnel && u.isDrainedFor(s):
			l.replies.leaveUpstream(s)
		case u.shared == nil:
			l.hold.startWaitingIfSuspended(s)
		case u.writeBlocked:
			if !s.membership.parked {
				s.membership.parked = true
				u.shared.parked = append(u.shared.parked, s)
			}
		case u.throttled:
			l.upstreams.scheduleUpstreamRead(u) // its client has more to send
		}
	}
}

// onClientEOF handles a client that has closed its side. As with Redis, what it sent is still
// executed and answered, then the connection ends.
func (l *requestHandler) onClientEOF(s *session) {
	s.in.setEOF()
	if s.pending == nil && !s.listener.tunnel {
		l.closeAfterFlush(s, closeNone)
		return
	}
	s.propagateEOF()
}

// halfClosed reports whether the client has closed its writing side, and waits for its answers.
// (After a malformed command nothing more is read either.)
func (s *session) halfClosed() bool { return s.in.eof && s.closure.protocolErr == nil }

// propagateEOF closes the writing side of a client's own upstream once the client has gone and
// everything accepted is written. Redis then gives up a blocking command.
func (s *session) propagateEOF() {
	u, p := s.upstream, s.pending
	switch {
	case !s.in.peerClosed && !s.in.eof || u == nil || u.shared != nil || u.writeBlocked || u.writeShutdown || p != nil && len(p.unsent()) > 0:
	case s.halfClosed():
		u.closeWrite()
	case (s.in.stalled || s.closure.protocolErr != nil) && s.in.peerClosed && s.mayBeBlocked():
		u.setState(upstreamDraining) // commands behind the blocking one need another upstream
		u.closeWrite()
	}
}

// stall makes the client's next command wait until everything is answered.
func (in *clientInput) stall() { in.stalled = true }

// stallIfPending reports whether anything is outstanding. If so, the client's next command waits until it
// is answered.
func (s *session) stallIfPending() bool {
	if s.pending != nil {
		s.in.stall()
	}
	return s.pending != nil
}

// unstall continues a stalled session.
func (l *requestHandler) unstall(s *session) {
	s.in.stalled = false
	l.scheduleRead(s)
}
