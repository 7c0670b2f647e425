package proxy

import (
	"syscall"

	"holdfast/proxy/command"
	"holdfast/proxy/internal/sys"
	"holdfast/proxy/internal/tlsio"
	"holdfast/resp"
)

// clientInput is the input from a client that has not been accepted yet.
type clientInput struct {
	buf             []byte
	backlog         *backlog      // input that follows buf, or nil
	scanned         int           // how much of buf the scanner has consumed
	scanner         *resp.Request // finds the end of the current request; nil between requests
	partial         partialMode   // how the rest of an incomplete command is handled
	deferredIn      uint8         // the silence.period in which the next command began to wait for a silent master, or 0
	abort           pipelineAbort
	retainedBytes   int    // its share of loop.retainedBytes
	lastBlockingSeq uint64 // sequence number of the last command that may block, or 0; see mayBeBlocked

	mayHaveMore   bool // the backlog or the socket may have more input
	socketDrained bool // the socket was read into the backlog until empty, and has had no event since
	stalled       bool // the next command waits until all pending ones are answered; unrelated to sharedState.isStalled
	watchDeferred bool // the next command is a WATCH that waits for a switchover; see FinishWatches
	peerClosed    bool // the client has closed its side; some input may still be unread
	eof           bool // all input has been read

	command command.ID // the name of the command that is being accepted, unless it takes the fast path
}

// hasUnparsed reports whether buf has input that can be handled without reading more.
func (in *clientInput) hasUnparsed() bool {
	return in.scanned < len(in.buf) || in.partial == partialDeferred
}

// hasMore reports whether there is, or may be, input to handle.
func (in *clientInput) hasMore() bool { return in.mayHaveMore || in.hasUnparsed() }

// setEOF records that no more input will arrive.
func (in *clientInput) setEOF() { in.eof, in.mayHaveMore = true, false }

// partialMode is how the rest of an incomplete command is handled.
type partialMode uint8

const (
	partialBuffered  partialMode = iota // buffered until the command is complete
	partialDeferred                     // streamed as soon as there is an upstream
	partialStreamed                     // forwarded as it arrives; the command is the last pending entry
	partialDiscarded                    // discarded; the command has already been answered
)

// maxInFlight is how many commands a client may have in flight on an exclusive upstream. Like
// Redis, holdfast lets a client send a whole pipeline before reading any reply, so the limit is far
// above any intended use: a script may well pipeline 200,000 GETs.
const maxInFlight = 1 << 20

// onClientEvent handles an event on a client's socket.
func (l *loop) onClientEvent(s *session, ev uint32) {
	if ev&sys.EventWrite != 0 && len(s.out.buf) > 0 {
		l.flushClient(s)
	}
	if ev&sys.EventRead == 0 || s.phase == phaseClosed {
		return
	}
	if ev&sys.EventHangup != 0 {
		l.markWriteClosed(s)
	}
	// The peer's close is a single edge-triggered event, so it must be recorded: while the session
	// is not being read, nothing else reveals that the client is gone. Even after a reset, the
	// socket still contains the data received before it.
	s.in.peerClosed = s.in.peerClosed || ev&sys.EventPeerClosed != 0
	s.in.mayHaveMore, s.in.socketDrained = !s.in.eof, false
	l.advance(s)
}

// readInput handles the client's buffered input and then one more read, unless it is blocked.
func (l *loop) readInput(s *session) {
	if s.canReadWithoutMaster() && s.in.hasMore() {
		l.replicaPoolFor(s) // connects to the replicas that blockedOn considers
	}
	if s.in.hasUnparsed() && l.mayRead(s) {
		in, scanned := s.in.buf, s.in.scanned
		s.in.buf, s.in.scanned = in[:0], 0 // processInput moves the remainder to the front without allocating
		l.processInput(s, in, scanned)
		s.in.buf = l.buffers.shrink(s.in.buf)
		l.updateRetainedBytes(s)
	}
	if s.in.mayHaveMore && !s.in.hasUnparsed() && l.mayRead(s) {
		l.read(s)
	}
	if (s.extras().protocolErr != nil || s.closure.closing) && s.phase != phaseClosed {
		l.discardInput(s)
	}
	l.updatePipelineAbort(s)
}

func (l *loop) mayRead(s *session) bool {
	reason, _ := l.blockedOn(s)
	return reason == notBlocked
}

// read reads and handles one buffer of a client's input.
func (l *loop) read(s *session) {
	start := min(len(s.in.buf), readBufferSize/2)
	chunk := l.buf[start:]
	n, full, errno := l.readClient(s, chunk[:min(len(chunk), l.readSize(s))])
	chunk = chunk[:n]
	switch {
	case errno == syscall.EAGAIN:
		s.stopwatch.resetIfNoCommand(s.stats.commands)
		s.in.mayHaveMore = false
		return
	case n == 0:
		l.onClientEOF(s, errno)
		return
	case s.beginsWithProxyHeader(chunk):
		l.rejectProxyHeader(s)
		return
	}
	s.in.mayHaveMore = full || s.in.peerClosed
	switch {
	case s.listener.tunnel:
		l.forwardTunnel(s, chunk)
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
}

// extendPartial appends chunk to a long buffered command if the command is still incomplete
// afterwards, and reports whether it did. processInput would copy and examine the buffered part
// again for every chunk, however small.
func (l *loop) extendPartial(s *session, chunk []byte) bool {
	limit := maxBufferedCommand
	if len(s.in.buf) > limit {
		limit = l.proxy.replayBytes
	}
	if len(s.in.buf) <= smallBufferSize || s.in.partial != partialBuffered || len(s.in.buf)+len(chunk) > limit {
		return false
	}
	before := *s.in.scanner
	if _, done, err := s.in.scanner.Scan(chunk); done || err != nil {
		*s.in.scanner = before
		return false
	}
	s.in.buf = append(s.in.buf, chunk...)
	s.in.scanned = len(s.in.buf)
	return true
}

// readAhead buffers up to limits.replay_bytes of input behind a command that may block, in order to
// notice when the client disconnects. Redis does the same, so that it does not pop an element for a
// client that is gone.
func (l *loop) readAhead(s *session) {
	if !s.in.stalled || !s.in.mayHaveMore || !s.mayBeBlocked() {
		return
	}
	for len(s.in.buf) < l.proxy.replayBytes {
		n, _, errno := l.readClient(s, l.buf)
		if n == 0 {
			s.in.mayHaveMore, s.in.socketDrained = errno != syscall.EAGAIN, errno == syscall.EAGAIN
			s.in.peerClosed = s.in.peerClosed || s.in.mayHaveMore
			break
		}
		s.in.buf = l.buffers.appendTo(s.in.buf, l.buf[:n])
	}
	l.updateRetainedBytes(s)
}

// discardInput discards input that will never be executed. Otherwise the client might not get to
// read its replies, and its disconnect, which follows all of its data, would go unnoticed.
func (l *loop) discardInput(s *session) {
	l.dropBacklog(s)
	for range 128 { // more than a socket can buffer; later data causes another event
		n, _, errno := l.readFrom(s.fd, s.tls, l.writeBuf[:cap(l.writeBuf)]) // loop.buf may be in use
		if n == 0 {
			s.in.peerClosed = s.in.peerClosed || errno != syscall.EAGAIN
			return
		}
		s.countBytesIn(n)
	}
}

// readSize returns the maximum size of one read from a client.
func (l *loop) readSize(s *session) int {
	switch {
	case !s.listener.shared || s.pin.reason != command.PinNone && !s.pin.forDepth:
		return len(l.buf) * 2 // the whole buffer
	case s.tls != nil:
		return sharedReadSize + tlsio.MaxBuffered
	}
	return sharedReadSize
}

// onClientEOF handles a client that has closed its side. As with Redis, the commands that it sent
// are still executed and answered before the connection is closed.
func (l *loop) onClientEOF(s *session, errno syscall.Errno) {
	if errno != 0 {
		l.markWriteClosed(s)
	}
	s.in.setEOF()
	s.in.peerClosed = true
	if s.pending == nil && !s.listener.tunnel {
		l.closeAfterFlush(s, closeNone)
	}
}

// halfClosed reports whether the client has closed its write side and is waiting for its replies.
// in.eof alone does not show this, because a protocol error also sets it.
func (s *session) halfClosed() bool { return s.in.eof && s.extras().protocolErr == nil }

// propagateEOF closes the write side of an exclusive upstream once its client has closed and all
// accepted commands are written. Redis then cancels any blocking command.
func (s *session) propagateEOF() {
	u, p := s.upstream, s.pending
	switch {
	case !s.in.peerClosed && !s.in.eof || !u.isExclusive() || u.writeBlocked || u.writeShutdown || p != nil && len(p.Unsent()) > 0:
	case s.halfClosed():
		u.closeWrite()
	case (s.in.stalled || s.extras().protocolErr != nil) && s.in.peerClosed && s.mayBeBlocked():
		u.setState(upstreamDraining) // commands after the blocking one need another upstream
		u.closeWrite()
	}
}

// stallIfPending makes the client's next command wait until all pending ones are answered, and
// reports whether there are any.
func (s *session) stallIfPending() bool {
	s.in.stalled = s.in.stalled || s.pending != nil
	return s.pending != nil
}
