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

// remnant is a login that the node no longer accepts.
type remnant struct {
	refused time.Time // when a new connection was last refused
	lent    int       // connections that are lent to sessions
	heir    *session  // the session that waits for a shared connection
}

// refusedNow records that the node has refused the session's login on a new connection, and
// looks for an existing connection on which it was accepted. It returns false if there is none
// that the session could get.
func (l *places) refusedNow(s *session) bool {
	if s.phase != phaseWaiting || !s.on.shared {
		return false
	}
	s.seat.heading = nil // its HELLO or SELECT is sent on that connection
	k := keyOf(s).login()
	r := s.site.remnants[k]
	if r == nil {
		r = &remnant{}
		s.site.remnants[k] = r
	}
	r.refused = l.now
	return l.inherit(s, r)
}

// refusedLately is refusedNow for a session whose login was refused a moment ago, so that
// another attempt is useless.
func (l *places) refusedLately(s *session) bool {
	if len(s.site.remnants) == 0 || !s.on.shared {
		return false
	}
	r := s.site.remnants[keyOf(s).login()]
	return r != nil && l.now.Sub(r.refused) < oneVerdict && l.inherit(s, r)
}

// inherit lends the session a connection of its login, now or as soon as one is free.
func (l *places) inherit(s *session, r *remnant) bool {
	if !s.plain() {
		return false
	}
	login := keyOf(s).login()
	if u := s.site.spares.ofLogin(keyOf(s)); u != nil {
		s.site.spares.remove(u)
		l.lend(u, s, r)
		return true
	}
	for _, t := range s.site.trunks {
		for _, u := range t.ups {
			if t.key.login() != login || !u.usable() || len(u.share.members) > 0 && (s.pin.why == command.PinBlocking || s.pin.why == command.PinSubscribe) {
				continue
			}
			if r.heir == nil || r.heir.phase != phaseWaiting {
				r.heir, u.share.heir = s, r
				l.links.look(u)
				l.links.readOn(u) // it may be throttled
			}
			return true
		}
	}
	return r.lent > 0
}

// ofLogin returns a spare on which the login of a key was accepted, preferably one with the
// same key.
func (p *pool) ofLogin(k key) (found *upstream) {
	for _, u := range p.spares {
		if u.key == k {
			return u
		}
		if u.key.login() == k.login() {
			found = u
		}
	}
	return found
}

// lend gives a session a connection of its login. Before anything that the session sends, the
// connection gets the session's state.
func (l *places) lend(u *upstream, s *session, r *remnant) {
	s.seat.heading = nil
	if s.pin.why == command.PinNone {
		s.pinnedBy(command.PinLogin)
	}
	k, waiting := keyOf(s), s.pend
	l.hold.attachTo(s, u)
	u.remnant, u.last = r, true
	r.lent++
	s.pend = nil
	if u.key.proto != k.proto {
		l.pushSure(s, command.Encode("HELLO", strconv.Itoa(k.proto)))
	}
	if u.key.db != k.db {
		l.pushSure(s, command.Encode("SELECT", strconv.Itoa(k.db)))
	}
	s.busy()
	l.label(s, s.state.Label())
	if waiting != nil {
		if s.pend == nil {
			s.pend = l.spare.getPending()
		}
		s.pend.follow(waiting)
		l.spare.putPending(waiting)
	}
	l.links.flush(s)
	l.again(s)
}

// pushSure is pushOwn for a command without which the connection is useless: if it is refused,
// the connection is left.
func (l *places) pushSure(s *session, cmd []byte) {
	l.pushOwn(s, cmd)
	s.pend.last().want = wantSuccess
}

// handOver lends a shared upstream once no session has anything outstanding on it.
func (l *places) handOver(u *upstream) {
	sh := u.share
	r := sh.heir
	s := r.heir
	if s == nil || s.phase != phaseWaiting || !u.usable() {
		r.heir, sh.heir = nil, nil
		return
	}
	u.everyMember(func(m *session) {
		if m.pend == nil {
			if l.answers.detach(m); m.in.left || len(m.in.buf) > 0 {
				l.again(m)
			}
		}
	})
	if sh.idle() && len(sh.rest) == 0 {
		r.heir, sh.heir = nil, nil
		l.links.retire(u)
		l.inherit(s, r)
	}
}

// returned records that a session no longer has the connection that it had borrowed.
func (u *upstream) returned() {
	if u.remnant != nil {
		u.remnant.lent--
		u.remnant = nil
	}
}

// needed reports whether a spare cannot be replaced while sessions may still need it.
func (l *places) needed(u *upstream) bool {
	if !u.last {
		return false
	}
	for s := range l.clientsOf(u.site) {
		if keyOf(s).login() == u.key.login() {
			return true
		}
	}
	return false
}
