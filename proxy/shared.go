package proxy

import (
	"slices"
	"time"

	"holdfast/config"
	"holdfast/proxy/command"
)

// sharing is what an upstream has in addition if many sessions share it. Each session keeps its
// own commands, as on an upstream of its own; sharing only knows whose turn it is, to write and
// to be answered. While a reply is handled, upstream.s is the session that it belongs to.
type sharing struct {
	trunk    *trunk
	members  []*session // the attached sessions; seat.no is the index
	heir     *remnant   // the login for which this upstream is to be lent to one session
	owners   owners     // whose replies are due
	writers  []place    // sessions with something to write, in turn
	rest     []byte     // the unwritten end of a command whose session has left
	parked   []*session // not read until the socket takes more
	progress time.Time  // when the last reply came, or when the first command was written after all were answered
	slow     *session   // a session that does not read its replies
	listed   bool       // in links.dirty
	scouted  time.Time  // the value of progress when one session was last moved ahead, see letGo
	freed    time.Time  // the value of progress when all movable sessions were last moved away

	answered bool     // a reply has come since the node was last asked for its id
	asking   *session // in whose turn the node is being asked for its id; nil: it is not
}

// place is an entry in the list of writers. It is void once its session has left, or has a
// later entry.
type place struct {
	s  *session
	no uint32
}

func (p place) valid(u *upstream) bool {
	return p.s.up == u && p.s.seat.queued && p.s.seat.place == p.no
}

const (
	// sharedInFlight is how many commands one client may have in flight on a shared upstream.
	// Redis answers them in order, 64 KiB in one turn of its own loop
	// (NET_MAX_WRITES_PER_EVENT), so the replies to one client can delay those of all clients
	// behind it.
	sharedInFlight = 256
	// sharedRead is how much is read from such a client at once. It also bounds what is kept
	// until the client may have more in flight. A value of 64 KiB fits.
	sharedRead = 68 << 10
)

// look schedules an upstream for the end of the round. All that has gathered by then is written
// at once, so that the node receives batches.
func (l *links) look(u *upstream) {
	if !u.share.listed {
		u.share.listed = true
		l.dirty = append(l.dirty, u)
	}
}

// queue records that a session has something to write.
func (l *links) queue(s *session, u *upstream) {
	if s.seat.queued || s.pend == nil || len(s.pend.unsent()) == 0 {
		return
	}
	s.seat.queued = true
	s.seat.place++
	u.share.writers = append(u.share.writers, place{s, s.seat.place})
	l.look(u)
}

// tendAll tends the upstreams that were scheduled in this round.
func (l *links) tendAll() {
	for len(l.dirty) > 0 {
		u := l.dirty[len(l.dirty)-1]
		l.dirty = l.dirty[:len(l.dirty)-1]
		l.tend(u)
	}
}

// tend writes what has gathered, and retires an upstream that no session needs any more.
func (l *links) tend(u *upstream) {
	sh := u.share
	if sh == nil {
		return
	}
	sh.listed = false
	l.flushShared(u)
	l.watch(u)
	l.halt(u)
	if !u.usable() && sh.owners.empty() && len(sh.members) > 0 {
		u.everyMember(l.answers.leave)
	}
	if sh.heir != nil {
		l.places.handOver(u)
		return
	}
	if len(sh.members) == 0 && (!u.usable() || sh.owners.empty() && len(sh.rest) == 0) && !l.pass(u) {
		l.retire(u)
	}
}

// halt starts the waiting time of a client whose command was only partly written when the View
// ended, if nothing is due to the client before that command. It gets an answer only if the
// same process serves again.
func (l *links) halt(u *upstream) {
	if u.usable() || len(u.share.writers) == 0 {
		return
	}
	w := u.share.writers[0] // only the first can be partly written
	if w.valid(u) && len(w.s.pend.begunRest()) > 0 && !w.s.pend.sentWhole() {
		l.hold.startWaiting(w.s)
	}
}

// everyMember calls do, which may remove members, for each session of a shared upstream.
func (u *upstream) everyMember(do func(*session)) {
	for _, s := range slices.Clone(u.share.members) {
		if s.up == u {
			do(s)
		}
	}
}

// sit adds a session to the members; rise removes it.
func (sh *sharing) sit(s *session) {
	s.seat.no = len(sh.members)
	sh.members = append(sh.members, s)
}

func (sh *sharing) rise(s *session) {
	last := len(sh.members) - 1
	sh.members[s.seat.no] = sh.members[last]
	sh.members[s.seat.no].seat.no = s.seat.no
	sh.members[last] = nil
	sh.members = sh.members[:last]
}

// flushShared is flush for a shared upstream: it gathers what the writers have and writes it.
// Unwritten bytes stay with their session, so that it is always known what was sent.
func (l *links) flushShared(u *upstream) {
	sh := u.share
	for !u.full && u.usable() && (len(sh.writers) > 0 || len(sh.rest) > 0 || len(u.unsent) > 0) {
		n, ok := 0, true
		if out := l.gather(u); len(out) > 0 || len(u.unsent) > 0 {
			n, ok = l.submit(u, out)
		}
		if !ok {
			return
		}
		l.wrote(u, n)
	}
}

// gather collects what to write next, as much as fits into the buffer or into one TLS record.
func (l *links) gather(u *upstream) []byte {
	room := cap(l.out)
	if u.tls != nil {
		room = oneRecord
	}
	rest := u.share.rest
	out := append(l.out[:0], rest[:min(len(rest), room)]...)
	for _, w := range u.share.writers {
		if len(out) == room {
			break
		}
		if w.valid(u) {
			b := w.s.pend.unsent()
			out = append(out, b[:min(len(b), room-len(out))]...)
		}
	}
	return out
}

// wrote attributes n written bytes to the writers whose commands they are.
func (l *links) wrote(u *upstream, n int) {
	sh := u.share
	if sh.owners.empty() {
		sh.progress = l.now
	}
	k := min(n, len(sh.rest))
	if sh.rest, n = sh.rest[k:], n-k; len(sh.rest) == 0 {
		sh.rest = nil
	}
	done := 0
	for _, w := range sh.writers {
		if s := w.s; w.valid(u) {
			k := min(n, len(s.pend.unsent()))
			sh.owners.add(s, s.pend.begin(k))
			n -= k
			l.sends(s)
			if s.pend.kept() > l.p.replayBytes {
				s.pend.forget()
			}
			if len(s.pend.unsent()) > 0 {
				break
			}
			s.seat.queued = false
		}
		done++
	}
	if u.throttled {
		l.readOn(u) // it was throttled for one client, and others may now be behind that one
	}
	left := copy(sh.writers, sh.writers[done:])
	clear(sh.writers[left:])
	sh.writers = sh.writers[:left]
}

// leaveShared removes a session from a shared upstream. A partly written command must still be
// completed, or the node would take the next command for its end.
func (l *links) leaveShared(s *session, u *upstream) {
	s.seat.queued, s.seat.parked = false, false // its entries there are void now
	u.share.verified(s)
	if s.pend != nil {
		u.share.rest = append(u.share.rest, s.pend.begunRest()...)
		if !u.usable() && len(u.share.rest) > 0 {
			u.become(upFinished)
		}
	}
	if u.throttled {
		l.readOn(u) // perhaps for this client
	}
	u.share.rise(s)
	l.look(u)
}

// unpark continues the sessions that were not read while the socket took no more.
func (l *links) unpark(u *upstream) {
	l.look(u)
	for i, s := range u.share.parked {
		u.share.parked[i], s.seat.parked = nil, false
		l.again(s)
	}
	u.share.parked = u.share.parked[:0]
}

// sharedReplies is replies for a shared upstream. Each reply goes to the session whose turn it
// is; consecutive replies for one session are sent together.
func (l *links) sharedReplies(u *upstream, buf []byte, at int) {
	sh := u.share
	run, pos := 0, 0
	var to *session
	swift := false // as answersSwiftly says
	for at < len(buf) {
		n, done, err := u.rep.Scan(buf[at:])
		at += n
		if err != nil {
			l.deliver(u, to, buf[run:pos])
			l.answers.lost(u, "reply is not RESP: "+err.Error())
			return
		}
		if !done {
			break
		}
		if u.rep.Type() == '>' && string(buf[pos:at]) == allInvalid {
			l.deliver(u, to, buf[run:pos])
			run, pos = at, at
			continue
		}
		s := sh.owners.next()
		if s == nil || u.rep.Type() == '>' {
			l.deliver(u, to, buf[run:pos])
			l.stray(u, buf[pos:at])
			return
		}
		if s != to {
			l.deliver(u, to, buf[run:pos])
			to, run, swift = s, pos, u.answersSwiftly(s)
		}
		sh.owners.pop()
		if swift && l.answeredSwiftly(u, s.pend) {
			pos = at
			continue
		}
		if s.up != u { // it has left
			u.tail, run, pos = tailHeld, at, at
			continue
		}
		if !u.inTurn(s, buf[pos:at]) {
			l.deliver(u, to, buf[run:pos])
			l.stray(u, buf[pos:at])
			return
		}
		u.s = s
		l.countSwiftly(u, s)
		l.progressed(u)
		run, _ = l.settleReply(u, s, buf, run, pos, at)
		pos = at
		swift = u.answersSwiftly(s)
	}
	l.deliver(u, to, buf[run:pos])
	l.sharedRest(u, buf[pos:])
}

// answersSwiftly reports whether s gets replies to plain commands as they come. Only a
// reply that is not settled swiftly changes that.
func (u *upstream) answersSwiftly(s *session) bool {
	return s.up == u && u.tail == tailHeld && !u.overtaken && s.out.replies == repliesOn &&
		s.on.cfg.Acknowledge == config.ByMaster && !s.on.guards && s.pend != nil && !s.pend.aside()
}

// answeredSwiftly settles the reply to a plain command with nothing of ours behind it.
func (l *links) answeredSwiftly(u *upstream, p *pending) bool {
	switch u.rep.Type() {
	case '$', '+', ':':
	case '-':
		return false
	default:
		if u.share.asking != nil { // it may be the answer
			return false
		}
	}
	if p.pair >= len(p.q) {
		return false
	}
	if e := &p.q[p.pair]; e.kind != command.Plain || e.inspect || p.off+int(e.size) > p.sent || p.pair+1 < len(p.q) && p.q[p.pair+1].kind == command.Answer {
		return false
	}
	p.pop()
	l.settledSwiftly++
	return true
}

// countSwiftly counts what answeredSwiftly has settled for s.
func (l *links) countSwiftly(u *upstream, s *session) {
	if l.settledSwiftly > 0 {
		s.wait.tries = 0
		l.progressed(u)
		s.site.answered(s, l.settledSwiftly)
		l.settledSwiftly = 0
	}
}

// deliver sends a session its replies and continues what waited for them.
func (l *links) deliver(u *upstream, s *session, p []byte) {
	l.countSwiftly(u, s)
	if s == nil || s.up != u || !l.answers.send(s, p) || !l.answers.giveDue(s) || s.up != u {
		return
	}
	l.heed(u, s)
	switch {
	case (!u.usable() || s.pend.aside()) && u.drained(s):
		l.answers.depart(s)
	case len(s.in.buf) > s.in.scanned:
		if s.pend.few() {
			l.again(s)
		}
	case s.in.left:
		l.again(s)
	}
}

// sharedRest keeps the beginning of a reply. A large reply is forwarded while it arrives, and
// the next commands of its client get an upstream of their own.
func (l *links) sharedRest(u *upstream, part []byte) {
	if !u.usable() || len(u.share.members) == 0 || u.share.heir != nil {
		l.look(u)
	}
	if len(part) == 0 {
		return
	}
	s := u.share.owners.next()
	if u.tail == tailHeld {
		switch {
		case len(part) <= keepReply:
			u.in = append(u.in, part...)
			return
		case s == nil || u.rep.Type() == '>' || s.up == u && !u.inTurn(s, part):
			l.stray(u, part[:60])
			return
		}
		if u.s = s; s.up != u {
			u.tail = tailDropped
		} else if u.tail = l.begin(u, part); u.tail == tailPaired {
			part = l.beginPaired(u, part)
		}
	}
	if u.tail == tailPaired && s.up == u && l.answers.send(s, part) {
		l.heed(u, s)
	}
}

// stray ends an upstream that sent a reply without a command: from then on it is unknown whose
// replies come.
func (l *links) stray(u *upstream, frame []byte) {
	l.answers.unexpected(u, frame, "the shared connection is ended")
	l.answers.lost(u, "sent a reply that nobody waits for")
}

// lostShared settles what all members had in flight. known: the end of the upstream was
// expected.
func (l *links) lostShared(u *upstream, known bool) {
	first := u.share.owners.next()
	u.everyMember(func(s *session) {
		if !known && s.pend.awaits() {
			if l.hold.hesitate(s); s == first || s.wait.tries > 1 {
				s.pin.keepApart(command.PinRetry) // its command, or the size of its reply, may be what breaks the connection
			}
		}
		l.answers.leave(s)
	})
	u.share.owners = owners{}
	l.look(u)
}
