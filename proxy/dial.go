package proxy

import (
	"context"
	"errors"
	"time"

	"holdfast/config"
	"holdfast/node"
	"holdfast/proxy/command"
	"holdfast/sentinel"
)

// maxConcurrentDials is how many upstreams one loop prepares at a time, so that a new master is not
// flooded with connections after a failover.
const maxConcurrentDials = 64

const (
	minBackoff = 10 * time.Millisecond
	maxBackoff = 500 * time.Millisecond
)

// dialRequest is a snapshot for the goroutine that prepares an upstream, because the session itself
// belongs to the loop.
type dialRequest struct {
	session *session // nil: a shared upstream is wanted, for t
	pool    *sharedPool
	replica *replicaConn // nil: the connection leads to the master
	control *controlConn // nil: it is for commands of clients
	backend *backend
	view    *sentinel.View
	ctx     context.Context // ends with the View
	replayPlan
	fallback     replayPlan // to be tried if the node refuses the first way; it has no steps if there is none
	proto        int
	tunnel       bool               // for a tunnel: connect and send nothing
	priority     *priorityReconnect // the vanguard that counts it; nil: none
	stateVersion uint32             // version of the state that the steps replay
	seq          uint32             // the session's wait.turn; if that has changed, the order is void
}

// servesAnyClient reports whether such an upstream would do for any client.
func (req *dialRequest) servesAnyClient() bool {
	return req.pool != nil || req.session != nil && !req.session.listener.shared
}

// stillWanted reports whether the session still waits for this order.
func (req *dialRequest) stillWanted() bool {
	return req.session.phase == phaseDialing && req.seq == req.session.wait.dialSeq
}

// replayPlan describes how a new connection gets the state of a client.
type replayPlan struct {
	login          config.Login // empty: no login
	isClientLogin  bool         // the login is the client's own
	allowCertLogin bool         // the client may have what the node grants to holdfast's TLS certificate
	steps          []command.Step
}

// replayPlans returns how a new connection gets the state of a client: in the order in which it came
// about, and, should the client since have lost a right that it used then, with its present
// login for everything.
func (lis *listener) replayPlans(state *command.State) (primary, fallback replayPlan) {
	if state == nil {
		return lis.newReplayPlan(nil, nil), replayPlan{}
	}
	primary = lis.newReplayPlan(state.Identity(), state.Replay())
	if firstIdentity, steps := state.ReplayByLogin(); steps != nil {
		return lis.newReplayPlan(firstIdentity, steps), primary
	}
	return primary, replayPlan{}
}

// newReplayPlan begins with the client's own login, or with the listener's if the client has none.
func (lis *listener) newReplayPlan(identity *command.Identity, steps []command.Step) replayPlan {
	if identity == nil {
		return replayPlan{login: lis.upstreamLogin(), allowCertLogin: lis.cfg.Trust, steps: steps}
	}
	return replayPlan{login: config.Login{Username: identity.User, Password: config.Secret(identity.Pass)}, isClientLogin: true, steps: steps}
}

// dialResult is what prepare returns.
type dialResult struct {
	fd            int
	id            uint64   // of the connection at the node; 0: unknown
	tls           *tlsConn // nil: no TLS
	roleVerified  bool
	loginRequired bool   // the node requires a login that was not made
	messages      []byte // received after the replay: messages for the client
	err           error
}

// enqueueDial queues an order. Connections that many clients share come first.
func (l *holdManager) enqueueDial(req dialRequest) {
	if req.session == nil {
		l.sharedDials = append(l.sharedDials, req)
	} else {
		l.exclusiveDials = append(l.exclusiveDials, req)
	}
	l.startQueuedDials()
}

// startQueuedDials starts as many orders as may run at a time.
func (l *holdManager) startQueuedDials() {
	for l.activeDials < maxConcurrentDials && len(l.sharedDials)+len(l.exclusiveDials) > 0 {
		queue := &l.exclusiveDials
		if len(l.sharedDials) > 0 {
			queue = &l.sharedDials
		}
		req := (*queue)[0]
		(*queue)[0] = dialRequest{}
		*queue = (*queue)[1:]
		switch {
		case req.pool != nil && req.view != req.backend.view:
			req.pool.dialing = false
			l.retryWaiters(req.pool)
		case req.session != nil && !req.stillWanted():
			l.finishPriorityDial(req)
		case req.session != nil && req.view != req.backend.view:
			req.session.setPhase(phaseWaiting)
			l.tryAttach(req.session)
		case !l.reserveFD(req):
			l.activeDials++
			l.post(func(l *loop) { l.hold.onDialed(req, dialResult{fd: -1, err: errFDLimit}) })
		default:
			l.activeDials++
			go l.runDial(req)
		}
	}
}

// runDial makes one upstream ready, on a goroutine of its own, and hands it to the loop. The
// time limits of the dial and of the handshake bound it.
func (l *holdManager) runDial(req dialRequest) {
	res := dialResult{fd: -1}
	var replayErr *replayError
	if res.err = l.proxy.connect(&req, &res); req.fallback.steps != nil && errors.As(res.err, &replayErr) {
		req.replayPlan, res = req.fallback, dialResult{fd: -1}
		res.err = l.proxy.connect(&req, &res)
	}
	if onUnreachable := l.proxy.nodes.OnUnreachable; onUnreachable != nil && req.ctx.Err() == nil && (node.IsConnClosed(res.err) || node.IsUnreachable(res.err)) {
		onUnreachable(req.view.Master) // its name may have another address by now
	}
	if !l.post(func(l *loop) { l.hold.onDialed(req, res) }) && res.fd >= 0 {
		closeFD(res.fd)
	}
}

// onDialed passes on what prepare made.
func (l *holdManager) onDialed(req dialRequest, res dialResult) {
	l.activeDials--
	switch {
	case req.replica != nil:
		l.replicas.onDialed(req, res)
	case req.control != nil:
		l.replies.onControlConnDialed(req.control, res)
	case req.pool != nil:
		l.onSharedDialed(req, res)
	default:
		l.onExclusiveDialed(req, res)
		l.finishPriorityDial(req)
	}
	if res.err != errFDLimit {
		l.proxy.fds.dialing.Add(-1)
	}
	l.startQueuedDials()
}

// finishPriorityDial records that an order for a session is over.
func (l *holdManager) finishPriorityDial(req dialRequest) {
	if req.priority != nil {
		l.priorityReconnectDone(req.priority, req.backend.master)
	}
}

// onDialError makes the session wait again, or closes it if the reason is its own. The gate
// keeps others from trying at once.
func (l *holdManager) onDialError(req dialRequest, err error) {
	req.backend.counters.add(statAttachFailed, 1)
	var replayErr *replayError
	if errors.As(err, &replayErr) {
		l.onReplayError(req, replayErr)
		return
	}
	switch {
	case req.view == req.backend.view && req.ctx.Err() == nil:
	case req.session != nil:
		l.tryAttach(req.session)
		return
	default:
		l.retryWaiters(req.pool)
		return
	}
	if req.session != nil && errors.Is(err, errRequeueLater) {
		req.session.wait.notBefore = l.now.Add(noReplicasRetryDelay)
		return
	}
	var busy *busyError
	if errors.As(err, &busy) {
		req.backend.busyReply = busy.reply
		l.rejectWaitersAsBusy(req)
		return
	}
	if req.pool != nil && len(req.pool.upstreams) > 0 {
		req.pool.reuseThrottled(l.now) // an additional one, to a busy node
		return
	}
	if err == errFDLimit {
		l.onFDExhausted(req)
		return
	}
	reason := node.StripAddrs(err).Error()
	req.backend.lastDialError = reason
	req.backend.master.setTrouble(l.log, req.view, reason, req.servesAnyClient() && !errors.Is(err, errTransient))
	if errors.Is(err, errNodeFull) {
		l.onNodeFull(req)
		return
	}
	req.backend.master.tracker.Doubt(req.view, reason)
	req.backend.backoff = min(max(2*req.backend.backoff, minBackoff), maxBackoff)
	req.backend.nextDialAt = l.now.Add(req.backend.backoff)
	l.scheduleScan()
}

// rejectWaitersAsBusy passes the node's answer that it runs a script on to the waiting sessions. They
// would get it on a direct connection, too.
func (l *holdManager) rejectWaitersAsBusy(req dialRequest) {
	req.backend.nextDialAt = l.now.Add(minBackoff)
	l.scheduleScan()
	waiters := []*session{req.session}
	if req.pool != nil {
		waiters, req.pool.waiters = req.pool.waiters, nil
	}
	for _, s := range waiters {
		if s.phase == phaseWaiting && (s == req.session || s.wait.pool == req.pool) {
			s.wait.pool = nil
			l.rejectWaiting(s, replyBusy)
		}
	}
}

// onReplayError closes the clients for which an upstream was prepared in vain. A client that
// only asked for a database gets the node's answer instead.
func (l *holdManager) onReplayError(req dialRequest, replayErr *replayError) {
	closeClient := func(s *session) {
		switch {
		case replayErr.step == "login" && l.placement.onLoginRevoked(s):
			return
		case replayErr.step == "login" && s.isAnonymous() && s.hasPlainState() && sessionKey(s).db == 0:
			l.resumeAfterAuthProbe(s, true) // it has no state that needs a login
			return
		}
		l.rateLimited(logKeyReplayFailed, l.log.Warn()).Str("master", req.backend.master.name).Str("node", req.view.Master).Str("reason", replayErr.Error()).Str("why", replayErr.Error()).
			Msg("closed a client whose state cannot be carried over")
		l.closeSession(s, closeLoginRefused)
	}
	if req.session != nil {
		closeClient(req.session)
		return
	}
	waiters := req.pool.waiters
	req.pool.waiters = nil
	for _, s := range waiters {
		if s.wait.pool != req.pool || s.phase != phaseWaiting {
			continue
		}
		switch s.wait.pool = nil; {
		case replayErr.step != "SELECT":
			closeClient(s)
		case s.membership.targetKey != nil && s.pending.currentEntry().kind == command.Select:
			l.local.refuseSelect(s, replayErr.reply)
		default: // who it is now may not, and who it was then might: only its own connection can tell
			s.membership.targetKey = nil
			s.pinPermanently(command.PinLogin)
			l.tryAttach(s)
		}
	}
}
