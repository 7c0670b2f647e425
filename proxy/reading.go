package proxy

import (
	"context"
	"errors"
	"slices"
	"time"

	"holdfast/config"
	"holdfast/node"
	"holdfast/proxy/command"
	"holdfast/resp"
	"holdfast/sentinel"
)

// Commands that a client sends together and that only read go to a replica as one batch, if the
// listener allows it (listeners[].reads) and nothing else of the client is in flight. The
// session need not know what happens to the batch: the client gets the replies that arrive, and
// the remaining commands are handled as if they had just been received.

// reads lets replicas answer commands that only read.
type reads struct {
	*loop
	active  []*reader // with batches in flight
	dirty   []*reader // to be written at the end of this round
	late    []*reader // may hold more to read
	batches []*batch  // finished, for reuse
}

// batch is the commands of one client on their way to a replica.
type batch struct {
	s    *session // nil: the client has gone, or the commands are sent elsewhere
	r    *reader
	cmds []byte
	n    int  // number of commands
	done int  // how many of them are answered
	sure bool // the replica was known to have what the client has seen
	fast bool // the server's command table says that all of them are fast

	calls bool      // FCALL is among them
	since time.Time // when the client began to wait for them
}

// rest returns the commands that are not answered.
func (b *batch) rest() []byte {
	var req resp.Request
	at := 0
	for range b.done {
		n, _, _ := req.Scan(b.cmds[at:])
		at += n
	}
	return b.cmds[at:]
}

// give sends replies to the client, if it still waits for them.
func (b *batch) give(l *reads, replies []byte) {
	if b.s != nil {
		l.answers.send(b.s, replies)
	}
}

// crew is the connections to replicas that the clients of one key share.
type crew struct {
	readers []*reader
	looked  time.Time // when the replicas were last chosen
	used    time.Time
}

// crewKey is what must be equal for clients to share such connections.
type crewKey struct {
	key
	on *listener // which says from which replicas they may read
}

// lookAgain is how often the replicas are chosen anew.
const lookAgain = 100 * time.Millisecond

// crewTime is how long unused connections are kept.
const crewTime = time.Minute

// takes sends buf to a replica, if possible. If it returns false, buf is handled as usual.
func (l *reads) takes(s *session, buf []byte) bool {
	if !l.may(s) {
		return false
	}
	found, end := l.onlyReads(s, buf)
	if found.n == 0 {
		return false
	}
	var r *reader
	if s.sight.seen != unknown {
		r = l.choose(s)
	}
	if s.sight.wanted = r == nil; r == nil {
		return false
	}
	b := reuse(&l.batches)
	found.s, found.cmds, found.sure = s, append(b.cmds[:0], buf[:end]...), r.version.covers(s.sight.seen)
	if found.since = s.wait.since; found.since.IsZero() {
		found.since = l.now
	}
	*b = found
	s.sight.batch = b
	l.time(s)
	l.sends(s)
	if s.phase == phaseWaiting || s.phase == phasePreparing {
		l.hold.stopWaiting(s)
		s.become(phaseIdle)
	}
	s.in.req, s.in.scanned = resp.Request{}, 0
	if end < len(buf) {
		s.in.buf = l.spare.join(s.in.buf, buf[end:])
	}
	l.add(r, b)
	return true
}

// may reports whether the state of a client allows reading from replicas now.
func (l *reads) may(s *session) bool {
	return s.pend == nil && s.sight.batch == nil && s.shares() && s.login.authed && !s.stranger() && s.out.replies == repliesOn &&
		s.in.part == partKept && !s.in.shedding.active() && s.seat.heading == nil && s.pin.run == 0 && s.plain()
}

// onlyReads returns the batch of the commands in buf, without their bytes, and where they end, if all
// of them only read; else an empty one. An incomplete command at the end is ignored.
func (l *reads) onlyReads(s *session, buf []byte) (found batch, end int) {
	table := s.site.m.table.Load()
	if table == nil {
		return batch{}, 0
	}
	found.fast = true
	req := resp.Request{MaxBulk: s.site.m.maxBulk.Load()}
	for at := 0; at < len(buf) && found.n < sharedInFlight; end = at {
		k, done, err := req.Scan(buf[at:])
		if err == nil && !done {
			break
		}
		if err != nil || req.Inline() || req.Empty() {
			return batch{}, 0
		}
		cmd := buf[at : at+k]
		r := table.Swift(resp.Name(cmd))
		if r == nil {
			of := table.Of(cmd)
			r = &of
		}
		calls := r.Turns && !r.Roams && s.site.calls.mayRead(cmd, l.now)
		if !r.Roams && !calls || r.Pin != command.PinNone || r.Kind.Stateful() || r.Kind == command.Script && !s.site.m.scripts.has(cmd) {
			return batch{}, 0
		}
		found.fast = found.fast && r.Fast
		found.calls = found.calls || calls
		at += k
		found.n++
	}
	return found, end
}

// open reports whether a client without a master may be read on, because a replica may answer.
// Once a command had to wait for the master, everything behind it waits, too.
func (l *reads) open(s *session) bool {
	if !s.on.reads || s.site.view.Serving() || (s.phase == phaseWaiting || s.phase == phasePreparing) && s.in.scanned < len(s.in.buf) {
		return false
	}
	return l.may(s) && s.sight.seen != unknown && l.choose(s) != nil
}

// choose returns the connection for a client's next batch: to a replica that, as far as is
// known, has what the client has seen. It prefers one that is written to in this round anyway,
// then the one with the least in flight. nil: ask the master.
func (l *reads) choose(s *session) (best *reader) {
	site := s.site
	if site.view.Serving() && site.stream == 0 && s.on.cfg.Consistency == config.BySession {
		return nil
	}
	k := crewKey{keyOf(s), s.on}
	c := site.crews[k]
	if c == nil {
		c = &crew{}
		site.crews[k] = c
	}
	if c.used = l.now; l.now.Sub(c.looked) >= lookAgain {
		c.looked = l.now
		l.muster(s, c, k)
	}
	for _, r := range c.readers {
		if r.ready(l.now) && (r.any || r.promises(s, l.now)) && r.before(best) {
			best = r
		}
	}
	return best
}

// muster connects to the replicas that may be read from. While no master serves, these are the
// ones that followed it last.
func (l *reads) muster(s *session, c *crew, k crewKey) {
	l.armWithin(crewTime)
	if s.site.view.Serving() {
		c.findFit(s.site, k)
	}
	for _, r := range c.readers {
		r.forget()
		l.watch(r)
		if r.fit && r.u == nil && !r.preparing && !l.now.Before(r.notBefore) {
			l.prepare(s, r, k.key)
		}
	}
}

// findFit finds the replicas that may be read from.
func (c *crew) findFit(site *site, k crewKey) {
	for _, r := range c.readers {
		r.fit = false
	}
	for _, replica := range site.view.Replicas() {
		if !replica.Fit(&k.on.cfg) || replica.Address == site.view.Master && site.m.role == config.ByTheMaster {
			continue
		}
		r := c.reader(replica.Address)
		if r == nil {
			r = &reader{addr: replica.Address, any: k.on.cfg.Consistency == config.Eventual, count: site.m.readsAt(replica.Address)}
			r.near = slices.ContainsFunc(k.on.cfg.Prefer, func(p config.Place) bool { return p.Holds(replica.Address) })
			c.readers = append(c.readers, r)
		}
		r.fit = true
	}
}

// tidy closes connections that were not used for long.
func (l *reads) tidy(site *site) {
	for k, c := range site.crews {
		if l.now.Sub(c.used) < crewTime || !site.view.Serving() || slices.ContainsFunc(c.readers, func(r *reader) bool { return r.preparing || !r.idle() }) {
			l.armWithin(crewTime)
			continue
		}
		for _, r := range c.readers {
			if r.u != nil {
				l.links.dropUpstream(r.u)
				r.u = nil
			}
		}
		delete(site.crews, k)
	}
}

func (c *crew) reader(addr string) *reader {
	for _, r := range c.readers {
		if r.addr == addr {
			return r
		}
	}
	return nil
}

// survey asks the master for its offset, behind the commands just accepted, if the client would
// have liked to read from a replica. A client that only writes causes no question.
func (l *reads) survey(s *session) {
	p := s.pend
	if p == nil || p.empty() || p.last().flag&flagSurvey != 0 {
		return
	}
	if s.on.cfg.Consistency == config.Eventual {
		s.sight.seen = seen{}
		return
	}
	for _, e := range p.q[p.head:] {
		if e.kind != command.Select && e.kind != command.Own { // others write, read, or let the master tell what others write
			s.sight.seen = unknown
		}
	}
	if s.sight.wanted && s.shared() != nil && s.in.part == partKept && !p.alone() && !p.aside() {
		l.places.pushOwn(s, howFar)
		p.last().flag |= flagSurvey
		s.sight.wanted = false
	}
}

// howFar asks a node for its replication stream and offset.
var howFar = command.Encode("INFO", "replication")

// surveyed handles the answer. If more commands are pending, another answer will follow.
func (l *reads) surveyed(u *upstream, s *session, reply []byte) {
	v, ok := readVersion(reply)
	if !ok {
		l.unable(u.site, u.view.Master, reply)
		return
	}
	if s.pend == nil || s.pend.empty() {
		s.sight.seen, s.sight.at = v.seen, l.now.UnixNano()
	}
	if u.usable() && u.view == u.site.view {
		u.site.stream = v.stream
	}
}

// unable logs that a node does not tell its offset, so that replicas cannot be used.
func (l *reads) unable(site *site, node string, reply []byte) {
	l.seldom(notSurveyed, l.log.Warn()).Str("master", site.m.name).Str("node", node).Str("reply", firstLine(reply)).
		Msg("reads go to the master, because a node does not tell its replication offset; the clients' user may need +info")
}

// onView applies a new View. If no master serves, replicas are tried for the commands that
// wait.
func (l *reads) onView(site *site) {
	if site.view.Serving() {
		site.stream = streamOf([]byte(site.view.Stream))
		for _, c := range site.crews {
			c.looked = time.Time{}
		}
		return
	}
	l.retryAll(site)
}

// retryAll calls retry for all clients, if no master serves.
func (l *reads) retryAll(site *site) {
	if site.view.Serving() {
		return
	}
	for s := range l.clientsOf(site) {
		l.retry(s)
	}
}

// retry lets a replica answer the commands of a client that waits for a master, if one can by
// now.
func (l *reads) retry(s *session) {
	if !s.on.reads || s.site.view.Serving() || !l.may(s) || s.sight.seen == unknown || l.choose(s) == nil {
		return
	}
	buf := s.in.buf
	if len(buf) == 0 {
		l.again(s)
		return
	}
	if s.in.buf = nil; l.takes(s, buf) {
		l.spare.put(buf)
	} else {
		s.in.buf = buf
	}
}

// prepare orders a connection to a replica, with the state that the sessions of this key share.
func (l *reads) prepare(s *session, r *reader, k key) {
	o := order{reader: r, site: s.site, ctx: context.Background(), proto: k.proto,
		view: &sentinel.View{Name: s.site.m.name, State: sentinel.Serving, Master: r.addr, Proven: true}}
	o.way, o.other = s.on.ways(s.state.ForMany(k.db, true))
	r.preparing = true
	l.hold.enqueue(o)
}

// receive takes over a prepared connection.
func (l *reads) receive(o order, res prepared) {
	r := o.reader
	r.preparing = false
	if res.err == nil && res.locked {
		closeFD(res.fd)
		res.err = errors.New("requires a login")
	}
	u := &upstream{reader: r, site: o.site, fd: res.fd, id: res.id, tls: res.tls, view: o.view, proven: res.proven}
	if res.err == nil {
		if _, res.err = l.adopt(u.fd, nil, u); res.err != nil {
			l.drop(u.fd)
		}
	}
	if res.err != nil {
		r.notBefore = l.now.Add(lastBackoff)
		l.seldom(notRead, l.log.Warn()).Str("master", o.site.m.name).Str("node", r.addr).Str("reason", node.Bare(res.err).Error()).
			Msg("cannot read from a replica")
		return
	}
	l.adopted(u)
	r.u, r.lag, r.tail, r.since = u, 0, tailHeld, l.now
	l.retryAll(o.site)
}
