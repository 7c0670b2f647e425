package proxy

import "holdfast/proxy/command"

// poolKey is what must be equal for a command to mean the same on two connections. Clients with the
// same key share upstreams.
type poolKey struct {
	user, pass    string
	isClientLogin bool // the login is the client's own, not holdfast's
	certLogin     bool // the login is what the node grants to holdfast's TLS certificate
	loginRequired bool // no login, although the node requires one
	proto, db     int
	lane          lane // of a trunk
}

// sessionKey returns the key of the session's connection: what Redis has acknowledged, or what a
// command in flight leads to.
func sessionKey(s *session) poolKey {
	if s.membership.targetKey != nil {
		return *s.membership.targetKey
	}
	login := s.listener.upstreamLogin()
	k := poolKey{user: login.Username, pass: string(login.Password), certLogin: s.listener.usesCertLogin(), proto: 2, db: s.state.DB()}
	if identity := s.state.Identity(); identity != nil {
		k.user, k.pass, k.isClientLogin, k.certLogin = identity.User, identity.Pass, true, false
	}
	if s.state.RESP3() {
		k.proto = 3
	}
	k.loginRequired = s.auth.access == accessNeedsLogin && s.isAnonymous()
	return k
}

// keyAfterCommand returns the key that the session's connection will have if the server accepts a login
// or a HELLO; for other commands, the present key.
func (s *session) keyAfterCommand(k command.Kind, frame []byte) poolKey {
	if k != command.Hello && k != command.Auth || s.listener.cfg.Password != "" {
		return sessionKey(s)
	}
	login, errReply := command.ParseLogin(k, frame)
	if errReply != "" {
		return sessionKey(s)
	}
	return keyAfterLogin(s, login)
}

// keyAfterLogin returns the key that the session's connection will have once Redis has accepted a
// login or a HELLO.
func keyAfterLogin(s *session, login command.Login) poolKey {
	k := sessionKey(s)
	if login.Given && s.listener.cfg.Password == "" {
		k.user, k.pass, k.isClientLogin, k.certLogin, k.loginRequired = string(login.User), string(login.Pass), true, false, false
	}
	if login.Proto != 0 {
		k.proto = login.Proto
	}
	return k
}

// sharedPoolKey returns the key of the trunk that the session uses.
func sharedPoolKey(s *session) poolKey {
	k := sessionKey(s)
	k.lane = s.membership.lane
	return k
}

// loginKey returns the part of a key that a login determines.
func (k poolKey) loginKey() poolKey {
	return poolKey{user: k.user, pass: k.pass, isClientLogin: k.isClientLogin, certLogin: k.certLogin, loginRequired: k.loginRequired}
}
