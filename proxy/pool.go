package proxy

import (
	"slices"
	"time"

	"holdfast/proxy/command"
)

// pool keeps unused connections whose state is only their key and a name, so that a session
// that needs its own upstream does not have to wait for a new connection. There is one pool for
// each master and loop. When a View is superseded, its spares are closed.
type pool struct {
	spares []*upstream // the most recently used last
}

const (
	mostSpares = 128
	// spareTime is how long an unused spare is kept.
	spareTime = 10 * time.Second
)

// ofTrunk is the label of a shared connection.
var ofTrunk = command.Named("holdfast")

// find returns a spare of the key, preferably with this label.
func (p *pool) find(k key, d command.Label) (found *upstream) {
	for _, u := range slices.Backward(p.spares) {
		if u.key != k {
			continue
		}
		if u.label.Equal(d) {
			return u
		}
		if found == nil {
			found = u
		}
	}
	return found
}

// takeSpare attaches a session with nothing outstanding to a spare of the key, if there is one.
func (l *places) takeSpare(s *session, k key) bool {
	if s.site.view != s.site.m.tracker.View() || !s.site.view.Serving() || !s.site.vanguard.passed(l.now) {
		return false
	}
	want := s.state.Label()
	u := s.site.spares.find(k, want)
	if u == nil || !l.hold.attachTo(s, u) {
		return false
	}
	s.site.spares.remove(u)
	l.label(s, want)
	return true
}

// label gives the session's upstream the wanted names, before anything that the session sends.
func (l *places) label(s *session, want command.Label) {
	for _, cmd := range want.From(s.up.label) {
		l.pushOwn(s, cmd)
	}
	s.up.label = want
}

// relabel restores the names of a shared connection behind a client's command that changes
// them. Redis decides whether the client may and whether the name is valid; holdfast then
// remembers the name for when the client has its own connection.
func (l *places) relabel(s *session, cmd []byte) {
	if before := ofTrunk.Restore(cmd); before != nil {
		l.pushOwn(s, before)
	}
}

// relabelAll is relabel for all commands that the session brings with it.
func (l *places) relabelAll(s *session) {
	var restore [][]byte
	at := s.pend.off
	for _, e := range s.pend.q[s.pend.head:] {
		cmd := s.pend.log[at : at+int(e.size)]
		at += len(cmd)
		if e.kind != command.Client && e.kind != command.Hello {
			continue
		}
		if before := ofTrunk.Restore(cmd); before != nil {
			restore = append(restore, before)
		}
	}
	for _, cmd := range restore {
		l.pushOwn(s, cmd)
	}
}

// pushOwn queues a command of holdfast's own. The client does not get the answer.
func (l *places) pushOwn(s *session, cmd []byte) {
	if s.pend == nil {
		s.pend = l.spare.getPending()
	}
	s.pend.push(entry{kind: command.Own}, cmd)
}

// keepSpare keeps an upstream that a session no longer needs.
func (l *places) keepSpare(u *upstream, s *session) {
	u.s, u.key, u.label = nil, keyOf(s), s.state.Label()
	l.p.files.returned.Store(l.now.UnixNano())
	l.putSpare(u)
}

// putSpare adds an upstream to the spares, or closes it if there are enough or its View is
// over.
func (l *places) putSpare(u *upstream) {
	u.returned()
	p := &u.site.spares
	if len(p.spares) >= mostSpares || u.site.view != u.view || !u.view.Serving() {
		l.links.dropUpstream(u)
		return
	}
	u.idleSince, u.knows = l.now, 0
	p.spares = append(p.spares, u)
	l.armWithin(spareTime)
}

// spareEvent handles an event of a spare. Only the end of the connection, or an unexpected
// message, can cause one, so the spare is closed.
func (l *places) spareEvent(u *upstream, ev uint32) {
	switch {
	case ev&evRead == 0:
	case u == u.site.door.u:
		l.hold.heardAtDoor(u)
	default:
		u.site.spares.remove(u)
		l.links.dropUpstream(u)
	}
}

func (p *pool) remove(u *upstream) {
	p.spares = slices.DeleteFunc(p.spares, func(o *upstream) bool { return o == u })
}

// thin closes spares that were not used for a while; all of them if their View is over.
func (l *places) thin(site *site, all bool) {
	kept := site.spares.spares[:0]
	for _, u := range site.spares.spares {
		if all || l.now.Sub(u.idleSince) >= spareTime && !l.needed(u) {
			l.links.dropUpstream(u)
			continue
		}
		kept = append(kept, u)
	}
	clear(site.spares.spares[len(kept):])
	if site.spares.spares = kept; len(kept) > 0 {
		l.armWithin(spareTime)
	}
}
