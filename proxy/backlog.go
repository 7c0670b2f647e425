package proxy

import (
	"bytes"
	"slices"
	"syscall"
)

// A client's close reaches holdfast only behind everything that the client has sent. So a client
// that waits for a master is read on, into a backlog: otherwise a full socket would hide that it has
// left, and its commands would run when the master is back. hold.max_bytes bounds all backlogs.

// backlog is input that was read during a hold and not examined yet. It comes before what is still
// in the socket.
type backlog struct {
	chunks  [][]byte // not one buffer, which would be copied for each batch of commands
	size    int
	drained bool // the socket has been empty since its last event
}

// backlogChunk is the size up to which small reads are joined.
const backlogChunk = 16 << 10

func (b *backlog) add(p []byte) {
	if n := len(b.chunks); n > 0 && len(b.chunks[n-1])+len(p) <= backlogChunk {
		b.chunks[n-1] = append(b.chunks[n-1], p...)
	} else {
		b.chunks = append(b.chunks, bytes.Clone(p))
	}
	b.size += len(p)
}

// take moves the oldest bytes into p.
func (b *backlog) take(p []byte) (n int) {
	for n < len(p) && len(b.chunks) > 0 {
		k := copy(p[n:], b.chunks[0])
		if n, b.chunks[0] = n+k, b.chunks[0][k:]; len(b.chunks[0]) == 0 {
			b.chunks[0], b.chunks = nil, b.chunks[1:]
		}
	}
	if b.size -= n; b.size == 0 {
		b.chunks = nil
	}
	return n
}

// received returns everything that was read from the client and not accepted, in parts.
func (in *intake) received() [][]byte { return append([][]byte{in.buf}, in.backlog.chunks...) }

// hasUnsent reports whether holdfast has input of the client that no node has received.
func (s *session) hasUnsent() bool {
	return len(s.in.buf) > 0 || s.in.backlog.size > 0 || s.pend != nil && len(s.pend.unsent()) > 0
}

// readClient is readFrom for a client: its backlog first, then its socket.
func (l *holding) readClient(s *session, buf []byte) (n int, full bool, errno syscall.Errno) {
	if s.in.backlog.size > 0 {
		n = s.in.backlog.take(buf)
		l.heldBytes -= n
		return n, s.in.backlog.size > 0 || !s.in.backlog.drained, 0
	}
	n, full, errno = l.readFrom(s.fd, s.tls, buf)
	s.received(n)
	return n, full, errno
}

// wantsBacklog reports whether a client that cannot be served now should be read into its backlog.
func (l *holding) wantsBacklog(s *session) bool {
	if s.phase == phaseClosed || s.phase != phasePaused && s.site.view.Serving() {
		return false
	}
	return s.in.left && !s.in.backlog.drained && !s.end.closing && !s.in.shedding.active() && s.sight.batch == nil && !s.summoned(l.now)
}

// fillBacklog reads one buffer of such a client. Above hold.max_bytes, the next beat makes room.
// It overwrites loop.buf, so it must not be called while replies are handled.
func (l *holding) fillBacklog(s *session) {
	if !l.wantsBacklog(s) {
		return
	}
	l.arm()
	if l.heldBytes > l.p.holdBytes {
		return
	}
	n, full, errno := l.readFrom(s.fd, s.tls, l.buf) // the client's end is an event of its own
	if s.in.backlog.drained = n > 0 && !full || errno == syscall.EAGAIN; full {
		l.again(s)
	}
	if n > 0 {
		s.received(n)
		s.in.backlog.add(l.buf[:n])
		l.heldBytes += n
		l.await(s)
	}
}

// dropBacklog frees the backlog of a session that ends here.
func (l *holding) dropBacklog(s *session) {
	l.heldBytes -= s.in.backlog.size
	s.in.backlog = backlog{}
}

// relieveHold refuses the commands of the sessions that hold most, until the total is within
// hold.max_bytes. A refused backlog is freed over the next rounds, while its commands are answered.
func (l *holding) relieveHold() {
	weight := func(s *session) int { return s.wait.weight + s.in.backlog.size }
	var all []*session
	excess := l.heldBytes - l.p.holdBytes
	for s := range l.clients() {
		switch {
		case s.in.shedding.active() && l.requests.readable(s), s.wait.since.IsZero() && (s.sight.batch != nil || s.summoned(l.now)):
			excess -= s.in.backlog.size
		case weight(s) > 0:
			all = append(all, s)
		}
	}
	slices.SortFunc(all, func(a, b *session) int { return weight(b) - weight(a) })
	for _, s := range all {
		if excess <= 0 {
			return
		}
		excess -= weight(s)
		switch {
		case !s.wait.since.IsZero():
			l.answerWaiting(s, answerCrowded)
		case !s.site.view.Serving():
			l.close(s, cutSlow) // it does not read the replies that would let its backlog go
		}
	}
}
