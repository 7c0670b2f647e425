package proxy

import (
	"sync"
	"time"

	"holdfast/proxy/command"
	"holdfast/proxy/internal/connect"
	"holdfast/proxy/internal/inflight"
)

// A pipeline of more than maxSharedInFlight commands would delay the other clients of a shared upstream,
// and in parts it would take many round trips. So it moves to a spare. It never waits for one: while there
// is none, it continues in parts, and a spare is dialed in the background.

// deepPipelineMemory is for how many of a client's next pipelines a deep one is remembered. A pipeline that
// arrives in several packets cannot move before its first part is answered.
const deepPipelineMemory = 16

// largeQueues recycles the queues of deep pipelines. Unlike bufferPool, it lets the garbage collector free
// those that are not needed.
var largeQueues = sync.Pool{New: func() any { return new(inflight.Queue) }}

// isInDeepPipeline reports whether the session has an exclusive upstream only until its pending commands are
// answered.
func (s *session) isInDeepPipeline() bool { return s.pin.forDepth && s.pending != nil }

// inFlightLimit returns how many commands the session may have in flight.
func (l *loop) inFlightLimit(s *session) int {
	switch u := s.upstream; {
	case u.isShared():
		return maxSharedInFlight
	case !s.isInDeepPipeline():
	case u != nil && u.revokedLogin != nil: // see reclaimForLease
		return 0
	case !l.mayDeepen(s):
		return maxSharedInFlight
	}
	return maxInFlight
}

// mayDeepen reports whether a deep pipeline may get more input. It stays within limits.replay_bytes, so
// that its reads can be resent, and all of them together within an eighth of hold.max_bytes.
func (l *loop) mayDeepen(s *session) bool {
	const maxInput = 2 * sharedReadSize // one read, and the incomplete command before it
	return len(s.pending.Bytes())+maxInput <= l.proxy.replayBytes && l.deepBytes <= l.proxy.maxHeldBytes/8
}

// updateDeepBytes recomputes the session's share of loop.deepBytes.
func (l *loop) updateDeepBytes(s *session) {
	n := 0
	if s.isInDeepPipeline() {
		n = len(s.pending.Bytes())
	}
	if n > 0 || s.extra != nil {
		extra := s.editExtras()
		l.deepBytes += n - extra.deepBytes
		extra.deepBytes = n
	}
}

// liftDepthLimit is called when an exclusive upstream is throttled. Its client may read only after it has
// sent everything, so its input must not wait for replies.
func (l *loop) liftDepthLimit(s *session) {
	if s.pin.forDepth {
		s.pin.forDepth = false
		l.updateDeepBytes(s)
		l.wake(s)
	}
}

// onDeepPipeline is called for a command beyond maxSharedInFlight on a shared upstream. It reports whether
// the session can continue at once.
func (l *loop) onDeepPipeline(s *session) bool {
	s.membership.expectDeep = deepPipelineMemory
	switch {
	case !s.mayTakeSpare():
	case !l.hasSpareFor(s):
		l.dialSpare(s)
	case s.canMovePending():
		return l.pinForDepth(s)
	default:
		s.in.stalled = true // attachFor moves it after the replies
	}
	return false
}

// hasSpareFor reports whether there is a spare for the session, or its shared upstream can become one.
func (l *loop) hasSpareFor(s *session) bool {
	u := s.upstream
	isOnlyUser := u.isShared() && len(u.shared.members) == 1 && u.shared.replyOrder.empty() && u.isReusable() && !u.tainted
	return isOnlyUser || s.backend.spares.find(sessionKey(s), sharedLabel) != nil
}

// maxDeepUpstreams is the number of large pins at which a backend moves no more pipelines to a spare. They
// are not worth filling the node's maxclients.
const maxDeepUpstreams = 16

// mayTakeSpare reports whether a pipeline of the session may use a connection that it could do without. One
// with a revoked login cannot be replaced, so it must stay shared.
func (s *session) mayTakeSpare() bool {
	return s.backend.counters.pinned[command.PinLarge].Load() < maxDeepUpstreams && !s.hasRevokedLogin()
}

// pinForDepth pins a session for a deep pipeline if there is a spare, and reports whether it did.
func (l *loop) pinForDepth(s *session) bool {
	if l.moveToSpare(s) {
		s.setPin(command.PinLarge)
		s.pin.forDepth = true
	}
	return s.pin.forDepth
}

// moveToSpare moves a session, with its unsent commands, to a spare if there is one. It reports whether it
// did, and the caller must then set the pin.
func (l *loop) moveToSpare(s *session) bool {
	if s.phase != phaseAttached && s.phase != phaseIdle || !l.mayAttach(s) || !s.mayTakeSpare() || !l.hasSpareFor(s) {
		return false
	}
	l.leaveSharedUpstream(s)
	if !l.takeSpare(s, sessionKey(s)) {
		l.requestUpstream(s)
		return false
	}
	return true
}

// spareDialTimeout is how long after a dial for a spare the next one may begin, unless that one succeeds.
const spareDialTimeout = time.Second

// dialSpare dials a spare with the session's key.
func (l *loop) dialSpare(s *session) {
	backend := s.backend
	if l.now < backend.nextSpareDialAt || !s.upstream.usable() || !s.mayDial(l.now) || backend.master.hasReservedSlot(l.now) {
		return
	}
	backend.nextSpareDialAt = l.now.Add(spareDialTimeout)
	req := dialRequest{role: roleSpare, key: sessionKey(s), backend: backend, view: backend.view, ctx: backend.ctx}
	req.spec = s.listener.connectSpec(connect.Shared, req.key.proto == 3, s.state.ForSharedConn(req.key.db, true))
	l.enqueueDial(req)
}

// onSpareDialed handles the result of dialSpare. No client depends on it, so an error is only counted.
func (l *loop) onSpareDialed(req dialRequest, c *connect.Conn, err error) {
	if err != nil {
		req.backend.counters.add(statAttachFailed, 1)
		req.backend.nextSpareDialAt = l.now.Add(spareIdleTimeout)
	}
	if err != nil || c.LoginRequired || req.view != req.backend.view {
		return
	}
	if u := l.addMasterUpstream(req, c); u != nil {
		u.key = req.key
		if l.putSpare(u); l.ownsUpstream(u) {
			req.backend.nextSpareDialAt = 0
		}
	}
}
