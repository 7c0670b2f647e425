package proxy

import (
	"slices"
	"time"

	"holdfast/proxy/command"
)

// lane separates commands of one key that may take long from the others.
type lane uint8

const (
	laneDefault lane = iota
	// laneWrites is used while the node delays writes and answers other commands, after CLIENT
	// PAUSE WRITE or FAILOVER.
	laneWrites
	// laneScripts: while a script runs, Redis tells all other connections that it is busy, but
	// delays what follows on the script's own connection. So one session at a time uses an
	// upstream here, for as long as it has commands outstanding.
	laneScripts
)

// laneFor returns the lane of a command.
func (backend *backend) laneFor(r command.Route) lane {
	switch {
	case r.Turns:
		return laneScripts
	case r.Pauses && backend.writesPaused:
		return laneWrites
	}
	return laneDefault
}

// maxScriptUpstreams is how many sessions of one key may use the lane of scripts at a time in one loop.
// Sessions whose scripts do not end are not counted.
const maxScriptUpstreams = 64

// sharedPool is the shared upstreams of one key in one loop. Usually there is one; others are added
// while one client's command blocks the first.
type sharedPool struct {
	key       poolKey
	upstreams []*upstream // oldest first; the first free one is used
	waiters   []*session  // sessions that wait for the next upstream; entries whose wait.trunk is another one are void
	dialing   bool
	pinWrites bool // see site.closely
}

// removePoolIfEmpty removes an empty trunk.
func (backend *backend) removePoolIfEmpty(pool *sharedPool) {
	if len(pool.upstreams) == 0 && !pool.dialing {
		delete(backend.sharedPools, pool.key)
	}
}

// sharedPoolFor returns the trunk of a key, and creates it if there is none.
func (backend *backend) sharedPoolFor(k poolKey) *sharedPool {
	pool := backend.sharedPools[k]
	if pool == nil {
		pool = &sharedPool{key: k, pinWrites: backend.pinWritesUsers[k.user]}
		backend.sharedPools[k] = pool
	}
	return pool
}

// pick returns an upstream for a session with nothing outstanding; nil if it must wait for one.
func (pool *sharedPool) pick(now time.Time) *upstream {
	for _, u := range pool.upstreams {
		if u.usable() && u.shared.leaseFor == nil && !u.shared.isStalled(now) && (pool.key.lane != laneScripts || u.shared.isIdle() && len(pool.waiters) == 0) {
			return u
		}
	}
	if pool.key.lane == laneWrites && len(pool.upstreams) >= maxPausedUpstreams {
		for _, u := range slices.Backward(pool.upstreams) {
			if u.usable() && !u.shared.isOverdue(now, pausedWriteTimeout) {
				return u
			}
		}
	}
	return nil
}

// reuseThrottled opens upstreams to other sessions again that only stall because a client does not read, as no
// other can be had. They are read on as soon as somebody waits behind that client, see shouldThrottle.
func (pool *sharedPool) reuseThrottled(now time.Time) {
	for _, u := range pool.upstreams {
		if u.throttled {
			u.shared.lastProgressAt = now
		}
	}
}

// hasWaiter reports whether a session waits until the members of the upstream have left it.
func (sh *sharedState) hasWaiter() bool {
	pool := sh.pool
	return sh.leaseFor != nil || pool.key.lane == laneScripts && len(pool.waiters) > 0 && len(pool.upstreams) >= maxScriptUpstreams
}

// isFull reports whether no more upstreams may be created.
func (pool *sharedPool) isFull(now time.Time, limit int) bool {
	if pool.key.lane != laneScripts || len(pool.upstreams) < maxScriptUpstreams {
		return len(pool.upstreams) >= limit
	}
	active := 0
	for _, u := range pool.upstreams {
		if !u.shared.isStalled(now) {
			active++
		}
	}
	return active >= maxScriptUpstreams || len(pool.upstreams) >= limit
}

// sharedState returns the sharing of the session's upstream; nil if it has its own or none.
func (s *session) sharedState() *sharedState {
	if s.upstream == nil {
		return nil
	}
	return s.upstream.shared
}

// usesSharedPool reports whether the session uses shared upstreams, now or when it next needs one.
func (s *session) usesSharedPool() bool { return s.listener.shared && s.pin.reason == command.PinNone }

// addWaiter adds a session to the waiting list.
func (pool *sharedPool) addWaiter(s *session) {
	if s.wait.pool == pool {
		return
	}
	if len(pool.waiters) == cap(pool.waiters) {
		pool.waiters = slices.DeleteFunc(pool.waiters, func(s *session) bool { return s.wait.pool != pool || s.phase == phaseClosed })
	}
	s.wait.pool = pool
	pool.waiters = append(pool.waiters, s)
}

// offerToWaiters gives an unused upstream to the next waiting session, and reports whether it is in use
// again.
func (l *upstreamIO) offerToWaiters(u *upstream) bool {
	pool := u.shared.pool
	if pool.key.lane == laneScripts && len(pool.waiters) > 0 && u.usable() {
		l.hold.retryWaiters(pool)
	}
	return len(u.shared.members) > 0
}

// retire removes an upstream from its trunk, and keeps it as a spare or closes it.
func (l *upstreamIO) retire(u *upstream) {
	pool := u.shared.pool
	pool.upstreams = slices.DeleteFunc(pool.upstreams, func(other *upstream) bool { return other == u })
	u.backend.removePoolIfEmpty(pool)
	l.proxy.sharedUpstreams.Add(-1)
	reusable := u.usable() && !u.tainted && u.shared.replyOrder.empty() && len(u.in) == 0 && u.streamMode == streamNone && !u.writeBlocked && !u.readPending
	u.session, u.shared = nil, nil
	if reusable {
		u.key = pool.key
		u.key.lane = laneDefault
		l.placement.putSpare(u)
		return
	}
	l.closeUpstream(u)
}
