package proxy

import (
	"bytes"
	"slices"
	"syscall"
	"time"

	"holdfast/proxy/command"
)

// A replica serves all clients of a key on one connection. Before and after each batch of
// writes, holdfast asks the replica for its replication offset (howFar). The first answer shows
// whether the replies that follow are new enough for each client, the second how far the
// clients have seen the data then. A reply that is too old is discarded, and the master is
// asked. Clients that accept data of any age need only the first answer, which also shows
// whether the replica has the master's data at all.

// reader is a connection to a replica.
type reader struct {
	addr      string
	any       bool      // clients accept data of any age
	blind     bool      // and their user may not ask for the offset
	near      bool      // preferred by the listener
	u         *upstream // nil: not connected
	preparing bool
	fit       bool      // the replica may be read from
	since     time.Time // when the connection was made
	notBefore time.Time // no new attempt before this time
	refusing  time.Time // no batch before this time, because the replica has refused one
	retries   *site     // whose clients have taken batches back and may try another replica; nil: none

	out     []byte   // to be written
	turns   []*batch // what the next replies answer; nil: the question for the offset
	head    int      // index in turns
	given   []*batch // answered batches whose clients wait for the offset that follows
	tail    tail     // what happens to the rest of the current reply
	halted  bool     // not read, because its only client does not keep up
	gathers bool     // in reads.dirty
	active  bool     // in reads.active

	version  version       // by the last answer to howFar
	heard    time.Time     // when that came
	unfit    bool          // it showed no data of this master
	lag      time.Duration // estimate of how long the replica lacks what the master has
	progress time.Time     // when the last reply came, or the first batch after all were answered
	count    *readCounts
}

func (r *reader) idle() bool { return r.head == len(r.turns) }

// load returns how much is in flight.
func (r *reader) load() int { return len(r.turns) - r.head }

// streamsTo returns the session that has received only a part of a reply, or nil.
func (r *reader) streamsTo() *session {
	if r.tail != tailPaired {
		return nil
	}
	return r.turns[r.head].s
}

// othersWait reports whether a batch stands behind the first.
func (r *reader) othersWait() bool { return r.load() > 2 || r.load() == 2 && r.turns[r.head+1] != nil }

// before reports whether r is a better choice than o.
func (r *reader) before(o *reader) bool {
	switch {
	case o == nil || r.near != o.near:
		return o == nil || r.near
	case r.gathers != o.gathers:
		return r.gathers
	}
	return r.load() < o.load()
}

// ready reports whether commands may be written.
func (r *reader) ready(now time.Time) bool {
	return r.u != nil && r.fit && !r.unfit && !now.Before(r.refusing) && (r.idle() || now.Sub(r.progress) <= stallTime)
}

// promises reports whether the replica has, or by now may have, what the client has seen.
// Without a master it is tried once, and again only when watch has found that it has caught up.
func (r *reader) promises(s *session, now time.Time) bool {
	if v := s.site.view; !v.Serving() {
		return r.version.covers(s.sight.seen) && !r.version.syncs || r.heard.Before(v.Since) || r.heard.Before(time.Unix(0, s.sight.at))
	}
	if r.version.syncs && now.Sub(r.progress) < lookAgain {
		return false
	}
	return r.version.covers(s.sight.seen) || now.UnixNano()-s.sight.at >= int64(r.lag)
}

// ask requests the replica's offset, unless that is already the last thing requested.
func (r *reader) ask() {
	if r.blind || !r.idle() && r.turns[len(r.turns)-1] == nil {
		return
	}
	r.out = append(r.out, howFar...)
	r.push(nil)
}

// push records what the next reply will answer.
func (r *reader) push(b *batch) {
	if len(r.turns) == cap(r.turns) && r.head > len(r.turns)/2 {
		left := copy(r.turns, r.turns[r.head:])
		clear(r.turns[left:])
		r.turns, r.head = r.turns[:left], 0
	}
	r.turns = append(r.turns, b)
}

// begin schedules a write at the end of the round, which begins with the question for the offset.
func (l *reads) begin(r *reader) {
	if r.idle() {
		r.progress = l.now
	}
	if !r.gathers {
		r.gathers = true
		l.dirty = append(l.dirty, r)
		r.ask()
	}
	if !r.active {
		r.active = true
		l.active = append(l.active, r)
		l.armWithin(stallTime)
	}
}

// watch asks for the offset of a replica that gets no batches, to learn when it can answer again.
func (l *reads) watch(r *reader) {
	if r.u != nil && r.fit && !r.blind && r.idle() && (r.unfit || !r.u.site.view.Serving() && l.now.Sub(r.heard) >= lookAgain/2) {
		l.begin(r)
	}
}

// add schedules a batch to be written at the end of the round.
func (l *reads) add(r *reader, b *batch) {
	l.begin(r)
	if b.calls {
		r.out = appendReadOnly(r.out, b.cmds)
	} else {
		r.out = append(r.out, b.cmds...)
	}
	b.r = r
	r.push(b)
	l.readOn(r)
}

// flush writes what has gathered in this round.
func (l *reads) flush() {
	for _, r := range l.dirty {
		if r.gathers = false; r.u != nil {
			if !r.any {
				r.ask()
			}
			l.write(r)
		}
	}
	l.dirty = l.dirty[:0]
}

// write is links.submit for replicas. They only get commands that read, so the View need not be
// checked.
func (l *reads) write(r *reader) {
	u, at := r.u, 0
	for !u.full && (at < len(r.out) || len(u.unsent) > 0) {
		n, full, errno := l.writeTo(u, r.out[at:])
		if errno != 0 && errno != syscall.EAGAIN {
			l.lost(r, errno.Error())
			return
		}
		at += n
		u.full = full
	}
	r.out = r.out[:copy(r.out, r.out[at:])]
}

// event handles an event of a connection to a replica.
func (l *reads) event(r *reader, ev uint32) {
	if ev&evWrite != 0 && r.u.full {
		r.u.full = false
		l.write(r)
	}
	if ev&evRead != 0 && r.u != nil {
		r.u.ending = r.u.ending || ev&evGone != 0
		l.read(r)
	}
}

// read reads replies, one buffer per round. While a client does not keep up with a large reply
// and no other client waits, the replica is not read, so that it sees the back pressure.
func (l *reads) read(r *reader) {
	u := r.u
	s := r.streamsTo()
	if r.halted = s != nil && !r.othersWait() && l.links.behind(s) && !u.ending; r.halted {
		l.release(r, r.version.upTo()) // the offset that they wait for comes behind this reply
		return
	}
	start := copy(l.buf, u.in)
	n, full, errno := l.readFrom(u.fd, u.tls, l.buf[start:])
	switch {
	case errno == syscall.EAGAIN:
		return
	case errno != 0:
		l.lost(r, errno.Error())
		return
	case n == 0:
		l.lost(r, closedByNode)
		return
	}
	u.in = l.spare.put(u.in)
	r.progress = l.now
	if l.replies(r, l.buf[:start+n], start); r.u == u && (full || u.ending) {
		l.late = append(l.late, r)
	}
}

// readOn continues a halted reader.
func (l *reads) readOn(r *reader) {
	if r.halted {
		r.halted = false
		l.late = append(l.late, r)
	}
}

// readLate reads where the previous round stopped, and offers withdrawn batches to other replicas.
func (l *reads) readLate() {
	late := l.late
	l.late = nil
	for _, r := range late {
		if r.u != nil {
			l.read(r)
			l.links.relieve()
		}
		if site := r.retries; site != nil {
			r.retries = nil
			l.retryAll(site)
		}
	}
}

// replies gives clients their replies. The first `at` bytes of buf have been scanned before.
// Consecutive replies for one client are sent together.
func (l *reads) replies(r *reader, buf []byte, at int) {
	u := r.u
	run, pos := 0, 0 // buf[run:pos] belongs to the first batch and is not yet sent
	for at < len(buf) {
		n, done, err := u.rep.Scan(buf[at:])
		at += n
		switch {
		case err != nil:
			l.keepRest(r, buf[:pos], run, pos)
			l.lost(r, "reply is not RESP: "+err.Error())
			return
		case !done:
			l.keepRest(r, buf, run, pos)
			return
		case r.idle() || u.rep.Type() == '>':
			l.keepRest(r, buf[:pos], run, pos)
			l.answers.unexpected(u, buf[pos:at], "the connection to the replica is ended")
			l.lost(r, "sent a reply that nobody waits for")
			return
		}
		b, frame := r.turns[r.head], buf[pos:at]
		pos = at
		if b == nil {
			if r.head++; !l.heard(r, frame) {
				return
			}
			run = at
			continue
		}
		if r.tail == tailHeld && !l.passes(r, b, frame) {
			b.give(l, buf[run:at-len(frame)])
			l.refuse(b, frame)
			run = at
		}
		large := r.tail != tailHeld
		if r.tail = tailHeld; b.s == nil {
			run = at
		}
		if b.done++; b.done == b.n || large {
			b.give(l, buf[run:at])
			run = at
		}
		if b.done == b.n {
			l.answered(r, b)
		} else if large {
			l.heed(b)
		}
	}
	l.keepRest(r, buf, run, pos)
}

// keepRest keeps the beginning of a reply, buf[pos:]. A large reply is forwarded while it arrives.
func (l *reads) keepRest(r *reader, buf []byte, run, pos int) {
	rest := buf[pos:]
	if r.idle() || r.turns[r.head] == nil {
		if len(rest) > 0 {
			r.u.in = l.spare.join(nil, rest)
		}
		return
	}
	b := r.turns[r.head]
	if r.tail == tailHeld && len(rest) > keepReply {
		if r.tail = tailPaired; !l.passes(r, b, rest) {
			r.tail = tailDropped
		}
	}
	switch r.tail {
	case tailPaired:
		b.give(l, buf[run:])
	case tailDropped:
		b.give(l, buf[run:pos])
		l.refuse(b, rest)
	default:
		b.give(l, buf[run:pos])
		l.heed(b)
		if len(rest) > 0 {
			r.u.in = l.spare.join(nil, rest)
		}
	}
}

// heed moves a client that does not keep up to its own connection for the rest.
func (l *reads) heed(b *batch) {
	if b.s != nil && l.links.behind(b.s) {
		b.s.pin.keepApart(command.PinLarge)
		l.withdraw(b, true)
	}
}

// passes reports whether the client gets a reply. An error may be specific to the replica, and
// data may be too old; in both cases the master is asked.
func (l *reads) passes(r *reader, b *batch, reply []byte) bool {
	if b.s == nil || reply[0] == '-' || r.unfit {
		return false
	}
	if b.done > 0 || r.any {
		return true
	}
	s, site := b.s, b.s.site
	had := r.version.covers(s.sight.seen)
	if !had && !b.sure {
		r.learn(time.Duration(l.now.UnixNano() - s.sight.at))
	}
	if had && !r.version.syncs && (!site.view.Serving() || r.version.stream == site.stream) {
		return true
	}
	r.count.old.Add(uint64(b.n))
	return false
}

// refuse sends the batch to the master instead. If there is no master, another replica may
// answer, unless this reply was an error that it might give, too. A replica that can answer nobody now is
// left out for a while or, if it cannot be asked for its state, until the replicas are chosen anew.
func (l *reads) refuse(b *batch, reply []byte) {
	if b.s == nil {
		return
	}
	failed := reply[0] == '-'
	if refusalOf(reply) == refusalRole {
		failed, b.r.refusing = false, l.now.Add(lastBackoff)
		b.r.fit = b.r.fit && !b.r.blind
	}
	if failed && b.calls {
		b.s.site.calls.refuse(b.rest(), l.now)
	}
	l.withdraw(b, failed || b.s.site.view.Serving())
}

// learn raises the estimated lag of the replica, which lacked what a client had seen so long ago.
func (r *reader) learn(age time.Duration) { r.lag = min(2*age, time.Second) }

// forget lowers it with each lookAgain. Otherwise clients that read without a pause would never
// try a replica again that has lagged for a moment.
func (r *reader) forget() { r.lag -= r.lag / 8 }

// answered completes a batch, except for how far its client has seen the data.
func (l *reads) answered(r *reader, b *batch) {
	r.head++
	if b.s != nil {
		r.count.reads.Add(uint64(b.n))
		b.s.accepted(b.n)
		b.s.traffic.Reads += uint64(b.n)
		b.s.site.answered(b.s, b.n)
		l.stop(b.s)
	}
	if r.given = append(r.given, b); r.any {
		l.release(r, seen{})
	}
}

// heard handles the answer to howFar. It returns false if the connection is given up.
func (l *reads) heard(r *reader, reply []byte) bool {
	v, ok := readVersion(reply)
	if !ok && r.any && (bytes.HasPrefix(reply, []byte("-NOPERM")) || bytes.HasPrefix(reply, []byte("-ERR unknown command"))) {
		r.blind = true // the connection was checked with holdfast's own login
		return true
	}
	if !ok {
		l.unable(r.u.site, r.addr, reply)
		l.lost(r, "does not say how far it is")
		return false
	}
	r.version, r.heard = v, l.now
	r.unfit = v.empty() || !r.u.site.m.tracker.HadStream(v.stream, v.before)
	l.release(r, v.seen)
	if v.master && r.u.site.view.Serving() {
		l.lost(r, "says role:master")
		return false
	}
	return true
}

// release continues the clients whose batches are answered.
func (l *reads) release(r *reader, upTo seen) {
	for _, b := range r.given {
		s := b.s
		if l.recycle(b); s == nil {
			continue
		}
		s.sight = sight{seen: upTo, at: l.now.UnixNano()}
		if l.answers.giveDue(s) && (s.in.left || len(s.in.buf) > 0) {
			l.again(s)
		}
	}
	r.given = r.given[:0]
}

// recycle keeps a finished batch for reuse.
func (l *reads) recycle(b *batch) {
	if b.s = nil; cap(b.cmds) <= spareLog && len(l.batches) < spareMost {
		l.batches = append(l.batches, b)
	}
}

// withdraw takes the unanswered commands of a batch back, as if the client had just sent them.
// master: they must go to the master.
func (l *reads) withdraw(b *batch, master bool) {
	s := b.s
	if s == nil {
		return
	}
	if b.done > 0 {
		s.accepted(b.done)
		s.traffic.Reads += uint64(b.done)
		s.site.answered(s, b.done)
	}
	behind := s.in.buf
	s.in.buf = append(l.spare.join(nil, b.rest()), behind...)
	l.spare.put(behind)
	b.s, s.sight.batch = nil, nil
	switch {
	case master:
		s.sight = sight{seen: unknown}
	case b.done > 0 && !b.r.any: // and what it got may be newer than what it had seen
		s.sight = sight{seen: b.r.version.upTo(), at: l.now.UnixNano()}
	}
	if l.weigh(s); s.phase != phaseClosed && !s.site.view.Serving() {
		l.wait(s, b)
	}
	l.again(s)
}

// wait holds the client of a withdrawn batch while no master serves. Its time runs from the
// first attempt, so that further attempts do not extend hold.max_wait.
func (l *reads) wait(s *session, b *batch) {
	if l.requests.putOff(s); !s.wait.since.IsZero() && b.done == 0 {
		s.wait.since = b.since
	}
	if b.r.retries == nil {
		b.r.retries = s.site
		l.late = append(l.late, b.r)
	}
}

// abandon records that the client no longer waits for its batch.
func (l *reads) abandon(s *session) {
	if b := s.sight.batch; b != nil {
		b.s, s.sight.batch = nil, nil
		l.readOn(b.r) // it may be what the replica waited for
	}
}

// lost gives up a connection. Its clients' commands are sent elsewhere, except that a client
// with a part of a reply is closed.
func (l *reads) lost(r *reader, why string) {
	u := r.u
	l.log.Debug().Str("master", u.site.m.name).Str("node", r.addr).Str("reason", why).Msg("connection to a replica lost")
	u.site.count.add(statUpstreamsLost, 1)
	l.release(r, r.version.upTo())
	for _, b := range r.turns[r.head:] {
		if b == nil {
			continue
		}
		if r.tail == tailPaired && b.s != nil {
			l.close(b.s, cutHalfReply)
		}
		r.tail = tailHeld
		l.withdraw(b, false)
		l.recycle(b)
	}
	clear(r.turns)
	r.u, r.version, r.out, r.turns, r.head = nil, version{}, r.out[:0], r.turns[:0], 0
	r.heard, r.refusing, r.unfit, r.blind = time.Time{}, time.Time{}, false, false
	l.links.dropUpstream(u)
	if l.now.Sub(r.since) < lastBackoff {
		r.notBefore = l.now.Add(lastBackoff)
		return
	}
	for _, c := range u.site.crews {
		c.looked = time.Time{} // Sentinel closes all connections of a node that gets another role or master
	}
}

// overdue reports whether a batch that may be slow has taken longer than its client may wait for a master.
func (l *reads) overdue(b *batch) bool {
	return b.s != nil && !b.s.site.view.Serving() && l.now.Sub(b.since) >= max(l.hold.patience(b.s), l.p.timeout)
}

// look moves clients away that have waited too long behind the command of another, and gives up
// replicas that do not answer.
func (l *reads) look() {
	l.active = slices.DeleteFunc(l.active, func(r *reader) bool {
		held := l.now.Sub(r.progress)
		switch {
		case r.u == nil || r.idle():
			r.active = false
			return true
		case held <= stallTime || r.halted:
		case held > l.p.timeout && notTaken(r.u.fd) > 0, held > max(l.p.maxWait(r.u.site.m), l.p.timeout):
			l.lost(r, "does not answer")
		default:
			l.release(r, r.version.upTo())
			first := true // this batch may be what takes so long
			for _, b := range r.turns[r.head:] {
				if b != nil && (!first || (b.fast || l.overdue(b)) && r.tail == tailHeld) {
					l.withdraw(b, false)
				}
				first = first && b == nil
			}
		}
		return false
	})
	if len(l.active) > 0 {
		l.armWithin(stallTime)
	}
}
