package proxy

import (
	"time"

	"holdfast/proxy/command"
)

// A session that needs an upstream joins a shared one, takes a spare, or waits for a new one,
// which is ordered here and made ready in prepare.go.

// pursue attaches a waiting session, or orders an upstream for it, if the View serves, the gate is
// open and the session is not about to move.
func (l *holding) pursue(s *session) {
	site := s.site
	if s.phase != phaseWaiting || s.summoned(l.now) || !l.mayAttach(s) || s.shares() && (l.join(s) || !l.pinLocked(s)) {
		return
	}
	if s.on.shared && s.pend == nil && l.places.takeSpare(s, keyOf(s)) {
		l.again(s)
		return
	}
	if l.now.Before(site.gate) || site.m.crowded(l.now) || l.places.refusedLately(s) {
		return
	}
	o := order{s: s, site: site, view: site.view, ctx: site.ctx, bytes: s.on.tunnel}
	if !s.on.tunnel {
		if s.state.RESP3() {
			o.proto = 3
		}
		o.way, o.other = s.on.ways(s.state)
	}
	o.knows = s.state.Version()
	if !site.vanguard.passed(l.now) {
		o.first = site.vanguard // only sessions of the vanguard get here
		o.first.enter()
	}
	s.wait.turn++
	o.turn = s.wait.turn
	s.become(phasePreparing)
	l.enqueue(o)
}

// mayAttach reports whether a client may be attached now: the View serves, the client's own
// delay is over, and the vanguard is attached.
func (l *holding) mayAttach(s *session) bool {
	site := s.site
	if !site.view.Serving() || site.view != site.m.tracker.View() || l.now.Before(s.wait.notBefore) {
		return false
	}
	return (site.vanguard.passed(l.now) || s.goesFirst()) && l.entered(s)
}

// join attaches a session to a shared upstream, if one has room.
func (l *holding) join(s *session) bool {
	t := s.site.trunks[trunkKey(s)]
	if t == nil || s.site.view != s.site.m.tracker.View() {
		return false
	}
	u := t.pick(l.now)
	if u == nil || !l.attachTo(s, u) {
		return false
	}
	l.places.label(s, ofTrunk) // after the commands that it brings
	l.links.flush(s)
	if s.in.left || len(s.in.buf) > 0 {
		l.again(s)
	}
	return true
}

// pinLocked reports whether a session that would share an upstream needs its own, because it
// must log in first. If not, a shared upstream is ordered.
func (l *holding) pinLocked(s *session) bool {
	if s.login.access == accessLogin && s.anonymous() {
		s.pinnedBy(command.PinLogin)
		return true
	}
	if !l.now.Before(s.site.gate) {
		l.orderShared(s)
	}
	return false
}

// orderShared orders a shared upstream for a waiting session.
func (l *holding) orderShared(s *session) {
	site := s.site
	t := site.trunkOf(trunkKey(s))
	t.enlist(s)
	if t.preparing || t.full(l.now, int(l.p.maxClients)) {
		return
	}
	k := t.key
	k.lane = laneOpen
	if site.m.table.Load() != nil {
		if u := site.spares.find(k, ofTrunk); u != nil {
			site.spares.remove(u)
			l.shareUpstream(t, u)
			return
		}
	}
	if l.places.refusedLately(s) {
		return
	}
	o := order{t: t, site: site, view: site.view, ctx: site.ctx, proto: k.proto}
	o.way, o.other = s.on.ways(s.state.ForMany(k.db, s.seat.heading == nil))
	t.preparing = true
	l.enqueue(o)
}

// attachTo attaches a session to an upstream; every way to one ends here. If the state of the
// session's connection is more than a key and names, the upstream must have been told all of
// it. Otherwise attachTo does nothing and returns false.
func (l *holding) attachTo(s *session, u *upstream) bool {
	switch {
	case s.plain():
		u.knows = s.state.Version() // no state to be told
	case u.share != nil || u.knows != s.state.Version():
		return false
	}
	s.up = u
	if s.become(phaseAttached); u.share != nil {
		u.share.sit(s)
	} else {
		u.s = s
	}
	l.waited(s)
	if s.pend != nil {
		s.pend.rewind()
		s.watch.sent = 0
		if u.share != nil {
			l.places.relabelAll(s)
		}
		if s.pend.writes(s.site.m) {
			s.sent.writesOn(u)
		}
	}
	return true
}

// receiveShared takes over a prepared shared upstream, or one that answers for the door.
func (l *holding) receiveShared(o order, res prepared) {
	site, t, door := o.site, o.t, o.t == &o.site.door.trunk
	t.preparing = false
	defer site.forget(t)
	if door && (res.err != nil || o.view != site.m.tracker.View()) {
		site.door.unask()
	}
	switch {
	case res.err != nil:
		l.attachFailed(o, res.err)
		return
	case o.view != site.view || o.view != site.m.tracker.View():
		closeFD(res.fd)
		l.admitWaiting(t)
		return
	}
	u := &upstream{site: site, fd: res.fd, id: res.id, tls: res.tls, view: o.view, proven: res.proven}
	switch {
	case !l.adoptUpstream(o, u):
	case door:
		l.judgedBy(u, res.locked)
	case res.locked:
		l.links.dropUpstream(u)
		l.lockOut(t)
	default:
		l.shareUpstream(t, u)
	}
}

// shareUpstream makes a connection available to all sessions of a key.
func (l *holding) shareUpstream(t *trunk, u *upstream) {
	u.s, u.share = nil, &sharing{trunk: t}
	t.ups = append(t.ups, u)
	l.p.shared.Add(1)
	if u.site.m.table.Load() == nil {
		u.site.unlisted[t.key.user] = true
	}
	l.admitWaiting(t)
	l.links.look(u) // to retire it if the waiting sessions have gone
}

// admitWaiting lets the waiting sessions try again, in order. In the lane of scripts it stops
// at the first that finds no upstream.
func (l *holding) admitWaiting(t *trunk) {
	waiting := t.waiting
	t.waiting = nil
	for i, s := range waiting {
		if s.wait.trunk != t {
			continue
		}
		s.wait.trunk = nil
		if l.pursue(s); s.wait.trunk == t && t.key.lane == laneScripts {
			t.waiting = append(t.waiting, waiting[i+1:]...)
			return
		}
	}
}

// lockOut handles sessions without a login that wait for an upstream, after the node has begun
// to require one: they must log in first.
func (l *holding) lockOut(t *trunk) {
	waiting := t.waiting
	t.waiting = nil
	for _, s := range waiting {
		if s.wait.trunk == t && s.phase == phaseWaiting {
			if s.wait.trunk = nil; s.login.access != accessOpen || !l.places.refusedNow(s) {
				l.enter(s, true)
			}
		}
	}
}

// receiveOwn takes over a prepared connection for a session, if that still waits for it.
func (l *holding) receiveOwn(o order, res prepared) {
	s := o.s
	if !o.wanted() {
		if res.fd >= 0 {
			closeFD(res.fd)
		}
		return
	}
	s.become(phaseWaiting)
	switch {
	case res.err != nil:
		l.attachFailed(o, res.err)
	case o.view != o.site.m.tracker.View():
		closeFD(res.fd)
		l.pursue(s)
	case o.site.m.crowded(l.now):
		closeFD(res.fd) // a shared upstream gets the free place
	case res.locked && s.login.access == accessOpen && l.places.refusedNow(s):
		closeFD(res.fd)
	default:
		l.attach(o, res)
	}
}

// attach attaches a session to the connection that was prepared for it.
func (l *holding) attach(o order, res prepared) {
	s := o.s
	u := &upstream{site: o.site, fd: res.fd, id: res.id, tls: res.tls, view: o.view, proven: res.proven, knows: o.knows, soiled: s.state.Tracks()}
	if !l.adoptUpstream(o, u) {
		return
	}
	if !l.attachTo(s, u) { // its state has changed since
		l.links.dropUpstream(u)
		l.pursue(s)
		return
	}
	if s.anonymous() && !s.on.tunnel {
		s.judge(res.locked)
	}
	if s.state.Forgets() && !l.answers.send(s, []byte(allInvalid)) {
		return
	}
	if len(res.rest) > 0 {
		l.links.replies(u, append(l.buf[:0], res.rest...), 0)
	}
	if s.up == u {
		l.links.flush(s)
	}
	if s.up == u && len(s.in.buf) == 0 && !s.in.left {
		l.places.returnToShared(s) // the command that needed it has expired
	}
	if s.up == u {
		l.links.readOn(u)
	}
}

// adoptUpstream takes over a prepared connection, and reports whether that worked.
func (l *holding) adoptUpstream(o order, u *upstream) bool {
	if _, err := l.adopt(u.fd, nil, u); err != nil {
		l.drop(u.fd)
		l.attachFailed(o, err)
		return false
	}
	l.adopted(u)
	o.site.gate, o.site.backoff, o.site.trouble = time.Time{}, 0, ""
	o.site.m.atEase(l.log, o.view.Master, o.general())
	o.site.heard = l.now
	return true
}

// mostSilence is how long a node may leave sent data unacknowledged.
const mostSilence = time.Minute

// adopted counts a new connection to a node.
func (l *loop) adopted(u *upstream) {
	boundSilence(u.fd)
	if u.tls != nil {
		l.useTLS()
	}
	u.site.count.add(statUpstreams, 1)
	l.p.upstreams.Add(1)
}
