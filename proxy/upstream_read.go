package proxy

import (
	"syscall"
	"time"

	"holdfast/proxy/command"
	"holdfast/proxy/internal/sys"
)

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
