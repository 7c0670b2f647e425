package proxy

import (
	"bytes"
	"fmt"

	"holdfast/node"
	"holdfast/proxy/command"
	"holdfast/resp"
)

// settled handles one complete reply (only its end, if it was forwarded while it arrived) and
// reports whether the client gets it. It updates the pending commands and the state of the
// connection, but neither sends nor closes: earlier replies may still be unsent.
func (l *answers) settled(u *upstream, frame []byte) bool {
	s := u.s
	large := u.tail
	u.tail = tailHeld
	switch large {
	case tailUnpaired:
		return true
	case tailDropped:
		if p := s.pend; p.aside() && p.waiting() != nil {
			u.settledBehind(nil)
		} else if p != nil && p.waiting() != nil {
			u.settledVoid(p.waiting())
		}
		return false
	case tailHeld:
		if s.state.Running() && (u.rep.Type() != '>' || !isMessage(frame)) {
			return s.ranOn(frame)
		}
		if unasked, given := u.unasked(frame); unasked {
			return given
		}
	case tailPaired, tailUnheard:
		frame = nil
	}
	p, typ := s.pend, u.rep.Type()
	if u.unfollowed() {
		return true
	}
	if p == nil || !p.sentWhole() {
		return l.early(u, typ, frame)
	}
	e := p.waiting()
	if s.login.access == accessLogin && typ != '-' && e.kind != command.Reset && e.kind != command.Own {
		s.judge(false) // the password has been removed, or the client has logged in
	}
	s.out.wrote = large == tailHeld && s.confirms(frame, false) // as long as the transaction that an EXEC ends is known
	if s.on.cfg.MaxUnreplicated > 0 && s.hasWritten(frame) {
		s.confirming().wrote(l.now)
	}
	if e.kind == command.Plain && e.want == 0 && !e.inspect && typ != '-' && !u.overtaken && !p.aside() && !s.state.Transient() {
		return s.answered()
	}
	return l.settledSpecial(u, e, typ, frame)
}

// early handles a reply to a command that the node has not received completely, or not at all.
// A node may answer half a command to say that it will read no more, and then closes the
// connection (Redis' protocol errors); the client gets that answer and is closed, too. Any
// other such reply may belong to somebody else.
func (l *answers) early(u *upstream, typ byte, frame []byte) (pass bool) {
	s := u.s
	u.become(upGone)
	if typ != '-' || s.pend == nil || s.pend.waiting() == nil {
		l.unexpected(u, frame, "the client is cut")
		s.end.why = cutStray
		return false
	}
	if s.in.part == partPassed && s.pend.pair == len(s.pend.q)-1 {
		s.in.part = partDropped
	}
	return s.answered()
}

// unexpected counts and logs a reply that no command is waiting for.
func (l *answers) unexpected(u *upstream, frame []byte, so string) {
	u.site.count.add(statUnexpected, 1)
	l.seldom(strayReply, l.log.Error()).Str("master", u.site.m.name).Str("node", u.view.Master).Str("reply", sketch(frame)).
		Msg("unexpected reply from the node; " + so)
}

// settledSpecial is settled for replies that say something about the connection or the node.
func (l *answers) settledSpecial(u *upstream, e *entry, typ byte, frame []byte) bool {
	s, p := u.s, u.s.pend
	if typ == '-' && bytes.HasPrefix(frame, []byte("-ERR Protocol error")) {
		u.soiled = true // Redis closes the connection now
	}
	if p.aside() {
		u.settledBehind(frame)
		return false
	}
	if u.unanswered(e, frame) {
		return false
	}
	if e.kind == command.Own {
		l.settledOwn(u, e, typ, frame)
		return false
	}
	if typ == '-' && l.refused(u, frame) {
		return false
	}
	if s.state.InMulti() && string(frame) == "+QUEUED\r\n" {
		s.state.Queue(e.kind, p.command(), l.p.replayBytes, command.Pin(e.want))
		return s.answered()
	}
	if typ == '-' {
		s.state.Refuse(e.kind, frame)
	} else if s.inspects(e) && u.deniesRole(e, frame) {
		l.refusedRole(u)
		return false
	}
	other, void := l.local.renamedReply(u, e, frame), u.voids(s, frame)
	switch e.kind {
	case command.Replies:
		if typ != '-' {
			return u.settledReplies(replies(e.want))
		}
	case command.NullExec:
		u.settledNullExec(e, typ)
		return false
	case command.Poison:
		e.kind = command.Answer
		return false
	case command.Prove:
		u.settledProve(typ, frame)
		return false
	case command.Subscribe, command.Unsubscribe:
		p.confirms = 0 // these were handled before; this is an error
	case command.Exec:
		if u.settledExec(typ, frame); s.state.Running() {
			return u.runsOn(e)
		}
	case command.Auth, command.Hello, command.Reset:
		u.settledLogin(e.kind, typ, frame)
	default:
		if typ != '-' {
			u.settledWell(e)
		} else if e.kind == command.Script {
			s.site.m.scripts.note(p.command(), frame)
		}
	}
	if e.kind != command.Client {
		s.state.UseUp()
	}
	if void || e.flag&flagCover != 0 && typ != '-' {
		p.waiting().void(p.command())
		return false
	}
	if !s.answered() {
		return false
	}
	u.other = other
	return other == nil
}

// settledWell records the effects of a command that was not refused.
func (u *upstream) settledWell(e *entry) {
	s := u.s
	if e.kind.Stateful() {
		u.settledState(e.kind)
	}
	if e.want != 0 {
		s.stays(command.Pin(e.want))
	}
	if e.kind == command.Script {
		s.site.m.scripts.note(s.pend.command(), nil)
	}
}

// settledOwn handles the answer to a command of holdfast's own.
func (l *answers) settledOwn(u *upstream, e *entry, typ byte, frame []byte) {
	s, flags := u.s, e.flag
	if e.want != 0 && typ == '-' {
		s.stateOf().Lose()
		u.become(upDenied)
	}
	if flags&flagAsked != 0 {
		u.share.verified(s)
	}
	if s.pend.pop(); flags&flagCover != 0 && typ == '-' {
		l.local.uncovered(s, frame)
	}
	if flags&flagSurvey != 0 {
		l.reads.surveyed(u, s, frame)
	}
}

// settledExec records what a transaction has changed about the connection. After an error other
// than EXECABORT, for instance about arguments, the transaction is still open.
func (u *upstream) settledExec(typ byte, frame []byte) {
	s := u.s
	_, stateful := s.state.Queued()
	u.soiled = u.soiled || stateful
	aborted := bytes.HasPrefix(frame, []byte("-EXECABORT"))
	if s.state == nil || !aborted && (typ == '-' || !s.state.InMulti()) {
		return
	}
	if why := s.state.Lasts(); !aborted && why != command.PinNone {
		s.stays(why)
	}
	s.state.Execute(frame, s.site.m.scripts.note)
}

// runsOn handles the part of the reply to EXEC that was announced, if more elements follow.
func (u *upstream) runsOn(e *entry) (given bool) {
	s := u.s
	if u.overtaken {
		e.want = uint16(answerOvertaken)
	}
	given = e.want == 0 && s.out.replies == repliesOn
	s.out.wrote = given && s.out.wrote
	return given
}

// ranOn handles an element of the reply to EXEC that follows the announced ones, see
// command.State.Running. The client gets all of the reply or none of it.
func (s *session) ranOn(frame []byte) (given bool) {
	e := s.pend.waiting()
	given = e.want == 0 && s.out.replies == repliesOn
	s.state.Ran(frame, s.site.m.scripts.note)
	switch {
	case s.state.Running():
	case e.want != 0:
		e.void(nil)
	default:
		s.answered()
	}
	return given
}

// voids reports whether the reply that is due to s, which begins with frame, acknowledges a
// write that the next master may never see. The result of a read is true whoever is master, and
// so is an error, unless a script wrote something before it failed. At the end of a reply that
// was forwarded while it arrived, frame is nil: the client must get the rest, and the write was
// executed before the reply began.
func (u *upstream) voids(s *session, frame []byte) bool {
	if !u.overtaken || len(frame) == 0 || s.pend == nil || s.pend.waiting() == nil {
		return false
	}
	m, e, cmd := u.site.m, s.pend.waiting(), s.pend.command()
	switch {
	case e.kind == command.Exec:
		return frame[0] != '-' && !resp.IsNull(frame) && !s.state.Holds(m.isRead)
	case e.kind == command.Multi || e.kind.Resendable(cmd):
		return false
	case frame[0] == '-' && !m.wordy(e, cmd):
		return false
	case resp.IsNull(frame) && m.route(cmd).Blocks:
		return false // a blocking command that timed out has taken nothing
	}
	return !m.route(cmd).Reads
}

// settledVoid handles the end of a large reply that was discarded because voids said so. The
// node has executed the command all the same.
func (u *upstream) settledVoid(e *entry) {
	if e.kind == command.Exec {
		u.settledExec(u.rep.Type(), nil)
	} else {
		u.settledWell(e)
	}
	e.void(u.s.pend.command())
}

// void replaces the reply to cmd, which was not given, by an answer of holdfast's own.
func (e *entry) void(cmd []byte) {
	a := answerOvertaken
	if e.kind == command.Wait {
		a = noReplicas(cmd)
	}
	e.kind, e.want = command.Answer, uint16(a)
}

// settledState applies an accepted command to the state of the connection.
func (u *upstream) settledState(k command.Kind) {
	s, v := u.s, u.s.stateOf()
	switch k {
	case command.Multi:
		v.Begin()
	case command.Discard:
		v.End()
	default:
		cmd := s.pend.command()
		if len(cmd) > 0 {
			v.Accept(k, cmd)
		} else {
			v.AcceptUnseen(k)
		}
		if k == command.Client && !s.plain() {
			s.pinnedBy(command.PinClient)
		}
		u.soiled = u.soiled || v.Tracks() || v.IsOptIn(cmd)
	}
}

// settledLogin handles the reply to AUTH, HELLO or RESET. Nothing else is pending.
func (u *upstream) settledLogin(k command.Kind, typ byte, frame []byte) {
	s := u.s
	if typ == '-' {
		// Redis 7.0 may have logged the client in before it found an error in the rest.
		u.soiled = true
		if u.awry {
			u.become(upFinished)
		}
		return
	}
	u.awry = false
	if k == command.Reset {
		u.soiled = u.soiled || s.pin.forGood
		s.pin.forGood, s.pin.unknown = false, false
		s.state = s.state.Reset()
		s.out.speakUp()
		s.presented(s.on.cfg.Password == "")
		// Redis has dropped holdfast's login, and decides anew whether it admits clients
		// without one.
		s.login.access = accessUnknown
		u.become(upFinished)
		return
	}
	s.stateOf().Accept(k, s.pend.command())
	switch {
	case u.proven && u.id != 0:
	case u.unchecked():
		u.become(upFinished)
	case k == command.Auth:
		s.login.prove = true
	default:
		u.proven = true
		if role := node.Reply(frame).Role(); !u.site.m.wants(role) {
			u.deny("says role:" + role)
		}
	}
}

// settledProve handles the answer to the HELLO that holdfast sends after the client's AUTH.
func (u *upstream) settledProve(typ byte, frame []byte) {
	u.proven = true
	u.s.pend.pop()
	if typ != '-' {
		u.id, _ = replaceNumber(frame, "id", 0)
		if role := node.Reply(frame).Role(); !u.site.m.wants(role) {
			u.deny("says role:" + role)
		}
	}
}

// deny leaves a node that is no master, and tells the tracker.
func (u *upstream) deny(why string) {
	u.become(upDenied)
	u.s.site.m.tracker.Doubt(u.view, why)
	u.s.site.count.add(statDenied, 1)
}

// settledNullExec handles the answer to the DISCARD that was sent in place of an EXEC.
func (u *upstream) settledNullExec(e *entry, typ byte) {
	s := u.s
	e.kind, e.want = command.Answer, uint16(answerNull)
	if typ == '-' {
		e.want = uint16(answerNoMulti) // the WATCH stays lost
		return
	}
	if s.state.Aborts() {
		e.want = uint16(answerAborted)
	}
	s.state.End()
}

// answered settles the first entry with a reply of the server, and reports whether the client
// gets that reply.
func (s *session) answered() (given bool) {
	s.pend.pop()
	s.wait.tries = 0
	s.site.answered(s, 1)
	return s.hears()
}

// unasked handles replies that answer no command: pushes, messages to a RESP2 subscriber, lines
// of MONITOR. It also handles confirmations of subscriptions, of which one command can cause
// many. given reports whether the client gets the reply.
func (u *upstream) unasked(frame []byte) (unasked, given bool) {
	s := u.s
	switch typ := u.rep.Type(); {
	case typ == '>':
	case typ == '*' && s.expectsMessages():
	case typ == '+' && s.state.Monitors():
		line := len(frame) > 1 && '0' <= frame[1] && frame[1] <= '9'
		return line, line && s.out.replies == repliesOn
	default:
		return false, false
	}
	what, channel := resp.FirstTwo(frame)
	switch {
	case bytes.HasSuffix(what, []byte("subscribe")):
		return true, u.confirm(what, channel)
	case u.rep.Type() == '>' && string(what) == "tracking-redir-broken" && s.others.redirect != 0:
		u.other = fmt.Appendf(nil, ">2\r\n$21\r\ntracking-redir-broken\r\n:%d\r\n", s.others.redirect)
		return true, false
	case u.rep.Type() == '>':
		return true, true
	}
	message := command.IsMessage(what)
	return message, message
}

// confirm records a confirmation; after the last one the command is answered. The client does
// not get confirmations of a command that stands behind a refused one, because that command
// will be sent again.
func (u *upstream) confirm(what, channel []byte) (given bool) {
	s := u.s
	v := s.stateOf()
	var e *entry
	if s.pend != nil {
		if e = s.pend.waiting(); e != nil && !e.kind.Subscription() {
			e = nil
		}
	}
	if e != nil && s.pend.confirms == 0 {
		s.pend.confirms = v.Confirmations(s.pend.command())
	}
	behind := e != nil && s.pend.aside()
	if !behind {
		v.Confirm(what, channel)
	}
	if e == nil {
		return true
	}
	switch s.pend.confirms--; {
	case s.pend.confirms > 0:
	case behind:
		s.pend.setAside()
	default:
		s.answered()
	}
	return !behind
}

// expectsMessages reports whether an array may be a message to a RESP2 subscriber.
func (s *session) expectsMessages() bool {
	if s.state.RESP3() {
		return false
	}
	if s.state.Subscribed() {
		return true
	}
	if s.pend == nil || s.pend.waiting() == nil {
		return !s.state.Known() // a transaction that was too large to be kept may have subscribed
	}
	return s.pend.waiting().kind.Subscription()
}

func firstLine(frame []byte) string {
	line, _, _ := bytes.Cut(frame, []byte("\r\n"))
	return string(line)
}
