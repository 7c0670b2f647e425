package proxy

import (
	"holdfast/proxy/command"
)

// Besides replies, holdfast keeps two things for a client: an incomplete command, and the state
// of its connection. For one client limits.replay_bytes bounds them (except subscriptions,
// which Redis does not limit either). For all clients together hold.max_bytes does: above it,
// the clients with the most are closed, as for unread replies.

// weigh updates how much is kept for a session.
func (l *loop) weigh(s *session) {
	if s.phase == phaseClosed {
		return
	}
	n := cap(s.in.buf) + s.state.Size()
	l.kept += n - s.in.kept
	s.in.kept = n
}

// mostKept is the bound for all sessions of a loop. One client alone never exceeds it.
func (p *Proxy) mostKept() int { return max(p.holdBytes, 4*p.replayBytes+2*readBuffer) }

// heaviest returns the session for which most is kept.
func (l *loop) heaviest() *session {
	return l.greatest(func(s *session) int { return s.in.kept })
}

// Replies that a client's socket does not take, or that are withheld until replicas have
// confirmed a write, are kept in session.out. holdfast keeps as little as possible without
// delaying other clients, and less while much is kept for all together. Above the bound it
// closes the clients with the most, as Redis does with client-output-buffer-limit.

// slowFactor times limits.client_buffer may be kept for a client that sends without reading,
// until everything is answered and it can get its own upstream. It must be read on: a client
// that sends a whole pipeline before it reads a reply would otherwise never finish.
const slowFactor = 16

// mostUnread is how much one client may leave unread while no other waits behind it. The bound
// for all clients is at least as large, so a single such client is not closed.
func (p *Proxy) mostUnread() int { return slowFactor*p.clientBuffer + 2*readBuffer }

// behind reports whether a client does not keep up with its replies. Once half of the bound for
// all clients is used, any unread reply counts.
func (l *links) behind(s *session) bool {
	return len(s.out.buf) > l.p.clientBuffer || len(s.out.buf) > 0 && l.unread > l.p.unreadBytes/2
}

// heed records a client of a shared upstream that does not keep up.
func (l *links) heed(u *upstream, s *session) {
	if l.behind(s) {
		u.share.slow = s
		s.pin.keepApart(command.PinLarge)
	}
}

// heldBack reports whether an upstream must not be read because its client does not keep up, so
// that Redis sees the back pressure as on a direct connection. It is read if other clients wait
// behind that one, or if the node has closed its side: then little is left to read, and a
// client that only sends would not notice the end.
func (l *links) heldBack(u *upstream) bool {
	switch {
	case u.ending:
		return false
	case u.share == nil:
		return l.behind(u.s)
	}
	s := u.share.slow
	if s != nil && (s.up != u || !l.behind(s)) {
		u.share.slow, s = nil, nil
	}
	return s != nil && u.share.heir == nil && !u.share.owners.other(s) && (!s.in.left || len(s.out.buf) > slowFactor*l.p.clientBuffer)
}

// relieve enforces the bounds for all clients. It is called between events, when no session is
// being handled.
func (l *links) relieve() {
	for l.unread > l.p.unreadBytes {
		l.close(l.slowest(), cutSlow)
	}
	for l.kept > l.p.mostKept() {
		l.close(l.heaviest(), cutSlow)
	}
}

// slowest returns the session with the most unread bytes.
func (l *links) slowest() *session {
	return l.greatest(func(s *session) int { return s.out.size() })
}
