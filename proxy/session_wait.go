package proxy

// waitReason is what keeps a session from handling more input.
//
// To add a reason, add a constant here and a case to blockedOn, usually as the last. The case
// returns when to look at the session again, and advance takes care of the rest.
type waitReason uint8

const (
	waitInput      waitReason = iota // the client's next command; earlier ones may be in flight
	notBlocked                       // nothing: it has more input, and continues in the next round
	waitReplies                      // the replies to earlier commands, or the result of a lookup of clients
	waitReplica                      // the replies from a replica
	waitClient                       // the client, which must read its replies
	waitSocket                       // room in its upstream's socket
	waitHandover                     // another process, which will read its input
	waitSwitchover                   // a switchover, before which no transaction with WATCH may begin

	waitMaster     // a serving View
	waitUpstream   // a connection: a dial, a backoff, an auth probe, a lease, its turn in a pool, or any reply of a silent master
	waitRetry      // the delay before refused commands are resent
	waitReplicas   // the replicas of the master; see ack_admission.go
	waitCloseCause // the tracker, which finds out why the node closed its upstream
)

// holdsCommands reports whether commands that wait for this reason expire; see updateHold.
func (r waitReason) holdsCommands() bool {
	return r == waitMaster || r == waitUpstream || r == waitRetry || r == waitReplicas || r == waitCloseCause
}

// blockedOn returns what the session waits for, and until when. It changes nothing, and the first
// case that applies wins.
//
// until is zero if an event of the session's own ends the wait, such as input or a reply. It is
// l.now to look again at every tick.
func (l *loop) blockedOn(s *session) (reason waitReason, until instant) {
	u, p := s.upstream, s.pending
	switch {
	case s.awaitsOnlyInput():
		return waitInput, 0
	case s.closure.closing || s.phase == phaseClosed:
		return waitClient, 0
	case s.batch != nil:
		return waitReplica, 0
	case l.refusesInput(s):
		return notBlocked, 0
	case s.phase == phaseRetryWait:
		return waitRetry, l.now
	case u != nil && u.state == upstreamClosedByNode:
		return waitCloseCause, l.now
	case s.awaitsFormerReplica():
		return waitReplies, l.now
	case u != nil && u.state >= upstreamDraining && s.backend.view.Serving() && p.CurrentFullySent():
		return waitReplies, 0 // it gets a new upstream after them
	case l.pendingAwaitReplicas(s), p == nil && l.nextCommandAwaitsReplicas(s):
		return waitReplicas, l.now
	case l.needsUpstream(s) && s.backend.view.Serving():
		return waitUpstream, l.now
	case l.needsUpstream(s):
		return waitMaster, l.now
	case s.in.stalled || p.HasRetries():
		return waitReplies, 0
	case s.awaitsSilentMaster(l.now):
		return waitUpstream, l.now
	case len(s.out.buf) > l.proxy.maxClientOutput():
		return waitClient, 0
	case s.isQuiescing(l.now):
		return waitHandover, s.extras().quiesceStartedAt.Add(quiesceTimeout)
	case u != nil && u.writeBlocked && !s.in.abort.active():
		return waitSocket, l.now
	case p != nil && l.isWindowFull(s):
		return waitReplies, 0
	case s.in.watchDeferred && s.backend.defersWatches():
		return waitSwitchover, l.now
	}
	return notBlocked, 0
}

// awaitsOnlyInput reports whether the session has no input, and has an upstream if it needs one.
func (s *session) awaitsOnlyInput() bool {
	switch {
	case s.in.hasMore():
		return false
	case s.phase == phaseAttached && s.upstream.isExclusive() && s.upstream.state == upstreamSuspended:
		return !s.has(outAtMaster | outHalfReply) // the next View decides about its upstream
	case s.phase == phaseAttached:
		return s.upstream.usable() && !s.pending.HasRetries()
	}
	return s.phase == phaseIdle && s.pending == nil && !s.state.ReceivesPushes()
}

// needsUpstream reports whether the session cannot continue before it has a usable upstream.
func (l *loop) needsUpstream(s *session) bool {
	switch {
	case s.upstream != nil && s.upstream.usable():
		return false
	case s.pending != nil || !s.in.hasMore():
		return true
	case s.has(outAbort) || s.in.partial == partialDiscarded || !s.auth.authenticated: // holdfast answers or discards the input
		return false
	case s.phase == phaseIdle && (s.listener.shared || s.in.peerClosed) && s.backend.view.Serving():
		return s.needsAuthProbe() || s.in.partial == partialDeferred // otherwise the next command decides which upstream it needs, if any
	}
	return !s.nextIsOutageHandshake() && !s.logsInBeforeProbe() && !l.canServeWithoutMaster(s)
}

// isWindowFull reports whether a session with pending commands must get replies before it sends
// more.
func (l *loop) isWindowFull(s *session) bool {
	sh := s.sharedState()
	switch {
	case sh == nil:
		return s.pending.Len() >= l.inFlightLimit(s)
	case s.in.hasUnparsed() && s.pending.Len() > maxSharedInFlight/2: // resuming copies the buffered input, so it should be rare
		return true
	}
	return s.pending.Len() >= maxSharedInFlight || l.isSlowClient(s) || sh.leaseFor != nil
}

// hasHeldCommand reports whether the session has a command that hold.max_wait applies to. Clients
// that only receive messages wait without a time limit.
func (s *session) hasHeldCommand(reason waitReason) bool {
	switch u := s.upstream; {
	case s.listener.tunnel:
		return reason.holdsCommands() && (s.pending != nil || s.in.hasMore())
	case reason == waitReplies && s.pending.HasOnlyInternal() && !s.midReply(): // such as the one that names a new upstream
		return s.in.hasMore()
	case s.isBehindOthers(reason):
		return s.isHolding() // this neither starts nor ends a hold
	case !reason.holdsCommands() || s.midReply():
		return false
	case u != nil && s.pending.CurrentFullySent() && reason != waitCloseCause:
		return s.hasUnsentInput() // behind replies that a frozen master may never send
	}
	return s.pending != nil && !s.pending.HasOnlyInternal() || s.in.hasMore()
}

// isBehindOthers reports whether the session's next command waits only for room in a socket that others
// have filled.
func (s *session) isBehindOthers(reason waitReason) bool {
	return reason == waitSocket && s.pending == nil && s.upstream.isShared()
}
