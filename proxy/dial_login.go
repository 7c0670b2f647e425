package proxy

import (
	"cmp"

	"holdfast/config"
)

// A node that refuses holdfast's login still accepts the clients that have their own.

// loginRefusal is a node's refusal of a listener's login.
type loginRefusal struct {
	retry  backoff
	reason string
}

// recordRefusal delays the dials with a listener's login.
func (backend *backend) recordRefusal(login config.Login, reason string, now instant) {
	if backend.refusedLogins == nil {
		backend.refusedLogins = map[config.Login]loginRefusal{}
	}
	refusal := backend.refusedLogins[login]
	refusal.retry.fail(now)
	refusal.reason = reason
	backend.refusedLogins[login] = refusal
}

// loginRefusal returns the zero value unless the session depends on a refused login of its listener.
func (s *session) loginRefusal() loginRefusal {
	if len(s.backend.refusedLogins) == 0 || !s.usesProxyLogin() {
		return loginRefusal{}
	}
	return s.backend.refusedLogins[s.listener.upstreamLogin()]
}

// mayDial reports whether no failed dial delays the next one for the session.
func (s *session) mayDial(now instant) bool {
	refusal := s.loginRefusal()
	return !s.backend.dials.isActive(now) && !refusal.retry.isActive(now)
}

// dialError returns why a dial for the session is expected to fail, or "".
func (s *session) dialError() string { return cmp.Or(s.backend.lastDialError, s.loginRefusal().reason) }

// lendLogin lends the client's login, which a node has accepted, to the probes. They use it only while
// holdfast's login is refused, but by then the client may send no other.
func (s *session) lendLogin() {
	if id := s.state.Identity(); id != nil {
		s.backend.master.lendLogin(id.User, config.Secret(id.Pass))
	}
}

func (m *master) lendLogin(user string, password config.Secret) {
	if m.ownLogin == (config.Login{}) || !m.borrowed.LendLogin(cmp.Or(user, "default"), password) {
		return
	}
	if stats := m.tracker.LastServing(); stats != nil && stats.LoginRefused && !stats.View.Proven {
		m.tracker.Recheck()
	}
}
