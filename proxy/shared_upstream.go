package proxy

import (
	"slices"
	"time"

	"holdfast/config"
	"holdfast/proxy/command"
	"holdfast/proxy/internal/inflight"
	"holdfast/proxy/internal/tlsio"
)

// sharedState is the additional state of an upstream that many sessions share. Each session keeps
// its own pending commands, as on an exclusive upstream; sharedState only tracks the order of
// writes and replies. While a reply is being handled, upstream.session is the session that it
// belongs to.
type sharedState struct {
	pool           *sharedPool
	members        []*session    // the attached sessions, indexed by membership.index
	leaseFor       *revokedLogin // if not nil, the upstream is to be leased to this login's waiter
	replyOrder     replyOrder    // the sessions that expect replies
	writers        []writerEntry // sessions with unsent commands, in order
	orphanedBytes  []byte        // the unwritten rest of a command whose session has left
	lastProgressAt time.Time     // when the last reply arrived, or the first command was written after an idle period
	slowClient     *session      // a session that is not reading its replies
	flushScheduled bool          // in loop.flushQueue
	reroutedOneAt  time.Time     // lastProgressAt when a single session was last rerouted; see rerouteStalled
	reroutedAllAt  time.Time     // lastProgressAt when all eligible sessions were last rerouted

	repliedSinceCheck bool     // a reply has arrived since the last order check was sent
	orderCheckOwner   *session // the session that carries the order check in flight, or nil
}

// writerEntry is an entry in sharedState.writers. It becomes invalid when its session leaves or
// gets a newer entry.
type writerEntry struct {
	session *session
	seq     uint32
}

func (w writerEntry) valid(u *upstream) bool {
	return w.session.upstream == u && w.session.membership.queued && w.session.membership.writerSeq == w.seq
}

const (
	// maxSharedInFlight is how many commands one client may have in flight on a shared upstream.
	// Redis replies in order and writes 64 KiB per iteration of its event loop
	// (NET_MAX_WRITES_PER_EVENT), so one client's replies can delay all clients behind it.
	maxSharedInFlight = 256
	// sharedReadSize is the maximum size of one read from a client on a shared upstream. It also
	// limits the input buffered while the client is at maxSharedInFlight. It is large enough for a
	// 64 KiB value.
	sharedReadSize = 68 << 10
)

// scheduleFlush schedules an upstream to be flushed at the end of the round. Everything queued by
// then is written together, so that the node receives batches.
func (l *loop) scheduleFlush(u *upstream) {
	if !u.shared.flushScheduled {
		u.shared.flushScheduled = true
		l.flushQueue = append(l.flushQueue, u)
	}
}

// enqueueWriter records that a session has unsent commands.
func (l *loop) enqueueWriter(s *session, u *upstream) {
	if s.membership.queued || s.pending == nil || len(s.pending.Unsent()) == 0 {
		return
	}
	s.membership.queued = true
	s.membership.writerSeq++
	u.shared.writers = append(u.shared.writers, writerEntry{s, s.membership.writerSeq})
	l.scheduleFlush(u)
}

// flushQueued calls flushOrRetire for the upstreams scheduled in this round.
func (l *loop) flushQueued() {
	for len(l.flushQueue) > 0 {
		u := l.flushQueue[len(l.flushQueue)-1]
		l.flushQueue = l.flushQueue[:len(l.flushQueue)-1]
		l.flushOrRetire(u)
	}
}

// flushOrRetire writes the queued commands, and retires the upstream if no session needs it any
// more.
func (l *loop) flushOrRetire(u *upstream) {
	sh := u.shared
	if sh == nil {
		return
	}
	sh.flushScheduled = false
	l.flushShared(u)
	if !sh.replyOrder.empty() {
		l.watch(u)
	}
	if !u.usable() {
		u.forEachMember(l.wake)
	}
	if sh.leaseFor != nil {
		l.leaseWhenIdle(u)
		return
	}
	if len(sh.members) == 0 && (!u.usable() || sh.replyOrder.empty() && len(sh.orphanedBytes) == 0) && !l.offerToWaiters(u) {
		l.retire(u)
	}
}

// forEachMember calls fn for each session of a shared upstream. fn may remove members.
func (u *upstream) forEachMember(fn func(*session)) {
	for _, s := range slices.Clone(u.shared.members) {
		if s.upstream == u {
			fn(s)
		}
	}
}

// addMember adds a session to the members.
func (sh *sharedState) addMember(s *session) {
	s.membership.index = len(sh.members)
	sh.members = append(sh.members, s)
}

func (sh *sharedState) removeMember(s *session) {
	last := len(sh.members) - 1
	sh.members[s.membership.index] = sh.members[last]
	sh.members[s.membership.index].membership.index = s.membership.index
	sh.members[last] = nil
	sh.members = sh.members[:last]
}

// flushShared writes the unsent commands of all writers in batches. Unwritten bytes stay with their
// session, so that it is always known what was sent.
func (l *loop) flushShared(u *upstream) {
	sh := u.shared
	for !u.writeBlocked && u.usable() && (len(sh.writers) > 0 || len(sh.orphanedBytes) > 0 || u.tls.HasUnsent()) {
		n, ok := 0, true
		if out := l.buildWriteBatch(u); len(out) > 0 || u.tls.HasUnsent() {
			n, ok = l.submit(u, out)
		}
		if !ok {
			return
		}
		l.accountWritten(u, n)
	}
}

// buildWriteBatch copies unsent bytes into the write buffer until it, or one TLS record, is full.
func (l *loop) buildWriteBatch(u *upstream) []byte {
	capacity := cap(l.writeBuf)
	if u.tls != nil {
		capacity = tlsio.MaxRecordSize
	}
	orphaned := u.shared.orphanedBytes
	out := append(l.writeBuf[:0], orphaned[:min(len(orphaned), capacity)]...)
	for _, w := range u.shared.writers {
		if len(out) == capacity {
			break
		}
		if w.valid(u) {
			b := w.session.pending.Unsent()
			out = append(out, b[:min(len(b), capacity-len(out))]...)
		}
	}
	return out
}

// accountWritten attributes n written bytes to the sessions that they came from.
func (l *loop) accountWritten(u *upstream, n int) {
	sh := u.shared
	if sh.replyOrder.empty() {
		sh.lastProgressAt = l.now
	}
	written := min(n, len(sh.orphanedBytes))
	if sh.orphanedBytes, n = sh.orphanedBytes[written:], n-written; len(sh.orphanedBytes) == 0 {
		sh.orphanedBytes = nil
	}
	numDone := 0
	for _, w := range sh.writers {
		if s := w.session; w.valid(u) {
			written := min(n, len(s.pending.Unsent()))
			sh.replyOrder.add(s, s.pending.MarkSentShared(written))
			n -= written
			l.markSent(s)
			l.limitLog(s)
			if len(s.pending.Unsent()) > 0 {
				break
			}
			s.membership.queued = false
		}
		numDone++
	}
	if u.throttled {
		l.scheduleUpstreamRead(u) // other clients may now be queued behind the slow one
	}
	remaining := copy(sh.writers, sh.writers[numDone:])
	clear(sh.writers[remaining:])
	sh.writers = sh.writers[:remaining]
}

// detachShared removes a session from a shared upstream. A partially written command must still be
// completed, or the node would read the next command as the rest of it.
func (l *loop) detachShared(s *session, u *upstream) {
	s.membership.queued = false // invalidates its entry in writers
	u.shared.finishOrderCheck(s)
	if s.pending != nil {
		u.shared.orphanedBytes = append(u.shared.orphanedBytes, s.pending.PartialRemainder()...)
		if !u.usable() && len(u.shared.orphanedBytes) > 0 {
			u.setState(upstreamDraining)
		}
	}
	if u.throttled {
		l.scheduleUpstreamRead(u) // it may have been throttled for this client
	}
	u.shared.removeMember(s)
	l.scheduleFlush(u)
}

// handleSharedReplies is handleReplies for a shared upstream. Each reply goes to the next session
// in replyOrder. Consecutive replies for one session are sent together.
func (l *loop) handleSharedReplies(u *upstream, buf []byte, at int) {
	sh := u.shared
	runStart, pos := 0, 0
	var recipient *session
	fastPath := false // the result of canUseFastPath for recipient
	for at < len(buf) {
		n, done, err := u.scanner.Scan(buf[at:])
		at += n
		if err != nil {
			l.deliver(u, recipient, buf[runStart:pos])
			l.onUpstreamLost(u, "invalid RESP reply: "+err.Error())
			return
		}
		if !done {
			break
		}
		if u.scanner.Type() == '>' && string(buf[pos:at]) == pushInvalidateAll {
			l.deliver(u, recipient, buf[runStart:pos])
			runStart, pos = at, at
			continue
		}
		s := sh.replyOrder.next()
		if s == nil || u.scanner.Type() == '>' {
			l.deliver(u, recipient, buf[runStart:pos])
			l.onStrayReply(u, buf[pos:at])
			return
		}
		if s != recipient {
			l.deliver(u, recipient, buf[runStart:pos])
			recipient, runStart, fastPath = s, pos, u.canUseFastPath(s)
		}
		sh.replyOrder.pop()
		if fastPath && l.completeFastPath(u, s.pending) {
			pos = at
			continue
		}
		if s.upstream != u { // the session has left
			u.streamMode, runStart, pos = streamNone, at, at
			continue
		}
		if !u.isExpectedReply(s, buf[pos:at]) {
			l.deliver(u, recipient, buf[runStart:pos])
			l.onStrayReply(u, buf[pos:at])
			return
		}
		u.session = s
		l.countFastPath(u, s)
		l.recordProgress(u)
		runStart, _ = l.handleReply(u, s, buf, runStart, pos, at)
		pos = at
		fastPath = u.canUseFastPath(s)
	}
	l.deliver(u, recipient, buf[runStart:pos])
	l.handleSharedPartialReply(u, buf[pos:])
}

// canUseFastPath reports whether replies to plain commands can be passed straight to s. Only a
// reply that takes the slow path can change the result.
func (u *upstream) canUseFastPath(s *session) bool {
	return s.upstream == u && u.streamMode == streamNone && !u.staleMaster && s.out.replyMode == replyModeOn &&
		s.listener.cfg.Acknowledge == config.AckMaster && !s.listener.guardsWrites && s.pending != nil && !s.pending.HasRetries()
}

// completeFastPath completes a plain command that is not followed by a synthetic reply. It returns
// false if the reply needs the slow path.
func (l *loop) completeFastPath(u *upstream, p *inflight.Queue) bool {
	switch u.scanner.Type() {
	case '$', '+', ':':
	case '-':
		return false
	default:
		if u.shared.orderCheckOwner != nil { // this may be the reply to the order check
			return false
		}
	}
	if !p.PopPlain() {
		return false
	}
	l.fastAnswered++
	return true
}

// countFastPath counts the commands of s that completeFastPath has completed.
func (l *loop) countFastPath(u *upstream, s *session) {
	if l.fastAnswered > 0 {
		s.wait.attempts = 0
		l.recordProgress(u)
		s.backend.countAnswered(s, l.fastAnswered)
		l.fastAnswered = 0
	}
}

// deliver sends replies to a session and resumes whatever was waiting for them.
func (l *loop) deliver(u *upstream, s *session, p []byte) {
	l.countFastPath(u, s)
	if s == nil || s.upstream != u || !l.send(s, p) || !l.sendSyntheticReplies(s) || s.upstream != u {
		return
	}
	l.pinIfSlow(u, s)
	l.leaveIfDrained(s)
}

// handleSharedPartialReply buffers the start of an incomplete reply. A large reply is streamed
// instead, and its client's next commands use an exclusive upstream.
func (l *loop) handleSharedPartialReply(u *upstream, partial []byte) {
	if !u.usable() || len(u.shared.members) == 0 || u.shared.leaseFor != nil {
		l.scheduleFlush(u)
	}
	if len(partial) == 0 {
		return
	}
	s := u.shared.replyOrder.next()
	if u.streamMode == streamNone {
		switch {
		case len(partial) <= maxBufferedReply:
			u.in = append(u.in, partial...)
			return
		case s == nil || u.scanner.Type() == '>' || s.upstream == u && !u.isExpectedReply(s, partial):
			l.onStrayReply(u, partial[:60])
			return
		}
		if u.session = s; s.upstream != u {
			u.streamMode = streamDiscard
		} else if u.streamMode = l.chooseStreamMode(u, partial); u.streamMode == streamReply {
			partial = l.startStreamedReply(u, partial)
		}
	}
	if u.streamMode == streamReply && s.upstream == u && l.send(s, partial) {
		l.pinIfSlow(u, s)
	}
}

// onStrayReply closes an upstream that has sent an unexpected reply, because later replies can no
// longer be matched to sessions.
func (l *loop) onStrayReply(u *upstream, frame []byte) {
	l.reportUnexpectedReply(u, frame, "closing the shared connection")
	l.onUpstreamLost(u, "sent a reply that matches no command")
}

// onSharedLost recovers the pending commands of all members. expected is set if the upstream was
// already unusable.
func (l *loop) onSharedLost(u *upstream, expected bool) {
	first := u.shared.replyOrder.next()
	u.forEachMember(func(s *session) {
		if !expected && s.pending.AwaitsSharedReply() {
			if l.backOff(s); s == first || s.wait.attempts > 1 {
				s.pin.pinTemporarily(command.PinRetry) // its command, or the size of its reply, may be what broke the connection
			}
		}
		l.leaveUpstream(s)
	})
	u.shared.replyOrder = replyOrder{}
	l.scheduleFlush(u)
}
