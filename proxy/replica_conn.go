package proxy

import (
	"bytes"

	"holdfast/config"
	"holdfast/node"
	"holdfast/proxy/command"
	"holdfast/proxy/internal/replication"
	"holdfast/proxy/internal/sys"
	"holdfast/resp"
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
	eligible     bool    // the replica may be read from
	connectedAt  instant // when the connection was established
	dials        backoff
	batches      backoff // after the replica has refused one

	masterVersion node.Version // the master's version when the replica was dialed and checked
	access        accessVerdict

	out      []byte           // to be written
	inFlight fifo[*readBatch] // what the next replies belong to; a nil entry is an offset query
	answered []*readBatch     // answered batches whose clients wait for the next offset result
	deferred []*readBatch     // wait until the replica has caught up; see deferBatch
	waits    backoff          // after such a batch has waited in vain
	scripts  map[string]bool  // digests of the scripts that were sent on this connection

	replInfo        replication.Info // from the last reply to cmdOffsetQuery
	replInfoAt      instant          // when that reply arrived
	lacksMasterData bool             // that reply showed that the replica does not have this master's data
	lag             replication.Lag  // estimated replication lag
	counters        *replicaReadCounters
}

func (r *replicaConn) isIdle() bool { return r.inFlight.len() == 0 }

// current returns the batch that the next reply belongs to, or nil if it belongs to none.
func (r *replicaConn) current() *readBatch {
	if r.isIdle() {
		return nil
	}
	return r.inFlight.items()[0]
}

// streamingSession returns the session that has received only a part of a reply, or nil.
func (r *replicaConn) streamingSession() *session {
	if r.upstream.streamMode != streamReply {
		return nil
	}
	return r.current().session
}

// hasQueuedBatches reports whether another batch is queued behind the first.
func (r *replicaConn) hasQueuedBatches() bool {
	return r.inFlight.len() > 2 || r.inFlight.len() == 2 && r.inFlight.items()[1] != nil
}

// isBetterThan reports whether r is a better choice than other, which may be nil.
func (r *replicaConn) isBetterThan(other *replicaConn) bool {
	switch {
	case other == nil || r.preferred != other.preferred:
		return other == nil || r.preferred
	case r.upstream.flushScheduled != other.upstream.flushScheduled:
		return r.upstream.flushScheduled
	}
	return r.inFlight.len() < other.inFlight.len()
}

// isReady reports whether commands may be written.
func (r *replicaConn) isReady(now instant) bool {
	return r.upstream != nil && r.eligible && !r.lacksMasterData && !r.batches.isActive(now) && (r.isIdle() || now.Sub(r.upstream.lastProgressAt) <= stallThreshold)
}

// admits reports whether the connection shows that the session needs no login. Without a master, new
// clients cannot have an auth probe, and rely on a recent connection to a replica instead.
func (r *replicaConn) admits(s *session, now instant) bool {
	return !s.needsAuthProbe() || now.Sub(r.connectedAt) < authResultTTL
}

// queryOffset queues an offset query, unless the last entry in flight already is one.
func (r *replicaConn) queryOffset() {
	if r.offsetDenied || !r.isIdle() && r.inFlight.items()[r.inFlight.len()-1] == nil {
		return
	}
	r.out = append(r.out, cmdOffsetQuery...)
	r.inFlight.push(nil)
}

// scheduleReplicaFlush schedules a write at the end of the round. The write starts with an offset
// query.
func (l *loop) scheduleReplicaFlush(r *replicaConn) {
	if r.isIdle() {
		r.upstream.lastProgressAt = l.now
	}
	if !r.upstream.flushScheduled {
		r.queryOffset()
	}
	l.scheduleFlush(r.upstream)
	l.watch(r.upstream)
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
	if b.callsScripts {
		r.appendScriptCalls(b.cmds, &r.upstream.backend.master.server.Scripts)
	} else {
		r.out = append(r.out, b.cmds...)
	}
	b.replica, b.sentAt = r, l.now
	r.inFlight.push(b)
	l.unthrottle(r.upstream)
}

// flushReplica writes what was queued in this round.
func (l *loop) flushReplica(r *replicaConn) {
	if !r.allowStale && len(r.out) > 0 {
		r.queryOffset()
	}
	u, at := r.upstream, 0
	for !u.writeBlocked && (at < len(r.out) || u.tls.HasUnsent()) {
		n, _ := l.submit(u, r.out[at:])
		at += n
	}
	r.out = r.out[:copy(r.out, r.out[at:])]
}

// handleReplicaReply is handleReply for a connection to a replica.
func (l *loop) handleReplicaReply(r *replicaConn, in *replyBuffer) bool {
	u, b := r.upstream, r.current()
	switch {
	case r.isIdle() || u.scanner.Type() == '>':
		l.onStrayReply(u, in)
		return false
	case b == nil:
		r.inFlight.pop()
		return l.onOffsetReply(r, in.take())
	case u.streamMode == streamNone && !l.acceptReplicaReply(r, b, in.reply()):
		l.sendEarlier(u, in)
		l.rejectBatch(b, in.reply())
	case u.streamMode == streamNone && b.session.listener.confirmsReads:
		l.bufferUnconfirmedRead(b.session, in.take())
	}
	large, first, end := u.streamMode != streamNone, b.answered, in.end
	u.streamMode = streamNone
	b.answered++
	if !large {
		b.acceptRun(in)
	}
	if l.keys != nil && b.session != nil {
		l.sampleBatch(b, first, in.data[in.start:end], in.data[end:in.end], large)
	}
	if b.answered == b.count {
		l.sendToBatch(b, in.take())
		l.completeBatch(r, b)
	} else if large {
		l.sendToBatch(b, in.take())
		l.afterReplicaReplies(r)
	}
	return true
}

// acceptRun is a shortcut for the replies that follow an accepted one. acceptReplicaReply would accept
// all but errors, unless each read must be confirmed.
func (b *readBatch) acceptRun(in *replyBuffer) {
	if b.session == nil || b.session.listener.confirmsReads {
		return
	}
	for b.answered < b.count {
		n := resp.WholeReply(in.data[in.end:])
		if n == 0 {
			return
		}
		in.end += n
		b.answered++
	}
}

// streamReplicaReply handles a part of a large reply.
func (l *loop) streamReplicaReply(r *replicaConn, in *replyBuffer) {
	u, b := r.upstream, r.current()
	switch {
	case b == nil:
		l.onStrayReply(u, in)
	case u.streamMode == streamNone && (!b.mayStream() || !l.acceptReplicaReply(r, b, in.reply())):
		u.streamMode = streamDiscard
		l.rejectBatch(b, in.reply())
	case u.streamMode != streamDiscard:
		u.streamMode = streamReply
		l.sendToBatch(b, in.reply())
	}
}

// mayStream reports whether the client can get a reply in parts. A subscriber's messages could end
// up between them, and an unconfirmed reply must remain replaceable.
func (b *readBatch) mayStream() bool {
	return b.session != nil && !b.session.state.Subscribed() && !b.session.listener.confirmsReads
}

// sendToBatch sends replies to the client of b, which may be nil, if it is still waiting for them.
func (l *loop) sendToBatch(b *readBatch, replies []byte) {
	if b != nil && b.session != nil {
		l.send(b.session, replies)
	}
}

// afterReplicaReplies keeps a slow client from delaying others. Between two replies, the rest of its
// batch is requeued for an exclusive upstream to the master.
func (l *loop) afterReplicaReplies(r *replicaConn) {
	switch b := r.current(); {
	case b == nil || b.session == nil || !l.isSlowClient(b.session):
	case r.upstream.streamMode == streamNone:
		b.session.pin.pinTemporarily(command.PinLarge)
		l.requeueBatch(b, true)
	default:
		l.resumeAnswered(r, r.replInfo.PositionAfterRead()) // the offset that they are waiting for is stuck behind this reply
	}
}

// acceptReplicaReply reports whether a reply may be delivered to the client. An error may be specific to
// the replica, and data may be too old; in both cases the command goes to the master instead.
func (l *loop) acceptReplicaReply(r *replicaConn, b *readBatch, reply []byte) bool {
	if b.session == nil || reply[0] == '-' || r.lacksMasterData || b.session.midReply() {
		return false
	}
	if b.answered > 0 && !b.session.listener.confirmsReads || r.allowStale || l.isRecentEnough(r, b) {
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
	if l.isTooSlowToRepeat(b, reply) {
		l.failSlowBatch(b)
		return
	}
	commandFailed := reply[0] == '-'
	if command.ClassifyRefusal(reply) == command.RefusalNotMaster {
		commandFailed, b.replica.batches.until = false, l.now.Add(maxBackoff)
		b.replica.eligible = b.replica.eligible && !b.replica.offsetDenied
	}
	if commandFailed && b.callsScripts {
		b.session.backend.scriptRefusals.record(b.unanswered(), l.now)
		b.replica.scripts = nil // it may have evicted them
	}
	l.requeueBatch(b, commandFailed || b.session.backend.view.Serving())
}

// completeBatch finishes an answered batch. resumeAnswered updates the client's read position once
// it is known.
func (l *loop) completeBatch(r *replicaConn, b *readBatch) {
	r.inFlight.pop()
	if b.session != nil {
		b.session.readPos.numMoved = 0
		r.counters.answered.Add(uint64(b.count))
		b.session.countReplicaReads(b.ids)
		b.session.traffic().Reads += uint64(b.count)
		b.session.backend.countAnswered(b.session, b.count)
		if b.session.out.unconfirmed == nil { // otherwise it stops when the replies are released
			l.stopStopwatch(b.session)
		}
	}
	if r.answered = append(r.answered, b); r.allowStale {
		l.resumeAnswered(r, replication.Position{})
	}
}

// onOffsetReply handles the reply to cmdOffsetQuery. It returns false if it has closed the
// connection.
func (l *loop) onOffsetReply(r *replicaConn, reply []byte) bool {
	info, ok := replication.ParseInfo(reply)
	if !ok && r.allowStale && isOffsetDenied(reply) && !bytes.HasPrefix(reply, []byte("-NOAUTH")) {
		r.offsetDenied = true // the replica was checked with holdfast's own login when it was dialed
		return true
	}
	if !ok {
		l.logOffsetUnknown(r.upstream.backend, r.addr, firstLine(reply))
		l.onReplicaLost(r, "does not report its replication offset")
		return false
	}
	r.replInfo, r.replInfoAt = info, l.now
	r.lacksMasterData = info.HasNoData() || !r.upstream.backend.master.tracker.HadStream(info.ID, info.PrevID)
	l.resumeAnswered(r, info.Position)
	if b := r.upstream.backend; info.IsMaster && (b.view.Serving() || b.master.role == config.RoleReplica) {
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
		s.batch = nil
		s.recordReplicaRead(position, l.now)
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
	l.detachBatch(b)
	following := s.in.buf
	s.in.buf = append(l.buffers.appendTo(nil, b.unanswered()), following...)
	l.buffers.put(following)
	if toMaster {
		s.readPos.skipReplicas = true
	}
	l.updateRetainedBytes(s)
	if s.phase != phaseClosed && !s.backend.view.Serving() && b.answered == 0 {
		l.resumeHold(s, b.startedAt) // so that retries do not extend hold.max_wait
	}
	if s.pending != nil { // its upstream may have answered internal commands during the batch
		l.sendSyntheticReplies(s)
	}
	l.wake(s)
}

// detachBatch ends the wait for b, and records the replies that its client has received.
func (l *loop) detachBatch(b *readBatch) {
	s := b.session
	b.session, s.batch = nil, nil
	if b.answered > 0 {
		s.countReplicaReads(b.ids[:b.answered])
		s.traffic().Reads += uint64(b.answered)
		s.backend.countAnswered(s, b.answered)
	}
	if b.answered > 0 && !b.replica.allowStale { // the delivered replies may be newer than the client's previous position
		s.recordReplicaRead(b.replica.replInfo.PositionAfterRead(), l.now)
	}
}

// abandonBatch records that the client is no longer waiting for its batch.
func (l *loop) abandonBatch(s *session) {
	if b := s.batch; b != nil {
		b.session, s.batch = nil, nil
		l.unthrottle(b.replica.upstream) // it may have been throttled for this client
	}
}

// onReplicaLost closes a replica connection and requeues its clients' commands. A client that has
// received part of a reply is closed.
func (l *loop) onReplicaLost(r *replicaConn, reason string) {
	u := r.upstream
	l.log.Debug().Str("master", u.backend.master.name).Str("node", r.addr).Str("reason", reason).Msg("connection to a replica lost")
	u.backend.counters.add(statUpstreamsLost, 1)
	l.resumeAnswered(r, r.replInfo.PositionAfterRead())
	if s := r.streamingSession(); s != nil {
		l.closeSession(s, closePartialReply)
	}
	busy := r.mayBeBusy(l.now)
	for !r.isIdle() {
		if b := r.inFlight.pop(); b != nil {
			if busy {
				l.leaveSilentReplica(b)
			} else {
				l.requeueBatch(b, false)
			}
			l.recycleBatch(b)
		}
	}
	r.upstream, r.replInfo, r.out = nil, replication.Info{}, r.out[:0]
	r.replInfoAt, r.batches.until, r.lacksMasterData, r.offsetDenied = 0, 0, false, false
	l.closeUpstream(u)
	l.resumeDeferredOn(r)
	if l.now.Sub(r.connectedAt) < maxBackoff {
		r.dials.delay(l.now, maxBackoff)
		return
	}
	for _, pool := range u.backend.replicaPools {
		pool.refreshedAt = 0 // Sentinel closes all connections of a node when it changes its role or master
	}
}

// isBatchOverdue reports whether, with no master serving, a potentially slow batch has taken longer than
// its client may be held.
func (l *loop) isBatchOverdue(b *readBatch) bool {
	return b.session != nil && !b.session.backend.view.Serving() && l.now.Sub(b.startedAt) >= max(l.waitTimeout(b.session), l.proxy.nodeTimeout)
}

// checkReplicaProgress requeues batches that have waited too long behind another client's command,
// and closes the connection to an unresponsive replica.
func (l *loop) checkReplicaProgress(r *replicaConn) {
	if r.isIdle() {
		return
	}
	u := r.upstream
	l.watch(u)
	switch elapsed := l.now.Sub(u.lastProgressAt); {
	case u.throttled:
		l.afterReplicaReplies(r)
	case elapsed <= stallThreshold:
	case elapsed > l.proxy.nodeTimeout && sys.UnackedBytes(u.fd) > 0, elapsed > max(l.proxy.maxWait(u.backend.master), l.proxy.nodeTimeout):
		l.onReplicaLost(r, "is not responding")
	default:
		l.resumeAnswered(r, r.replInfo.PositionAfterRead())
		first := true // the first batch is the most likely cause of the delay
		for _, b := range r.inFlight.items() {
			if b != nil && (!first || u.streamMode == streamNone) && (b.allFast || l.isBatchOverdue(b) || !first && !b.mustStay()) {
				l.leaveSilentReplica(b)
			}
			first = first && b == nil
		}
	}
}
