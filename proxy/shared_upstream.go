package proxy

import (
	"slices"
	"time"

	"holdfast/config"
	"holdfast/proxy/command"
)

// sharedState is what an upstream has in addition if many sessions share it. Each session keeps its
// own commands, as on an upstream of its own; sharing only knows whose turn it is, to write and
// to be answered. While a reply is handled, upstream.s is the session that it belongs to.
type sharedState struct {
	pool           *sharedPool
	members        []*session    // the attached sessions; seat.no is the index
	leaseFor       *revokedLogin // the login for which this upstream is to be lent to one session
	replyOrder     replyOrder    // whose replies are due
	writers        []writerEntry // sessions with something to write, in turn
	orphanedBytes  []byte        // the unwritten end of a command whose session has left
	parked         []*session    // not read until the socket takes more
	lastProgressAt time.Time     // when the last reply came, or when the first command was written after all were answered
	slowClient     *session      // a session that does not read its replies
	flushScheduled bool          // in links.dirty
	reroutedOneAt  time.Time     // the value of progress when one session was last moved ahead, see letGo
	reroutedAllAt  time.Time     // the value of progress when all movable sessions were last moved away

	repliedSinceCheck bool     // a reply has come since the node was last asked for its id
	orderCheckOwner   *session // in whose turn the node is being asked for its id; nil: it is not
}

// writerEntry is an entry in the list of writers. It is void once its session has left, or has a
// later entry.
type writerEntry struct {
	session *session
	seq     uint32
}

func (p writerEntry) valid(u *upstream) bool {
	return p.session.upstream == u && p.session.membership.queued && p.session.membership.writerSeq == p.seq
}

const (
	// maxSharedInFlight is how many commands one client may have in flight on a shared upstream.
	// Redis answers them in order, 64 KiB in one turn of its own loop
	// (NET_MAX_WRITES_PER_EVENT), so the replies to one client can delay those of all clients
	// behind it.
	maxSharedInFlight = 256
	// sharedReadSize is how much is read from such a client at once. It also bounds what is kept
	// until the client may have more in flight. A value of 64 KiB fits.
	sharedReadSize = 68 << 10
)

// scheduleFlush schedules an upstream for the end of the round. All that has gathered by then is written
// at once, so that the node receives batches.
func (l *upstreamIO) scheduleFlush(u *upstream) {
	if !u.shared.flushScheduled {
		u.shared.flushScheduled = true
		l.flushQueue = append(l.flushQueue, u)
	}
}

// enqueueWriter records that a session has something to write.
func (l *upstreamIO) enqueueWriter(s *session, u *upstream) {
	if s.membership.queued || s.pending == nil || len(s.pending.unsent()) == 0 {
		return
	}
	s.membership.queued = true
	s.membership.writerSeq++
	u.shared.writers = append(u.shared.writers, writerEntry{s, s.membership.writerSeq})
	l.scheduleFlush(u)
}

// flushScheduled tends the upstreams that were scheduled in this round.
func (l *upstreamIO) flushScheduled() {
	for len(l.flushQueue) > 0 {
		u := l.flushQueue[len(l.flushQueue)-1]
		l.flushQueue = l.flushQueue[:len(l.flushQueue)-1]
		l.flushOrRetire(u)
	}
}

// flushOrRetire writes what has gathered, and retires an upstream that no session needs any more.
func (l *upstreamIO) flushOrRetire(u *upstream) {
	sh := u.shared
	if sh == nil {
		return
	}
	sh.flushScheduled = false
	l.flushShared(u)
	l.watchShared(u)
	l.holdPartialWriter(u)
	if !u.usable() && sh.replyOrder.empty() && len(sh.members) > 0 {
		u.forEachMember(l.replies.leaveUpstream)
	}
	if sh.leaseFor != nil {
		l.placement.leaseWhenIdle(u)
		return
	}
	if len(sh.members) == 0 && (!u.usable() || sh.replyOrder.empty() && len(sh.orphanedBytes) == 0) && !l.offerToWaiters(u) {
		l.retire(u)
	}
}

// holdPartialWriter starts the waiting time of a client whose command was only partly written when the View
// ended, if nothing is due to the client before that command. It gets an answer only if the
// same process serves again.
func (l *upstreamIO) holdPartialWriter(u *upstream) {
	if u.usable() || len(u.shared.writers) == 0 {
		return
	}
	w := u.shared.writers[0] // only the first can be partly written
	if w.valid(u) && len(w.session.pending.partialRemainder()) > 0 && !w.session.pending.currentFullySent() {
		l.hold.startWaiting(w.session)
	}
}

// forEachMember calls do, which may remove members, for each session of a shared upstream.
func (u *upstream) forEachMember(fn func(*session)) {
	for _, s := range slices.Clone(u.shared.members) {
		if s.upstream == u {
			fn(s)
		}
	}
}

// addMember adds a session to the members; rise removes it.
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

// flushShared is flush for a shared upstream: it gathers what the writers have and writes it.
// Unwritten bytes stay with their session, so that it is always known what was sent.
func (l *upstreamIO) flushShared(u *upstream) {
	sh := u.shared
	for !u.writeBlocked && u.usable() && (len(sh.writers) > 0 || len(sh.orphanedBytes) > 0 || len(u.unsentRecord) > 0) {
		n, ok := 0, true
		if out := l.buildWriteBatch(u); len(out) > 0 || len(u.unsentRecord) > 0 {
			n, ok = l.submit(u, out)
		}
		if !ok {
			return
		}
		l.accountWritten(u, n)
	}
}

// buildWriteBatch collects what to write next, as much as fits into the buffer or into one TLS record.
func (l *upstreamIO) buildWriteBatch(u *upstream) []byte {
	capacity := cap(l.out)
	if u.tls != nil {
		capacity = maxTLSRecordSize
	}
	rest := u.shared.orphanedBytes
	out := append(l.out[:0], rest[:min(len(rest), capacity)]...)
	for _, w := range u.shared.writers {
		if len(out) == capacity {
			break
		}
		if w.valid(u) {
			b := w.session.pending.unsent()
			out = append(out, b[:min(len(b), capacity-len(out))]...)
		}
	}
	return out
}

// accountWritten attributes n written bytes to the writers whose commands they are.
func (l *upstreamIO) accountWritten(u *upstream, n int) {
	sh := u.shared
	if sh.replyOrder.empty() {
		sh.lastProgressAt = l.now
	}
	k := min(n, len(sh.orphanedBytes))
	if sh.orphanedBytes, n = sh.orphanedBytes[k:], n-k; len(sh.orphanedBytes) == 0 {
		sh.orphanedBytes = nil
	}
	done := 0
	for _, w := range sh.writers {
		if s := w.session; w.valid(u) {
			k := min(n, len(s.pending.unsent()))
			sh.replyOrder.add(s, s.pending.markSentShared(k))
			n -= k
			l.markSent(s)
			if s.pending.logSize() > l.proxy.replayBytes {
				s.pending.dropSentBytes()
			}
			if len(s.pending.unsent()) > 0 {
				break
			}
			s.membership.queued = false
		}
		done++
	}
	if u.throttled {
		l.scheduleUpstreamRead(u) // it was throttled for one client, and others may now be behind that one
	}
	remaining := copy(sh.writers, sh.writers[done:])
	clear(sh.writers[remaining:])
	sh.writers = sh.writers[:remaining]
}

// detachShared removes a session from a shared upstream. A partly written command must still be
// completed, or the node would take the next command for its end.
func (l *upstreamIO) detachShared(s *session, u *upstream) {
	s.membership.queued, s.membership.parked = false, false // its entries there are void now
	u.shared.finishOrderCheck(s)
	if s.pending != nil {
		u.shared.orphanedBytes = append(u.shared.orphanedBytes, s.pending.partialRemainder()...)
		if !u.usable() && len(u.shared.orphanedBytes) > 0 {
			u.setState(upstreamDraining)
		}
	}
	if u.throttled {
		l.scheduleUpstreamRead(u) // perhaps for this client
	}
	u.shared.removeMember(s)
	l.scheduleFlush(u)
}

// unpark continues the sessions that were not read while the socket took no more.
func (l *upstreamIO) unpark(u *upstream) {
	l.scheduleFlush(u)
	for i, s := range u.shared.parked {
		u.shared.parked[i], s.membership.parked = nil, false
		l.scheduleRead(s)
	}
	u.shared.parked = u.shared.parked[:0]
}

// handleSharedReplies is replies for a shared upstream. Each reply goes to the session whose turn it
// is; consecutive replies for one session are sent together.
func (l *upstreamIO) handleSharedReplies(u *upstream, buf []byte, at int) {
	sh := u.shared
	runStart, pos := 0, 0
	var recipient *session
	fastPath := false // as canUseFastPath says
	for at < len(buf) {
		n, done, err := u.scanner.Scan(buf[at:])
		at += n
		if err != nil {
			l.deliver(u, recipient, buf[runStart:pos])
			l.replies.onUpstreamLost(u, "reply is not RESP: "+err.Error())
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
		if s.upstream != u { // it has left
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

// canUseFastPath reports whether s gets replies to plain commands as they come. Only a
// reply that is not settled swiftly changes that.
func (u *upstream) canUseFastPath(s *session) bool {
	return s.upstream == u && u.streamMode == streamNone && !u.staleMaster && s.out.replyMode == replyModeOn &&
		s.listener.cfg.Acknowledge == config.AckMaster && !s.listener.guardsWrites && s.pending != nil && !s.pending.hasRetries()
}

// completeFastPath settles the reply to a plain command with nothing of ours behind it.
func (l *upstreamIO) completeFastPath(u *upstream, p *pendingQueue) bool {
	switch u.scanner.Type() {
	case '$', '+', ':':
	case '-':
		return false
	default:
		if u.shared.orderCheckOwner != nil { // it may be the answer
			return false
		}
	}
	if p.current >= len(p.entries) {
		return false
	}
	if e := &p.entries[p.current]; e.kind != command.Plain || e.inspect || p.headOff+int(e.size) > p.sentOff || p.current+1 < len(p.entries) && p.entries[p.current+1].kind == command.LocalReply {
		return false
	}
	p.pop()
	l.fastPathCount++
	return true
}

// countFastPath counts what completeFastPath has settled for s.
func (l *upstreamIO) countFastPath(u *upstream, s *session) {
	if l.fastPathCount > 0 {
		s.wait.attempts = 0
		l.recordProgress(u)
		s.backend.countAnswered(s, l.fastPathCount)
		l.fastPathCount = 0
	}
}

// deliver sends a session its replies and continues what waited for them.
func (l *upstreamIO) deliver(u *upstream, s *session, p []byte) {
	l.countFastPath(u, s)
	if s == nil || s.upstream != u || !l.replies.send(s, p) || !l.replies.sendSyntheticReplies(s) || s.upstream != u {
		return
	}
	l.pinIfSlow(u, s)
	switch {
	case (!u.usable() || s.pending.hasRetries()) && u.isDrainedFor(s):
		l.replies.retryRefused(s)
	case len(s.in.buf) > s.in.scanned:
		if s.pending.belowLowWater() {
			l.scheduleRead(s)
		}
	case s.in.mayHaveMore:
		l.scheduleRead(s)
	}
}

// handleSharedPartialReply keeps the beginning of a reply. A large reply is forwarded while it arrives, and
// the next commands of its client get an upstream of their own.
func (l *upstreamIO) handleSharedPartialReply(u *upstream, partial []byte) {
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
	if u.streamMode == streamReply && s.upstream == u && l.replies.send(s, partial) {
		l.pinIfSlow(u, s)
	}
}

// onStrayReply ends an upstream that sent a reply without a command: from then on it is unknown whose
// replies come.
func (l *upstreamIO) onStrayReply(u *upstream, frame []byte) {
	l.replies.reportUnexpectedReply(u, frame, "the shared connection is ended")
	l.replies.onUpstreamLost(u, "sent a reply that nobody waits for")
}

// onSharedLost settles what all members had in flight. known: the end of the upstream was
// expected.
func (l *upstreamIO) onSharedLost(u *upstream, expected bool) {
	first := u.shared.replyOrder.next()
	u.forEachMember(func(s *session) {
		if !expected && s.pending.awaitsSharedReply() {
			if l.hold.backOff(s); s == first || s.wait.attempts > 1 {
				s.pin.pinTemporarily(command.PinRetry) // its command, or the size of its reply, may be what breaks the connection
			}
		}
		l.replies.leaveUpstream(s)
	})
	u.shared.replyOrder = replyOrder{}
	l.scheduleFlush(u)
}
