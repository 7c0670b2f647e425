package proxy

import (
	"time"

	"holdfast/proxy/command"
)

// A session that needs an upstream joins a shared one, takes a spare, or waits for a new one,
// which is ordered here and made ready in prepare.go.

// tryAttach attaches a waiting session, or orders an upstream for it, if the View serves, the gate is
// open and the session is not about to move.
func (l *holdManager) tryAttach(s *session) {
	backend := s.backend
	if s.phase != phaseWaiting || s.isQuiescing(l.now) || !l.mayAttach(s) || s.usesSharedPool() && (l.joinSharedPool(s) || !l.pinOrDialShared(s)) {
		return
	}
	if s.listener.shared && s.pending == nil && l.placement.takeSpare(s, sessionKey(s)) {
		l.scheduleRead(s)
		return
	}
	if l.now.Before(backend.nextDialAt) || backend.master.hasReservedSlot(l.now) || l.placement.leaseIfRevoked(s) {
		return
	}
	req := dialRequest{session: s, backend: backend, view: backend.view, ctx: backend.ctx, tunnel: s.listener.tunnel}
	if !s.listener.tunnel {
		if s.state.RESP3() {
			req.proto = 3
		}
		req.replayPlan, req.fallback = s.listener.replayPlans(s.state)
	}
	req.stateVersion = s.state.Version()
	if !backend.priority.isOver(l.now) {
		req.priority = backend.priority // only sessions of the vanguard get here
		req.priority.add()
	}
	s.wait.dialSeq++
	req.seq = s.wait.dialSeq
	s.setPhase(phaseDialing)
	l.enqueueDial(req)
}

// mayAttach reports whether a client may be attached now: the View serves, the client's own
// delay is over, and the vanguard is attached.
func (l *holdManager) mayAttach(s *session) bool {
	backend := s.backend
	if !backend.view.Serving() || backend.view != backend.master.tracker.View() || l.now.Before(s.wait.notBefore) {
		return false
	}
	return (backend.priority.isOver(l.now) || s.hasReconnectPriority()) && l.ensureAuthProbed(s)
}

// joinSharedPool attaches a session to a shared upstream, if one has room.
func (l *holdManager) joinSharedPool(s *session) bool {
	pool := s.backend.sharedPools[sharedPoolKey(s)]
	if pool == nil || s.backend.view != s.backend.master.tracker.View() {
		return false
	}
	u := pool.pick(l.now)
	if u == nil || !l.attachTo(s, u) {
		return false
	}
	l.placement.setLabel(s, sharedLabel) // after the commands that it brings
	l.upstreams.flush(s)
	if s.in.mayHaveMore || len(s.in.buf) > 0 {
		l.scheduleRead(s)
	}
	return true
}

// pinOrDialShared reports whether a session that would share an upstream needs its own, because it
// must log in first. If not, a shared upstream is ordered.
func (l *holdManager) pinOrDialShared(s *session) bool {
	if s.auth.access == accessNeedsLogin && s.isAnonymous() {
		s.setPin(command.PinLogin)
		return true
	}
	if !l.now.Before(s.backend.nextDialAt) {
		l.dialShared(s)
	}
	return false
}

// dialShared orders a shared upstream for a waiting session.
func (l *holdManager) dialShared(s *session) {
	backend := s.backend
	pool := backend.sharedPoolFor(sharedPoolKey(s))
	pool.addWaiter(s)
	if pool.dialing || pool.isFull(l.now, int(l.proxy.maxClients)) {
		return
	}
	k := pool.key
	k.lane = laneDefault
	if backend.master.commandTable.Load() != nil {
		if u := backend.spares.find(k, sharedLabel); u != nil {
			backend.spares.remove(u)
			l.addToSharedPool(pool, u)
			return
		}
	}
	if l.placement.leaseIfRevoked(s) {
		return
	}
	req := dialRequest{pool: pool, backend: backend, view: backend.view, ctx: backend.ctx, proto: k.proto}
	req.replayPlan, req.fallback = s.listener.replayPlans(s.state.ForSharedConn(k.db, s.membership.targetKey == nil))
	pool.dialing = true
	l.enqueueDial(req)
}

// attachTo attaches a session to an upstream; every way to one ends here. If the state of the
// session's connection is more than a key and names, the upstream must have been told all of
// it. Otherwise attachTo does nothing and returns false.
func (l *holdManager) attachTo(s *session, u *upstream) bool {
	switch {
	case s.hasPlainState():
		u.stateVersion = s.state.Version() // no state to be told
	case u.shared != nil || u.stateVersion != s.state.Version():
		return false
	}
	s.upstream = u
	if s.setPhase(phaseAttached); u.shared != nil {
		u.shared.addMember(s)
	} else {
		u.session = s
	}
	l.finishWaiting(s)
	if s.pending != nil {
		s.pending.rewind()
		s.stopwatch.sentAt = 0
		if u.shared != nil {
			l.placement.restoreLabels(s)
		}
		if s.pending.hasWrite(s.backend.master) {
			s.lastSend.recordWrite(u)
		}
	}
	return true
}

// onSharedDialed takes over a prepared shared upstream, or one that answers for the door.
func (l *holdManager) onSharedDialed(req dialRequest, res dialResult) {
	backend, pool, isAuthProbe := req.backend, req.pool, req.pool == &req.backend.authProbe.sharedPool
	pool.dialing = false
	defer backend.removePoolIfEmpty(pool)
	if isAuthProbe && (res.err != nil || req.view != backend.master.tracker.View()) {
		backend.authProbe.requeue()
	}
	switch {
	case res.err != nil:
		l.onDialError(req, res.err)
		return
	case req.view != backend.view || req.view != backend.master.tracker.View():
		closeFD(res.fd)
		l.retryWaiters(pool)
		return
	}
	u := &upstream{backend: backend, fd: res.fd, id: res.id, tls: res.tls, view: req.view, roleVerified: res.roleVerified}
	switch {
	case !l.registerUpstream(req, u):
	case isAuthProbe:
		l.completeAuthProbe(u, res.loginRequired)
	case res.loginRequired:
		l.upstreams.closeUpstream(u)
		l.requireLoginOfWaiters(pool)
	default:
		l.addToSharedPool(pool, u)
	}
}

// addToSharedPool makes a connection available to all sessions of a key.
func (l *holdManager) addToSharedPool(pool *sharedPool, u *upstream) {
	u.session, u.shared = nil, &sharedState{pool: pool}
	pool.upstreams = append(pool.upstreams, u)
	l.proxy.sharedUpstreams.Add(1)
	if u.backend.master.commandTable.Load() == nil {
		u.backend.usersWithoutTable[pool.key.user] = true
	}
	l.retryWaiters(pool)
	l.upstreams.scheduleFlush(u) // to retire it if the waiting sessions have gone
}

// retryWaiters lets the waiting sessions try again, in order. In the lane of scripts it stops
// at the first that finds no upstream.
func (l *holdManager) retryWaiters(pool *sharedPool) {
	waiters := pool.waiters
	pool.waiters = nil
	for i, s := range waiters {
		if s.wait.pool != pool {
			continue
		}
		s.wait.pool = nil
		if l.tryAttach(s); s.wait.pool == pool && pool.key.lane == laneScripts {
			pool.waiters = append(pool.waiters, waiters[i+1:]...)
			return
		}
	}
}

// requireLoginOfWaiters handles sessions without a login that wait for an upstream, after the node has begun
// to require one: they must log in first.
func (l *holdManager) requireLoginOfWaiters(pool *sharedPool) {
	waiters := pool.waiters
	pool.waiters = nil
	for _, s := range waiters {
		if s.wait.pool == pool && s.phase == phaseWaiting {
			if s.wait.pool = nil; s.auth.access != accessOpen || !l.placement.onLoginRevoked(s) {
				l.resumeAfterAuthProbe(s, true)
			}
		}
	}
}

// onExclusiveDialed takes over a prepared connection for a session, if that still waits for it.
func (l *holdManager) onExclusiveDialed(req dialRequest, res dialResult) {
	s := req.session
	if !req.stillWanted() {
		if res.fd >= 0 {
			closeFD(res.fd)
		}
		return
	}
	s.setPhase(phaseWaiting)
	switch {
	case res.err != nil:
		l.onDialError(req, res.err)
	case req.view != req.backend.master.tracker.View():
		closeFD(res.fd)
		l.tryAttach(s)
	case req.backend.master.hasReservedSlot(l.now):
		closeFD(res.fd) // a shared upstream gets the free place
	case res.loginRequired && s.auth.access == accessOpen && l.placement.onLoginRevoked(s):
		closeFD(res.fd)
	default:
		l.attachExclusive(req, res)
	}
}

// attachExclusive attaches a session to the connection that was prepared for it.
func (l *holdManager) attachExclusive(req dialRequest, res dialResult) {
	s := req.session
	u := &upstream{backend: req.backend, fd: res.fd, id: res.id, tls: res.tls, view: req.view, roleVerified: res.roleVerified, stateVersion: req.stateVersion, tainted: s.state.Tracks()}
	if !l.registerUpstream(req, u) {
		return
	}
	if !l.attachTo(s, u) { // its state has changed since
		l.upstreams.closeUpstream(u)
		l.tryAttach(s)
		return
	}
	if s.isAnonymous() && !s.listener.tunnel {
		s.setLoginRequired(res.loginRequired)
	}
	if s.state.TakeInvalidation() && !l.replies.send(s, []byte(pushInvalidateAll)) {
		return
	}
	if len(res.messages) > 0 {
		l.upstreams.handleReplies(u, append(l.buf[:0], res.messages...), 0)
	}
	if s.upstream == u {
		l.upstreams.flush(s)
	}
	if s.upstream == u && len(s.in.buf) == 0 && !s.in.mayHaveMore {
		l.placement.returnToShared(s) // the command that needed it has expired
	}
	if s.upstream == u {
		l.upstreams.scheduleUpstreamRead(u)
	}
}

// registerUpstream takes over a prepared connection, and reports whether that worked.
func (l *holdManager) registerUpstream(req dialRequest, u *upstream) bool {
	if _, err := l.registerFD(u.fd, nil, u); err != nil {
		l.closeAndUnregisterFD(u.fd)
		l.onDialError(req, err)
		return false
	}
	l.initUpstream(u)
	req.backend.nextDialAt, req.backend.backoff, req.backend.lastDialError = time.Time{}, 0, ""
	req.backend.master.clearTrouble(l.log, req.view.Master, req.servesAnyClient())
	req.backend.lastReplyAt = l.now
	return true
}

// tcpUserTimeout is how long a node may leave sent data unacknowledged.
const tcpUserTimeout = time.Minute

// initUpstream counts a new connection to a node.
func (l *loop) initUpstream(u *upstream) {
	setTCPUserTimeout(u.fd)
	if u.tls != nil {
		l.ensureTLSBuffer()
	}
	u.backend.counters.add(statUpstreamsOpened, 1)
	l.proxy.upstreams.Add(1)
}
