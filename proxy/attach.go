package proxy

import (
	"holdfast/proxy/command"
	"holdfast/proxy/internal/connect"
)

// A session that needs an upstream joins a shared one, takes a spare, or waits for a new one. This
// file requests new upstreams; dial.go opens them.

// tryAttach attaches a waiting session, or dials an upstream for it. It does nothing if the View is
// not serving or the session is quiescing, and does not dial during a backoff.
func (l *loop) tryAttach(s *session) {
	backend := s.backend
	if s.phase != phaseWaiting || s.isQuiescing(l.now) || !l.mayAttach(s) || s.usesSharedPool() && (l.joinSharedPool(s) || !l.pinOrDialShared(s)) {
		return
	}
	if s.listener.shared && s.pending == nil && l.takeSpare(s, sessionKey(s)) {
		l.flush(s) // the label must not wait for a command, which may be incomplete or absent
		return
	}
	if !s.mayDial(l.now) || backend.master.hasReservedSlot(l.now) || l.leaseIfRevoked(s) {
		return
	}
	req := dialRequest{role: roleExclusive, session: s, backend: backend, view: backend.view, ctx: backend.ctx}
	req.spec, req.stateVersion = s.listener.connectSpec(connect.Exclusive, s.state.RESP3(), s.state), s.state.Version()
	if s.listener.tunnel {
		req.spec.Purpose = connect.Tunnel
	}
	if !backend.priority.isOver(l.now) {
		req.priority = backend.priority // only sessions with reconnect priority get here
		req.priority.add()
		if req.subscribes = s.state.Subscribed(); req.subscribes {
			req.priority.subscribing.Add(1)
		}
	}
	s.wait.dialSeq++
	req.seq = s.wait.dialSeq
	l.setPhase(s, phaseDialing)
	l.enqueueDial(req)
}

// mayAttach reports whether a session may be attached now: the View is serving, the session's
// backoff has expired, it waits neither for replicas nor for a priority reconnect, and it needs no
// auth probe.
func (l *loop) mayAttach(s *session) bool {
	backend := s.backend
	if !backend.view.Serving() || backend.view != backend.master.tracker.View() || s.wait.retry.isActive(l.now) || l.pendingAwaitReplicas(s) {
		return false
	}
	if l.failsFast(s) && !s.state.Subscribed() { // a new master's View may precede the end of failing fast, and subscribers must be first
		return false
	}
	return (backend.priority.isOver(l.now) || s.hasReconnectPriority()) && l.ensureAuthProbed(s)
}

// joinSharedPool attaches a session to a shared upstream that has room, and reports whether it did.
func (l *loop) joinSharedPool(s *session) bool {
	pool := s.backend.sharedPools[sharedPoolKey(s)]
	if pool == nil || s.backend.view != s.backend.master.tracker.View() {
		return false
	}
	u := pool.pick(l.now)
	if u == nil || u.shared.rerouting || !l.attachTo(s, u) {
		return false
	}
	l.setLabel(s, sharedLabel, pool.key) // queued after the session's pending commands
	l.flush(s)
	return true
}

// pinOrDialShared pins a session that must log in before it can use a shared upstream, and returns
// true. Otherwise it dials a shared upstream and returns false.
func (l *loop) pinOrDialShared(s *session) bool {
	if s.auth.access == accessNeedsLogin && s.isAnonymous() {
		s.setPin(command.PinLogin)
		return true
	}
	if s.mayDial(l.now) {
		l.dialShared(s)
	}
	return false
}

// dialShared queues a session on its shared pool, and adds an upstream to the pool if there is room
// for one.
func (l *loop) dialShared(s *session) {
	backend := s.backend
	pool := backend.sharedPoolFor(sharedPoolKey(s))
	pool.addWaiter(s)
	if pool.dialing || len(pool.upstreams) >= int(l.proxy.maxClients) {
		return
	}
	k := pool.key
	k.lane = laneDefault
	if backend.master.server.Table() != nil {
		if u := backend.spares.find(k, sharedLabel); u != nil {
			backend.spares.remove(u)
			l.addToSharedPool(pool, u)
			return
		}
	}
	if l.leaseIfRevoked(s) {
		return
	}
	req := dialRequest{role: roleShared, pool: pool, backend: backend, view: backend.view, ctx: backend.ctx}
	req.spec = s.listener.connectSpec(connect.Shared, k.proto == 3, s.state.ForSharedConn(k.db, s.membership.targetKey == nil))
	pool.dialing = true
	l.enqueueDial(req)
}

// attachTo attaches a session to an upstream. Every attachment goes through this function. If the
// session has state beyond its pool key and client names, all of that state must have been replayed
// on the upstream. Otherwise attachTo does nothing and returns false.
func (l *loop) attachTo(s *session, u *upstream) bool {
	switch {
	case s.hasPlainState():
		u.stateVersion = s.state.Version() // no state to replay
	case u.isShared() || u.stateVersion != s.state.Version():
		return false
	}
	if s.upstream = u; s.extra != nil {
		s.extra.subscribedOn, s.extra.gap = nil, nil
	}
	l.setPhase(s, phaseAttached)
	if u.isShared() {
		u.shared.addMember(s)
	} else {
		u.role, u.session = roleExclusive, s
	}
	if s.pending != nil {
		s.pending.Rewind()
		s.stopwatch.sentAt = 0
		if u.isShared() {
			l.restoreLabels(s)
		} else {
			l.repeatLastEntryLookup(s)
		}
		if s.hasPendingWrite() {
			s.lastSend.recordWrite(u)
		}
	}
	return true
}

// onSharedDialed handles the result of a dial for a shared pool or for the auth probe.
func (l *loop) onSharedDialed(req dialRequest, c *connect.Conn, err error) {
	backend, pool, isAuthProbe := req.backend, req.pool, req.role == roleAuthProbe
	pool.dialing = false
	defer backend.removePoolIfEmpty(pool)
	if isAuthProbe && (err != nil || req.view != backend.master.tracker.View()) {
		backend.authProbe.requeue()
	}
	switch {
	case err != nil:
		l.onDialError(req, err)
		return
	case req.view != backend.view || req.view != backend.master.tracker.View():
		l.retryWaiters(pool)
		return
	}
	switch u := l.addMasterUpstream(req, c); {
	case u == nil:
	case isAuthProbe:
		l.completeAuthProbe(u, c.LoginRequired)
	case c.LoginRequired:
		l.closeUpstream(u)
		for _, s := range req.takeWaiters() { // they are anonymous, and must log in first
			if s.auth.access != accessOpen || !l.onLoginRevoked(s) {
				l.resumeAfterAuthProbe(s, true)
			}
		}
	default:
		l.addToSharedPool(pool, u)
	}
}

// addToSharedPool makes an upstream available to all sessions of the pool.
func (l *loop) addToSharedPool(pool *sharedPool, u *upstream) {
	u.role, u.session, u.shared = roleShared, nil, &sharedState{pool: pool}
	pool.upstreams = append(pool.upstreams, u)
	l.proxy.sharedUpstreams.Add(1)
	if u.backend.master.server.Table() == nil {
		u.backend.usersWithoutTable[pool.key.user] = true
	}
	l.retryWaiters(pool)
	l.scheduleFlush(u) // retires it if the waiting sessions are gone
}

// retryWaiters retries attaching the pool's waiting sessions, in order.
func (l *loop) retryWaiters(pool *sharedPool) {
	waiters := pool.waiters
	pool.waiters = nil
	for _, s := range waiters {
		if s.wait.pool == pool {
			s.wait.pool = nil
			l.tryAttach(s)
		}
	}
}

// onExclusiveDialed handles the result of a dial for one session. The connection is closed if the
// session no longer needs it.
func (l *loop) onExclusiveDialed(req dialRequest, c *connect.Conn, err error) {
	s := req.session
	if !req.stillWanted() {
		return
	}
	l.setPhase(s, phaseWaiting)
	switch {
	case err != nil:
		l.onDialError(req, err)
	case req.view != req.backend.master.tracker.View(): // onView will follow
	case req.backend.master.hasReservedSlot(l.now): // leave the slot to a shared upstream
	case c.LoginRequired && s.auth.access == accessOpen && l.onLoginRevoked(s):
	case c.LoginRequired && s.state.RESP3(): // the node has refused the HELLO that the client has a reply to
		l.closeAfterFlush(s, closeLoginRefused)
	case l.closeIfMissedMessages(req):
	default:
		l.attachExclusive(req, c)
	}
}

// attachExclusive attaches a session to the upstream that was dialed for it.
func (l *loop) attachExclusive(req dialRequest, c *connect.Conn) {
	s := req.session
	u := l.addMasterUpstream(req, c)
	if u == nil {
		return
	}
	u.stateVersion, u.tainted = req.stateVersion, u.tainted || s.state.Tracks()
	if req.stateVersion != s.state.Version() || !l.attachTo(s, u) { // the session's state changed during the dial
		l.closeUpstream(u)
		l.tryAttach(s)
		return
	}
	if s.isAnonymous() && !s.listener.tunnel {
		s.setLoginRequired(c.LoginRequired)
	}
	if s.state.TakeInvalidation() && !l.send(s, []byte(pushInvalidateAll)) {
		return
	}
	if len(c.Messages) > 0 {
		l.handleReplies(u, append(l.buf[:0], c.Messages...), 0)
	}
	if s.upstream == u {
		l.flush(s)
	}
	if s.upstream == u && len(s.in.buf) == 0 && !s.in.mayHaveMore {
		l.returnToShared(s) // the command that needed it has expired
	}
	if s.upstream == u {
		l.scheduleUpstreamRead(u)
	}
}

// addMasterUpstream adds a connection that was dialed to a master, as a spare. It returns nil if that
// fails.
func (l *loop) addMasterUpstream(req dialRequest, c *connect.Conn) *upstream {
	backend := req.backend
	u, err := l.addUpstream(roleSpare, backend, req.view, c)
	if err != nil {
		l.onDialError(req, err)
		return nil
	}
	backend.dials, backend.lastDialError, backend.lastReplyAt = backoff{}, "", l.now
	l.onHeardFromMaster(backend)
	delete(backend.refusedLogins, req.spec.Plan.Login)
	if plan := &req.spec.Plan; !plan.IsClientLogin && plan.Login.Password != "" && plan.Login.Username != backend.master.ownLogin.Username {
		backend.master.lendLogin(plan.Login.Username, plan.Login.Password) // the listener's, for clients without their own
	}
	backend.master.clearTrouble(l.log, req.view.Master, req.servesAnyClient())
	return u
}

// requestUpstream attaches a session to an upstream, or makes it wait for one.
func (l *loop) requestUpstream(s *session) {
	if s.phase != phaseIdle || s.closure.closing {
		return
	}
	if s.usesSharedPool() && l.mayAttach(s) && l.joinSharedPool(s) {
		return
	}
	l.setPhase(s, phaseWaiting)
	l.tryAttach(s)
}
