package proxy

import (
	"errors"
	"fmt"
	"slices"
)

// checkEssentials checks the invariants that are cheap enough for any number of sessions.
func (s *session) checkEssentials() error {
	if counted := uint32(s.stats.commands) - s.stopwatch.answered; !s.listener.tunnel && counted != uint32(s.pending.NumClientCommands()) {
		return fmt.Errorf("counters: %d of the session's commands are unanswered, but %d are pending", counted, s.pending.NumClientCommands())
	}
	if u := s.upstream; u != nil && u.usable() && !s.hasPlainState() && (u.shared != nil && !s.hasTransaction() || u.shared == nil && u.stateVersion != s.state.Version()) {
		return errors.New("connection state: the upstream lacks the session's state")
	}
	return nil
}

// sessionChecks run in order. Each may rely on the earlier ones.
var sessionChecks = [...]func(*loop, *session) error{
	(*loop).checkPhase,
	(*loop).checkMembership,
	(*loop).checkPoolKey,
	(*loop).checkWait,
	(*loop).checkPendingWakeUp,
	(*loop).checkOutput,
	(*loop).checkReadBatch,
}

func (l *loop) checkSession(fd int, s *session) error {
	if s.fd != fd || l.slots[fd].upstream != nil || l.relays[fd] != nil {
		return fmt.Errorf("descriptors: the session is in slot %d, which is not its own", fd)
	}
	for _, check := range sessionChecks {
		if err := check(l, s); err != nil {
			return err
		}
	}
	return nil
}

// checkPhase checks that the phase agrees with the session's upstream.
func (l *loop) checkPhase(s *session) error {
	switch u := s.upstream; {
	case s.phase == phaseClosed:
		return errors.New("phase: a closed session still has a descriptor")
	case (u != nil) != (s.phase == phaseAttached || s.phase == phaseRetryWait):
		return errors.New("phase: exactly the attached sessions must have an upstream")
	case s.closure.closing && s.phase != phaseIdle:
		return errors.New("phase: a closing session has an upstream or waits for one")
	case s.phase == phaseDialing && l.activeDials+len(l.earlyDials) == 0:
		return errors.New("phase: the session is dialing, but no dial is in progress")
	case u == nil:
	case !l.ownsUpstream(u) || u.backend != s.backend:
		return errors.New("descriptors: the session's upstream is closed or belongs to another master")
	case u.isExclusive() && u.session != s:
		return errors.New("membership: the session's exclusive upstream belongs to another session")
	}
	return nil
}

// checkMembership checks the pending queue, and that a shared upstream's lists agree with it.
func (l *loop) checkMembership(s *session) error {
	sh, m := s.sharedState(), &s.membership
	sent, err := s.pending.Check(sh != nil)
	if err != nil {
		return err
	}
	if sh == nil {
		if m.queued {
			return errors.New("membership: a session without a shared upstream is marked as queued")
		}
		return nil
	}
	writers := 0
	for _, w := range sh.writers {
		writers += oneIf(w.session == s && w.valid(s.upstream))
	}
	switch {
	case m.index >= len(sh.members) || sh.members[m.index] != s:
		return errors.New("membership: the session is not a member of its shared upstream")
	case writers != oneIf(m.queued) || m.queued && s.pending == nil:
		return fmt.Errorf("queues: the session is listed %d times as a writer, and queued is %t", writers, m.queued)
	}
	if listed := sh.replyOrder.numRepliesFor(s); listed != sent {
		return fmt.Errorf("reply order: the upstream expects %d replies for a session that awaits %d", listed, sent)
	}
	return nil
}

func (o *replyOrder) numRepliesFor(s *session) (n int) {
	for _, run := range o.runs.items() {
		if run.session == s {
			n += run.count
		}
	}
	return n
}

// checkPoolKey checks that a shared upstream has the session's database, protocol and login. It
// avoids sessionKey, both to be independent of it and because holdfast's own password may change.
func (l *loop) checkPoolKey(s *session) error {
	sh := s.sharedState()
	if sh == nil || s.membership.targetKey != nil {
		return nil
	}
	switch k, identity := &sh.pool.key, s.state.Identity(); {
	case k.db != s.state.DB():
		return fmt.Errorf("pool key: a session in database %d shares an upstream in database %d", s.state.DB(), k.db)
	case (k.proto == 3) != s.state.RESP3():
		return errors.New("pool key: the shared upstream has another protocol")
	case k.isClientLogin != (identity != nil) || identity != nil && k.user != identity.User:
		return errors.New("pool key: the shared upstream has another login")
	}
	return nil
}

// checkWait checks that what advance has derived is up to date, unless the session is woken. Events
// are edge-triggered, so nothing else would continue a session whose wake-up was lost.
func (l *loop) checkWait(s *session) error {
	probe := &s.backend.authProbe
	reason, _ := l.blockedOn(s)
	hasDeadline := s.wait.timed && s.wait.until != 0
	awaitsEvent := s.has(outAtMaster|outAtReplica|outHalfReply|bufferedOutput) || s.extras().lookup != nil && s.extras().lookup.pendingLoops > 0
	switch {
	case occurrences(l.ready, s) != oneIf(s.wait.woken) || occurrences(l.timed, s) != oneIf(s.wait.timed):
		return errors.New("queues: the session's flags disagree with the lists of woken and timed sessions")
	case !s.isHolding() && s.wait.heldBytes != 0:
		return errors.New("counters: a session that does not wait has held bytes")
	case s.wait.pool == &probe.sharedPool && !slices.Contains(probe.waiters, s) && !slices.Contains(probe.covered, s):
		return errors.New("queues: the session waits for an auth probe that does not list it")
	case s.wait.woken:
	case s.upstream != nil && s.upstream.state == upstreamSuspended && s.backend.view != s.backend.master.tracker.View(): // onView will wake it
	case s.isHolding() != s.hasHeldCommand(reason) && (!hasDeadline || reason == s.wait.reason):
		return fmt.Errorf("deadline: the hold timer disagrees with wait reason %d", reason)
	case hasDeadline:
	case reason != waitInput && !awaitsEvent:
		return fmt.Errorf("wake-up: the session has unprocessed input or wait reason %d, but no deadline and no event to wait for", reason)
	case reason.holdsCommands():
		return fmt.Errorf("deadline: the session has wait reason %d, but no deadline", reason)
	}
	return nil
}

// checkPendingWakeUp checks that pending commands will be sent and synthetic replies delivered.
func (l *loop) checkPendingWakeUp(s *session) error {
	switch p, u := s.pending, s.upstream; {
	case p == nil:
	case s.phase == phaseIdle && !s.wait.woken:
		return errors.New("wake-up: the session has pending commands, but has not requested an upstream")
	case !s.listener.tunnel && (p.Empty() || p.HeadIsSynthetic()) && !s.has(blocksOwnOutput):
		return errors.New("wake-up: the pending queue is empty or begins with a synthetic reply that could be sent")
	case u == nil || !u.usable() || s.phase == phaseRetryWait:
	case p.HasRetries():
		if p.Current() == nil && u.streamMode == streamNone && len(u.in) == 0 { // the rest of a message triggers the retry
			return errors.New("wake-up: refused commands await no reply, but no retry is scheduled")
		}
	case s.wait.woken: // the commands that label a spare are sent with the client's next one
	case len(p.Unsent()) > 0 && (u.isExclusive() && !u.writeBlocked || u.isShared() && !s.membership.queued):
		return errors.New("wake-up: the session has unsent commands, but is neither a writer nor waiting for a full socket")
	}
	return nil
}

// checkOutput checks that buffered output will be released.
func (l *loop) checkOutput(s *session) error {
	if s.closure.closing && s.out.size() == 0 {
		return errors.New("wake-up: a closing session has no output left, but is still open")
	}
	q := s.out.unconfirmed
	if q == nil {
		return nil
	}
	acks, size := s.ackTracker(), 0
	for i := range q.writes {
		w := &q.writes[i]
		if size += w.replyLen + w.trailingLen; w.requestSeq > acks.requestSeq+1 || i > 0 && w.requestSeq < q.writes[i-1].requestSeq {
			return errors.New("acknowledgement: the writes are not covered by ack requests in order")
		}
	}
	switch {
	case len(q.writes) == 0 || size != len(q.buf):
		return errors.New("acknowledgement: the unconfirmed writes do not add up to the buffered replies")
	case occurrences(acks.sessions, s) != 1:
		return errors.New("acknowledgement: a session with unconfirmed replies is not listed exactly once")
	}
	return nil
}

// checkReadBatch checks that the batch that a session waits for is in flight.
func (l *loop) checkReadBatch(s *session) error {
	b := s.batch
	if b == nil {
		return nil
	}
	if r := b.replica; b.session != s || r.upstream == nil || occurrences(r.inFlight.items(), b)+occurrences(r.answered, b)+occurrences(r.deferred, b) != 1 {
		return errors.New("replica reads: the session waits for a batch that is not in flight exactly once")
	}
	return nil
}

// describe returns the session's state for the message of a failed check, without client data.
func (s *session) describe() string {
	text := fmt.Sprintf("session on fd %d: phase %d, pin %v, input %d+%d bytes, mayHaveMore %t, stalled %t, output %d bytes",
		s.fd, s.phase, s.pin.reason, len(s.in.buf), s.in.backlog.len(), s.in.mayHaveMore, s.in.stalled, s.out.size())
	if p := s.pending; p != nil {
		text += fmt.Sprintf("; %d commands, retries %t", p.Len(), p.HasRetries())
	}
	if s.upstream != nil {
		text += "; " + s.upstream.describe()
	}
	return text
}
