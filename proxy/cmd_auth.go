package proxy

import (
	"bytes"
	"context"
	"crypto/subtle"
	"slices"
	"strings"
	"sync"

	"holdfast/config"
	"holdfast/proxy/command"
	"holdfast/proxy/internal/inflight"
	"holdfast/resp"
)

// holdfast checks a listener's password the way Redis checks requirepass, with the same replies and
// limits. A client needs no upstream until it has authenticated.

const (
	textNoAuth     = command.TextNoAuth
	textExecNoAuth = "-EXECABORT Transaction discarded because of: NOAUTH Authentication required.\r\n"
	textWrongPass  = command.TextWrongPass
	textHelloAuth  = command.TextHelloAuth
)

// cmdWrongPass makes the server reply with a WRONGPASS error. A failing AUTH cannot be used for
// this: since Redis 7.2 it produces no reply inside a transaction, so the next result would be
// mistaken for it.
var cmdWrongPass = command.Encode("EVAL", "return redis.error_reply('"+strings.Trim(textWrongPass, "-\r\n")+"')", "0")

// handleUnauthenticated handles a command from a client that has not sent the listener's password.
// It allows only what Redis allows without authentication. Such a client never has pending
// commands.
func (l *loop) handleUnauthenticated(s *session, k command.Kind, frame []byte) bool {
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

// replyToAuth answers a command locally. The session must have no pending commands. It returns
// false if the session is closed.
func (l *loop) replyToAuth(s *session, text string) bool {
	if text[0] != '-' {
		return l.replyAsServer(s, text)
	}
	s.countAccepted(1)
	s.countError(s.in.command)
	s.backend.countRefused(s, refusedAuth)
	return l.sendLocalReply(s, text)
}

// handleAuth handles AUTH and the AUTH option of HELLO. A HELLO is forwarded with that option
// removed.
func (l *loop) handleAuth(s *session, k command.Kind, frame []byte) bool {
	if s.state.InMulti() {
		l.enqueue(s, k, s.listener.rewriteAuthInMulti(k, frame))
		return true
	}
	login, errReply := command.ParseLogin(k, frame)
	switch {
	case s.state.Subscribed() && !s.state.RESP3():
		login.Rest = s.listener.invalidLogin(k, frame) // the server refuses it before it looks at the arguments
	case errReply != "":
		return l.replyToAuth(s, errReply)
	case login.Given && !s.authenticate(login.User, login.Pass):
		return l.replyToAuth(s, textWrongPass)
	case k == command.Auth:
		return l.replyToAuth(s, "+OK\r\n")
	case !s.auth.authenticated:
		return l.replyToAuth(s, textHelloAuth)
	}
	if handled, ok := l.answerHandshake(s, command.Hello, login.Rest); handled {
		return ok
	}
	if s.usesSharedPool() {
		if handled, ok := l.handleHello(s, login); handled {
			return ok
		}
		if !l.pin(s, command.PinLogin, keyAfterLogin(s, login)) {
			return false
		}
	}
	if s.phase == phaseIdle {
		l.requestUpstream(s)
	}
	if s.phase != phaseAttached || !s.upstream.usable() {
		return false
	}
	if s.stallIfPending() {
		return false
	}
	l.enqueue(s, command.Hello, login.Rest)
	s.pending.Last().Flags |= inflight.BlocksPipeline
	return true
}

// handleMissingReply detects that a command got no reply: frame is then the reply to the PING that
// holdfast sent after it. It reports whether this was the case.
//
// Since Redis 7.2 a failed login gets no reply while other output is pending for the client, which
// can happen at any time if the client has subscriptions. And no server replies to MONITOR from a
// client that is already monitoring.
func (u *upstream) handleMissingReply(e *inflight.Entry, frame []byte) bool {
	s := u.session
	if string(frame) != "+PONG\r\n" {
		return false
	}
	switch e.Kind {
	case command.Auth, command.Hello:
		s.pending.DropLast() // the PING
		e.Answer(inflight.ReplyWrongPass)
	case command.Monitor:
		s.pending.DropLast()
		s.completeCommand()
	default:
		return false
	}
	return true
}

// rewriteAuthInMulti returns the command to queue in a transaction in place of a login to holdfast.
// Its result in EXEC is the reply that the login would have produced.
func (lis *listener) rewriteAuthInMulti(k command.Kind, frame []byte) []byte {
	login, errReply := command.ParseLogin(k, frame)
	switch correct := lis.checkPassword(login.User, login.Pass); {
	case errReply != "":
		return lis.invalidLogin(k, frame)
	case !login.Given:
		return login.Rest
	case correct && k == command.Auth:
		return cmdUnwatch // has no effect in EXEC, and its reply is +OK
	case correct:
		return login.Rest
	}
	return cmdWrongPass
}

// invalidLogin returns an AUTH or HELLO that has no credentials and cannot succeed. If frame is
// malformed, it gets the same error. frame itself must not be sent, because Redis before 7.2 applies
// the AUTH option of a HELLO before it refuses a later option.
func (lis *listener) invalidLogin(k command.Kind, frame []byte) []byte {
	_, errReply := command.ParseLogin(k, frame)
	_, option, badOption := strings.Cut(strings.TrimSuffix(errReply, "'\r\n"), "HELLO option '")
	switch {
	case k == command.Auth && len(resp.Args(nil, frame)) == 1:
		return command.Encode("AUTH")
	case k == command.Auth:
		return command.Encode("AUTH", "", "", "")
	case badOption && strings.Contains(option, string(lis.currentPassword())):
		return command.Encode("HELLO", "2", "(redacted)")
	case badOption:
		return command.Encode("HELLO", "2", option)
	case strings.HasPrefix(errReply, "-NOPROTO"):
		return command.Encode("HELLO", "0")
	}
	return command.Encode("HELLO", "")
}

// cmdInvalidName is sent in place of a command that mayHideLogin. No server knows it.
var cmdInvalidName = command.Encode("(invalid name)")

// mayHideLogin reports whether a command, or its start, has a name that is no command, but may
// contain credentials or be taken for a login. Redis compares names only up to a NUL byte, so it runs
// "AUTH\x00x" as AUTH whenever both fall into one bucket of its command table.
func (lis *listener) mayHideLogin(cmd []byte) bool {
	if lis.cfg.Password == "" {
		return false
	}
	name := resp.Name(cmd)
	return name == nil || slices.ContainsFunc(name, func(c byte) bool { return c <= ' ' })
}

func (lis *listener) currentPassword() config.Secret {
	return config.CurrentLogin(config.Login{Password: lis.cfg.Password, PasswordFile: lis.cfg.PasswordFile}).Password
}

// checkPassword reports whether user is "default" and pass is the listener's current password.
func (lis *listener) checkPassword(user, pass []byte) bool {
	return bytes.Equal(user, []byte("default")) && subtle.ConstantTimeCompare(pass, []byte(lis.currentPassword())) == 1
}

// watchPasswordFiles watches the files that contain the listener's password and the passwords for
// the nodes, until ctx is done.
func (lis *listener) watchPasswordFiles(ctx context.Context, running *sync.WaitGroup) {
	running.Go(func() { config.FollowPassword(ctx, lis.proxy.log, lis.cfg.Password, lis.cfg.PasswordFile) })
	running.Go(func() {
		config.FollowPassword(ctx, lis.proxy.log, lis.redisLogin.Password, lis.redisLogin.PasswordFile)
	})
	if lis.ownLogin != lis.redisLogin {
		running.Go(func() { config.FollowPassword(ctx, lis.proxy.log, lis.ownLogin.Password, lis.ownLogin.PasswordFile) })
	}
}

// authenticate checks the credentials and marks the session as authenticated if they are correct.
func (s *session) authenticate(user, pass []byte) bool {
	ok := s.listener.checkPassword(user, pass)
	if ok {
		s.setAuthenticated(true)
	}
	return ok
}

// setAuthenticated records whether the client has sent the listener's password, if one is set.
func (s *session) setAuthenticated(authenticated bool) {
	s.auth.authenticated, s.auth.passwordExempt = authenticated, false
}

// isUnauthenticated reports whether Redis' limits for unauthenticated clients apply.
func (s *session) isUnauthenticated() bool {
	return !s.auth.authenticated || s.auth.access == accessNeedsLogin && s.isAnonymous()
}
