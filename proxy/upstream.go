package proxy

import (
	"syscall"
	"time"

	"holdfast/proxy/command"
	"holdfast/resp"
	"holdfast/sentinel"
)

// links moves bytes to nodes and from them. For shared upstreams it keeps lists of what to do
// next.
type links struct {
	*loop
	late    []*upstream // may hold more to read
	dirty   []*upstream // to be written, or retired, at the end of this round
	watched []*upstream // answers are due from them, or were

	out            []byte // buffer for one write
	settledSwiftly int    // answers to the session that is receiving replies, not yet counted
}

// upstream is a connection to a node, created under one View. It belongs to one session, is
// shared by many (share), is a spare that nobody uses, or leads to a replica (reader). It is
// never pointed at another node: once its View is superseded nothing more is written, and it
// only delivers the answers that are in flight. (If the next View proves the same process, the
// upstream continues under that View, see provenAgain.)
type upstream struct {
	s      *session  // its session; if shared, the session whose reply is being handled
	share  *sharing  // nil: one session's own
	reader *reader   // nil: it leads to the master
	side   *sideline // nil: it carries commands of clients
	site   *site
	fd     int
	tls    *secure // nil: no TLS
	view   *sentinel.View
	id     uint64     // of the connection at the node; 0: unknown
	rep    resp.Reply // finds the end of the current reply
	in     []byte     // the beginning of a reply, scanned and held back until the rest arrives
	other  []byte     // sent to the client in place of the current reply
	unsent []byte     // the rest of a TLS record that the socket took in part
	tail   tail       // what happens to the rest of the current reply

	condition condition
	closed    time.Time     // when the node closed it, see upClosed
	heard     time.Time     // when the node last sent anything
	fault     syscall.Errno // why it can no longer be written to

	full      bool // the socket did not take everything
	throttled bool // not read to the end, because its client does not keep up
	more      bool // there may be unread bytes
	ended     bool // holdfast has closed its writing side
	ending    bool // the node has closed its side
	overtaken bool // another node may have been promoted before the bytes being handled arrived
	soiled    bool // not to be reused for another session: its state may be unknown, or the node remembers that it was tracked
	awry      bool // a HELLO is in flight that gives it its session's protocol
	proven    bool // the role was proven, by the View's probe or on this connection
	watched   bool // in links.watched

	letGo letGo // whether the node was asked to let go of its client

	remnant *remnant // the login whose connection this is, while it is lent to a session
	last    bool     // the node no longer accepts its login, so it cannot be replaced

	knows uint32 // version of its session's state that the node has acknowledged; not if shared

	key       key // set on spares, like the following
	label     command.Label
	idleSince time.Time
}

// condition is how close a connection to a node is to its end. It moves to the right, sometimes
// by several steps, and back only if the next View proves the same process:
//
//	open <---> suspended ---> finished ---> denied ---> closed ---> gone
type condition uint8

const (
	upOpen      condition = iota
	upSuspended           // its View is over; nothing is written unless the same process is proven again
	upFinished            // nothing more is written; it is left once everything due has arrived
	upDenied              // the node is no master, or refused a command that the connection needs; it is left at once
	upClosed              // the node has closed it; whether because of this client is not known yet
	upGone                // what still arrives is discarded
)

// become moves the condition, if that is allowed.
func (u *upstream) become(c condition) {
	if c > u.condition || c == upOpen && u.condition == upSuspended {
		u.condition = c
	}
}

// tail is what happens to a reply that is too large to be held back.
type tail uint8

const (
	tailHeld     tail = iota
	tailPaired        // forwarded; it answers the next due command
	tailUnpaired      // forwarded; it is a message
	tailUnheard       // not forwarded, because its client has switched replies off
	tailDropped       // discarded; the command will be sent again
)

// usable reports whether commands may be written.
func (u *upstream) usable() bool { return u.condition == upOpen }

// spare reports whether nobody uses the connection.
func (u *upstream) spare() bool { return u.share == nil && u.s == nil }

// hearsay is how old the knowledge of what Sentinels say may be when holdfast writes to a
// master or believes its answers. From a leader's election to the promotion it takes 100 ms and
// more.
const hearsay = 5 * time.Millisecond

// newest returns the current View, after making sure that the tracker has processed what the
// Sentinels have sent, even if this process was short of CPU. Writers may pass the time of the
// round as now: it can only be too early, and answers are judged by the clock.
func (site *site) newest(now time.Time) *sentinel.View {
	if now.Sub(site.abreast) > hearsay {
		site.m.tracker.CatchUp()
		site.abreast = time.Now()
	}
	return site.m.tracker.View()
}

// submit writes to a master and returns how many bytes of b it took. It is the only way by
// which a command reaches one, so the View is checked here: nothing is written under a
// superseded View. ok is false if nothing more can be written.
func (l *links) submit(u *upstream, b []byte) (n int, ok bool) {
	if u.site.newest(l.now) != u.view {
		u.become(upSuspended) // onView will follow
		return 0, false
	}
	n, full, errno := l.writeTo(u, b)
	if errno != 0 && errno != syscall.EAGAIN {
		l.hearOut(u, errno)
		return 0, false
	}
	u.full = full
	return n, true
}

// flush writes what a session has accepted.
func (l *links) flush(s *session) {
	if s.on.tunnel {
		l.flushTunnel(s)
		return
	}
	u, p := s.up, s.pend
	if u == nil || p == nil || !u.usable() || s.phase == phasePaused || p.aside() {
		return
	}
	if u.share != nil {
		l.queue(s, u)
		return
	}
	if u.full || len(p.unsent()) == 0 && len(u.unsent) == 0 {
		s.passEnd()
		return
	}
	for !u.full && (len(p.unsent()) > 0 || len(u.unsent) > 0) {
		n, ok := l.submit(u, p.unsent())
		if !ok {
			return
		}
		p.written(n)
		l.sends(s)
		l.watchOwn(u)
	}
	if p.last().flag&flagLarge != 0 {
		p.dropWritten()
	} else if p.kept() > l.p.replayBytes {
		p.forget()
	}
	s.passEnd()
}

// upstreamEvent handles an event of a connection to a node.
func (l *links) upstreamEvent(u *upstream, ev uint32) {
	switch {
	case u.reader != nil:
		l.reads.event(u.reader, ev)
		return
	case u.side != nil:
		l.answers.readSideline(u.side, ev)
		return
	case u.spare():
		l.places.spareEvent(u, ev)
		return
	}
	if ev&evWrite != 0 && u.full {
		if u.full = false; u.share != nil {
			l.unpark(u)
		} else if l.flush(u.s); !u.full {
			l.again(u.s)
		}
	}
	if ev&evRead != 0 {
		u.more = true
		if ev&evGone != 0 {
			u.ending = true
		}
		l.readUpstream(u)
	}
}

// readUpstream reads replies, at most one buffer per round. While the client does not keep up,
// its upstream is not read, so that Redis sees the same back pressure as on a direct
// connection.
func (l *links) readUpstream(u *upstream) {
	for l.slots[u.fd].u == u && u.condition < upClosed && !u.spare() {
		if l.heldBack(u) {
			u.throttled = true
			return
		}
		start := copy(l.buf, u.in)
		n, full, errno := l.readFrom(u.fd, u.tls, l.buf[start:])
		switch {
		case errno == syscall.EAGAIN && u.fault == 0:
			u.more, u.throttled = false, false
			return
		case errno == syscall.EAGAIN:
			l.answers.broken(u, u.fault)
			return
		case n == 0 || errno != 0:
			l.answers.broken(u, errno)
			return
		}
		if start == 0 && u.tail == tailHeld {
			l.timed(u)
		}
		u.heard = l.now
		if u.in = u.in[:0]; u.share == nil {
			u.in = l.spare.put(u.in) // an own upstream seldom needs the buffer again; a shared one does
		}
		if !full && !u.ending {
			u.more, u.throttled = false, false
		}
		v := u.site.newest(time.Now())
		u.overtaken = v != u.view && v.Overtakes(u.view, time.Now())
		switch {
		case u.share != nil:
			l.sharedReplies(u, l.buf[:start+n], start)
		case u.s.on.tunnel && u.overtaken:
			l.finish(u.s, cutTunnel) // an acknowledgement cannot be told from the result of a read
		case u.s.on.tunnel:
			l.answers.send(u.s, l.buf[:n])
		default:
			l.replies(u, l.buf[:start+n], start)
		}
		if full {
			l.readOn(u)
			return
		}
		if !u.ending {
			return
		}
	}
}

// hearOut ends an upstream that can no longer be written to, after reading what the node has
// already sent: that may explain why.
func (l *links) hearOut(u *upstream, why syscall.Errno) {
	u.fault, u.full, u.ending = why, true, true
	l.readOn(u)
}

// readOn schedules an upstream to be read in the next round.
func (l *links) readOn(u *upstream) {
	switch u.more = true; {
	case u.share != nil:
		l.late = append(l.late, u)
	case u.s != nil:
		l.again(u.s)
	}
}

// readLate reads the shared upstreams that the previous round put off.
func (l *links) readLate() {
	late := l.late
	l.late = nil
	for _, u := range late {
		if u.share != nil && l.slots[u.fd].u == u {
			l.readUpstream(u)
			l.relieve()
		}
	}
}

// dropUpstream closes an upstream. The system reserves the port of a connection that it has closed
// in the ordinary way for a minute. 500 clients a second that need their own would use up all
// ports, so if everything is answered, the connection is reset.
func (l *links) dropUpstream(u *upstream) {
	u.returned()
	u.in, u.unsent, u.tls = l.spare.put(u.in), nil, nil
	if settled := u.share == nil && u.s != nil && u.s.pend == nil && !u.s.on.tunnel; settled || notTaken(u.fd) > 0 {
		forsake(u.fd)
	}
	l.drop(u.fd)
	l.p.upstreams.Add(-1)
}

// replies pairs the received replies with the commands that are due. The first `at` bytes of
// buf have been scanned before. Replies that need no change go to the client straight from buf.
func (l *links) replies(u *upstream, buf []byte, at int) {
	s := u.s
	run, pos := 0, 0 // buf[run:pos] is for the client and not yet sent; the current reply begins at pos
	for at < len(buf) && u.condition != upGone {
		n, done, err := u.rep.Scan(buf[at:])
		at += n
		if err != nil {
			if l.answers.send(s, buf[run:pos]) {
				l.answers.lost(u, "reply is not RESP: "+err.Error())
			}
			return
		}
		if !done {
			break
		}
		var ok bool
		if run, ok = l.settleReply(u, s, buf, run, pos, at); !ok {
			return
		}
		pos = at
	}
	if l.rest(u, buf[:at], run, pos) {
		l.answers.afterReplies(u)
	}
}

// settleReply settles the reply buf[pos:at], which is due to s, and sends it if it cannot wait
// for the following ones. Earlier replies to s, buf[run:pos], are not yet sent. It returns
// where the unsent ones begin now; ok is false if s no longer uses the upstream.
func (l *links) settleReply(u *upstream, s *session, buf []byte, run, pos, at int) (unsent int, ok bool) {
	large := u.tail != tailHeld
	pass := l.answers.settled(u, buf[pos:at])
	if pass && !large && buf[pos] == '-' {
		u.site.count.fail(buf[pos:at])
	}
	if s.out.wrote || !pass {
		if !l.answers.giveApart(s, u, buf[run:pos], buf[pos:at], pass) {
			return at, false
		}
		run = at
	}
	if u.condition != upGone && (s.out.untold || s.pend != nil && s.pend.ours()) {
		if !l.answers.send(s, buf[run:at]) || !l.answers.giveDue(s) {
			return at, false
		}
		run = at
	}
	return run, s.up == u
}

// rest handles the end of a buffer: buf[run:pos] is for the client and not yet sent, buf[pos:]
// is the beginning of a reply. It returns false if the session is closed.
func (l *links) rest(u *upstream, buf []byte, run, pos int) bool {
	part := buf[pos:]
	if len(part) > keepReply && u.tail == tailHeld {
		if u.tail = l.begin(u, part); u.tail == tailPaired {
			l.answers.send(u.s, buf[run:pos])
			run = len(buf) - len(l.beginPaired(u, part))
		}
	}
	switch {
	case len(part) > 0 && (u.tail == tailPaired || u.tail == tailUnpaired):
		return l.answers.send(u.s, buf[run:])
	case u.tail == tailHeld && len(part) > 0:
		u.in = l.spare.join(nil, part)
	}
	return l.answers.send(u.s, buf[run:pos])
}

// begin decides what happens to a reply that is too large to be held back.
func (l *links) begin(u *upstream, part []byte) tail {
	if u.condition == upSuspended {
		l.hold.arm() // the node may never send the rest
	}
	p := u.s.pend
	unasked, _ := u.unasked(part)
	switch {
	case unasked, u.unfollowed():
		return tailUnpaired
	case !p.aside() && (p == nil || !p.sentWhole()):
		l.answers.early(u, '$', part) // too long for an error
		return tailDropped
	case p.aside() || u.voids(u.s, part) || !u.inspectLarge(part):
		return tailDropped
	}
	if u.s.pin.keepApart(command.PinLarge); u.s.out.replies != repliesOn {
		return tailUnheard
	}
	return tailPaired
}

// beginPaired prepares the client for a large reply, and returns what it still gets of its beginning.
func (l *links) beginPaired(u *upstream, part []byte) []byte {
	if u.s.confirms(part, true) {
		l.answers.withhold(u.s, nil)
	}
	head, n := u.largeHead(part)
	l.answers.send(u.s, head)
	return part[n:]
}

// endWrites closes the writing side. The node then gives up a blocking command that waits.
func (u *upstream) endWrites() {
	u.ended = true
	if u.tls != nil && len(u.unsent) == 0 {
		u.tls.farewell(u.fd)
	}
	shutdownWrite(u.fd)
}

// A tunnel forwards bytes without understanding them, for TLS from client to server and for
// protocols other than RESP. So nothing can be held, replayed or sent again: a tunnel ends with
// its View.

// tunnelOut forwards a client's bytes. The log of pending is the buffer for what the upstream's
// socket did not take; while it holds anything, the client is not read.
func (l *links) tunnelOut(s *session, b []byte) {
	if s.pend == nil {
		s.pend = l.spare.getPending()
	}
	s.pend.keep(b)
	l.flushTunnel(s)
}

// flushTunnel is flush for a tunnel.
func (l *links) flushTunnel(s *session) {
	u, p := s.up, s.pend
	if u == nil || p == nil || !u.usable() || len(p.unsent()) == 0 {
		return
	}
	n, ok := l.submit(u, p.unsent())
	if !ok {
		return
	}
	p.written(n)
	if p.off = p.sent; !u.full {
		l.releasePending(s)
		s.passEnd()
	}
}
