package proxy

import (
	"slices"

	"holdfast/proxy/command"
	"holdfast/proxy/internal/tlsio"
)

// sharedState is the additional state of an upstream that many sessions share. Each session keeps
// its own pending commands, as on an exclusive upstream; sharedState only tracks the order of
// writes and replies. While a reply is being handled, upstream.session is the session that it
// belongs to.
type sharedState struct {
	pool          *sharedPool
	members       []*session    // the attached sessions, indexed by membership.index
	leaseFor      *revokedLogin // if not nil, the upstream is to be leased to this login's waiter
	replyOrder    replyOrder    // the sessions that expect replies
	writers       []writerEntry // sessions with unsent commands, in order
	orphanedBytes []byte        // the unwritten rest of a command whose session has left
	inTransaction *session      // the session whose MULTI has been written, but not its EXEC
	slowClient    *session      // a session that is not reading its replies
	reroutedOneAt instant       // lastProgressAt when a single session was last rerouted; see rerouteStalled
	reroutedAllAt instant       // lastProgressAt when all eligible sessions were last rerouted
	keepUntil     instant       // it is not retired before then; see laneKeepTime

	rerouting         bool     // sessions are leaving it; one that came back now would get the replies that it has left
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
	// (NET_MAX_WRITES_PER_EVENT), so one client's replies can delay all clients behind it. See
	// session_deep_pipeline.go for longer pipelines.
	maxSharedInFlight = 256
	// sharedReadSize is the maximum size of one read from a client on a shared upstream. It also
	// limits the input buffered while the client is at maxSharedInFlight. It is large enough for a
	// 64 KiB value.
	sharedReadSize = 68 << 10
)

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

// flushOrRetire writes the queued commands, and retires the upstream if no session needs it any
// more.
func (l *loop) flushOrRetire(u *upstream) {
	if !u.isShared() {
		return
	}
	sh := u.shared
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
	switch {
	case len(sh.members) > 0, u.usable() && (!sh.replyOrder.empty() || len(sh.orphanedBytes) > 0):
	case u.usable() && l.now < sh.keepUntil:
		l.watch(u)
	default:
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
		u.lastProgressAt = l.now
	}
	written := min(n, len(sh.orphanedBytes))
	if sh.orphanedBytes, n = sh.orphanedBytes[written:], n-written; len(sh.orphanedBytes) == 0 {
		sh.orphanedBytes = nil
	}
	numDone := 0
	for _, w := range sh.writers {
		if s := w.session; w.valid(u) {
			written := min(n, len(s.pending.Unsent()))
			sh.recordWritten(s, written)
			n -= written
			l.onSentToMaster(s)
			l.limitLog(s)
			if len(s.pending.Unsent()) > 0 {
				break
			}
			s.membership.queued = false
		}
		numDone++
	}
	l.unthrottle(u) // other clients may now be queued behind the slow one
	remaining := copy(sh.writers, sh.writers[numDone:])
	clear(sh.writers[remaining:])
	sh.writers = sh.writers[:remaining]
}

// recordWritten records that n more bytes of the session's commands were written.
func (sh *sharedState) recordWritten(s *session, n int) {
	for ; ; n = 0 {
		count, boundary := s.pending.MarkSentShared(n)
		switch sh.replyOrder.add(s, count); boundary {
		case command.Multi:
			sh.inTransaction = s
		case command.Exec:
			sh.inTransaction = nil
			sh.replyOrder.markExec()
		default:
			return
		}
	}
}

// detachShared removes a session from a shared upstream. A partially written command must still be
// completed, or the node would read the next command as the rest of it.
func (l *loop) detachShared(s *session, u *upstream) {
	s.membership.queued = false // invalidates its entry in writers
	u.shared.finishOrderCheck(s)
	if u.shared.inTransaction == s {
		u.setState(upstreamDraining) // the next command would become part of its transaction
	}
	if s.pending != nil {
		u.shared.orphanedBytes = append(u.shared.orphanedBytes, s.pending.PartialRemainder()...)
		if !u.usable() && len(u.shared.orphanedBytes) > 0 {
			u.setState(upstreamDraining)
		}
	}
	l.unthrottle(u) // it may have been throttled for this client
	u.shared.removeMember(s)
	l.scheduleFlush(u)
}

// handleSharedReply is handleReply for a shared upstream. The reply belongs to the next session in
// replyOrder.
func (l *loop) handleSharedReply(u *upstream, in *replyBuffer) bool {
	sh, typ := u.shared, u.scanner.Type()
	s := sh.replyOrder.next()
	switch {
	case typ == '>' && string(in.reply()) == pushInvalidateAll:
		l.deliver(u, in)
		in.take()
		return true
	case s == nil || typ == '>':
		l.onStrayReply(u, in)
		return false
	case s != in.to:
		l.deliver(u, in)
		in.to, in.fastPath = s, u.canUseFastPath(s)
	}
	isExec := sh.replyOrder.pop()
	mayBeOrderCheck := sh.orderCheckOwner != nil && typ != '$' && typ != '+' && typ != ':'
	switch {
	case in.fastPath && typ != '-' && !mayBeOrderCheck && l.popPlain(s, in, in.reply()):
		more := l.completeRun(s, in, sh.replyOrder.numNext(s))
		sh.replyOrder.popPlain(more)
		in.numFast += 1 + more
	case s.upstream != u: // the session has left
		u.streamMode = streamNone
		in.take()
	case !u.isExpectedReply(s, in.reply()):
		l.onStrayReply(u, in)
		return false
	default:
		u.session = s
		l.countFastPath(u, in)
		l.recordProgress(u)
		l.handleSessionReply(u, in)
		in.fastPath = u.canUseFastPath(s)
	}
	if isExec && (typ == '-' && !endsTransaction(in.reply()) || s.upstream == u && s.state.ExecInProgress()) {
		l.onTransactionLeftOpen(u, in)
		return false
	}
	return true
}

// countFastPath counts the commands whose replies took the fast path.
func (l *loop) countFastPath(u *upstream, in *replyBuffer) {
	if in.numFast > 0 {
		in.to.wait.retry.failures = 0
		l.recordProgress(u)
		u.backend.countAnswered(in.to, in.numFast)
		in.numFast = 0
	}
}

// deliver is sendEarlier for a shared upstream. It also resumes whatever was waiting for the replies.
func (l *loop) deliver(u *upstream, in *replyBuffer) {
	l.countFastPath(u, in)
	s, replies := in.to, in.takeEarlier()
	if s != nil && s.upstream == u && l.send(s, replies) && l.sendSyntheticReplies(s) && s.upstream == u {
		l.pinIfSlow(u, s)
		l.leaveIfDrained(s)
	}
}

// streamSharedReply handles a part of a large reply. Its client's next commands use an exclusive
// upstream.
func (l *loop) streamSharedReply(u *upstream, in *replyBuffer) {
	s := u.shared.replyOrder.next()
	switch {
	case u.streamMode == streamNone && (s == nil || u.scanner.Type() == '>' || s.upstream == u && !u.isExpectedReply(s, in.reply())):
		l.onStrayReply(u, in)
	case s == nil || s.upstream != u: // the session has left
		u.streamMode = streamDiscard
	default:
		u.session = s
		l.streamSessionReply(u, in.reply())
		l.pinIfSlow(u, s)
	}
}

// onSharedLost recovers the pending commands of all members. expected is set if the upstream was
// already unusable.
func (l *loop) onSharedLost(u *upstream, expected bool) {
	first := u.shared.replyOrder.next()
	u.forEachMember(func(s *session) {
		if !expected && s.pending.AwaitsSharedReply() {
			s.wait.retry.fail(l.now)
			if s == first || s.wait.retry.failures > 1 {
				s.pin.pinTemporarily(command.PinRetry) // its command, or the size of its reply, may be what broke the connection
			}
		}
		l.leaveUpstream(s)
	})
	u.shared.replyOrder = replyOrder{}
	l.scheduleFlush(u)
}
