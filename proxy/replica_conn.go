package proxy

import (
	"bytes"
	"slices"
	"syscall"
	"time"

	"holdfast/node"
	"holdfast/proxy/command"
	"holdfast/proxy/internal/replication"
	"holdfast/proxy/internal/sys"
)

// All clients with the same key share one connection to a replica. holdfast queries the replica's
// replication offset (cmdOffsetQuery) before and after the commands that it writes in each round.
// The first result shows whether the replies that follow are recent enough for each client; the
// second becomes the clients' new read position. A reply that is too old is discarded, and the
// command is sent to the master. Clients that accept stale data need only the first result, which
// also shows whether the replica has the master's data at all.

// replicaConn is a connection to a replica.
type replicaConn struct {
	addr         string
	allowStale   bool      // its clients accept data of any age
	offsetDenied bool      // allowStale is set, and the clients' user may not query the offset
	preferred    bool      // matches the listener's prefer list
	upstream     *upstream // nil if not connected
	dialing      bool
	eligible     bool      // the replica may be read from
	connectedAt  time.Time // when the connection was established
	nextDialAt   time.Time // no dial before this time
	backoffUntil time.Time // no batch before this time, because the replica refused one

	masterVersion node.Version // the master's version when the replica was dialed and checked

	out            []byte       // to be written
	inFlight       []*readBatch // what the next replies belong to; a nil entry is an offset query
	head           int          // index of the first unanswered entry in inFlight
	answered       []*readBatch // answered batches whose clients wait for the next offset result
	streamMode     streamMode   // how the rest of the current reply is handled
	throttled      bool         // not being read, because its only client is slow
	flushScheduled bool         // in loop.replicaFlushQueue
	active         bool         // in loop.activeReplicas

	replInfo        replication.Info // from the last reply to cmdOffsetQuery
	replInfoAt      time.Time        // when that reply arrived
	lacksMasterData bool             // that reply showed that the replica does not have this master's data
	lag             replication.Lag  // estimated replication lag
	lastProgressAt  time.Time        // when the last reply arrived, or the first batch was queued after an idle period
	counters        *replicaReadCounters
}

func (r *replicaConn) isIdle() bool { return r.head == len(r.inFlight) }

// load returns the number of batches and offset queries in flight.
func (r *replicaConn) load() int { return len(r.inFlight) - r.head }

// streamingSession returns the session that has received only a part of a reply, or nil.
func (r *replicaConn) streamingSession() *session {
	if r.streamMode != streamReply {
		return nil
	}
	return r.inFlight[r.head].session
}

// hasQueuedBatches reports whether another batch is queued behind the first.
func (r *replicaConn) hasQueuedBatches() bool {
	return r.load() > 2 || r.load() == 2 && r.inFlight[r.head+1] != nil
}

// isBetterThan reports whether r is a better choice than other, which may be nil.
func (r *replicaConn) isBetterThan(other *replicaConn) bool {
	switch {
	case other == nil || r.preferred != other.preferred:
		return other == nil || r.preferred
	case r.flushScheduled != other.flushScheduled:
		return r.flushScheduled
	}
	return r.load() < other.load()
}

// isReady reports whether commands may be written.
func (r *replicaConn) isReady(now time.Time) bool {
	return r.upstream != nil && r.eligible && !r.lacksMasterData && !now.Before(r.backoffUntil) && (r.isIdle() || now.Sub(r.lastProgressAt) <= stallThreshold)
}

// isLikelyCaughtUp reports whether the replica has reached the client's read position or may have
// by now. While there is no master, a replica is tried once, and again only after pollOffset has
// shown that it has caught up.
func (r *replicaConn) isLikelyCaughtUp(s *session, now time.Time) bool {
	if v := s.backend.view; !v.Serving() {
		return r.replInfo.Covers(s.readPos.Position) && !r.replInfo.Syncing || r.replInfoAt.Before(v.Since) || r.replInfoAt.Before(time.Unix(0, s.readPos.observedAt))
	}
	if r.replInfo.Syncing && now.Sub(r.lastProgressAt) < replicaRefreshInterval {
		return false
	}
	return r.replInfo.Covers(s.readPos.Position) || now.UnixNano()-s.readPos.observedAt >= int64(r.lag)
}

// queryOffset queues an offset query, unless the last entry in flight already is one.
func (r *replicaConn) queryOffset() {
	if r.offsetDenied || !r.isIdle() && r.inFlight[len(r.inFlight)-1] == nil {
		return
	}
	r.out = append(r.out, cmdOffsetQuery...)
	r.push(nil)
}

// push appends a batch, or nil for an offset query, to inFlight.
func (r *replicaConn) push(b *readBatch) {
	if len(r.inFlight) == cap(r.inFlight) && r.head > len(r.inFlight)/2 {
		n := copy(r.inFlight, r.inFlight[r.head:])
		clear(r.inFlight[n:])
		r.inFlight, r.head = r.inFlight[:n], 0
	}
	r.inFlight = append(r.inFlight, b)
}

// scheduleReplicaFlush schedules a write at the end of the round. The write starts with an offset query.
func (l *loop) scheduleReplicaFlush(r *replicaConn) {
	if r.isIdle() {
		r.lastProgressAt = l.now
	}
	if !r.flushScheduled {
		r.flushScheduled = true
		l.replicaFlushQueue = append(l.replicaFlushQueue, r)
		r.queryOffset()
	}
	if !r.active {
		r.active = true
		l.activeReplicas = append(l.activeReplicas, r)
	}
}

// pollOffset queries the offset of a replica that is getting no batches, to detect when it becomes
// usable again.
func (l *loop) pollOffset(r *replicaConn) {
	if r.upstream != nil && r.eligible && !r.offsetDenied && r.isIdle() && (r.lacksMasterData || !r.upstream.backend.view.Serving() && l.now.Sub(r.replInfoAt) >= replicaRefreshInterval/2) {
		l.scheduleReplicaFlush(r)
	}
}

// enqueueBatch schedules a batch to be written at the end of the round.
func (l *loop) enqueueBatch(r *replicaConn, b *readBatch) {
	l.scheduleReplicaFlush(r)
	if b.hasFcall {
		r.out = appendAsFcallRO(r.out, b.cmds)
	} else {
		r.out = append(r.out, b.cmds...)
	}
	b.replica = r
	r.push(b)
	l.unthrottleReplica(r)
}

// flushReplicas writes what was queued in this round.
func (l *loop) flushReplicas() {
	for _, r := range l.replicaFlushQueue {
		if r.flushScheduled = false; r.upstream != nil {
			if !r.allowStale {
				r.queryOffset()
			}
			l.writeReplica(r)
		}
	}
	l.replicaFlushQueue = l.replicaFlushQueue[:0]
}

// writeReplica is the replica counterpart of loop.submit. Replicas only get read-only commands, so
// the View need not be checked.
func (l *loop) writeReplica(r *replicaConn) {
	u, at := r.upstream, 0
	for !u.writeBlocked && (at < len(r.out) || u.tls.HasUnsent()) {
		n, full, errno := l.writeTo(u, r.out[at:])
		if errno != 0 && errno != syscall.EAGAIN {
			l.onReplicaLost(r, errno.Error())
			return
		}
		at += n
		u.writeBlocked = full
	}
	r.out = r.out[:copy(r.out, r.out[at:])]
}

// onReplicaEvent handles an event on a replica connection.
func (l *loop) onReplicaEvent(r *replicaConn, ev uint32) {
	if ev&sys.EventWrite != 0 && r.upstream.writeBlocked {
		r.upstream.writeBlocked = false
		l.writeReplica(r)
	}
	if ev&sys.EventRead != 0 && r.upstream != nil {
		r.upstream.nodeClosed = r.upstream.nodeClosed || ev&sys.EventPeerClosed != 0
		l.readReplica(r)
	}
}

// readReplica reads replies, one buffer per round. It stops while a large reply is being streamed to a
// slow client and no other client is waiting, so that the replica sees the back pressure.
func (l *loop) readReplica(r *replicaConn) {
	u := r.upstream
	s := r.streamingSession()
	if r.throttled = s != nil && !r.hasQueuedBatches() && l.isSlowClient(s) && !u.nodeClosed; r.throttled {
		l.resumeAnswered(r, r.replInfo.PositionAfterRead()) // the offset that they are waiting for is stuck behind this reply
		return
	}
	start := copy(l.buf, u.in)
	n, full, errno := l.readFrom(u.fd, u.tls, l.buf[start:])
	switch {
	case errno == syscall.EAGAIN:
		return
	case errno != 0:
		l.onReplicaLost(r, errno.Error())
		return
	case n == 0:
		l.onReplicaLost(r, reasonClosedByNode)
		return
	}
	u.in = l.buffers.put(u.in)
	r.lastProgressAt = l.now
	if l.handleReplicaReplies(r, l.buf[:start+n], start); r.upstream == u && (full || u.nodeClosed) {
		l.replicaReadQueue = append(l.replicaReadQueue, r)
	}
}

// unthrottleReplica resumes reading a throttled connection.
func (l *loop) unthrottleReplica(r *replicaConn) {
	if r.throttled {
		r.throttled = false
		l.replicaReadQueue = append(l.replicaReadQueue, r)
	}
}

// readQueuedReplicas continues the reads left over from the previous round.
func (l *loop) readQueuedReplicas() {
	queue := l.replicaReadQueue
	l.replicaReadQueue = nil
	for _, r := range queue {
		if r.upstream != nil {
			l.readReplica(r)
			l.enforceMemoryLimits()
		}
	}
}

// handleReplicaReplies delivers replies to their clients. buf[:at] has already been scanned. Consecutive
// replies for one client are sent together.
func (l *loop) handleReplicaReplies(r *replicaConn, buf []byte, at int) {
	u := r.upstream
	runStart, pos := 0, 0 // buf[runStart:pos] belongs to the first batch and has not been sent yet
	for at < len(buf) {
		n, done, err := u.scanner.Scan(buf[at:])
		at += n
		switch {
		case err != nil:
			l.handleReplicaPartialReply(r, buf[:pos], runStart, pos)
			l.onReplicaLost(r, "invalid RESP reply: "+err.Error())
			return
		case !done:
			l.handleReplicaPartialReply(r, buf, runStart, pos)
			return
		case r.isIdle() || u.scanner.Type() == '>':
			l.handleReplicaPartialReply(r, buf[:pos], runStart, pos)
			l.reportUnexpectedReply(u, buf[pos:at], "closing the connection to the replica")
			l.onReplicaLost(r, "sent a reply that matches no command")
			return
		}
		b, frame := r.inFlight[r.head], buf[pos:at]
		pos = at
		if b == nil {
			if r.head++; !l.onOffsetReply(r, frame) {
				return
			}
			runStart = at
			continue
		}
		if r.streamMode == streamNone && !l.acceptReplicaReply(r, b, frame) {
			b.deliver(l, buf[runStart:at-len(frame)])
			l.rejectBatch(b, frame)
			runStart = at
		}
		large := r.streamMode != streamNone
		if r.streamMode = streamNone; b.session == nil {
			runStart = at
		}
		if b.answered++; b.answered == b.count || large {
			b.deliver(l, buf[runStart:at])
			runStart = at
		}
		if b.answered == b.count {
			l.completeBatch(r, b)
		} else if large {
			l.requeueIfSlow(b)
		}
	}
	l.handleReplicaPartialReply(r, buf, runStart, pos)
}

// handleReplicaPartialReply sends buf[runStart:pos] and buffers buf[pos:], the start of an incomplete
// reply. A large reply is streamed instead.
func (l *loop) handleReplicaPartialReply(r *replicaConn, buf []byte, runStart, pos int) {
	rest := buf[pos:]
	if r.isIdle() || r.inFlight[r.head] == nil {
		if len(rest) > 0 {
			r.upstream.in = l.buffers.appendTo(nil, rest)
		}
		return
	}
	b := r.inFlight[r.head]
	if r.streamMode == streamNone && len(rest) > maxBufferedReply {
		if r.streamMode = streamReply; !l.acceptReplicaReply(r, b, rest) {
			r.streamMode = streamDiscard
		}
	}
	switch r.streamMode {
	case streamReply:
		b.deliver(l, buf[runStart:])
	case streamDiscard:
		b.deliver(l, buf[runStart:pos])
		l.rejectBatch(b, rest)
	default:
		b.deliver(l, buf[runStart:pos])
		l.requeueIfSlow(b)
		if len(rest) > 0 {
			r.upstream.in = l.buffers.appendTo(nil, rest)
		}
	}
}

// requeueIfSlow requeues the rest of a slow client's batch for an exclusive upstream to the master.
func (l *loop) requeueIfSlow(b *readBatch) {
	if b.session != nil && l.isSlowClient(b.session) {
		b.session.pin.pinTemporarily(command.PinLarge)
		l.requeueBatch(b, true)
	}
}

// acceptReplicaReply reports whether a reply may be delivered to the client. An error may be specific to
// the replica, and data may be too old; in both cases the command goes to the master instead.
func (l *loop) acceptReplicaReply(r *replicaConn, b *readBatch, reply []byte) bool {
	if b.session == nil || reply[0] == '-' || r.lacksMasterData {
		return false
	}
	if b.answered > 0 || r.allowStale {
		return true
	}
	s, backend := b.session, b.session.backend
	caughtUp := r.replInfo.Covers(s.readPos.Position)
	if !caughtUp && !b.knownCaughtUp {
		r.lag.Raise(time.Duration(l.now.UnixNano() - s.readPos.observedAt))
	}
	if caughtUp && !r.replInfo.Syncing && (!backend.view.Serving() || r.replInfo.ID == backend.replID) {
		return true
	}
	r.counters.tooOld.Add(uint64(b.count))
	return false
}

// rejectBatch sends the batch to the master instead. If there is no master, another replica may be
// tried, unless the reply was an error that it might return too. A replica that currently cannot
// serve any reads is skipped for a while or, if its state cannot be queried, until the pool is next
// refreshed.
func (l *loop) rejectBatch(b *readBatch, reply []byte) {
	if b.session == nil {
		return
	}
	commandFailed := reply[0] == '-'
	if command.ClassifyRefusal(reply) == command.RefusalNotMaster {
		commandFailed, b.replica.backoffUntil = false, l.now.Add(maxBackoff)
		b.replica.eligible = b.replica.eligible && !b.replica.offsetDenied
	}
	if commandFailed && b.hasFcall {
		b.session.backend.fcalls.recordRefusal(b.unanswered(), l.now)
	}
	l.requeueBatch(b, commandFailed || b.session.backend.view.Serving())
}

// completeBatch finishes an answered batch. resumeAnswered updates the client's read position once
// it is known.
func (l *loop) completeBatch(r *replicaConn, b *readBatch) {
	r.head++
	if b.session != nil {
		r.counters.answered.Add(uint64(b.count))
		b.session.countAccepted(b.count)
		b.session.traffic.Reads += uint64(b.count)
		b.session.backend.countAnswered(b.session, b.count)
		l.stopStopwatch(b.session)
	}
	if r.answered = append(r.answered, b); r.allowStale {
		l.resumeAnswered(r, replication.Position{})
	}
}

// onOffsetReply handles the reply to cmdOffsetQuery. It returns false if it has closed the
// connection.
func (l *loop) onOffsetReply(r *replicaConn, reply []byte) bool {
	info, ok := replication.ParseInfo(reply)
	if !ok && r.allowStale && (bytes.HasPrefix(reply, []byte("-NOPERM")) || bytes.HasPrefix(reply, []byte("-ERR unknown command"))) {
		r.offsetDenied = true // the replica was checked with holdfast's own login when it was dialed
		return true
	}
	if !ok {
		l.logOffsetUnknown(r.upstream.backend, r.addr, reply)
		l.onReplicaLost(r, "does not report its replication offset")
		return false
	}
	r.replInfo, r.replInfoAt = info, l.now
	r.lacksMasterData = info.HasNoData() || !r.upstream.backend.master.tracker.HadStream(info.ID, info.PrevID)
	l.resumeAnswered(r, info.Position)
	if info.IsMaster && r.upstream.backend.view.Serving() {
		l.onReplicaLost(r, "reports role:master")
		return false
	}
	return true
}

// resumeAnswered sets the read position of the clients whose batches are answered, and resumes
// them.
func (l *loop) resumeAnswered(r *replicaConn, position replication.Position) {
	for _, b := range r.answered {
		s := b.session
		if l.recycleBatch(b); s == nil {
			continue
		}
		s.readPos = readPosition{Position: position, observedAt: l.now.UnixNano()}
		l.sendSyntheticReplies(s)
	}
	r.answered = r.answered[:0]
}

// recycleBatch keeps a finished batch for reuse.
func (l *loop) recycleBatch(b *readBatch) {
	if b.session = nil; cap(b.cmds) <= maxPooledBufferSize && len(l.freeBatches) < maxPooledBuffers {
		l.freeBatches = append(l.freeBatches, b)
	}
}

// requeueBatch returns the unanswered commands of a batch to the client's input, as if they had
// just been received. If toMaster is set, they must go to the master.
func (l *loop) requeueBatch(b *readBatch, toMaster bool) {
	s := b.session
	if s == nil {
		return
	}
	if b.answered > 0 {
		s.countAccepted(b.answered)
		s.traffic.Reads += uint64(b.answered)
		s.backend.countAnswered(s, b.answered)
	}
	following := s.in.buf
	s.in.buf = append(l.buffers.appendTo(nil, b.unanswered()), following...)
	l.buffers.put(following)
	b.session, s.readPos.batch = nil, nil
	switch {
	case toMaster:
		s.readPos = readPosition{Position: replication.Unknown}
	case b.answered > 0 && !b.replica.allowStale: // the delivered replies may be newer than the client's previous position
		s.readPos = readPosition{Position: b.replica.replInfo.PositionAfterRead(), observedAt: l.now.UnixNano()}
	}
	l.updateRetainedBytes(s)
	if s.phase != phaseClosed && !s.backend.view.Serving() && b.answered == 0 {
		l.startHold(s, b.startedAt) // so that retries do not extend hold.max_wait
	}
	l.wake(s)
}

// abandonBatch records that the client is no longer waiting for its batch.
func (l *loop) abandonBatch(s *session) {
	if b := s.readPos.batch; b != nil {
		b.session, s.readPos.batch = nil, nil
		l.unthrottleReplica(b.replica) // it may have been throttled for this client
	}
}

// onReplicaLost closes a replica connection and requeues its clients' commands. A client that has
// received part of a reply is closed.
func (l *loop) onReplicaLost(r *replicaConn, reason string) {
	u := r.upstream
	l.log.Debug().Str("master", u.backend.master.name).Str("node", r.addr).Str("reason", reason).Msg("connection to a replica lost")
	u.backend.counters.add(statUpstreamsLost, 1)
	l.resumeAnswered(r, r.replInfo.PositionAfterRead())
	for _, b := range r.inFlight[r.head:] {
		if b == nil {
			continue
		}
		if r.streamMode == streamReply && b.session != nil {
			l.closeSession(b.session, closePartialReply)
		}
		r.streamMode = streamNone
		l.requeueBatch(b, false)
		l.recycleBatch(b)
	}
	clear(r.inFlight)
	r.upstream, r.replInfo, r.out, r.inFlight, r.head = nil, replication.Info{}, r.out[:0], r.inFlight[:0], 0
	r.replInfoAt, r.backoffUntil, r.lacksMasterData, r.offsetDenied = time.Time{}, time.Time{}, false, false
	l.closeUpstream(u)
	if l.now.Sub(r.connectedAt) < maxBackoff {
		r.nextDialAt = l.now.Add(maxBackoff)
		return
	}
	for _, pool := range u.backend.replicaPools {
		pool.refreshedAt = time.Time{} // Sentinel closes all connections of a node when it changes its role or master
	}
}

// isBatchOverdue reports whether, with no master serving, a potentially slow batch has taken longer than
// its client may be held.
func (l *loop) isBatchOverdue(b *readBatch) bool {
	return b.session != nil && !b.session.backend.view.Serving() && l.now.Sub(b.startedAt) >= max(l.waitTimeout(b.session), l.proxy.nodeTimeout)
}

// checkStalledReplicas requeues batches that have waited too long behind another client's command, and
// closes connections to unresponsive replicas.
func (l *loop) checkStalledReplicas() {
	l.activeReplicas = slices.DeleteFunc(l.activeReplicas, func(r *replicaConn) bool {
		elapsed := l.now.Sub(r.lastProgressAt)
		switch {
		case r.upstream == nil || r.isIdle():
			r.active = false
			return true
		case elapsed <= stallThreshold || r.throttled:
		case elapsed > l.proxy.nodeTimeout && sys.UnackedBytes(r.upstream.fd) > 0, elapsed > max(l.proxy.maxWait(r.upstream.backend.master), l.proxy.nodeTimeout):
			l.onReplicaLost(r, "is not responding")
		default:
			l.resumeAnswered(r, r.replInfo.PositionAfterRead())
			first := true // the first batch may be the cause of the delay
			for _, b := range r.inFlight[r.head:] {
				if b != nil && (!first || (b.allFast || l.isBatchOverdue(b)) && r.streamMode == streamNone) {
					l.requeueBatch(b, false)
				}
				first = first && b == nil
			}
		}
		return false
	})
}
