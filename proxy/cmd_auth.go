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

// cmdWrongPass makes the server reply as to a wrong login. (Since Redis 7.2 a failed AUTH in a
// transaction has no reply at all, so that the next result would be taken for it.)
var cmdWrongPass = command.Encode("EVAL", "return redis.error_reply('"+strings.Trim(textWrongPass, "-\r\n")+"')", "0")

// handleUnauthenticated serves a client that has not presented the password: it may do what Redis
// allows without authentication. None of its commands is ever pending.
func (l *localHandler) handleUnauthenticated(s *session, k command.Kind, frame []byte) bool {
	switch k {
	case command.Auth, command.Hello:
		return l.handleAuth(s, k, frame)
	case command.Reset:
		s.out.enableReplies()
		return l.replyToAuth(s, "+RESET\r\n")
	case command.Exec:
		return l.replyToAuth(s, textExecNoAuth)
	}
	return l.replyToAuth(s, textNoAuth)
}

// replyToAuth answers a command that is not forwarded, with nothing pending. It returns false if the
// session is closed.
func (l *localHandler) replyToAuth(s *session, text string) bool {
	s.countAccepted(1)
	if text[0] == '-' {
		s.backend.countRefused(s, refusedAuth)
	} else {
		s.backend.countAnswered(s, 1)
	}
	return l.replies.sendLocalReply(s, text)
}

// handleAuth handles AUTH, and the AUTH option of HELLO. The rest of a HELLO is forwarded
// without it.
func (l *localHandler) handleAuth(s *session, k command.Kind, frame []byte) bool {
	if s.state.InMulti() {
		l.requests.enqueue(s, k, s.listener.rewriteAuthInMulti(k, frame))
		return true
	}
	login, errReply := command.ParseLogin(k, frame)
	switch {
	case s.state.Subscribed() && !s.state.RESP3():
		login.Rest = frame // the server refuses it in any case
	case errReply != "":
		return l.replyToAuth(s, errReply)
	case login.Given && !s.authenticate(login.User, login.Pass):
		return l.replyToAuth(s, textWrongPass)
	case k == command.Auth:
		return l.replyToAuth(s, "+OK\r\n")
	case !s.auth.authenticated:
		return l.replyToAuth(s, textHelloAuth)
	}
	if s.usesSharedPool() {
		if handled, ok := l.handleHello(s, login); handled {
			return ok
		}
		if !l.placement.pin(s, command.PinLogin, keyAfterLogin(s, login)) {
			return false
		}
	}
	if s.phase == phaseIdle {
		l.hold.requestUpstream(s)
	}
	if s.phase != phaseAttached || !s.upstream.usable() {
		return false
	}
	if s.stallIfPending() {
		return false
	}
	l.requests.enqueue(s, command.Hello, login.Rest)
	s.pending.last().flags |= flagBlocksPipeline
	return true
}

// handleMissingReply reports whether a reply belongs to the PING that holdfast sent after a command,
// which then got no reply. Since Redis 7.2 a failed login gets none while other data is on its
// way to the client, which is always possible if the client has subscriptions. No server
// replies to the MONITOR of a client that monitors already.
func (u *upstream) handleMissingReply(e *pendingEntry, frame []byte) bool {
	s := u.session
	if string(frame) != "+PONG\r\n" {
		return false
	}
	switch e.kind {
	case command.Auth, command.Hello:
		s.pending.dropLast() // the PING
		e.kind, e.arg = command.LocalReply, uint16(replyWrongPass)
	case command.Monitor:
		s.pending.dropLast()
		s.completeCommand()
	default:
		return false
	}
	return true
}

// rewriteAuthInMulti returns what a transaction gets in place of a login to holdfast: a command whose
// result in EXEC is what the client would have been told.
func (lis *listener) rewriteAuthInMulti(k command.Kind, frame []byte) []byte {
	login, errReply := command.ParseLogin(k, frame)
	switch correct := lis.checkPassword(login.User, login.Pass); {
	case errReply != "" || !login.Given:
		return frame
	case correct && k == command.Auth:
		return cmdUnwatch // has no effect in EXEC, and its reply is +OK
	case correct:
		return login.Rest
	}
	return cmdWrongPass
}

// checkPassword reports whether these are the listener's user name and its current password.
func (lis *listener) checkPassword(user, pass []byte) bool {
	current := config.CurrentLogin(config.Login{Password: lis.cfg.Password, PasswordFile: lis.cfg.PasswordFile}).Password
	return bytes.Equal(user, []byte("default")) && subtle.ConstantTimeCompare(pass, []byte(current)) == 1
}

// watchPasswordFiles follows the files of the listener's password and of its login at the nodes,
// until ctx ends.
func (lis *listener) watchPasswordFiles(ctx context.Context, running *sync.WaitGroup) {
	running.Go(func() { config.FollowPassword(ctx, lis.proxy.log, lis.cfg.Password, lis.cfg.PasswordFile) })
	running.Go(func() {
		config.FollowPassword(ctx, lis.proxy.log, lis.redisLogin.Password, lis.redisLogin.PasswordFile)
	})
}

// authenticate checks a login and records a correct one.
func (s *session) authenticate(user, pass []byte) bool {
	ok := s.listener.checkPassword(user, pass)
	if ok {
		s.setAuthenticated(true)
	}
	return ok
}

// setAuthenticated records whether the client has presented the listener's password, if there is one.
// Until then Redis' limits for unauthenticated clients apply.
func (s *session) setAuthenticated(authenticated bool) {
	s.auth.authenticated, s.auth.passwordExempt = authenticated, false
	s.in.scanner.Unauthenticated(!authenticated)
}
