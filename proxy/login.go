package proxy

import (
	"bytes"
	"context"
	"crypto/subtle"
	"strings"
	"sync"

	"holdfast/config"
	"holdfast/proxy/command"
)

// holdfast checks a listener's own password as Redis checks requirepass, with the same replies
// and limits. A client that has not presented it needs no upstream.

const (
	textNoAuth     = "-NOAUTH Authentication required.\r\n"
	textExecNoAuth = "-EXECABORT Transaction discarded because of: NOAUTH Authentication required.\r\n"
	textWrongPass  = "-WRONGPASS invalid username-password pair or user is disabled.\r\n"
	textHelloAuth  = "-NOAUTH HELLO must be called with the client already authenticated, otherwise the HELLO <proto> AUTH <user> <pass> option can be used to authenticate the client and select the RESP protocol version at the same time\r\n"
)

// wrongPass makes the server reply as to a wrong login. (Since Redis 7.2 a failed AUTH in a
// transaction has no reply at all, so that the next result would be taken for it.)
var wrongPass = command.Encode("EVAL", "return redis.error_reply('"+strings.Trim(textWrongPass, "-\r\n")+"')", "0")

// admitStranger serves a client that has not presented the password: it may do what Redis
// allows without authentication. None of its commands is ever pending.
func (l *local) admitStranger(s *session, k command.Kind, frame []byte) bool {
	switch k {
	case command.Auth, command.Hello:
		return l.admitLogin(s, k, frame)
	case command.Reset:
		s.out.speakUp()
		return l.reply(s, "+RESET\r\n")
	case command.Exec:
		return l.reply(s, textExecNoAuth)
	}
	return l.reply(s, textNoAuth)
}

// reply answers a command that is not forwarded, with nothing pending. It returns false if the
// session is closed.
func (l *local) reply(s *session, text string) bool {
	s.accepted(1)
	if text[0] == '-' {
		s.site.refuse(s, refusedAuth)
	} else {
		s.site.answered(s, 1)
	}
	return l.answers.give(s, text)
}

// admitLogin handles AUTH, and the AUTH option of HELLO. The rest of a HELLO is forwarded
// without it.
func (l *local) admitLogin(s *session, k command.Kind, frame []byte) bool {
	if s.state.InMulti() {
		l.requests.push(s, k, s.on.loginInMulti(k, frame))
		return true
	}
	in, fault := command.ParseLogin(k, frame)
	switch {
	case s.state.Subscribed() && !s.state.RESP3():
		in.Rest = frame // the server refuses it in any case
	case fault != "":
		return l.reply(s, fault)
	case in.Given && !s.present(in.User, in.Pass):
		return l.reply(s, textWrongPass)
	case k == command.Auth:
		return l.reply(s, "+OK\r\n")
	case !s.login.authed:
		return l.reply(s, textHelloAuth)
	}
	if s.shares() {
		if done, ok := l.admitHello(s, in); done {
			return ok
		}
		if !l.places.pinTo(s, command.PinLogin, keyAfter(s, in)) {
			return false
		}
	}
	if s.phase == phaseIdle {
		l.hold.need(s)
	}
	if s.phase != phaseAttached || !s.up.usable() {
		return false
	}
	if s.busy() {
		return false
	}
	l.requests.push(s, command.Hello, in.Rest)
	s.pend.last().flag |= flagAlone
	return true
}

// unanswered reports whether a reply belongs to the PING that holdfast sent after a command,
// which then got no reply. Since Redis 7.2 a failed login gets none while other data is on its
// way to the client, which is always possible if the client has subscriptions. No server
// replies to the MONITOR of a client that monitors already.
func (u *upstream) unanswered(e *entry, frame []byte) bool {
	s := u.s
	if string(frame) != "+PONG\r\n" {
		return false
	}
	switch e.kind {
	case command.Auth, command.Hello:
		s.pend.dropLast() // the PING
		e.kind, e.want = command.Answer, uint16(answerWrongPass)
	case command.Monitor:
		s.pend.dropLast()
		s.answered()
	default:
		return false
	}
	return true
}

// loginInMulti returns what a transaction gets in place of a login to holdfast: a command whose
// result in EXEC is what the client would have been told.
func (on *listener) loginInMulti(k command.Kind, frame []byte) []byte {
	in, fault := command.ParseLogin(k, frame)
	switch right := on.knows(in.User, in.Pass); {
	case fault != "" || !in.Given:
		return frame
	case right && k == command.Auth:
		return unwatch // has no effect in EXEC, and its reply is +OK
	case right:
		return in.Rest
	}
	return wrongPass
}

// knows reports whether these are the listener's user name and its current password.
func (on *listener) knows(user, pass []byte) bool {
	current := config.Renewed(config.Login{Password: on.cfg.Password, PasswordFile: on.cfg.PasswordFile}).Password
	return bytes.Equal(user, []byte("default")) && subtle.ConstantTimeCompare(pass, []byte(current)) == 1
}

// followPasswords follows the files of the listener's password and of its login at the nodes,
// until ctx ends.
func (on *listener) followPasswords(ctx context.Context, running *sync.WaitGroup) {
	running.Go(func() { config.FollowPassword(ctx, on.p.log, on.cfg.Password, on.cfg.PasswordFile) })
	running.Go(func() { config.FollowPassword(ctx, on.p.log, on.redis.Password, on.redis.PasswordFile) })
}

// present checks a login and records a correct one.
func (s *session) present(user, pass []byte) bool {
	ok := s.on.knows(user, pass)
	if ok {
		s.presented(true)
	}
	return ok
}

// presented records whether the client has presented the listener's password, if there is one.
// Until then Redis' limits for unauthenticated clients apply.
func (s *session) presented(it bool) {
	s.login.authed, s.login.excused = it, false
	s.in.req.Unauthenticated(!it)
}
