package proxy

import (
	"slices"
	"time"

	"holdfast/proxy/command"
)

// lane separates commands of one key that may take long from the others.
type lane uint8

const (
	laneOpen lane = iota
	// laneWrites is used while the node delays writes and answers other commands, after CLIENT
	// PAUSE WRITE or FAILOVER.
	laneWrites
	// laneScripts: while a script runs, Redis tells all other connections that it is busy, but
	// delays what follows on the script's own connection. So one session at a time uses an
	// upstream here, for as long as it has commands outstanding.
	laneScripts
)

// laneFor returns the lane of a command.
func (site *site) laneFor(r command.Route) lane {
	switch {
	case r.Turns:
		return laneScripts
	case r.Pauses && site.writesHeld:
		return laneWrites
	}
	return laneOpen
}

// mostTurns is how many sessions of one key may use the lane of scripts at a time in one loop.
// Sessions whose scripts do not end are not counted.
const mostTurns = 64

// trunk is the shared upstreams of one key in one loop. Usually there is one; others are added
// while one client's command blocks the first.
type trunk struct {
	key       key
	ups       []*upstream // oldest first; the first free one is used
	waiting   []*session  // sessions that wait for the next upstream; entries whose wait.trunk is another one are void
	preparing bool
	closely   bool // see site.closely
}

// forget removes an empty trunk.
func (site *site) forget(t *trunk) {
	if len(t.ups) == 0 && !t.preparing {
		delete(site.trunks, t.key)
	}
}

// trunkOf returns the trunk of a key, and creates it if there is none.
func (site *site) trunkOf(k key) *trunk {
	t := site.trunks[k]
	if t == nil {
		t = &trunk{key: k, closely: site.closely[k.user]}
		site.trunks[k] = t
	}
	return t
}

// pick returns an upstream for a session with nothing outstanding; nil if it must wait for one.
func (t *trunk) pick(now time.Time) *upstream {
	for _, u := range t.ups {
		if u.usable() && u.share.heir == nil && !u.share.stalled(now) && (t.key.lane != laneScripts || u.share.idle() && len(t.waiting) == 0) {
			return u
		}
	}
	if t.key.lane == laneWrites && len(t.ups) >= mostHeld {
		for _, u := range slices.Backward(t.ups) {
			if u.usable() && !u.share.overdue(now, heldTime) {
				return u
			}
		}
	}
	return nil
}

// makeDo opens upstreams to other sessions again that only stall because a client does not read, as no
// other can be had. They are read on as soon as somebody waits behind that client, see heldBack.
func (t *trunk) makeDo(now time.Time) {
	for _, u := range t.ups {
		if u.throttled {
			u.share.progress = now
		}
	}
}

// wanted reports whether a session waits until the members of the upstream have left it.
func (sh *sharing) wanted() bool {
	t := sh.trunk
	return sh.heir != nil || t.key.lane == laneScripts && len(t.waiting) > 0 && len(t.ups) >= mostTurns
}

// full reports whether no more upstreams may be created.
func (t *trunk) full(now time.Time, most int) bool {
	if t.key.lane != laneScripts || len(t.ups) < mostTurns {
		return len(t.ups) >= most
	}
	taken := 0
	for _, u := range t.ups {
		if !u.share.stalled(now) {
			taken++
		}
	}
	return taken >= mostTurns || len(t.ups) >= most
}

// shared returns the sharing of the session's upstream; nil if it has its own or none.
func (s *session) shared() *sharing {
	if s.up == nil {
		return nil
	}
	return s.up.share
}

// shares reports whether the session uses shared upstreams, now or when it next needs one.
func (s *session) shares() bool { return s.on.shared && s.pin.why == command.PinNone }

// enlist adds a session to the waiting list.
func (t *trunk) enlist(s *session) {
	if s.wait.trunk == t {
		return
	}
	if len(t.waiting) == cap(t.waiting) {
		t.waiting = slices.DeleteFunc(t.waiting, func(s *session) bool { return s.wait.trunk != t || s.phase == phaseClosed })
	}
	s.wait.trunk = t
	t.waiting = append(t.waiting, s)
}

// pass gives an unused upstream to the next waiting session, and reports whether it is in use
// again.
func (l *links) pass(u *upstream) bool {
	t := u.share.trunk
	if t.key.lane == laneScripts && len(t.waiting) > 0 && u.usable() {
		l.hold.admitWaiting(t)
	}
	return len(u.share.members) > 0
}

// retire removes an upstream from its trunk, and keeps it as a spare or closes it.
func (l *links) retire(u *upstream) {
	t := u.share.trunk
	t.ups = slices.DeleteFunc(t.ups, func(o *upstream) bool { return o == u })
	u.site.forget(t)
	l.p.shared.Add(-1)
	good := u.usable() && !u.soiled && u.share.owners.empty() && len(u.in) == 0 && u.tail == tailHeld && !u.full && !u.more
	u.s, u.share = nil, nil
	if good {
		u.key = t.key
		u.key.lane = laneOpen
		l.places.putSpare(u)
		return
	}
	l.dropUpstream(u)
}
