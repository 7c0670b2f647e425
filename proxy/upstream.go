package proxy

import (
	"syscall"
	"time"

	"holdfast/proxy/command"
	"holdfast/resp"
	"holdfast/sentinel"
)

// upstreamIO moves bytes to nodes and from them. For shared upstreams it keeps lists of what to do
// next.
type upstreamIO struct {
	*loop
	readQueue  []*upstream // may hold more to read
	flushQueue []*upstream // to be written, or retired, at the end of this round
	watched    []*upstream // answers are due from them, or were

	out           []byte // buffer for one write
	fastPathCount int    // answers to the session that is receiving replies, not yet counted
}

// upstream is a connection to a node, created under one View. It belongs to one session, is
// shared by many (share), is a spare that nobody uses, or leads to a replica (reader). It is
// never pointed at another node: once its View is superseded nothing more is written, and it
// only delivers the answers that are in flight. (If the next View proves the same process, the
// upstream continues under that View, see resumeIfSameProcess.)
type upstream struct {
	session      *session     // its session; if shared, the session whose reply is being handled
	shared       *sharedState // nil: one session's own
	replica      *replicaConn // nil: it leads to the master
	control      *controlConn // nil: it carries commands of clients
	backend      *backend
	fd           int
	tls          *tlsConn // nil: no TLS
	view         *sentinel.View
	id           uint64     // of the connection at the node; 0: unknown
	scanner      resp.Reply // finds the end of the current reply
	in           []byte     // the beginning of a reply, scanned and held back until the rest arrives
	replacement  []byte     // sent to the client in place of the current reply
	unsentRecord []byte     // the rest of a TLS record that the socket took in part
	streamMode   streamMode // what happens to the rest of the current reply

	state      upstreamState
	closedAt   time.Time     // when the node closed it, see upstreamClosedByNode
	lastReadAt time.Time     // when the node last sent anything
	writeErr   syscall.Errno // why it can no longer be written to

	writeBlocked  bool // the socket did not take everything
	throttled     bool // not read to the end, because its client does not keep up
	readPending   bool // there may be unread bytes
	writeShutdown bool // holdfast has closed its writing side
	nodeClosed    bool // the node has closed its side
	staleMaster   bool // another node may have been promoted before the bytes being handled arrived
	tainted       bool // not to be reused for another session: its state may be unknown, or the node remembers that it was tracked
	helloPending  bool // a HELLO is in flight that gives it its session's protocol
	roleVerified  bool // the role was proven, by the View's probe or on this connection
	watched       bool // in links.watched

	unblock unblockState // whether the node was asked to let go of its client

	revokedLogin  *revokedLogin // the login whose connection this is, while it is lent to a session
	irreplaceable bool          // the node no longer accepts its login, so it cannot be replaced

	stateVersion uint32 // version of its session's state that the node has acknowledged; not if shared

	key       poolKey // set on spares, like the following
	label     command.Label
	idleSince time.Time
}

// upstreamState is how close a connection to a node is to its end. It moves to the right, sometimes
// by several steps, and back only if the next View proves the same process:
//
//	open <---> suspended ---> finished ---> denied ---> closed ---> gone
type upstreamState uint8

const (
	upstreamOpen         upstreamState = iota
	upstreamSuspended                  // its View is over; nothing is written unless the same process is proven again
	upstreamDraining                   // nothing more is written; it is left once everything due has arrived
	upstreamRejected                   // the node is no master, or refused a command that the connection needs; it is left at once
	upstreamClosedByNode               // the node has closed it; whether because of this client is not known yet
	upstreamDead                       // what still arrives is discarded
)

// setState moves the condition, if that is allowed.
func (u *upstream) setState(state upstreamState) {
	if state > u.state || state == upstreamOpen && u.state == upstreamSuspended {
		u.state = state
	}
}

// streamMode is what happens to a reply that is too large to be held back.
type streamMode uint8

const (
	streamNone       streamMode = iota
	streamReply                 // forwarded; it answers the next due command
	streamPush                  // forwarded; it is a message
	streamSuppressed            // not forwarded, because its client has switched replies off
	streamDiscard               // discarded; the command will be sent again
)

// usable reports whether commands may be written.
func (u *upstream) usable() bool { return u.state == upstreamOpen }

// isSpare reports whether nobody uses the connection.
func (u *upstream) isSpare() bool { return u.shared == nil && u.session == nil }

// maxViewAge is how old the knowledge of what Sentinels say may be when holdfast writes to a
// master or believes its answers. From a leader's election to the promotion it takes 100 ms and
// more.
const maxViewAge = 5 * time.Millisecond

// freshView returns the current View, after making sure that the tracker has processed what the
// Sentinels have sent, even if this process was short of CPU. Writers may pass the time of the
// round as now: it can only be too early, and answers are judged by the clock.
func (backend *backend) freshView(now time.Time) *sentinel.View {
	if now.Sub(backend.caughtUpAt) > maxViewAge {
		backend.master.tracker.CatchUp()
		backend.caughtUpAt = time.Now()
	}
	return backend.master.tracker.View()
}

// submit writes to a master and returns how many bytes of b it took. It is the only way by
// which a command reaches one, so the View is checked here: nothing is written under a
// superseded View. ok is false if nothing more can be written.
func (l *upstreamIO) submit(u *upstream, b []byte) (n int, ok bool) {
	if u.backend.freshView(l.now) != u.view {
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

// flush writes what a session has accepted.
func (l *upstreamIO) flush(s *session) {
	if s.listener.tunnel {
		l.flushTunnel(s)
		return
	}
	u, p := s.upstream, s.pending
	if u == nil || p == nil || !u.usable() || s.phase == phaseRetryWait || p.hasRetries() {
		return
	}
	if u.shared != nil {
		l.enqueueWriter(s, u)
		return
	}
	if u.writeBlocked || len(p.unsent()) == 0 && len(u.unsentRecord) == 0 {
		s.propagateEOF()
		return
	}
	for !u.writeBlocked && (len(p.unsent()) > 0 || len(u.unsentRecord) > 0) {
		n, ok := l.submit(u, p.unsent())
		if !ok {
			return
		}
		p.markSent(n)
		l.markSent(s)
		l.watchExclusive(u)
	}
	if p.last().flags&flagLarge != 0 {
		p.dropStreamedBytes()
	} else if p.logSize() > l.proxy.replayBytes {
		p.dropSentBytes()
	}
	s.propagateEOF()
}

// onUpstreamEvent handles an event of a connection to a node.
func (l *upstreamIO) onUpstreamEvent(u *upstream, ev uint32) {
	switch {
	case u.replica != nil:
		l.replicas.onEvent(u.replica, ev)
		return
	case u.control != nil:
		l.replies.onControlConnEvent(u.control, ev)
		return
	case u.isSpare():
		l.placement.onSpareEvent(u, ev)
		return
	}
	if ev&evWrite != 0 && u.writeBlocked {
		if u.writeBlocked = false; u.shared != nil {
			l.unpark(u)
		} else if l.flush(u.session); !u.writeBlocked {
			l.scheduleRead(u.session)
		}
	}
	if ev&evRead != 0 {
		u.readPending = true
		if ev&evPeerClosed != 0 {
			u.nodeClosed = true
		}
		l.readUpstream(u)
	}
}

// readUpstream reads replies, at most one buffer per round. While the client does not keep up,
// its upstream is not read, so that Redis sees the same back pressure as on a direct
// connection.
func (l *upstreamIO) readUpstream(u *upstream) {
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
			l.replies.onUpstreamClosed(u, u.writeErr)
			return
		case n == 0 || errno != 0:
			l.replies.onUpstreamClosed(u, errno)
			return
		}
		if start == 0 && u.streamMode == streamNone {
			l.checkSlowReply(u)
		}
		u.lastReadAt = l.now
		if u.in = u.in[:0]; u.shared == nil {
			u.in = l.buffers.put(u.in) // an own upstream seldom needs the buffer again; a shared one does
		}
		if !full && !u.nodeClosed {
			u.readPending, u.throttled = false, false
		}
		v := u.backend.freshView(time.Now())
		u.staleMaster = v != u.view && v.Overtakes(u.view, time.Now())
		switch {
		case u.shared != nil:
			l.handleSharedReplies(u, l.buf[:start+n], start)
		case u.session.listener.tunnel && u.staleMaster:
			l.closeAfterFlush(u.session, closeTunnelLost) // an acknowledgement cannot be told from the result of a read
		case u.session.listener.tunnel:
			l.replies.send(u.session, l.buf[:n])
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

// onWriteError ends an upstream that can no longer be written to, after reading what the node has
// already sent: that may explain why.
func (l *upstreamIO) onWriteError(u *upstream, errno syscall.Errno) {
	u.writeErr, u.writeBlocked, u.nodeClosed = errno, true, true
	l.scheduleUpstreamRead(u)
}

// scheduleUpstreamRead schedules an upstream to be read in the next round.
func (l *upstreamIO) scheduleUpstreamRead(u *upstream) {
	switch u.readPending = true; {
	case u.shared != nil:
		l.readQueue = append(l.readQueue, u)
	case u.session != nil:
		l.scheduleRead(u.session)
	}
}

// readQueued reads the shared upstreams that the previous round put off.
func (l *upstreamIO) readQueued() {
	queue := l.readQueue
	l.readQueue = nil
	for _, u := range queue {
		if u.shared != nil && l.slots[u.fd].upstream == u {
			l.readUpstream(u)
			l.enforceMemoryLimits()
		}
	}
}

// closeUpstream closes an upstream. The system reserves the port of a connection that it has closed
// in the ordinary way for a minute. 500 clients a second that need their own would use up all
// ports, so if everything is answered, the connection is reset.
func (l *upstreamIO) closeUpstream(u *upstream) {
	u.endLease()
	u.in, u.unsentRecord, u.tls = l.buffers.put(u.in), nil, nil
	if allAnswered := u.shared == nil && u.session != nil && u.session.pending == nil && !u.session.listener.tunnel; allAnswered || unackedBytes(u.fd) > 0 {
		resetOnClose(u.fd)
	}
	l.closeAndUnregisterFD(u.fd)
	l.proxy.upstreams.Add(-1)
}

// handleReplies pairs the received replies with the commands that are due. The first `at` bytes of
// buf have been scanned before. Replies that need no change go to the client straight from buf.
func (l *upstreamIO) handleReplies(u *upstream, buf []byte, at int) {
	s := u.session
	runStart, pos := 0, 0 // buf[run:pos] is for the client and not yet sent; the current reply begins at pos
	for at < len(buf) && u.state != upstreamDead {
		n, done, err := u.scanner.Scan(buf[at:])
		at += n
		if err != nil {
			if l.replies.send(s, buf[runStart:pos]) {
				l.replies.onUpstreamLost(u, "reply is not RESP: "+err.Error())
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
		l.replies.afterReplies(u)
	}
}

// handleReply settles the reply buf[pos:at], which is due to s, and sends it if it cannot wait
// for the following ones. Earlier replies to s, buf[run:pos], are not yet sent. It returns
// where the unsent ones begin now; ok is false if s no longer uses the upstream.
func (l *upstreamIO) handleReply(u *upstream, s *session, buf []byte, runStart, pos, at int) (unsent int, ok bool) {
	large := u.streamMode != streamNone
	deliver := l.replies.processReply(u, buf[pos:at])
	if deliver && !large && buf[pos] == '-' {
		u.backend.counters.addErrorReply(buf[pos:at])
	}
	if s.out.needsAck || !deliver {
		if !l.replies.sendSeparately(s, u, buf[runStart:pos], buf[pos:at], deliver) {
			return at, false
		}
		runStart = at
	}
	if u.state != upstreamDead && (s.out.notificationPending || s.pending != nil && s.pending.headIsSynthetic()) {
		if !l.replies.send(s, buf[runStart:at]) || !l.replies.sendSyntheticReplies(s) {
			return at, false
		}
		runStart = at
	}
	return runStart, s.upstream == u
}

// handlePartialReply handles the end of a buffer: buf[run:pos] is for the client and not yet sent, buf[pos:]
// is the beginning of a reply. It returns false if the session is closed.
func (l *upstreamIO) handlePartialReply(u *upstream, buf []byte, runStart, pos int) bool {
	partial := buf[pos:]
	if len(partial) > maxBufferedReply && u.streamMode == streamNone {
		if u.streamMode = l.chooseStreamMode(u, partial); u.streamMode == streamReply {
			l.replies.send(u.session, buf[runStart:pos])
			runStart = len(buf) - len(l.startStreamedReply(u, partial))
		}
	}
	switch {
	case len(partial) > 0 && (u.streamMode == streamReply || u.streamMode == streamPush):
		return l.replies.send(u.session, buf[runStart:])
	case u.streamMode == streamNone && len(partial) > 0:
		u.in = l.buffers.appendTo(nil, partial)
	}
	return l.replies.send(u.session, buf[runStart:pos])
}

// chooseStreamMode decides what happens to a reply that is too large to be held back.
func (l *upstreamIO) chooseStreamMode(u *upstream, partial []byte) streamMode {
	if u.state == upstreamSuspended {
		l.hold.scheduleScan() // the node may never send the rest
	}
	p := u.session.pending
	isPush, _ := u.handlePush(partial)
	switch {
	case isPush, u.hasUnknownState():
		return streamPush
	case !p.hasRetries() && (p == nil || !p.currentFullySent()):
		l.replies.handleEarlyReply(u, '$', partial) // too long for an error
		return streamDiscard
	case p.hasRetries() || u.isStaleWriteReply(u.session, partial) || !u.inspectLargeReply(partial):
		return streamDiscard
	}
	if u.session.pin.pinTemporarily(command.PinLarge); u.session.out.replyMode != replyModeOn {
		return streamSuppressed
	}
	return streamReply
}

// startStreamedReply prepares the client for a large reply, and returns what it still gets of its beginning.
func (l *upstreamIO) startStreamedReply(u *upstream, partial []byte) []byte {
	if u.session.replyNeedsAck(partial, true) {
		l.replies.bufferUnconfirmed(u.session, nil)
	}
	head, n := u.rewriteLargeReplyHead(partial)
	l.replies.send(u.session, head)
	return partial[n:]
}

// closeWrite closes the writing side. The node then gives up a blocking command that waits.
func (u *upstream) closeWrite() {
	u.writeShutdown = true
	if u.tls != nil && len(u.unsentRecord) == 0 {
		u.tls.sendCloseNotify(u.fd)
	}
	shutdownWrite(u.fd)
}

// A tunnel forwards bytes without understanding them, for TLS from client to server and for
// protocols other than RESP. So nothing can be held, replayed or sent again: a tunnel ends with
// its View.

// forwardTunnel forwards a client's bytes. The log of pending is the buffer for what the upstream's
// socket did not take; while it holds anything, the client is not read.
func (l *upstreamIO) forwardTunnel(s *session, b []byte) {
	if s.pending == nil {
		s.pending = l.buffers.getPending()
	}
	s.pending.appendBytes(b)
	l.flushTunnel(s)
}

// flushTunnel is flush for a tunnel.
func (l *upstreamIO) flushTunnel(s *session) {
	u, p := s.upstream, s.pending
	if u == nil || p == nil || !u.usable() || len(p.unsent()) == 0 {
		return
	}
	n, ok := l.submit(u, p.unsent())
	if !ok {
		return
	}
	p.markSent(n)
	if p.headOff = p.sentOff; !u.writeBlocked {
		l.releasePending(s)
		s.propagateEOF()
	}
}
