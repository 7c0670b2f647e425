package proxy

import (
	"holdfast/proxy/command"
)

// Besides replies, holdfast keeps two things for a client: an incomplete command, and the state
// of its connection. For one client limits.replay_bytes bounds them (except subscriptions,
// which Redis does not limit either). For all clients together hold.max_bytes does: above it,
// the clients with the most are closed, as for unread replies.

// updateRetainedBytes updates how much is kept for a session.
func (l *loop) updateRetainedBytes(s *session) {
	if s.phase == phaseClosed {
		return
	}
	n := cap(s.in.buf) + s.state.Size()
	l.retainedBytes += n - s.in.retainedBytes
	s.in.retainedBytes = n
}

// maxRetainedBytes is the bound for all sessions of a loop. One client alone never exceeds it.
func (p *Proxy) maxRetainedBytes() int { return max(p.maxHeldBytes, 4*p.replayBytes+2*readBufferSize) }

// mostRetainedSession returns the session for which most is kept.
func (l *loop) mostRetainedSession() *session {
	return l.maxSessionBy(func(s *session) int { return s.in.retainedBytes })
}

// Replies that a client's socket does not take, or that are withheld until replicas have
// confirmed a write, are kept in session.out. holdfast keeps as little as possible without
// delaying other clients, and less while much is kept for all together. Above the bound it
// closes the clients with the most, as Redis does with client-output-buffer-limit.

// outputBufferFactor times limits.client_buffer may be kept for a client that sends without reading,
// until everything is answered and it can get its own upstream. It must be read on: a client
// that sends a whole pipeline before it reads a reply would otherwise never finish.
const outputBufferFactor = 16

// maxClientOutput is how much one client may leave unread while no other waits behind it. The bound
// for all clients is at least as large, so a single such client is not closed.
func (p *Proxy) maxClientOutput() int { return outputBufferFactor*p.clientBuffer + 2*readBufferSize }

// isSlowClient reports whether a client does not keep up with its replies. Once half of the bound for
// all clients is used, any unread reply counts.
func (l *upstreamIO) isSlowClient(s *session) bool {
	return len(s.out.buf) > l.proxy.clientBuffer || len(s.out.buf) > 0 && l.outputBytes > l.proxy.maxOutputBytes/2
}

// pinIfSlow records a client of a shared upstream that does not keep up.
func (l *upstreamIO) pinIfSlow(u *upstream, s *session) {
	if l.isSlowClient(s) {
		u.shared.slowClient = s
		s.pin.pinTemporarily(command.PinLarge)
	}
}

// shouldThrottle reports whether an upstream must not be read because its client does not keep up, so
// that Redis sees the back pressure as on a direct connection. It is read if other clients wait
// behind that one, or if the node has closed its side: then little is left to read, and a
// client that only sends would not notice the end.
func (l *upstreamIO) shouldThrottle(u *upstream) bool {
	switch {
	case u.nodeClosed:
		return false
	case u.shared == nil:
		return l.isSlowClient(u.session)
	}
	s := u.shared.slowClient
	if s != nil && (s.upstream != u || !l.isSlowClient(s)) {
		u.shared.slowClient, s = nil, nil
	}
	return s != nil && u.shared.leaseFor == nil && !u.shared.replyOrder.hasOtherThan(s) && (!s.in.mayHaveMore || len(s.out.buf) > outputBufferFactor*l.proxy.clientBuffer)
}

// enforceMemoryLimits enforces the bounds for all clients. It is called between events, when no session is
// being handled.
func (l *upstreamIO) enforceMemoryLimits() {
	for l.outputBytes > l.proxy.maxOutputBytes {
		l.closeSession(l.mostBufferedSession(), closeSlowClient)
	}
	for l.retainedBytes > l.proxy.maxRetainedBytes() {
		l.closeSession(l.mostRetainedSession(), closeSlowClient)
	}
}

// mostBufferedSession returns the session with the most unread bytes.
func (l *upstreamIO) mostBufferedSession() *session {
	return l.maxSessionBy(func(s *session) int { return s.out.size() })
}
