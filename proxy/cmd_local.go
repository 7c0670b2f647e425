package proxy

import (
	"strconv"

	"holdfast/proxy/command"
	"holdfast/resp"
)

// localHandler answers commands that need no node, and rewrites commands that would mean something
// else to the node than to the client.
type localHandler struct{ *loop }

// tryHandle handles commands that may need no upstream. done: it has handled this one, or the
// session must wait (ok is false).
func (l *localHandler) tryHandle(s *session, k command.Kind, frame []byte) (handled, ok bool) {
	switch {
	case k == command.Replica:
		return true, l.requests.handleSpecial(s, k, frame)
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
	case k == command.Hello && s.listener.cfg.Password == "" && len(frame) <= command.LongestLabel:
		if login, errReply := command.ParseLogin(k, frame); errReply == "" && !login.Given {
			return l.handleHello(s, login)
		}
	}
	return false, false
}

// handleSelect moves a session that shares upstreams to those of the requested database. The
// SELECT is sent there, where it changes nothing, so Redis decides each time whether the
// database exists and whether this user may use it.
func (l *localHandler) handleSelect(s *session, frame []byte) (handled, ok bool) {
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

// handleScriptKill sends a command that may end a script by way of database 0: a busy server refuses
// SELECT on a new connection.
func (l *localHandler) handleScriptKill(s *session, frame []byte) bool {
	if s.stallIfPending() {
		return false
	}
	target := sessionKey(s)
	target.db = 0
	return l.switchPool(s, target, command.Plain, frame)
}

// handleHello is handleSelect for a HELLO without a login. (A HELLO with a login never shares an
// upstream: if it fails, Redis may not reply to it.)
func (l *localHandler) handleHello(s *session, login command.Login) (handled, ok bool) {
	if s.stallIfPending() {
		return true, false
	}
	target := keyAfterLogin(s, login)
	if target.proto == 2 && !l.notifyFailoverEnd(s) {
		return true, false
	}
	return true, l.switchPool(s, target, command.Hello, login.Rest)
}

// switchPool moves a session with nothing outstanding to the upstreams of another key, together
// with the command that brings its own connection there. It returns false if the session is
// closed.
func (l *localHandler) switchPool(s *session, target poolKey, k command.Kind, cmd []byte) bool {
	l.replies.detach(s)
	s.membership.targetKey, s.membership.lane = &target, laneDefault
	l.requests.enqueue(s, k, cmd)
	s.in.stall() // the reply decides which key the following commands are for
	l.hold.requestUpstream(s)
	return s.phase != phaseClosed
}

// finishPoolSwitch is called when the answer to that command leaves the session with nothing outstanding.
func (l *localHandler) finishPoolSwitch(s *session) {
	s.membership.targetKey = nil
	if sh := s.sharedState(); sh != nil && sh.pool.key != sharedPoolKey(s) {
		l.replies.detach(s)
	}
}

// refuseSelect answers a session's SELECT with the node's refusal of the SELECT with which
// holdfast began a new connection.
func (l *localHandler) refuseSelect(s *session, reply string) {
	s.setPhase(phaseIdle)
	s.pending.pop()
	s.backend.countAnswered(s, 1)
	if l.replies.sendLocalReply(s, reply+"\r\n") {
		l.replies.sendSyntheticReplies(s)
	}
}

// replyAsServer answers in Redis' place and words, with nothing pending. It returns false if the session
// is closed.
func (l *localHandler) replyAsServer(s *session, text string) bool {
	s.countAccepted(1)
	s.backend.countAnswered(s, 1)
	return l.replies.sendLocalReply(s, text)
}

// pushInvalidateAll is the push that says that all keys have changed. On a shared connection it comes
// from a client that has opted in to tracking; none there has anything cached.
const pushInvalidateAll = ">2\r\n$10\r\ninvalidate\r\n_\r\n"

// ensureTracking tells the node that the client is in tracking mode, before the first command for which
// that matters. It returns false if the session must wait for a connection that was told.
func (l *localHandler) ensureTracking(s *session, frame []byte) bool {
	if !s.state.NeedsOptIn(frame) {
		return true
	}
	if s.stallIfPending() {
		return false
	}
	cmd := s.state.TakeOptIn()
	if s.state.InMulti() {
		l.replies.leaveUpstream(s) // on the next upstream, the transaction is queued again behind it
		return false
	}
	s.upstream.stateVersion, s.upstream.tainted = s.state.Version(), true
	l.placement.enqueueInternal(s, cmd)
	return true
}
