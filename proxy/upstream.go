package proxy

import (
	"syscall"
	"time"

	"holdfast/proxy/command"
	"holdfast/proxy/internal/inflight"
	"holdfast/proxy/internal/sys"
	"holdfast/proxy/internal/tlsio"
	"holdfast/resp"
	"holdfast/sentinel"
)

// upstream is a connection to a node, created under one View. It is exclusive to one session,
// shared by many, an unused spare, or a replica or control connection. It never changes nodes: once
// its View is superseded, nothing more is written, and it only delivers the replies in flight. If
// the next View verifies the same server process, the upstream continues under that View; see
// resumeIfSameProcess.
type upstream struct {
	session     *session     // its session; if shared, the session whose reply is being handled
	shared      *sharedState // nil unless shared
	replica     *replicaConn // nil unless it belongs to a replicaPool
	control     *controlConn // nil unless it is a control connection
	backend     *backend
	fd          int
	tls         *tlsio.Conn // nil without TLS
	view        *sentinel.View
	id          uint64     // the connection's CLIENT ID on the node; 0 if unknown
	scanner     resp.Reply // finds the end of the current reply
	in          []byte     // the scanned start of a reply, buffered until the rest arrives
	replacement []byte     // sent to the client in place of the current reply
	streamMode  streamMode // how the rest of the current reply is handled

	state      upstreamState
	closedAt   time.Time     // when the node closed it; see upstreamClosedByNode
	lastReadAt time.Time     // when the node last sent anything
	writeErr   syscall.Errno // why it can no longer be written to

	writeBlocked  bool // the socket's send buffer is full
	throttled     bool // reading has stopped because the client is slow
	readPending   bool // there may be unread bytes
	writeShutdown bool // holdfast has closed its write side
	nodeClosed    bool // the node has closed its side
	staleMaster   bool // another node may have been promoted before the bytes being handled arrived
	tainted       bool // must not be reused by another session: its state may be unknown, or the node remembers that it used tracking
	wrongLabel    bool // a busy node may have refused the commands of setLabel
	helloPending  bool // a HELLO that switches it to its session's protocol is in flight
	roleVerified  bool // the role was verified, by the View's probe or on this connection
	watched       bool // in loop.watched

	// closedBeforeResume is set if the node closed it under an earlier View, but the loop had not
	// noticed yet. Such a close is part of the failover.
	closedBeforeResume bool

	unblock unblockState // whether CLIENT UNBLOCK was requested for it

	revokedLogin  *revokedLogin // set while it is leased to a session
	irreplaceable bool          // the node no longer accepts its login, so it cannot be replaced

	stateVersion uint32 // version of its session's state that the node has acknowledged; unused if shared

	key       poolKey // this field and the following ones are set on spares
	label     command.Label
	idleSince time.Time
}

// upstreamState is how close an upstream is to being closed. It only advances, possibly skipping
// steps, except that a suspended upstream reopens if the next View verifies the same server
// process:
//
//	open <--> suspended --> draining --> rejected --> closedByNode --> dead
type upstreamState uint8

const (
	upstreamOpen         upstreamState = iota
	upstreamSuspended                  // its View is superseded; nothing is written unless the same process is verified again
	upstreamDraining                   // nothing more is written; sessions leave once their replies have arrived
	upstreamRejected                   // the node is not a master, or refused a required command; sessions leave immediately
	upstreamClosedByNode               // the node closed it; whether that was aimed at this client is not known yet
	upstreamDead                       // any further data is discarded
)

// setState changes the state if the transition is allowed.
func (u *upstream) setState(state upstreamState) {
	if state > u.state || state == upstreamOpen && u.state == upstreamSuspended {
		u.state = state
	}
}

// streamMode is how a reply that is too large to buffer is handled.
type streamMode uint8

const (
	streamNone       streamMode = iota
	streamReply                 // forwarded as the reply to the current command
	streamPush                  // forwarded as a push or message
	streamSuppressed            // not forwarded, because the client has turned replies off
	streamDiscard               // discarded; the command is resent or gets a synthetic reply
)

// usable reports whether commands may be written.
func (u *upstream) usable() bool { return u.state == upstreamOpen }

// isReusable reports whether the connection is open and has no partial data in either direction.
func (u *upstream) isReusable() bool {
	return u.usable() && len(u.in) == 0 && u.streamMode == streamNone && !u.readPending && !u.writeBlocked
}

// isSpare reports whether no session is using the connection. That is also true of replica and
// control connections, which callers must rule out first.
func (u *upstream) isSpare() bool { return u.shared == nil && u.session == nil }

// maxViewAge is how out of date the View may be, relative to what the Sentinels have sent, when
// holdfast writes to a master or trusts its replies. At least 100 ms pass between a leader's
// election and the promotion.
const maxViewAge = 5 * time.Millisecond

// freshView returns the current View, after making sure that the tracker has processed what the
// Sentinels have sent, even if this process was starved of CPU. It reads the clock, because the loop
// may have been descheduled since its round began.
func (backend *backend) freshView() *sentinel.View {
	if time.Since(backend.caughtUpAt) > maxViewAge {
		backend.master.tracker.CatchUp()
		backend.caughtUpAt = time.Now()
	}
	return backend.master.tracker.View()
}

// submit writes to a master and returns how many bytes of b were consumed. Client commands reach a
// master only through submit, so this is where the View is checked: nothing is written under a
// superseded View. ok is false if nothing more can be written.
func (l *loop) submit(u *upstream, b []byte) (n int, ok bool) {
	if u.backend.freshView() != u.view {
		u.setState(upstreamSuspended) // onView will follow
		return 0, false
	}
	n, full, errno := l.writeTo(u, b)
	if errno != 0 && errno != syscall.EAGAIN {
		l.onWriteError(u, errno)
		return 0, false
	}
	u.writeBlocked = full
	return n, true
}

// flush writes a session's unsent commands, or queues them if its upstream is shared.
func (l *loop) flush(s *session) {
	if s.listener.tunnel {
		l.flushTunnel(s)
		return
	}
	u, p := s.upstream, s.pending
	if u == nil || p == nil || !u.usable() || s.phase == phaseRetryWait || p.HasRetries() {
		return
	}
	if u.shared != nil {
		l.enqueueWriter(s, u)
		return
	}
	if u.writeBlocked || len(p.Unsent()) == 0 && !u.tls.HasUnsent() {
		s.propagateEOF()
		return
	}
	for !u.writeBlocked && (len(p.Unsent()) > 0 || u.tls.HasUnsent()) {
		n, ok := l.submit(u, p.Unsent())
		if !ok {
			return
		}
		p.MarkSent(n)
		l.markSent(s)
		l.watch(u)
	}
	if p.Last().Has(inflight.Large) {
		p.DropStreamedBytes()
	} else {
		l.limitLog(s)
	}
	s.propagateEOF()
}

// onUpstreamEvent handles an event on a connection to a node.
func (l *loop) onUpstreamEvent(u *upstream, ev uint32) {
	switch {
	case u.replica != nil:
		l.onReplicaEvent(u.replica, ev)
		return
	case u.control != nil:
		l.onControlConnEvent(u.control, ev)
		return
	case u.isSpare():
		l.onSpareEvent(u, ev)
		return
	}
	if ev&sys.EventWrite != 0 && u.writeBlocked {
		u.writeBlocked = false
		if u.shared != nil {
			l.scheduleFlush(u)
			l.wakeAll(waitSocket)
		} else {
			l.flush(u.session)
			l.wake(u.session)
		}
	}
	if ev&sys.EventRead != 0 {
		u.readPending = true
		if ev&sys.EventPeerClosed != 0 {
			u.nodeClosed = true
		}
		l.readUpstream(u)
	}
}

// readUpstream reads replies, at most one buffer per round. It does not read while the client is
// slow, so that Redis sees the same back pressure as on a direct connection.
func (l *loop) readUpstream(u *upstream) {
	for l.slots[u.fd].upstream == u && u.state < upstreamClosedByNode && !u.isSpare() {
		if l.shouldThrottle(u) {
			u.throttled = true
			return
		}
		start := copy(l.buf, u.in)
		n, full, errno := l.readFrom(u.fd, u.tls, l.buf[start:])
		switch {
		case errno == syscall.EAGAIN && u.writeErr == 0:
			u.readPending, u.throttled = false, false
			return
		case errno == syscall.EAGAIN:
			l.onUpstreamClosed(u, u.writeErr)
			return
		case n == 0 || errno != 0:
			l.onUpstreamClosed(u, errno)
			return
		}
		if start == 0 && u.streamMode == streamNone {
			l.checkSlowReply(u)
		}
		u.lastReadAt = l.now
		if u.in = u.in[:0]; u.shared == nil {
			u.in = l.buffers.put(u.in) // an exclusive upstream rarely needs the buffer again; a shared one does
		}
		if !full && !u.nodeClosed {
			u.readPending, u.throttled = false, false
		}
		v := u.backend.freshView()
		u.staleMaster = v != u.view && v.MayHaveReplaced(u.view, time.Now())
		switch {
		case u.shared != nil:
			l.handleSharedReplies(u, l.buf[:start+n], start)
		case u.session.listener.tunnel && u.staleMaster:
			l.closeAfterFlush(u.session, closeTunnelLost) // in a tunnel, a write's acknowledgement is indistinguishable from a read's result
		case u.session.listener.tunnel:
			l.send(u.session, l.buf[:n])
		default:
			l.handleReplies(u, l.buf[:start+n], start)
		}
		if full {
			l.scheduleUpstreamRead(u)
			return
		}
		if !u.nodeClosed {
			return
		}
	}
}

// onWriteError schedules a final read of an upstream that can no longer be written to, after which
// it is closed. What the node has already sent may explain the error.
func (l *loop) onWriteError(u *upstream, errno syscall.Errno) {
	u.writeErr, u.writeBlocked, u.nodeClosed = errno, true, true
	l.scheduleUpstreamRead(u)
}

// scheduleUpstreamRead schedules an upstream to be read in the next round.
func (l *loop) scheduleUpstreamRead(u *upstream) {
	switch u.readPending = true; {
	case u.shared != nil:
		l.readQueue = append(l.readQueue, u)
	case u.session != nil:
		l.wake(u.session)
	}
}

// readQueued reads the shared upstreams that were deferred in the previous round.
func (l *loop) readQueued() {
	queue := l.readQueue
	l.readQueue = nil
	for _, u := range queue {
		if u.shared != nil && l.slots[u.fd].upstream == u {
			l.readUpstream(u)
			l.enforceMemoryLimits()
		}
	}
}

// closeUpstream closes an upstream. After a normal close, the local port stays in TIME_WAIT for a
// minute, so 500 clients per second with exclusive upstreams would exhaust all ports. The
// connection is therefore reset if all commands are answered. It is also reset if data is
// unacknowledged; see sys.ResetOnClose.
func (l *loop) closeUpstream(u *upstream) {
	u.endLease()
	u.in, u.tls = l.buffers.put(u.in), nil
	if allAnswered := u.shared == nil && u.session != nil && u.session.pending == nil && !u.session.listener.tunnel; allAnswered || sys.UnackedBytes(u.fd) > 0 {
		sys.ResetOnClose(u.fd)
	}
	l.closeAndUnregisterFD(u.fd)
	l.proxy.upstreams.Add(-1)
}

// handleReplies matches the replies on an exclusive upstream to the pending commands. buf[:at] has
// already been scanned. Replies that need no change are sent to the client directly from buf.
func (l *loop) handleReplies(u *upstream, buf []byte, at int) {
	s := u.session
	runStart, pos := 0, 0 // buf[runStart:pos] has not been sent to the client yet; the current reply starts at pos
	for at < len(buf) && u.state != upstreamDead {
		n, done, err := u.scanner.Scan(buf[at:])
		at += n
		if err != nil {
			if l.send(s, buf[runStart:pos]) {
				l.onUpstreamLost(u, "invalid RESP reply: "+err.Error())
			}
			return
		}
		if !done {
			break
		}
		var ok bool
		if runStart, ok = l.handleReply(u, s, buf, runStart, pos, at); !ok {
			return
		}
		pos = at
	}
	if l.handlePartialReply(u, buf[:at], runStart, pos) {
		l.afterReplies(u)
	}
}

// handleReply processes the reply buf[pos:at], which belongs to s, and sends it immediately if it
// cannot be batched with later ones. buf[runStart:pos] contains earlier replies to s that have not
// been sent yet. It returns the new start of the unsent replies. ok is false if s no longer uses
// the upstream.
func (l *loop) handleReply(u *upstream, s *session, buf []byte, runStart, pos, at int) (unsent int, ok bool) {
	large := u.streamMode != streamNone
	deliver := l.processReply(u, buf[pos:at])
	if deliver && !large && buf[pos] == '-' {
		u.backend.counters.addErrorReply(buf[pos:at])
	}
	if s.out.needsAck || !deliver {
		if !l.sendSeparately(s, u, buf[runStart:pos], buf[pos:at], deliver) {
			return at, false
		}
		runStart = at
	}
	if u.state != upstreamDead && (s.out.notificationPending || s.pending != nil && s.pending.HeadIsSynthetic()) {
		if !l.send(s, buf[runStart:at]) || !l.sendSyntheticReplies(s) {
			return at, false
		}
		runStart = at
	}
	return runStart, s.upstream == u
}

// handlePartialReply handles the end of a buffer: buf[runStart:pos] has not been sent to the client
// yet, and buf[pos:] is the start of an incomplete reply. It returns false if the session is
// closed.
func (l *loop) handlePartialReply(u *upstream, buf []byte, runStart, pos int) bool {
	partial := buf[pos:]
	if len(partial) > maxBufferedReply && u.streamMode == streamNone {
		if u.streamMode = l.chooseStreamMode(u, partial); u.streamMode == streamReply {
			l.send(u.session, buf[runStart:pos])
			runStart = len(buf) - len(l.startStreamedReply(u, partial))
		}
	}
	switch {
	case len(partial) > 0 && (u.streamMode == streamReply || u.streamMode == streamPush):
		return l.send(u.session, buf[runStart:])
	case u.streamMode == streamNone && len(partial) > 0:
		u.in = l.buffers.appendTo(nil, partial)
	}
	return l.send(u.session, buf[runStart:pos])
}

// chooseStreamMode decides how to handle a reply that is too large to buffer.
func (l *loop) chooseStreamMode(u *upstream, partial []byte) streamMode {
	p := u.session.pending
	isPush, _ := u.handlePush(partial)
	switch {
	case isPush, u.hasUnknownState():
		return streamPush
	case !p.HasRetries() && (p == nil || !p.CurrentFullySent()):
		l.handleEarlyReply(u, '$', partial) // too long to be an error
		return streamDiscard
	case p.HasRetries() || u.isStaleWriteReply(u.session, partial) || !u.inspectLargeReply(partial):
		return streamDiscard
	}
	if u.session.pin.pinTemporarily(command.PinLarge); u.session.out.replyMode != replyModeOn {
		return streamSuppressed
	}
	return streamReply
}

// startStreamedReply prepares to stream a large reply. It sends the rewritten head, if any, and
// returns the part of partial that remains to be sent.
func (l *loop) startStreamedReply(u *upstream, partial []byte) []byte {
	if u.session.replyNeedsAck(partial, true) {
		l.bufferUnconfirmed(u.session, nil)
	}
	head, n := u.rewriteLargeReplyHead(partial)
	l.send(u.session, head)
	return partial[n:]
}

// closeWrite closes the write side, which makes the node cancel any blocking command.
func (u *upstream) closeWrite() {
	u.writeShutdown = true
	if u.tls != nil && !u.tls.HasUnsent() {
		u.tls.SendCloseNotify(u.fd)
	}
	sys.ShutdownWrite(u.fd)
}

// A tunnel forwards bytes without parsing them, for end-to-end TLS and for protocols other than
// RESP. Nothing can be held, replayed or resent, so a tunnel is closed when its View is superseded.

// forwardTunnel forwards a client's bytes. The pending queue's log buffers whatever does not fit
// into the upstream's socket. The client is not read until the log is empty again.
func (l *loop) forwardTunnel(s *session, b []byte) {
	if s.pending == nil {
		s.pending = l.buffers.getPending()
	}
	s.pending.AppendBytes(b)
	l.flushTunnel(s)
}

// flushTunnel is flush for a tunnel.
func (l *loop) flushTunnel(s *session) {
	u, p := s.upstream, s.pending
	if u == nil || p == nil || !u.usable() || len(p.Unsent()) == 0 {
		return
	}
	n, ok := l.submit(u, p.Unsent())
	if !ok {
		return
	}
	p.MarkSent(n)
	p.ForgetSent()
	if !u.writeBlocked {
		l.releasePending(s)
		s.propagateEOF()
	}
}
