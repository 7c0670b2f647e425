package proxy

import (
	"context"
	"errors"
	"slices"

	"holdfast/config"
	"holdfast/node"
	"holdfast/proxy/command"
	"holdfast/proxy/internal/connect"
	"holdfast/proxy/internal/inflight"
	"holdfast/proxy/internal/sys"
	"holdfast/sentinel"
)

// maxConcurrentDials is how many upstreams one loop dials at a time. It keeps a new master from
// being flooded with connections after a failover.
const maxConcurrentDials = 64

// dialRequest describes an upstream to open. It contains copies of what the dialing goroutine
// needs, because only the loop may access the session.
type dialRequest struct {
	role         upstreamRole
	session      *session     // roleExclusive
	pool         *sharedPool  // roleShared and roleAuthProbe
	key          poolKey      // roleSpare
	replica      *replicaConn // roleReplica
	control      *controlConn // roleControl
	backend      *backend
	view         *sentinel.View
	ctx          context.Context    // cancelled when the View is superseded
	spec         connect.Spec       // enqueueDial completes it
	priority     *priorityReconnect // the priority reconnect that this dial is part of, or nil
	subscribes   bool               // it counts in priority.subscribing
	tooLate      bool               // the result of isBackTooLate when the dial ended
	stateVersion uint32             // version of the session state that the steps replay
	seq          uint32             // the dialSeq of the session or control connection; the request is stale once that changes
}

// servesAnyClient reports whether the requested upstream is not specific to one client.
func (req *dialRequest) servesAnyClient() bool {
	return req.pool != nil || req.session != nil && !req.session.listener.shared
}

// stillWanted reports whether the session is still waiting for this dial.
func (req *dialRequest) stillWanted() bool {
	return req.session.phase == phaseDialing && req.seq == req.session.wait.dialSeq
}

// takeWaiters returns the sessions that are waiting for the dial, and removes them from its pool.
func (req *dialRequest) takeWaiters() []*session {
	if req.pool == nil {
		return []*session{req.session}
	}
	waiters := slices.DeleteFunc(req.pool.waiters, func(s *session) bool {
		if s.wait.pool != req.pool {
			return true
		}
		s.wait.pool = nil
		return s.phase != phaseWaiting
	})
	req.pool.waiters = nil
	return waiters
}

// connectSpec says how to restore a client's state on a new connection. The primary plan runs each
// command under the login that originally sent it. The fallback runs all commands under the current
// login, in case an earlier login has since lost a permission.
func (lis *listener) connectSpec(purpose connect.Purpose, resp3 bool, state *command.State) connect.Spec {
	spec := connect.Spec{Purpose: purpose, RESP3: resp3, Plan: lis.newReplayPlan(nil, nil)}
	if state != nil {
		spec.Plan = lis.newReplayPlan(state.Identity(), state.Replay())
		if firstIdentity, steps := state.ReplayByLogin(); steps != nil {
			spec.Plan, spec.Fallback = lis.newReplayPlan(firstIdentity, steps), spec.Plan
		}
	}
	return spec
}

// newReplayPlan returns a plan that starts with the client's login, or with the listener's if the
// client has none.
func (lis *listener) newReplayPlan(identity *command.Identity, steps []command.Step) connect.Plan {
	if identity == nil {
		return connect.Plan{Login: lis.upstreamLogin(), AllowCertLogin: lis.cfg.Trust, Steps: steps}
	}
	return connect.Plan{Login: config.Login{Username: identity.User, Password: config.Secret(identity.Pass)}, IsClientLogin: true, Steps: steps}
}

// dialQueue orders the dials that wait for their turn: first connections that serve many clients, then
// those of subscribers, which are closed if they are late.
type dialQueue struct{ shared, subscribers, others fifo[dialRequest] }

func (q *dialQueue) len() int { return q.shared.len() + q.subscribers.len() + q.others.len() }

func (q *dialQueue) push(req dialRequest) {
	switch {
	case req.session == nil:
		q.shared.push(req)
	case req.subscribes:
		q.subscribers.push(req)
	default:
		q.others.push(req)
	}
}

func (q *dialQueue) pop() dialRequest {
	switch {
	case q.shared.len() > 0:
		return q.shared.pop()
	case q.subscribers.len() > 0:
		return q.subscribers.pop()
	}
	return q.others.pop()
}

// enqueueDial queues a dial.
func (l *loop) enqueueDial(req dialRequest) {
	m, spec := req.backend.master, &req.spec
	spec.Nodes, spec.Timeout, spec.View, spec.Role, spec.Tracker, spec.Server = l.proxy.nodes, l.proxy.nodeTimeout, req.view, m.role, m.tracker, &m.server
	spec.Restarts, spec.OwnLogin = m.restarts, m.ownLogin
	l.queuedDials.push(req)
	l.startQueuedDials()
}

// startQueuedDials starts queued dials, up to maxConcurrentDials.
func (l *loop) startQueuedDials() {
	for l.activeDials < maxConcurrentDials && l.queuedDials.len() > 0 {
		req := l.queuedDials.pop()
		switch {
		case req.pool != nil && req.view != req.backend.view:
			req.pool.dialing = false
			l.retryWaiters(req.pool)
		case req.session != nil && !req.stillWanted():
			if req.subscribes {
				l.subscribingDone(req.priority)
			}
			l.priorityReconnectDone(req.priority, req.backend.master)
		case !l.reserveFD(req):
			l.activeDials++
			l.post(func(l *loop) { l.onDialed(req, &connect.Conn{FD: -1}, errFDLimit) })
		default:
			l.activeDials++
			go l.runDial(req)
		}
	}
}

// runDial opens one upstream and posts the result to the loop. It runs in its own goroutine,
// bounded by the dial and handshake timeouts. req.ctx cancels it.
func (l *loop) runDial(req dialRequest) {
	c, err := connect.Open(req.ctx, req.spec)
	if !l.post(func(l *loop) { l.onDialed(req, &c, err) }) && c.FD >= 0 {
		sys.Close(c.FD)
	}
}

// onDialed handles the result of runDial.
func (l *loop) onDialed(req dialRequest, c *connect.Conn, err error) {
	l.activeDials--
	req.tooLate = req.session != nil && l.isBackTooLate(req.session, req.view)
	if req.subscribes {
		l.subscribingDone(req.priority)
	}
	if err == nil && req.awaitsSubscribers(l.now) {
		l.earlyDials = append(l.earlyDials, earlyDial{req, c})
	} else {
		l.finishDial(req, c, err)
	}
	l.startQueuedDials()
}

// finishDial dispatches the result of a dial, and closes the connection if it is no longer needed.
func (l *loop) finishDial(req dialRequest, c *connect.Conn, err error) {
	switch req.role {
	case roleReplica:
		l.onReplicaDialed(req, c, err)
	case roleControl:
		l.onControlConnDialed(req, c, err)
	case roleSpare:
		l.onSpareDialed(req, c, err)
	case roleShared, roleAuthProbe:
		l.onSharedDialed(req, c, err)
	case roleExclusive:
		l.onExclusiveDialed(req, c, err)
		l.priorityReconnectDone(req.priority, req.backend.master)
	}
	if c.FD >= 0 {
		sys.Close(c.FD)
	}
	if err != errFDLimit {
		l.proxy.fds.dialing.Add(-1)
	}
}

// onDialError handles a failed dial. The session goes back to waiting, or is closed if the error is
// specific to it. backend.dials keeps other sessions from retrying immediately.
func (l *loop) onDialError(req dialRequest, err error) {
	req.backend.counters.add(statAttachFailed, 1)
	var replayErr *connect.ReplayError
	if errors.As(err, &replayErr) {
		l.onReplayError(req, replayErr)
		return
	}
	if req.view != req.backend.view { // onView has made an exclusive dial unwanted, so this one is for a pool
		l.retryWaiters(req.pool)
		return
	}
	if req.session != nil && errors.Is(err, connect.ErrRequeueLater) {
		req.session.wait.retry.delay(l.now, noReplicasRetryDelay)
		return
	}
	var busy *connect.BusyError
	if errors.As(err, &busy) {
		req.backend.busyReply = busy.Reply
		req.backend.dials.delay(l.now, minBackoff)
		for _, s := range req.takeWaiters() {
			l.rejectWaiting(s, inflight.ReplyBusy) // as on a direct connection
		}
		return
	}
	if req.pool != nil && len(req.pool.upstreams) > 0 {
		req.pool.reuseThrottled(l.now) // this was an extra upstream; fall back to the pool's existing ones
		return
	}
	if err == errFDLimit {
		l.onFDExhausted(req)
		return
	}
	reason := node.StripAddrs(err).Error()
	req.backend.master.setTrouble(l.log, req.view, reason, req.servesAnyClient() && !errors.Is(err, connect.ErrTransient))
	if errors.As(err, new(connect.OwnLoginError)) && (req.spec.Plan.Login.Password != "" || req.spec.Plan.AllowCertLogin) {
		req.backend.master.tracker.Doubt(req.view, reason) // the probe reads the password file again
		req.backend.recordRefusal(req.spec.Plan.Login, reason, l.now)
		return
	}
	req.backend.lastDialError = reason
	if errors.Is(err, connect.ErrNodeFull) {
		l.onNodeFull(req)
		return
	}
	req.backend.master.tracker.Doubt(req.view, reason)
	req.backend.dials.fail(l.now)
}

// onReplayError closes the clients whose login or state the node refused on a new upstream. A
// client that only tried to select a database gets the node's error instead.
func (l *loop) onReplayError(req dialRequest, replayErr *connect.ReplayError) {
	for _, s := range req.takeWaiters() {
		isSelect := req.pool != nil && replayErr.Step == "SELECT"
		switch {
		case isSelect && s.membership.targetKey != nil && s.pending.Current().Kind == command.Select:
			l.refuseSelect(s, replayErr.Reply)
		case isSelect: // the client may have selected the database under an earlier login, which only an exclusive upstream can replay
			s.membership.targetKey = nil
			s.pinPermanently(command.PinLogin)
			l.tryAttach(s)
		case replayErr.Step == "login" && l.onLoginRevoked(s):
		case replayErr.Step == "login" && s.isAnonymous() && s.hasPlainState() && sessionKey(s).db == 0:
			l.resumeAfterAuthProbe(s, true) // none of its state depends on a login
		default:
			l.rateLimited("replay failed", l.log.Warn()).Str("master", req.backend.master.name).Str("node", req.view.Master).Str("reason", replayErr.Error()).Str("why", replayErr.Error()).
				Msg("closed a client because the node refused its login or connection state on a new connection")
			l.closeAfterFlush(s, closeLoginRefused)
		}
	}
}
