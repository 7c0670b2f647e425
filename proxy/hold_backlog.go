package proxy

import (
	"bytes"
	"net"
	"slices"
	"syscall"

	"holdfast/proxy/internal/inflight"
	"holdfast/sentinel"
)

// A client's FIN arrives only after all the data that it has sent. holdfast therefore keeps reading
// a held client's input into a backlog. Otherwise a full socket buffer would hide the disconnect,
// and the client's commands would run when the master is back. hold.max_bytes limits the total size
// of all backlogs.

// backlog is input that was read during a hold and not parsed yet. It precedes the data still in
// the socket.
type backlog struct {
	chunks net.Buffers // a single buffer would have to be copied for each batch of commands
	size   int
}

// backlogChunkSize is the size up to which small reads are merged into one chunk.
const backlogChunkSize = 16 << 10

func (b *backlog) write(p []byte) {
	if n := len(b.chunks); n > 0 && len(b.chunks[n-1])+len(p) <= backlogChunkSize {
		b.chunks[n-1] = append(b.chunks[n-1], p...)
	} else {
		b.chunks = append(b.chunks, bytes.Clone(p))
	}
	b.size += len(p)
}

// len returns the number of bytes. b may be nil.
func (b *backlog) len() int {
	if b == nil {
		return 0
	}
	return b.size
}

// unparsedChunks returns all input that was read from the client but not yet accepted.
func (in *clientInput) unparsedChunks() [][]byte {
	if in.backlog == nil {
		return [][]byte{in.buf}
	}
	return append([][]byte{in.buf}, in.backlog.chunks...)
}

// head returns the start of the input that was read from the client but not yet accepted.
func (in *clientInput) head() []byte {
	if len(in.buf) == 0 && in.backlog.len() > 0 {
		return in.backlog.chunks[0]
	}
	return in.buf
}

// hasUnsentInput reports whether any input from the client has not been sent to a node.
func (s *session) hasUnsentInput() bool {
	return s.in.hasUnparsed() || s.in.backlog.len() > 0 || s.pending.HasUnsentClientCommand()
}

// readClient is like readFrom, but reads the client's backlog before its socket.
func (l *loop) readClient(s *session, buf []byte) (n int, full bool, errno syscall.Errno) {
	if b := s.in.backlog; b != nil {
		n, _ = b.chunks.Read(buf)
		b.size, l.heldBytes = b.size-n, l.heldBytes-n
		if b.size == 0 {
			s.in.backlog = nil
		}
		return n, b.size > 0 || !s.in.socketDrained, 0
	}
	n, full, errno = l.readFrom(s.fd, s.tls, buf)
	s.countBytesIn(n)
	return n, full, errno
}

// cannotBeServed reports whether the client's input has to wait, and not just for a reply or for a
// dial that is expected to succeed.
func (s *session) cannotBeServed() bool {
	switch {
	case !s.backend.view.Serving() || s.phase == phaseRetryWait || s.wait.reason == waitReplicas:
		return true
	case s.phase == phaseWaiting || s.phase == phaseDialing:
		return s.dialError() != ""
	}
	return s.upstream != nil && s.upstream.state == upstreamClosedByNode
}

// fillBacklog reads one buffer into the backlog of a client that cannot be served now, or that waits for a
// slow node, for an auth probe or behind a blocking command. Above hold.max_bytes it reads nothing, and the
// next tick frees space.
func (l *loop) fillBacklog(s *session) {
	isSlow := s.isHolding() && l.now.Sub(s.wait.since) >= tickInterval // unread input would have no deadline
	mayLogIn := len(s.in.head()) == 0 && s.mayLogInBeforeProbe()
	waits := (isSlow || mayLogIn || s.in.stalled && s.mayBeBlocked()) && l.heldBytes < l.proxy.maxHeldBytes/2 // the rest is for failovers
	if !s.in.mayHaveMore || s.in.socketDrained || s.phase == phaseClosed || !waits && !s.cannotBeServed() ||
		s.has(outClosing|outAbort|outAtReplica) || s.leavesInputToSuccessor(l.now) || l.heldBytes > l.proxy.maxHeldBytes {
		return
	}
	n, full, errno := l.readFrom(s.fd, s.tls, l.buf) // a disconnect is reported by a separate event
	s.in.socketDrained = n > 0 && !full || errno == syscall.EAGAIN
	switch {
	case n > 0:
		s.countBytesIn(n)
		if s.in.backlog == nil {
			s.in.backlog = &backlog{}
		}
		s.in.backlog.write(l.buf[:n])
		l.heldBytes += n
	case errno == syscall.EAGAIN && s.in.backlog.len() == 0:
		s.in.mayHaveMore = false
	}
	if full {
		l.wake(s)
	}
}

// dropBacklog frees the backlog of a session whose input is no longer needed.
func (l *loop) dropBacklog(s *session) {
	l.heldBytes -= s.in.backlog.len()
	s.in.backlog = nil
}

// enforceHoldLimit refuses the commands of the sessions with the most held bytes, until the total
// is within hold.max_bytes. A refused backlog is freed over the next rounds, as its commands are
// answered.
func (l *loop) enforceHoldLimit() {
	heldBytes := func(s *session) int { return s.wait.heldBytes + s.in.backlog.len() }
	var candidates []*session
	excess := l.heldBytes - l.proxy.maxHeldBytes
	if excess <= 0 {
		return
	}
	for s := range l.allSessions() {
		switch {
		case !s.cannotBeServed() || l.mayRead(s) || !s.isHolding() && (s.batch != nil || s.isQuiescing(l.now)):
			excess -= heldBytes(s) // it is about to continue
		case heldBytes(s) > 0:
			candidates = append(candidates, s)
		}
	}
	slices.SortFunc(candidates, func(a, b *session) int { return heldBytes(b) - heldBytes(a) })
	for _, s := range candidates {
		if excess <= 0 {
			return
		}
		excess -= heldBytes(s)
		switch {
		case l.expectsReplies(s): // no client is read meanwhile, so the total does not grow
		case s.isHolding():
			l.rejectWaiting(s, inflight.ReplyHoldFull)
		case !s.backend.view.Serving():
			l.closeSession(s, closeSlowClient) // its backlog cannot shrink, because it does not read its replies
		}
	}
}

// expectsReplies reports whether a held session has commands in flight that its master may still
// answer. To refuse the commands behind them would make them uncertain.
func (l *loop) expectsReplies(s *session) bool {
	u := s.upstream
	if !s.isHolding() || u == nil || !s.pending.CurrentFullySent() {
		return false
	}
	return s.backend.view.State != sentinel.Doubt || l.now.Sub(u.silentSince()) < l.proxy.nodeTimeout
}
