package proxy

import (
	"strconv"

	"holdfast/proxy/command"
)

// While clients are connected, a password may be changed, a user disabled, or requirepass set.
// Redis keeps serving existing connections but refuses new ones with that login. A client that then
// needs an exclusive upstream cannot dial one. Instead of being closed, it leases a shared
// upstream, and the other clients wait until it is returned.

// revokedLogin is a login that the node no longer accepts.
type revokedLogin struct {
	refusedAt instant  // when a new connection was last refused
	leased    int      // number of connections leased to sessions
	waiter    *session // the session that is waiting to lease a shared upstream
}

// onLoginRevoked records that the node has refused the session's login on a new connection, and
// looks for an existing connection with that login. It returns false if there is none that the
// session could lease.
func (l *loop) onLoginRevoked(s *session) bool {
	if s.phase != phaseWaiting || !s.listener.shared {
		return false
	}
	s.membership.targetKey = nil // its HELLO or SELECT will be sent on the leased connection
	k := sessionKey(s).loginKey()
	revoked := s.backend.revokedLogins[k]
	if revoked == nil {
		revoked = &revokedLogin{}
		s.backend.revokedLogins[k] = revoked
	}
	revoked.refusedAt = l.now
	return l.requestLease(s, revoked)
}

// leaseIfRevoked is like onLoginRevoked for a session whose login was refused so recently that
// dialing again is pointless.
func (l *loop) leaseIfRevoked(s *session) bool {
	if len(s.backend.revokedLogins) == 0 || !s.listener.shared {
		return false
	}
	revoked := s.backend.revokedLogins[sessionKey(s).loginKey()]
	return revoked != nil && l.now.Sub(revoked.refusedAt) < authResultTTL && l.requestLease(s, revoked)
}

// requestLease leases the session a connection with its login, now or as soon as one is free. It
// returns false if that is impossible.
func (l *loop) requestLease(s *session, revoked *revokedLogin) bool {
	if !s.hasPlainState() {
		return false
	}
	if u := s.backend.spares.findLeasable(s); u != nil {
		s.backend.spares.remove(u)
		l.lease(u, s, revoked)
		return true
	}
	for _, pool := range s.backend.sharedPools {
		for _, u := range pool.upstreams {
			inUse := len(u.shared.members) > 0 && (pool.key.lane != laneScripts || !u.shared.replyOrder.empty())
			if !s.mayLease(pool.key) || !u.usable() || inUse && (s.pin.reason == command.PinBlocking || s.pin.reason == command.PinSubscribe) {
				continue
			}
			if revoked.waiter == nil || revoked.waiter.phase != phaseWaiting {
				revoked.waiter, u.shared.leaseFor = s, revoked
				l.scheduleFlush(u)
				l.scheduleUpstreamRead(u) // it may be throttled
			}
			return true
		}
	}
	if revoked.leased == 0 {
		l.reclaimForLease(s, revoked)
	}
	return revoked.leased > 0
}

// reclaimForLease counts as leased the connections with the session's login that other clients have only for
// a pipeline or a transaction. A deep pipeline pauses until it has returned its connection.
func (l *loop) reclaimForLease(s *session, revoked *revokedLogin) {
	for other := range l.sessionsOf(s.backend) {
		isBrief := (other.pin.reason == command.PinLarge || other.pin.reason == command.PinMulti) &&
			!other.pin.isNeeded() && !other.state.ReceivesPushes() && !other.mayBeBlocked()
		if u := other.upstream; isBrief && u.isExclusive() && u.revokedLogin == nil && !u.tainted && s.mayLease(sessionKey(other)) {
			u.revokedLogin, u.irreplaceable = revoked, true
			revoked.leased++
			l.wake(other)
		}
	}
}

// hasRevokedLogin reports whether the node has refused the session's login under this View.
func (s *session) hasRevokedLogin() bool {
	return len(s.backend.revokedLogins) > 0 && s.backend.revokedLogins[sessionKey(s).loginKey()] != nil
}

// mayLease reports whether a connection with this key can serve the session. Commands that are
// resent would not wait for the reply to a SELECT, and the node may refuse it.
func (s *session) mayLease(k poolKey) bool {
	own, p := sessionKey(s), s.pending
	return k.loginKey() == own.loginKey() && (k.db == own.db || p == nil || p.Len() == 1 && p.Last().Kind.Stateful())
}

// findLeasable returns a spare that the session may lease, preferably one whose whole key matches.
func (p *sparePool) findLeasable(s *session) (found *upstream) {
	for _, u := range *p {
		if s.mayLease(u.key) && (found == nil || found.key != sessionKey(s)) {
			found = u
		}
	}
	return found
}

// lease gives a session exclusive use of a connection with its login. The session's state is
// replayed on the connection ahead of the session's own commands.
func (l *loop) lease(u *upstream, s *session, revoked *revokedLogin) {
	s.membership.targetKey = nil
	if s.pin.reason == command.PinNone {
		s.setPin(command.PinLogin)
	}
	k, pending := sessionKey(s), s.pending
	l.attachTo(s, u)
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
	l.setLabel(s, s.state.Label(), k)
	if pending != nil {
		l.ensurePending(s).AppendAll(pending)
		l.buffers.putPending(pending)
	}
	l.flush(s)
}

// enqueueRequired is like enqueueInternal for a command without which the connection is useless. If
// the node refuses it, the client is closed.
func (l *loop) enqueueRequired(s *session, cmd []byte) {
	l.enqueueInternal(s, cmd)
	s.pending.Last().SetRequired()
}

// leaseWhenIdle leases a shared upstream to the waiter once no session has pending commands on it.
func (l *loop) leaseWhenIdle(u *upstream) {
	sh := u.shared
	revoked := sh.leaseFor
	s := revoked.waiter
	if s == nil || s.phase != phaseWaiting || !u.usable() {
		revoked.waiter, sh.leaseFor = nil, nil
		return
	}
	l.detachIdleMembers(u)
	if sh.isIdle() && len(sh.orphanedBytes) == 0 {
		revoked.waiter, sh.leaseFor = nil, nil
		l.retire(u)
		l.requestLease(s, revoked)
	}
}

// endLease records that the upstream is no longer leased to a session.
func (u *upstream) endLease() {
	if u.revokedLogin != nil {
		u.revokedLogin.leased--
		u.revokedLogin = nil
	}
}

// mustKeepSpare reports whether a spare is irreplaceable and a session may still need it.
func (l *loop) mustKeepSpare(u *upstream) bool {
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
