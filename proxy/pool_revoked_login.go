package proxy

import (
	"strconv"
	"time"

	"holdfast/proxy/command"
)

// A password may be changed, a user disabled or requirepass set while clients are connected.
// Redis lets these clients continue, but accepts no new connection with their login: the
// existing connections are all there will ever be. So a client that needs its own connection is
// not closed. It borrows a shared one, and the others wait until it is returned.

// revokedLogin is a login that the node no longer accepts.
type revokedLogin struct {
	refusedAt time.Time // when a new connection was last refused
	leased    int       // connections that are lent to sessions
	waiter    *session  // the session that waits for a shared connection
}

// onLoginRevoked records that the node has refused the session's login on a new connection, and
// looks for an existing connection on which it was accepted. It returns false if there is none
// that the session could get.
func (l *placement) onLoginRevoked(s *session) bool {
	if s.phase != phaseWaiting || !s.listener.shared {
		return false
	}
	s.membership.targetKey = nil // its HELLO or SELECT is sent on that connection
	k := sessionKey(s).loginKey()
	revoked := s.backend.revokedLogins[k]
	if revoked == nil {
		revoked = &revokedLogin{}
		s.backend.revokedLogins[k] = revoked
	}
	revoked.refusedAt = l.now
	return l.requestLease(s, revoked)
}

// leaseIfRevoked is onLoginRevoked for a session whose login was refused a moment ago, so that
// another attempt is useless.
func (l *placement) leaseIfRevoked(s *session) bool {
	if len(s.backend.revokedLogins) == 0 || !s.listener.shared {
		return false
	}
	revoked := s.backend.revokedLogins[sessionKey(s).loginKey()]
	return revoked != nil && l.now.Sub(revoked.refusedAt) < authResultTTL && l.requestLease(s, revoked)
}

// requestLease lends the session a connection of its login, now or as soon as one is free.
func (l *placement) requestLease(s *session, revoked *revokedLogin) bool {
	if !s.hasPlainState() {
		return false
	}
	login := sessionKey(s).loginKey()
	if u := s.backend.spares.findByLogin(sessionKey(s)); u != nil {
		s.backend.spares.remove(u)
		l.lease(u, s, revoked)
		return true
	}
	for _, pool := range s.backend.sharedPools {
		for _, u := range pool.upstreams {
			if pool.key.loginKey() != login || !u.usable() || len(u.shared.members) > 0 && (s.pin.reason == command.PinBlocking || s.pin.reason == command.PinSubscribe) {
				continue
			}
			if revoked.waiter == nil || revoked.waiter.phase != phaseWaiting {
				revoked.waiter, u.shared.leaseFor = s, revoked
				l.upstreams.scheduleFlush(u)
				l.upstreams.scheduleUpstreamRead(u) // it may be throttled
			}
			return true
		}
	}
	return revoked.leased > 0
}

// findByLogin returns a spare on which the login of a key was accepted, preferably one with the
// same key.
func (p *sparePool) findByLogin(k poolKey) (found *upstream) {
	for _, u := range p.upstreams {
		if u.key == k {
			return u
		}
		if u.key.loginKey() == k.loginKey() {
			found = u
		}
	}
	return found
}

// lease gives a session a connection of its login. Before anything that the session sends, the
// connection gets the session's state.
func (l *placement) lease(u *upstream, s *session, revoked *revokedLogin) {
	s.membership.targetKey = nil
	if s.pin.reason == command.PinNone {
		s.setPin(command.PinLogin)
	}
	k, queued := sessionKey(s), s.pending
	l.hold.attachTo(s, u)
	u.revokedLogin, u.irreplaceable = revoked, true
	revoked.leased++
	s.pending = nil
	if u.key.proto != k.proto {
		l.enqueueRequired(s, command.Encode("HELLO", strconv.Itoa(k.proto)))
	}
	if u.key.db != k.db {
		l.enqueueRequired(s, command.Encode("SELECT", strconv.Itoa(k.db)))
	}
	s.stallIfPending()
	l.setLabel(s, s.state.Label())
	if queued != nil {
		if s.pending == nil {
			s.pending = l.buffers.getPending()
		}
		s.pending.appendAll(queued)
		l.buffers.putPending(queued)
	}
	l.upstreams.flush(s)
	l.scheduleRead(s)
}

// enqueueRequired is enqueueInternal for a command without which the connection is useless: if it is refused,
// the connection is left.
func (l *placement) enqueueRequired(s *session, cmd []byte) {
	l.enqueueInternal(s, cmd)
	s.pending.last().arg = argMustSucceed
}

// leaseWhenIdle lends a shared upstream once no session has anything outstanding on it.
func (l *placement) leaseWhenIdle(u *upstream) {
	sh := u.shared
	revoked := sh.leaseFor
	s := revoked.waiter
	if s == nil || s.phase != phaseWaiting || !u.usable() {
		revoked.waiter, sh.leaseFor = nil, nil
		return
	}
	u.forEachMember(func(member *session) {
		if member.pending == nil {
			if l.replies.detach(member); member.in.mayHaveMore || len(member.in.buf) > 0 {
				l.scheduleRead(member)
			}
		}
	})
	if sh.isIdle() && len(sh.orphanedBytes) == 0 {
		revoked.waiter, sh.leaseFor = nil, nil
		l.upstreams.retire(u)
		l.requestLease(s, revoked)
	}
}

// endLease records that a session no longer has the connection that it had borrowed.
func (u *upstream) endLease() {
	if u.revokedLogin != nil {
		u.revokedLogin.leased--
		u.revokedLogin = nil
	}
}

// mustKeepSpare reports whether a spare cannot be replaced while sessions may still need it.
func (l *placement) mustKeepSpare(u *upstream) bool {
	if !u.irreplaceable {
		return false
	}
	for s := range l.sessionsOf(u.backend) {
		if sessionKey(s).loginKey() == u.key.loginKey() {
			return true
		}
	}
	return false
}
