package proxy

import (
	"holdfast/proxy/command"
)

// Besides replies, holdfast retains two things for a client: an incomplete command and the state of
// its connection. limits.replay_bytes limits them per client (except for subscriptions, which Redis
// does not limit either), and hold.max_bytes limits the total. Above that total, the clients that
// retain the most are closed, as with unread replies.

// updateRetainedBytes recomputes the memory retained for a session and updates the loop's total.
func (l *loop) updateRetainedBytes(s *session) {
	if s.phase == phaseClosed {
		return
	}
	n := cap(s.in.buf) + s.state.Size()
	l.retainedBytes += n - s.in.retainedBytes
	s.in.retainedBytes = n
}

// maxRetainedBytes returns the limit for all sessions of a loop. A single client cannot exceed it.
func (p *Proxy) maxRetainedBytes() int { return max(p.maxHeldBytes, 4*p.replayBytes+2*readBufferSize) }

// Replies are buffered in session.out if the client's socket is full or if they await
// acknowledgement from replicas. holdfast buffers as little as it can without delaying other
// clients, and even less when the total is high. Above the limit it closes the clients with the
// largest buffers, like client-output-buffer-limit in Redis.

// outputBufferFactor is the multiple of limits.client_buffer that may be buffered for a client that
// sends without reading, until all its commands are answered and it can get an exclusive upstream.
// holdfast must keep reading from such a client: one that sends a whole pipeline before reading any
// reply would otherwise never finish.
const outputBufferFactor = 16

// maxClientOutput returns how many bytes one client may leave unread while no other client is
// queued behind it. The limit for all clients is at least as large, so a single such client is not
// closed.
func (p *Proxy) maxClientOutput() int { return outputBufferFactor*p.clientBuffer + 2*readBufferSize }

// isSlowClient reports whether a client reads its replies too slowly. Once half of the limit for
// all clients is used, any unread reply makes a client slow.
func (l *loop) isSlowClient(s *session) bool {
	return len(s.out.buf) > l.proxy.clientBuffer || len(s.out.buf) > 0 && l.outputBytes > l.proxy.maxOutputBytes/2
}

// pinIfSlow records a slow client of a shared upstream and pins its next commands.
func (l *loop) pinIfSlow(u *upstream, s *session) {
	if l.isSlowClient(s) {
		u.shared.slowClient = s
		s.pin.pinTemporarily(command.PinLarge)
	}
}

// shouldThrottle reports whether to stop reading an upstream because its client is slow, so that
// Redis sees the same back pressure as on a direct connection. Reading continues if other clients
// are queued behind the slow one. It also continues if the node has closed its side: little is left
// to read then, and a client that only sends would not notice the close.
func (l *loop) shouldThrottle(u *upstream) bool {
	switch {
	case u.nodeClosed:
		return false
	case u.isExclusive():
		return l.isSlowClient(u.session)
	case u.role == roleReplica:
		s := u.replica.streamingSession()
		return s != nil && !u.replica.hasQueuedBatches() && l.isSlowClient(s)
	case !u.isShared():
		return false
	}
	s := u.shared.slowClient
	if s != nil && (s.upstream != u || !l.isSlowClient(s)) {
		u.shared.slowClient, s = nil, nil
	}
	return s != nil && u.shared.leaseFor == nil && !u.shared.replyOrder.hasOtherThan(s) && (!s.in.mayHaveMore || len(s.out.buf) > outputBufferFactor*l.proxy.clientBuffer)
}

// enforceMemoryLimits closes clients until the loop is within its limits. It is called between
// events, when no session is being handled.
func (l *loop) enforceMemoryLimits() {
	for l.outputBytes > l.proxy.maxOutputBytes {
		l.closeSession(l.maxSessionBy(func(s *session) int { return s.out.size() }), closeSlowClient)
	}
	for l.retainedBytes > l.proxy.maxRetainedBytes() {
		l.closeSession(l.maxSessionBy(func(s *session) int { return s.in.retainedBytes }), closeSlowClient)
	}
}

// maxSessionBy returns the session for which size is largest, or nil if there are no sessions.
func (l *loop) maxSessionBy(size func(*session) int) (largest *session) {
	for s := range l.allSessions() {
		if largest == nil || size(s) > size(largest) {
			largest = s
		}
	}
	return largest
}
