package proxy

import (
	"holdfast/proxy/command"
	"holdfast/proxy/internal/inflight"
	"holdfast/resp"
)

// replyMode is a client's CLIENT REPLY setting. holdfast suppresses replies itself, after it has
// merged the server's replies and its own in request order. The server never sees the setting and
// replies to every command, so pending commands are tracked the same way in all modes. As in Redis,
// messages and subscription confirmations always reach the client.
type replyMode uint8

// The numbers are part of the handover format.
const (
	replyModeOn   replyMode = 0
	replyModeSkip replyMode = 1 // SKIP: suppress the reply to the next command
	replyModeOff  replyMode = 2 // OFF: suppress all replies
)

// consumeReplyMode reports whether the current reply should be delivered to the client. It resets
// SKIP to ON.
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

// enableReplies resets OFF to ON, as RESET does before it replies. SKIP is not affected.
func (out *clientOutput) enableReplies() {
	if out.replyMode == replyModeOff {
		out.replyMode = replyModeOn
	}
}

// sendLocalReply sends a reply that holdfast generated, unless CLIENT REPLY suppresses it. It must
// be the next reply that the client expects. sendLocalReply returns false if the session is closed.
func (l *loop) sendLocalReply(s *session, text string) bool {
	return !s.consumeReplyMode() || l.send(s, []byte(text))
}

// cmdClientReplyOn is sent to the server in place of any CLIENT REPLY. It has no effect there, and
// its reply shows whether the user is allowed to run the command.
var cmdClientReplyOn = command.Encode("CLIENT", "REPLY", "ON")

var replyModeByOption = map[string]replyMode{"on": replyModeOn, "skip": replyModeSkip, "off": replyModeOff}

// handleClientReply handles CLIENT REPLY. If handled is true, ok is the result for handleCommand.
func (l *loop) handleClientReply(s *session, frame []byte) (handled, ok bool) {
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
			// The command would run in the middle of EXEC and truncate its reply.
			l.replySynthetic(s, inflight.ReplyClientReplyInMulti)
			return true, true
		}
		l.enqueue(s, command.ClientReply, cmdClientReplyOn)
		s.pending.Last().SetReplyMode(uint8(mode))
		return true, true
	}
	return false, false
}

// applyReplyMode applies a CLIENT REPLY that the server has accepted, and reports whether the
// client gets the reply.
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

// handleEmptyRequest handles an empty request. Redis does not reply to it, but it counts as the
// next command for CLIENT REPLY SKIP. handleEmptyRequest returns false if the request must wait.
func (l *loop) handleEmptyRequest(s *session) bool {
	if s.pending == nil {
		s.consumeReplyMode()
		return true
	}
	if s.pending.Last().Kind == command.ClientReply {
		s.in.stalled = true
		return false
	}
	return true
}
