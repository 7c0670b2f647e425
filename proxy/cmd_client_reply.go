package proxy

import (
	"holdfast/proxy/command"
	"holdfast/resp"
)

// replyMode is which replies a client wants (CLIENT REPLY). The others are suppressed here, where
// all answers pass in order, whoever gives them. The server is not told and answers every
// command, so there is one account of what is answered. Messages and confirmations of
// subscriptions always reach the client, as with Redis.
type replyMode uint8

// The numbers are part of the handover format.
const (
	replyModeOn   replyMode = 0
	replyModeSkip replyMode = 1 // SKIP: not the answer to the next command
	replyModeOff  replyMode = 2 // OFF
)

// consumeReplyMode reports whether the client gets the answer that is due now. It ends a SKIP.
func (s *session) consumeReplyMode() bool {
	deliver := s.out.replyMode == replyModeOn
	if !deliver {
		s.stopwatch.reset()
	}
	if s.out.replyMode == replyModeSkip {
		s.out.replyMode = replyModeOn
	}
	return deliver
}

// enableReplies ends an OFF, as RESET does before it is answered. A SKIP remains.
func (out *clientOutput) enableReplies() {
	if out.replyMode == replyModeOff {
		out.replyMode = replyModeOn
	}
}

// sendLocalReply sends a client an answer of holdfast's own that is due now. It returns false if the
// session is closed.
func (l *replyHandler) sendLocalReply(s *session, text string) bool {
	return !s.consumeReplyMode() || l.send(s, []byte(text))
}

// cmdClientReplyOn is sent to the server in place of any CLIENT REPLY: it changes nothing there, and the
// reply tells whether this user has the right.
var cmdClientReplyOn = command.Encode("CLIENT", "REPLY", "ON")

// replyModeByOption maps the options of CLIENT REPLY.
var replyModeByOption = map[string]replyMode{"on": replyModeOn, "skip": replyModeSkip, "off": replyModeOff}

// handleClientReply handles CLIENT REPLY. done: this was one, and ok is the result of admit.
func (l *localHandler) handleClientReply(s *session, frame []byte) (handled, ok bool) {
	var argBuf [4][]byte
	args := resp.Args(argBuf[:0], frame)
	if len(args) != 3 || !command.Is(args[1], "reply") {
		return false, false
	}
	for option, mode := range replyModeByOption {
		if !command.IsOption(args[2], option) {
			continue
		}
		switch {
		case s.stallIfPending(): // a MULTI may be in flight
			return true, false
		case s.state.InMulti():
			// The command would run in the middle of EXEC and cut the reply to EXEC there.
			s.countAccepted(1)
			l.replies.replySynthetic(s, replyClientReplyInMulti)
			return true, true
		}
		l.requests.enqueue(s, command.ClientReply, cmdClientReplyOn)
		s.pending.last().arg = uint16(mode)
		return true, true
	}
	return false, false
}

// applyReplyMode applies a CLIENT REPLY that the server has accepted. pass: the client gets the
// reply.
func (u *upstream) applyReplyMode(mode replyMode) (deliver bool) {
	s := u.session
	if s.out.replyMode == replyModeOff && mode == replyModeSkip {
		mode = replyModeOff
	}
	s.out.replyMode = replyModeOn
	s.completeCommand()
	s.out.replyMode = mode
	return mode == replyModeOn
}

// handleEmptyRequest handles an empty request. Redis does not answer it, but it counts as the next
// command for a SKIP. handleEmptyRequest returns false if the request must wait.
func (l *requestHandler) handleEmptyRequest(s *session) bool {
	if s.pending == nil {
		s.consumeReplyMode()
		return true
	}
	if s.pending.last().kind == command.ClientReply {
		s.in.stall()
		return false
	}
	return true
}
