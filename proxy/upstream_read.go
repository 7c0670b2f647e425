package proxy

import (
	"syscall"
	"time"

	"holdfast/proxy/command"
	"holdfast/proxy/internal/sys"
)

// onUpstreamEvent handles an event on a connection to a node.
func (l *loop) onUpstreamEvent(u *upstream, ev uint32) {
	if ev&sys.EventWrite != 0 && u.writeBlocked {
		u.writeBlocked = false
		switch u.role {
		case roleExclusive:
			l.flush(u.session)
			l.wake(u.session)
		case roleShared, roleReplica:
			l.scheduleFlush(u)
			l.wakeAll(waitSocket)
		case roleControl:
			l.flushControlConn(u.control)
		}
	}
	if ev&sys.EventRead != 0 {
		u.readPending, u.nodeClosed = true, u.nodeClosed || ev&sys.EventPeerClosed != 0
		l.readUpstream(u)
	}
}

// readUpstream reads replies, at most one buffer per round. It does not read while the client is
// slow, so that Redis sees the same back pressure as on a direct connection.
func (l *loop) readUpstream(u *upstream) {
	for l.ownsUpstream(u) && u.state < upstreamClosedByNode {
		u.throttled = l.shouldThrottle(u)
		if u.throttled {
			if u.backlogged, u.catchingUp = true, true; u.isExclusive() {
				l.liftDepthLimit(u.session)
			}
			return
		}
		start := copy(l.buf, u.in)
		n, full, errno := l.readFrom(u.fd, u.tls, l.buf[start:])
		switch {
		case errno == syscall.EAGAIN && u.writeErr == 0:
			u.readPending, u.backlogged = false, false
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
		u.catchingUp = u.catchingUp && u.mayHaveBacklog(l.now)
		u.in, u.lastReadAt, u.readPending = u.in[:0], l.now, full || u.nodeClosed
		u.backlogged = u.backlogged && u.readPending
		if u.isExclusive() {
			u.in = l.buffers.put(u.in) // it rarely needs the buffer again
		}
		if u.isExclusive() || u.isShared() {
			l.onHeardFromMaster(u.backend)
			v := u.backend.freshView()
			u.staleMaster = v != u.view && v.MayHaveReplaced(u.view, time.Now())
		}
		if u.isExclusive() && u.session.listener.tunnel {
			l.replyTunnel(u, l.buf[:n])
		} else if !l.forwardBackup(u, l.buf[:start+n]) {
			l.handleReplies(u, l.buf[:start+n], start)
		}
		if full {
			l.scheduleUpstreamRead(u)
		}
		if full || !u.nodeClosed {
			return
		}
	}
}

// scheduleUpstreamRead schedules an upstream to be read in the next round.
func (l *loop) scheduleUpstreamRead(u *upstream) {
	u.readPending = true
	if u.isExclusive() {
		l.wake(u.session)
	} else {
		l.readQueue = append(l.readQueue, u)
	}
}

// unthrottle makes a throttled upstream check again whether it may be read.
func (l *loop) unthrottle(u *upstream) {
	if u != nil && u.throttled {
		l.scheduleUpstreamRead(u)
	}
}

// readQueued reads the upstreams that were scheduled in the previous round.
func (l *loop) readQueued() {
	queue := l.readQueue
	l.readQueue = nil
	for _, u := range queue {
		l.readUpstream(u)
		l.enforceMemoryLimits()
	}
}

// replyBuffer is the data of one read from a node, while its replies are being handled. Replies that
// need no change are sent straight from it, and consecutive ones for a client are sent together:
//
//	handled | earlier replies, unsent | current reply | not scanned yet
//	     unsent                     start            end
type replyBuffer struct {
	data               []byte
	unsent, start, end int
	fastPath           bool // the result of canUseFastPath for the owner of the earlier replies
	numWrites          int  // writes whose replies took the fast path

	// On a shared upstream:
	to      *session // the owner of the earlier replies
	numFast int      // how many of them took the fast path and are not counted yet
}

func (in *replyBuffer) reply() []byte { return in.data[in.start:in.end] }

// takeEarlier returns the earlier replies, which the caller must send.
func (in *replyBuffer) takeEarlier() (p []byte) {
	p, in.unsent = in.data[in.unsent:in.start], in.start
	return p
}

// take is like takeEarlier, but includes the current reply.
func (in *replyBuffer) take() (p []byte) {
	p, in.unsent = in.data[in.unsent:in.end], in.end
	return p
}

// handleReplies handles the replies in data, of which data[:scanned] has already been scanned.
func (l *loop) handleReplies(u *upstream, data []byte, scanned int) {
	in := replyBuffer{data: data, end: scanned}
	defer func() { l.countWrites(u.backend, in.numWrites) }()
	for in.end < len(data) && u.state != upstreamDead {
		n, done, err := u.scanner.Scan(data[in.end:])
		in.end += n
		if err != nil {
			l.sendEarlier(u, &in)
			l.onUpstreamLost(u, "invalid RESP reply: "+err.Error())
			return
		}
		if !done {
			break
		}
		if !l.handleReply(u, &in) {
			return
		}
		in.start = in.end
	}
	l.sendEarlier(u, &in)
	if in.start < in.end && l.ownsUpstream(u) {
		l.handlePartialReply(u, &in)
	}
	switch {
	case !l.ownsUpstream(u):
	case u.isExclusive():
		l.afterReplies(u)
	case u.isShared() && (!u.usable() || len(u.shared.members) == 0 || u.shared.leaseFor != nil):
		l.scheduleFlush(u)
	case u.role == roleReplica:
		u.lastProgressAt = l.now
		l.afterReplicaReplies(u.replica)
	}
}

// handleReply passes a complete reply, or the end of a streamed one, to its owner. It returns false
// if the rest of the buffer must not be handled.
func (l *loop) handleReply(u *upstream, in *replyBuffer) bool {
	switch u.role {
	case roleShared:
		return l.handleSharedReply(u, in)
	case roleExclusive:
		return l.handleExclusiveReply(u, in)
	case roleReplica:
		return l.handleReplicaReply(u.replica, in)
	case roleControl:
		return u.control.owner.handleReply(l, in.reply(), in.end == len(in.data))
	case roleAuthProbe:
		return l.handleAuthProbeReply(u, in)
	}
	l.onUpstreamLost(u, reasonStrayReply)
	return false
}

// sendEarlier sends the replies before the current one to their client.
func (l *loop) sendEarlier(u *upstream, in *replyBuffer) {
	switch u.role {
	case roleShared:
		l.deliver(u, in)
	case roleExclusive:
		l.send(u.session, in.takeEarlier())
	case roleReplica:
		l.sendToBatch(u.replica.current(), in.takeEarlier())
	}
}

// handleExclusiveReply is handleReply for an exclusive upstream. The first reply of a buffer never takes
// the fast path.
func (l *loop) handleExclusiveReply(u *upstream, in *replyBuffer) bool {
	s := u.session
	if typ := u.scanner.Type(); in.fastPath && typ != '-' && typ != '>' && l.popPlain(s, in, in.reply()) {
		s.wait.retry.failures = 0
		u.backend.countAnswered(s, 1+l.completeRun(s, in, maxInFlight))
		return true
	}
	attached := l.handleSessionReply(u, in)
	in.fastPath = in.end < len(in.data) && u.canUseFastPath(s) && u.abandonedReplies == 0 && s.state.Plain() && !s.state.Transient() && s.auth.access != accessNeedsLogin
	return attached
}

// handleSessionReply processes the current reply, which belongs to u.session, and sends it
// immediately if it cannot be sent together with later ones. It returns false if that session no
// longer uses the upstream.
func (l *loop) handleSessionReply(u *upstream, in *replyBuffer) bool {
	s, reply, large := u.session, in.reply(), u.streamMode != streamNone
	deliver := l.processReply(u, reply)
	if deliver && !large && reply[0] == '-' {
		u.backend.counters.addErrorReply(reply)
	}
	if s.out.needsAck || !deliver {
		l.send(s, in.takeEarlier())
		l.sendSeparately(s, u, in.take(), deliver)
	}
	if s.upstream == u && u.state != upstreamDead && (s.out.notificationPending || s.pending != nil && s.pending.HeadIsSynthetic()) {
		l.send(s, in.take())
		l.sendSyntheticReplies(s)
	}
	return s.upstream == u
}

// handlePartialReply handles the incomplete reply at the end of a buffer. It is kept until the rest
// arrives, unless it is large.
func (l *loop) handlePartialReply(u *upstream, in *replyBuffer) {
	partial := in.reply()
	isSmall := u.streamMode == streamNone && len(partial) <= maxBufferedReply
	if l.keys != nil && !isSmall {
		l.samplePartialReply(u, partial)
	}
	switch {
	case u.role == roleSpare:
		l.onUpstreamLost(u, reasonStrayReply)
	case isSmall:
		u.in = l.buffers.appendTo(u.in, partial)
	case u.role == roleReplica:
		l.streamReplicaReply(u.replica, in)
	case u.isExclusive():
		l.streamSessionReply(u, partial)
	case u.isShared():
		l.streamSharedReply(u, in)
	default:
		l.onUpstreamLost(u, reasonStrayReply)
	}
}

// streamSessionReply handles a part of a large reply for u.session.
func (l *loop) streamSessionReply(u *upstream, partial []byte) {
	s := u.session
	if u.streamMode == streamNone {
		u.streamMode = l.chooseStreamMode(u, partial)
		if u.streamMode == streamReply {
			l.recordReply(s, partial)
			needsAck := s.replyNeedsAck(partial, true)
			if l.countWritesOfReply(u, partial, needsAck); needsAck {
				l.bufferUnconfirmed(s, nil)
			}
			if s.pending.Current().Inspect {
				head, n := u.rewriteCursor(s.pending.CurrentCommand(), partial)
				l.send(s, head)
				partial = partial[n:]
			}
		}
	}
	if u.streamMode == streamReply || u.streamMode == streamPush {
		l.send(s, partial)
	}
}

// chooseStreamMode decides how to handle a reply that is too large to buffer.
func (l *loop) chooseStreamMode(u *upstream, partial []byte) streamMode {
	p := u.session.pending
	isPush, _ := u.handlePush(partial)
	switch {
	case !isPush && u.abandonedReplies > 0:
		return streamDiscard
	case isPush, u.hasUnknownState():
		return streamPush
	case !p.HasRetries() && (p == nil || !p.CurrentFullySent()):
		l.handleEarlyReply(u, '$', partial) // too long to be an error
		return streamDiscard
	case !p.HasRetries() && u.session.isLastEntryReply(p.Current()):
		l.recordLastEntry(u.session, partial)
		return streamSuppressed
	case p.HasRetries() || u.isStaleWriteReply(u.session, partial) || !u.inspectLargeReply(partial):
		return streamDiscard
	}
	u.session.pin.pinTemporarily(command.PinLarge)
	if u.session.out.replyMode != replyModeOn {
		return streamSuppressed
	}
	return streamReply
}

const reasonStrayReply = "sent a reply that matches no command"

// onStrayReply closes an upstream of many clients that has sent an unexpected reply, because later
// replies can no longer be matched to them.
func (l *loop) onStrayReply(u *upstream, in *replyBuffer) {
	l.sendEarlier(u, in)
	action := "closing the shared connection"
	if u.role == roleReplica {
		action = "closing the connection to the replica"
	}
	l.reportUnexpectedReply(u, in.reply(), action)
	l.onUpstreamLost(u, reasonStrayReply)
}
