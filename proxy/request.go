package proxy

import (
	"errors"

	"holdfast/config"
	"holdfast/proxy/command"
	"holdfast/resp"
)

// requests accepts what clients send.
type requests struct {
	*loop
	taken int // commands of the current session that takeSwiftly accepted and whose bytes logRun has yet to keep
}

// consume handles what a client has sent. The first `at` bytes of buf have been scanned before.
// What cannot be accepted yet is kept. Plain commands, which are nearly all, are accepted in
// runs.
func (l *requests) consume(s *session, buf []byte, at int) {
	if s.on.reads && l.reads.takes(s, buf) {
		return
	}
	s.in.req.MaxBulk = s.site.m.maxBulk.Load()
	run, pos := 0, 0 // buf[run:pos] is such a run, to be appended to the log
	table := l.swift(s)
	for at < len(buf) {
		if at == pos && table != nil && s.pend != nil && s.pend.len() >= sharedInFlight {
			l.logRun(s, buf[run:pos])
			s.in.buf, s.in.scanned = l.spare.join(s.in.buf, buf[pos:]), 0
			l.forward(s)
			return
		}
		n, done, err := s.in.req.Scan(buf[at:])
		at += n
		if err == nil && !done {
			break
		}
		if table != nil && err == nil && l.takeSwiftly(s, table, buf[pos:at]) {
			pos = at
			continue
		}
		l.logRun(s, buf[run:pos])
		if run = at; err != nil {
			l.refuseProtocol(s, err)
			return
		}
		if !l.take(s, buf[pos:at]) {
			if s.phase != phaseClosed {
				s.in.buf, s.in.scanned = l.spare.join(s.in.buf, buf[pos:]), 0
				l.forward(s)
			}
			return
		}
		if pos = at; s.pend.alone() {
			s.in.stall()
			if pos < len(buf) {
				s.in.buf, s.in.scanned = l.spare.join(s.in.buf, buf[pos:]), 0
			}
			l.forward(s)
			return
		}
		table = l.swift(s)
	}
	l.logRun(s, buf[run:pos])
	l.takePart(s, buf[pos:])
	l.forward(s)
}

// swift returns the command table if plain commands of the session only need to be forwarded;
// else nil.
func (l *requests) swift(s *session) *command.Table {
	u := s.up
	if s.shared() == nil || !u.usable() || s.phase != phaseAttached || !s.login.authed ||
		s.in.stalled || s.in.part != partKept || s.in.shedding.active() || s.pin.run > 0 ||
		s.pend == nil && (s.site.writesHeld || s.seat.lane != laneOpen || u.strained(l.now)) || u.share.trunk.closely {
		return nil
	}
	return s.site.m.table.Load()
}

// takeSwiftly accepts one plain command. logRun keeps its bytes.
func (l *requests) takeSwiftly(s *session, t *command.Table, frame []byte) bool {
	if s.in.req.Inline() {
		return false
	}
	r := t.Swift(resp.Name(frame))
	if r == nil || r.Writes && s.on.guards && !l.answers.mayWrite(s) {
		return false
	}
	if s.pend == nil {
		s.pend = l.spare.getPending()
	}
	s.routed(r)
	s.pend.enqueue(entry{size: uint32(len(frame))})
	l.taken++
	return true
}

// routed records a command that was queued for the session's upstream.
func (s *session) routed(r *command.Route) {
	if r.Writes && s.sent.on != s.up {
		s.sent.writesOn(s.up)
	}
	s.traffic.sort(r)
}

// logRun appends the bytes of swiftly accepted commands to the log.
func (l *requests) logRun(s *session, run []byte) {
	if l.taken > 0 {
		s.pend.keep(run)
		s.accepted(l.taken)
		l.taken = 0
	}
}

// forward writes what was accepted. It leaves an upstream that no longer accepts writes.
func (l *requests) forward(s *session) {
	if s.on.reads {
		l.reads.survey(s)
	}
	if s.pend != nil {
		l.time(s)
	}
	l.links.flush(s)
	if u := s.up; u != nil && u.condition >= upFinished && u.drained(s) {
		l.answers.leave(s)
	}
	if s.phase == phaseWaiting || s.phase == phasePreparing {
		l.hold.startWaiting(s)
	}
}

// take handles one complete request. It returns false if the request must wait or the session
// is closed.
func (l *requests) take(s *session, frame []byte) bool {
	part := s.in.part
	s.in.part = partKept
	switch {
	case part == partPassed:
		s.pend.grow(frame, true)
		return true
	case part == partDropped:
		return true
	case s.in.req.Empty():
		return l.passOver(s)
	}
	return l.admit(s, frame)
}

// takePart keeps the beginning of a request, or begins to forward it if it is large.
func (l *requests) takePart(s *session, rest []byte) {
	switch {
	case len(rest) == 0 || s.in.part == partDropped:
	case s.in.part == partPassed:
		s.pend.grow(rest, false)
	case len(rest) <= keepCommand:
		l.keepPart(s, rest)
	case !s.login.authed:
		l.refuseProtocol(s, errStranger)
	case s.in.shedding.active():
		l.shed(s, s.site.m.route(rest))
		s.in.part = partDropped
	default:
		l.takeLarge(s, rest)
	}
}

//lint:ignore ST1005 the text is Redis' own
var errStranger = errors.New("Protocol error: unauthenticated bulk length")

// takeLarge begins to forward a command that is too large to be kept, or makes it wait for an
// upstream. A command that changes the state of the connection is kept up to
// limits.replay_bytes, because holdfast must see all of it.
func (l *requests) takeLarge(s *session, rest []byte) {
	r := s.site.m.route(rest)
	state := r.Kind.Stateful()
	if state && len(rest) <= l.p.replayBytes {
		l.keepPart(s, rest)
		return
	}
	if s.shares() {
		l.places.pinTo(s, command.PinLarge, keyOf(s))
	}
	if s.up != nil && s.site.m.tracker.View() != s.up.view {
		s.up.become(upSuspended) // the letter that says so is on its way
	}
	unguarded := r.Writes && s.on.guards && !l.answers.mayWrite(s)
	switch {
	case s.in.stalled || (state || unguarded) && s.busy() || s.phase != phaseAttached || !s.up.usable():
		s.in.part = partLate
		l.keepPart(s, rest)
		if s.phase == phaseIdle {
			l.hold.need(s)
		}
	case state && r.Kind != command.Client && r.Kind != command.Watch:
		s.in.part = partDropped
		s.accepted(1)
		l.answers.answer(s, answerStateTooLarge)
	case unguarded:
		s.in.part = partDropped
		s.accepted(1)
		l.answers.answer(s, answerUnreplicated)
	default:
		s.in.part = partPassed
		k := command.Plain
		if state {
			k = r.Kind
		}
		l.push(s, k, rest)
		s.pend.passOn(r.Worded)
		s.in.notes(&r, s.record.commands)
		s.routed(&r)
		if r.Lasts {
			s.pend.mayStay(r.Pin)
		}
	}
}

// keepPart keeps the beginning of a request.
func (l *requests) keepPart(s *session, rest []byte) {
	s.in.buf = l.spare.join(s.in.buf, rest)
	s.in.scanned = len(s.in.buf)
}

// admit accepts one command: it answers the command or queues it. It returns false if the
// command must wait.
func (l *requests) admit(s *session, frame []byte) bool {
	if s.in.stalled || s.pend == nil && s.midReply() {
		s.in.stall()
		return false
	}
	r := s.site.m.route(frame)
	k := r.Kind
	switch {
	case k == command.Quit:
		return l.admitQuit(s)
	case k == command.Web:
		return l.admitWeb(s)
	case !s.login.authed:
		return l.local.admitStranger(s, k, frame)
	case s.in.shedding.active():
		l.shed(s, r)
		return s.phase != phaseClosed
	}
	if r.Writes && s.on.guards && !l.answers.mayWrite(s) {
		if s.busy() { // a MULTI may be among it
			return false
		}
		s.accepted(1)
		l.answers.answer(s, answerUnreplicated)
		return s.phase != phaseClosed
	}
	if done, ok := l.local.admitAlone(s, k, frame); done {
		return ok
	}
	switch {
	case r.Kills && s.shares() && keyOf(s).db != 0:
		return l.local.admitKill(s, frame)
	case !l.places.takesPlace(s, r, frame):
		return false
	case r.Lasts && s.pend.ownOnly() && s.busy():
		return false // SCRIPT DEBUG must be the only command in flight, and holdfast's own would be another
	case k == command.Plain:
		l.push(s, k, frame)
		s.pend.last().inspect = r.Scans || r.TellsRole
	case !l.admitSpecial(s, k, frame):
		return false
	}
	s.routed(&r)
	if r.Lasts {
		s.pend.mayStay(r.Pin)
	}
	if s.in.notes(&r, s.record.commands); r.Pin == command.PinBlocking {
		s.watch.mayWait(s.record.commands)
	}
	return true
}

// admitSpecial is admit for commands that mean more than data.
func (l *requests) admitSpecial(s *session, k command.Kind, frame []byte) bool {
	alone := false
	switch k {
	case command.Replica:
		if s.busy() {
			return false
		}
		s.accepted(1)
		l.answers.answer(s, answerReplica)
		return true
	case command.Auth, command.Hello, command.Reset:
		// Since 7.2 Redis does not reply to a failed AUTH while other replies are pending, so
		// nothing else may be in flight with these.
		if s.busy() {
			return false
		}
		if s.out.braced && command.LeavesRESP3(k, frame) && !l.local.relax(s) {
			return false
		}
		if s.on.cfg.Password != "" && k != command.Reset {
			return l.local.admitLogin(s, k, frame)
		}
		alone = true
	case command.Monitor: // Redis gives no answer to a second one
		if s.busy() {
			return false
		}
		alone = !s.state.InMulti()
	case command.Subscribe, command.Unsubscribe:
		// Behind a command that the node refuses, a subscription is not recorded, and its messages
		// would be taken for replies.
		if p := s.pend; p != nil && !p.empty() && !p.last().kind.Subscription() && s.busy() {
			return false
		}
	case command.Exec:
		if s.state.WatchLost() && s.state.MayExecute(frame) { // otherwise the server must answer in its own words
			if s.busy() { // a command in flight may end the WATCH
				return false
			}
			l.push(s, command.NullExec, discard)
			return true
		}
	case command.Wait:
		if (s.sent.on != s.up || s.sent.scattered) && s.busy() { // a MULTI may be in flight, and none of holdfast's commands may get into it
			return false
		}
		if l.local.admitWait(s, frame) {
			return true
		}
	case command.Watch:
		if !s.state.InMulti() && !l.local.track(s, frame) { // in a MULTI that would cost the WATCH
			return false
		}
	case command.Client:
		if done, ok := l.local.admitReplies(s, frame); done {
			return ok
		}
		if !l.local.track(s, frame) {
			return false
		}
		if frame, alone = l.local.resolve(s, frame); frame == nil {
			return false
		}
		if s.site.m.role == config.ByReplicas {
			frame = command.Unredirected(frame)
		}
	}
	l.pushSpecial(s, k, frame, alone)
	return true
}

// pushSpecial appends a command that admitSpecial has let through, with what holdfast has to say
// behind it. alone: the next command waits until this one is answered.
func (l *requests) pushSpecial(s *session, k command.Kind, frame []byte, alone bool) {
	if l.push(s, k, frame); alone {
		s.pend.last().flag |= flagAlone
	}
	if s.state.Listens() && !s.state.InMulti() && (k == command.Auth || k == command.Hello || k == command.Monitor) {
		l.places.pushOwn(s, ping) // see unanswered
	}
	if k == command.Client && s.shared() != nil {
		l.places.relabel(s, frame)
	}
}

var (
	discard = command.Encode("DISCARD")
	unwatch = command.Encode("UNWATCH")
	ping    = command.Encode("PING")
)

// admitQuit answers as Redis does and ends the session, after everything before it is answered.
func (l *requests) admitQuit(s *session) bool {
	if s.busy() {
		return false
	}
	s.accepted(1)
	s.site.answered(s, 1)
	if !l.answers.give(s, "+OK\r\n") {
		return false
	}
	l.finish(s, cutNone)
	return false
}

// admitWeb closes a client that speaks HTTP, as Redis does (securityWarningCommand): a web page
// may be using a browser to send commands.
func (l *requests) admitWeb(s *session) bool {
	if s.busy() {
		return false
	}
	l.seldom(spokeHTTP, l.log.Warn()).Str("listener", s.on.cfg.Address).Str("client", s.ends().Peer.String()).
		Msg("closed a client that sent POST or Host:; somebody may be trying to send commands through a browser or a server")
	s.accepted(1)
	s.site.refuse(s, refusedProtocol)
	l.finish(s, cutWeb)
	return false
}

// push queues a command for the upstream.
func (l *requests) push(s *session, k command.Kind, cmd []byte) {
	if s.pend == nil {
		s.pend = l.spare.getPending()
	}
	s.accepted(1)
	s.pend.push(entry{kind: k}, cmd)
}

// stateOf returns the state of the session's connection and creates it when first needed.
func (s *session) stateOf() *command.State {
	if s.state == nil {
		s.state = &command.State{}
	}
	return s.state
}

// refuseProtocol answers a malformed request in Redis' own words, after all earlier commands
// are answered, and then ends the session, as Redis does.
func (l *requests) refuseProtocol(s *session, err error) {
	s.in.buf, s.in.scanned = l.spare.put(s.in.buf), 0
	s.in.end()
	s.end.failed = err
	if s.in.part == partPassed {
		// The node has received the beginning and must not receive more.
		s.in.part = partDropped
		s.pend.dropLast()
		s.site.cut(s, 1)
		s.up.become(upFinished)
	} else {
		l.links.flush(s)
	}
	switch {
	case s.phase == phaseClosed:
	case s.pend == nil || s.pend.empty():
		l.answers.giveDue(s)
	default:
		l.again(s) // see discard
	}
}

// endProtocol gives that answer, when its turn has come.
func (l *requests) endProtocol(s *session) {
	if s.end.closing {
		return
	}
	s.accepted(1)
	s.site.refuse(s, refusedProtocol)
	text := "-ERR " + s.end.failed.Error() + "\r\n"
	if pe, ok := s.end.failed.(*resp.ProtocolError); ok {
		text = pe.Text()
	}
	if l.answers.give(s, text) {
		l.finish(s, cutNone)
	}
}
