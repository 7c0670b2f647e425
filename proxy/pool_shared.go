package proxy

import (
	"slices"
	"time"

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
	// laneScripts carries scripts, and the commands that their clients pipeline with them. While a
	// script runs, Redis replies BUSY on all other connections, but not to the commands behind it.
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
		if u.usable() && u.shared.leaseFor == nil && !u.isStalled(now) {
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

// laneKeepTime is how long an upstream stays in its pool after its last session has left the lane. That
// session is likely to come back, and would then have to set up the pool again.
const laneKeepTime = 100 * time.Millisecond

// switchLane moves a session to the target lane, and away from a blocked upstream. It returns false if
// the session must first wait for its replies. Other commands may follow a client's script in the same
// lane.
func (l *loop) switchLane(s *session, target lane) bool {
	switch {
	case s.pending == nil && target == s.membership.lane:
		if s.upstream != nil && s.upstream.shouldAvoid(l.now) {
			l.detach(s)
		}
		return true
	case s.pending == nil:
	case target <= s.membership.lane:
		return true
	case !s.canMovePending():
		s.in.stalled = true
		return false
	}
	if sh := s.sharedState(); sh != nil {
		sh.keepUntil = l.now.Add(laneKeepTime)
		l.detach(s)
	}
	s.membership.lane = target
	return true
}

// checkIdleShared retires a shared upstream that expects no replies, once it is no longer needed. Idle
// members keep only the default lane's: at the node's maxclients, that one must be able to get the slot.
func (l *loop) checkIdleShared(u *upstream) {
	switch sh := u.shared; {
	case len(sh.members) == 0:
		l.scheduleFlush(u)
	case sh.pool.key.lane != laneScripts:
	case l.now.Sub(u.lastProgressAt) < laneKeepTime:
		l.watch(u)
	default:
		l.detachIdleMembers(u)
	}
}

func (l *loop) detachIdleMembers(u *upstream) {
	u.forEachMember(func(s *session) {
		if s.pending == nil {
			l.detach(s)
		}
	})
}

// canMovePending reports whether the session can take its pending commands from a shared upstream to
// another one. They are written at the end of the round, so that is usual within a pipeline.
func (s *session) canMovePending() bool {
	if s.phase != phaseAttached || !s.upstream.usable() || s.pending.AwaitsSharedReply() || s.pending.HasRetries() || s.state.InMulti() {
		return false
	}
	for e := range s.pending.All() {
		if e.Kind != command.Plain && e.Kind != command.Script && e.Kind != command.Multi && e.Kind != command.Exec {
			return false // it may concern the connection that it was queued for
		}
	}
	return true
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
