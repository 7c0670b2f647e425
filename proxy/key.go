package proxy

import "holdfast/proxy/command"

// key is what must be equal for a command to mean the same on two connections. Clients with the
// same key share upstreams.
type key struct {
	user, pass string
	own        bool // the login is the client's own, not holdfast's
	trusted    bool // the login is what the node grants to holdfast's TLS certificate
	locked     bool // no login, although the node requires one
	proto, db  int
	lane       lane // of a trunk
}

// keyOf returns the key of the session's connection: what Redis has acknowledged, or what a
// command in flight leads to.
func keyOf(s *session) key {
	if s.seat.heading != nil {
		return *s.seat.heading
	}
	login := s.on.login()
	k := key{user: login.Username, pass: string(login.Password), trusted: s.on.lendsCertificate(), proto: 2, db: s.state.DB()}
	if who := s.state.Who(); who != nil {
		k.user, k.pass, k.own, k.trusted = who.User, who.Pass, true, false
	}
	if s.state.RESP3() {
		k.proto = 3
	}
	k.locked = s.login.access == accessLogin && s.anonymous()
	return k
}

// keyTo returns the key that the session's connection will have if the server accepts a login
// or a HELLO; for other commands, the present key.
func (s *session) keyTo(k command.Kind, frame []byte) key {
	if k != command.Hello && k != command.Auth || s.on.cfg.Password != "" {
		return keyOf(s)
	}
	in, fault := command.ParseLogin(k, frame)
	if fault != "" {
		return keyOf(s)
	}
	return keyAfter(s, in)
}

// keyAfter returns the key that the session's connection will have once Redis has accepted a
// login or a HELLO.
func keyAfter(s *session, in command.Login) key {
	k := keyOf(s)
	if in.Given && s.on.cfg.Password == "" {
		k.user, k.pass, k.own, k.trusted, k.locked = string(in.User), string(in.Pass), true, false, false
	}
	if in.Proto != 0 {
		k.proto = in.Proto
	}
	return k
}

// trunkKey returns the key of the trunk that the session uses.
func trunkKey(s *session) key {
	k := keyOf(s)
	k.lane = s.seat.lane
	return k
}

// login returns the part of a key that a login determines.
func (k key) login() key {
	return key{user: k.user, pass: k.pass, own: k.own, trusted: k.trusted, locked: k.locked}
}
