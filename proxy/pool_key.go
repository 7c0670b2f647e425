package proxy

import "holdfast/proxy/command"

// poolKey is the connection state that must match for a command to mean the same on two
// connections. Clients with the same key share upstreams.
type poolKey struct {
	user, pass    string
	isClientLogin bool // the credentials are the client's, not holdfast's
	certLogin     bool // the node logs the connection in by holdfast's TLS certificate
	loginRequired bool // not logged in, although the node requires it
	proto, db     int
	lane          lane // only set in the key of a sharedPool
}

// sessionKey returns the key of the session's connection: the state that Redis has acknowledged, or
// the state that a command in flight will produce.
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

// keyAfterCommand returns the key that the session will have if the server accepts the given AUTH
// or HELLO. For other commands it returns the current key.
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

// keyAfterLogin returns the key that the session will have once Redis has accepted an AUTH or
// HELLO.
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

// sharedPoolKey returns the key of the shared pool that the session uses.
func sharedPoolKey(s *session) poolKey {
	k := sessionKey(s)
	k.lane = s.membership.lane
	return k
}

// loginKey returns k with only the login-related fields set.
func (k poolKey) loginKey() poolKey {
	return poolKey{user: k.user, pass: k.pass, isClientLogin: k.isClientLogin, certLogin: k.certLogin, loginRequired: k.loginRequired}
}
