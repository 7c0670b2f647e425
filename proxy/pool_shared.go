package proxy

import (
	"slices"

	"holdfast/proxy/command"
)

// A lane separates potentially slow commands from other commands with the same key. Each lane has
// its own shared pool.
type lane uint8

const (
	laneDefault lane = iota
	// laneWrites carries writes while the node has paused them but answers other commands, as after
	// CLIENT PAUSE WRITE or FAILOVER.
	laneWrites
	// laneScripts carries scripts. While a script runs, Redis replies BUSY on all other
	// connections, but only delays the commands that follow on the script's own connection. An
	// upstream in this lane is therefore used by one session at a time, for as long as that session
	// has pending commands.
	laneScripts
)

// laneFor returns the lane of a command. Route.Turns marks commands that may run a script, and
// Route.Pauses those that CLIENT PAUSE WRITE delays.
func (backend *backend) laneFor(r command.Route) lane {
	switch {
	case r.Turns:
		return laneScripts
	case r.Pauses && backend.writesPaused:
		return laneWrites
	}
	return laneDefault
}

// maxScriptUpstreams is how many sessions may use laneScripts concurrently, per key and loop.
// Sessions whose scripts have stalled do not count.
const maxScriptUpstreams = 64

// sharedPool contains the shared upstreams of one key in one loop. There is usually one upstream;
// more are added while a client's command blocks the first.
type sharedPool struct {
	key       poolKey
	upstreams []*upstream // oldest first; the first available one is used
	waiters   []*session  // sessions waiting for an upstream; an entry is stale if its wait.pool is not this pool
	dialing   bool
}

// removePoolIfEmpty removes a pool that has no upstream and no dial in progress.
func (backend *backend) removePoolIfEmpty(pool *sharedPool) {
	if len(pool.upstreams) == 0 && !pool.dialing {
		delete(backend.sharedPools, pool.key)
	}
}

// sharedPoolFor returns the pool for a key, creating it if necessary.
func (backend *backend) sharedPoolFor(k poolKey) *sharedPool {
	pool := backend.sharedPools[k]
	if pool == nil {
		pool = &sharedPool{key: k}
		backend.sharedPools[k] = pool
	}
	return pool
}

// pick returns an upstream for a session without pending commands, or nil if the session must wait
// for one.
func (pool *sharedPool) pick(now instant) *upstream {
	for _, u := range pool.upstreams {
		if u.usable() && u.shared.leaseFor == nil && !u.isStalled(now) && (pool.key.lane != laneScripts || u.shared.isIdle() && len(pool.waiters) == 0) {
			return u
		}
	}
	if pool.key.lane == laneWrites && len(pool.upstreams) >= maxPausedUpstreams {
		for _, u := range slices.Backward(pool.upstreams) {
			if u.usable() && !u.isOverdue(now, pausedWriteTimeout) {
				return u
			}
		}
	}
	return nil
}

// reuseThrottled lets pick choose upstreams again that are stalled only because a client is slow.
// It is called when no other upstream can be opened. Reading resumes as soon as another session is
// queued behind the slow client; see shouldThrottle.
func (pool *sharedPool) reuseThrottled(now instant) {
	for _, u := range pool.upstreams {
		if u.throttled {
			u.lastProgressAt = now
		}
	}
}

// hasWaiter reports whether a session is waiting for the upstream's members to leave it.
func (sh *sharedState) hasWaiter() bool {
	pool := sh.pool
	return sh.leaseFor != nil || pool.key.lane == laneScripts && len(pool.waiters) > 0 && len(pool.upstreams) >= maxScriptUpstreams
}

// isFull reports whether no more upstreams may be created.
func (pool *sharedPool) isFull(now instant, limit int) bool {
	if pool.key.lane != laneScripts || len(pool.upstreams) < maxScriptUpstreams {
		return len(pool.upstreams) >= limit
	}
	active := 0
	for _, u := range pool.upstreams {
		if !u.isStalled(now) {
			active++
		}
	}
	return active >= maxScriptUpstreams || len(pool.upstreams) >= limit
}

// sharedState returns the shared state of the session's upstream, or nil if it has an exclusive
// upstream or none.
func (s *session) sharedState() *sharedState {
	if s.upstream == nil {
		return nil
	}
	return s.upstream.shared
}

// usesSharedPool reports whether the session uses shared upstreams, now or when it next needs one.
func (s *session) usesSharedPool() bool { return s.listener.shared && s.pin.reason == command.PinNone }

// addWaiter adds a session to the pool's waiters.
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

// offerToWaiters offers an unused upstream to the pool's waiters and reports whether it is in use
// again.
func (l *loop) offerToWaiters(u *upstream) bool {
	pool := u.shared.pool
	if pool.key.lane == laneScripts && len(pool.waiters) > 0 && u.usable() {
		l.retryWaiters(pool)
	}
	return len(u.shared.members) > 0
}

// retire removes an upstream from its shared pool, then keeps it as a spare or closes it.
func (l *loop) retire(u *upstream) {
	pool := u.shared.pool
	pool.upstreams = slices.DeleteFunc(pool.upstreams, func(other *upstream) bool { return other == u })
	u.backend.removePoolIfEmpty(pool)
	l.proxy.sharedUpstreams.Add(-1)
	reusable := u.isReusable() && u.shared.replyOrder.empty()
	u.role, u.session, u.shared = roleSpare, nil, nil
	if reusable {
		u.key = pool.key
		u.key.lane = laneDefault
		l.putSpare(u)
		return
	}
	l.closeUpstream(u)
}
