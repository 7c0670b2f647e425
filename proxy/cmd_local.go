package proxy

import (
	"strconv"

	"holdfast/proxy/command"
	"holdfast/resp"
)

// tryHandle handles commands that may not need an upstream. If handled is true, the caller must not
// process the command further, and ok is false if the session must wait.
func (l *loop) tryHandle(s *session, k command.Kind, frame []byte) (handled, ok bool) {
	if k == command.Client {
		s.listener.noteLibraryIn(frame)
	}
	if k == command.Hello || k == command.Client {
		if handled, ok := l.answerHandshake(s, k, frame); handled {
			return true, ok
		}
	}
	switch {
	case k == command.Replication:
		return true, l.handleReplication(s, frame)
	case k == command.Auth && s.listener.cfg.Password != "" && !s.state.InMulti():
		if s.stallIfPending() {
			return true, false
		}
		return true, l.handleAuth(s, k, frame)
	case k == command.Client:
		return l.handleMaintNotifications(s, frame)
	case s.pin.reason != command.PinNone || s.pin.permanent:
		return false, false
	case k == command.Select:
		return l.handleSelect(s, frame)
	case k == command.Hello && s.listener.cfg.Password == "" && len(frame) <= command.MaxLabelSize:
		if login, errReply := command.ParseLogin(k, frame); errReply == "" && !login.Given {
			return l.handleHello(s, login)
		}
	}
	return false, false
}

// handleSelect moves a session on a shared upstream to the pool of the requested database. The
// SELECT is sent there although it has no effect, so that Redis checks every time whether the
// database exists and the user may select it.
func (l *loop) handleSelect(s *session, frame []byte) (handled, ok bool) {
	var argBuf [4][]byte
	args := resp.Args(argBuf[:0], frame)
	if len(args) != 2 {
		return false, false
	}
	db, err := strconv.Atoi(string(args[1]))
	if err != nil || strconv.Itoa(db) != string(args[1]) || db < 0 {
		return false, false // Redis reports the error
	}
	if s.stallIfPending() {
		return true, false
	}
	target := sessionKey(s)
	target.db = db
	return true, l.switchPool(s, target, command.Select, frame)
}

// handleScriptKill sends a command that may kill a script through the pool of database 0, because a
// busy server refuses SELECT on a new connection.
func (l *loop) handleScriptKill(s *session, frame []byte) bool {
	if s.stallIfPending() {
		return false
	}
	target := sessionKey(s)
	target.db = 0
	return l.switchPool(s, target, command.Plain, frame)
}

// handleHello is like handleSelect, for a HELLO without a login. A HELLO with a login is never sent
// on a shared upstream, because Redis may not reply if it fails.
func (l *loop) handleHello(s *session, login command.Login) (handled, ok bool) {
	if s.stallIfPending() {
		return true, false
	}
	target := keyAfterLogin(s, login)
	if target.proto == 2 && !l.notifyFailoverEnd(s) {
		return true, false
	}
	return true, l.switchPool(s, target, command.Hello, login.Rest)
}

// switchPool moves a session that has no pending commands to the shared pool for target, and queues
// cmd, the command that causes the switch. It returns false if the session is closed.
func (l *loop) switchPool(s *session, target poolKey, k command.Kind, cmd []byte) bool {
	l.detach(s)
	s.membership.targetKey, s.membership.lane = &target, laneDefault
	l.enqueue(s, k, cmd)
	s.in.stalled = true // the reply determines the pool for the following commands
	l.requestUpstream(s)
	return s.phase != phaseClosed
}

// finishPoolSwitch completes a pool switch once its command is answered and nothing else is
// pending.
func (l *loop) finishPoolSwitch(s *session) {
	s.membership.targetKey = nil
	if sh := s.sharedState(); sh != nil && sh.pool.key != sharedPoolKey(s) {
		l.detach(s)
	}
}

// refuseSelect answers a session's SELECT with the error that the node returned for the SELECT in
// the handshake of a new upstream.
func (l *loop) refuseSelect(s *session, reply string) {
	l.setPhase(s, phaseIdle)
	s.countError(s.pending.Current().ID)
	s.pending.Pop()
	s.backend.countAnswered(s, 1)
	if l.sendLocalReply(s, reply+"\r\n") {
		l.sendSyntheticReplies(s)
	}
}

// replyAsServer answers a command locally and counts it as if the server had replied. The session
// must have no pending commands. It returns false if the session is closed.
func (l *loop) replyAsServer(s *session, text string) bool {
	s.countAccepted(1)
	s.countIfError(s.in.command, text)
	s.backend.countAnswered(s, 1)
	return l.sendLocalReply(s, text)
}

// pushInvalidateAll is the push that invalidates all cached keys. holdfast sends it to a tracking
// client that gets a new upstream. If a node sends it on a shared upstream (after a client enabled
// opt-in tracking), it is discarded, because no client there has cached anything.
const pushInvalidateAll = ">2\r\n$10\r\ninvalidate\r\n_\r\n"

// ensureTracking sends the deferred CLIENT TRACKING to the node before the first command that
// depends on it. It returns false if the session must wait, for earlier replies or for an upstream
// with tracking enabled.
func (l *loop) ensureTracking(s *session, frame []byte) bool {
	if !s.state.NeedsOptIn(frame) {
		return true
	}
	if s.stallIfPending() {
		return false
	}
	cmd := s.state.TakeOptIn()
	if s.state.InMulti() {
		l.leaveUpstream(s) // the next upstream enables tracking first and then queues the transaction again
		return false
	}
	s.upstream.stateVersion, s.upstream.tainted = s.state.Version(), true
	l.enqueueInternal(s, cmd)
	return true
}
