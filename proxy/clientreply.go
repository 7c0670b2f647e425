package proxy

import (
	"holdfast/proxy/command"
	"holdfast/resp"
)

// replies is which replies a client wants (CLIENT REPLY). The others are suppressed here, where
// all answers pass in order, whoever gives them. The server is not told and answers every
// command, so there is one account of what is answered. Messages and confirmations of
// subscriptions always reach the client, as with Redis.
type replies uint8

// The numbers are part of the handover format.
const (
	repliesOn   replies = 0
	repliesSkip replies = 1 // SKIP: not the answer to the next command
	repliesOff  replies = 2 // OFF
)

// hears reports whether the client gets the answer that is due now. It ends a SKIP.
func (s *session) hears() bool {
	given := s.out.replies == repliesOn
	if !given {
		s.watch.reset()
	}
	if s.out.replies == repliesSkip {
		s.out.replies = repliesOn
	}
	return given
}

// speakUp ends an OFF, as RESET does before it is answered. A SKIP remains.
func (o *outlet) speakUp() {
	if o.replies == repliesOff {
		o.replies = repliesOn
	}
}

// give sends a client an answer of holdfast's own that is due now. It returns false if the
// session is closed.
func (l *answers) give(s *session, text string) bool {
	return !s.hears() || l.send(s, []byte(text))
}

// speakOn is sent to the server in place of any CLIENT REPLY: it changes nothing there, and the
// reply tells whether this user has the right.
var speakOn = command.Encode("CLIENT", "REPLY", "ON")

// repliesBy maps the options of CLIENT REPLY.
var repliesBy = map[string]replies{"on": repliesOn, "skip": repliesSkip, "off": repliesOff}

// admitReplies handles CLIENT REPLY. done: this was one, and ok is the result of admit.
func (l *local) admitReplies(s *session, frame []byte) (done, ok bool) {
	var few [4][]byte
	args := resp.Args(few[:0], frame)
	if len(args) != 3 || !command.Is(args[1], "reply") {
		return false, false
	}
	for word, to := range repliesBy {
		if !command.IsOption(args[2], word) {
			continue
		}
		switch {
		case s.busy(): // a MULTI may be in flight
			return true, false
		case s.state.InMulti():
			// The command would run in the middle of EXEC and cut the reply to EXEC there.
			s.accepted(1)
			l.answers.answer(s, answerReplyInMulti)
			return true, true
		}
		l.requests.push(s, command.Replies, speakOn)
		s.pend.last().want = uint16(to)
		return true, true
	}
	return false, false
}

// settledReplies applies a CLIENT REPLY that the server has accepted. pass: the client gets the
// reply.
func (u *upstream) settledReplies(to replies) (pass bool) {
	s := u.s
	if s.out.replies == repliesOff && to == repliesSkip {
		to = repliesOff
	}
	s.out.replies = repliesOn
	s.answered()
	s.out.replies = to
	return to == repliesOn
}

// passOver handles an empty request. Redis does not answer it, but it counts as the next
// command for a SKIP. passOver returns false if the request must wait.
func (l *requests) passOver(s *session) bool {
	if s.pend == nil {
		s.hears()
		return true
	}
	if s.pend.last().kind == command.Replies {
		s.in.stall()
		return false
	}
	return true
}
