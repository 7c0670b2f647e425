package proxy

import (
	"context"
	"errors"
	"slices"
	"time"

	"holdfast/config"
	"holdfast/node"
	"holdfast/proxy/command"
	"holdfast/resp"
	"holdfast/sentinel"
)

// Commands that a client sends together and that only read go to a replica as one batch, if the
// listener allows it (listeners[].reads) and nothing else of the client is in flight. The
// session need not know what happens to the batch: the client gets the replies that arrive, and
// the remaining commands are handled as if they had just been received.

// replicaRouter lets replicas answer commands that only read.
type replicaRouter struct {
	*loop
	active      []*replicaConn // with batches in flight
	flushQueue  []*replicaConn // to be written at the end of this round
	readQueue   []*replicaConn // may hold more to read
	freeBatches []*readBatch   // finished, for reuse
}

// readBatch is the commands of one client on their way to a replica.
type readBatch struct {
	session       *session // nil: the client has gone, or the commands are sent elsewhere
	replica       *replicaConn
	cmds          []byte
	count         int  // number of commands
	answered      int  // how many of them are answered
	knownCaughtUp bool // the replica was known to have what the client has seen
	allFast       bool // the server's command table says that all of them are fast

	hasFcall  bool      // FCALL is among them
	startedAt time.Time // when the client began to wait for them
}

// unanswered returns the commands that are not answered.
func (b *readBatch) unanswered() []byte {
	var req resp.Request
	at := 0
	for range b.answered {
		n, _, _ := req.Scan(b.cmds[at:])
		at += n
	}
	return b.cmds[at:]
}

// deliver sends replies to the client, if it still waits for them.
func (b *readBatch) deliver(l *replicaRouter, replies []byte) {
	if b.session != nil {
		l.replies.send(b.session, replies)
	}
}

// replicaPool is the connections to replicas that the clients of one key share.
type replicaPool struct {
	conns       []*replicaConn
	refreshedAt time.Time // when the replicas were last chosen
	lastUsedAt  time.Time
}

// replicaPoolKey is what must be equal for clients to share such connections.
type replicaPoolKey struct {
	poolKey
	listener *listener // which says from which replicas they may read
}

// replicaRefreshInterval is how often the replicas are chosen anew.
const replicaRefreshInterval = 100 * time.Millisecond

// replicaPoolIdleTimeout is how long unused connections are kept.
const replicaPoolIdleTimeout = time.Minute

// tryRoute sends buf to a replica, if possible. If it returns false, buf is handled as usual.
func (l *replicaRouter) tryRoute(s *session, buf []byte) bool {
	if !l.canUseReplica(s) {
		return false
	}
	batch, end := l.parseReadBatch(s, buf)
	if batch.count == 0 {
		return false
	}
	var r *replicaConn
	if s.readPos.replPosition != unknownPosition {
		r = l.pickReplica(s)
	}
	if s.readPos.wantsOffset = r == nil; r == nil {
		return false
	}
	b := popOrNew(&l.freeBatches)
	batch.session, batch.cmds, batch.knownCaughtUp = s, append(b.cmds[:0], buf[:end]...), r.replInfo.covers(s.readPos.replPosition)
	if batch.startedAt = s.wait.since; batch.startedAt.IsZero() {
		batch.startedAt = l.now
	}
	*b = batch
	s.readPos.batch = b
	l.startStopwatch(s)
	l.markSent(s)
	if s.phase == phaseWaiting || s.phase == phaseDialing {
		l.hold.cancelWaiting(s)
		s.setPhase(phaseIdle)
	}
	s.in.scanner, s.in.scanned = resp.Request{}, 0
	if end < len(buf) {
		s.in.buf = l.buffers.appendTo(s.in.buf, buf[end:])
	}
	l.enqueueBatch(r, b)
	return true
}

// canUseReplica reports whether the state of a client allows reading from replicas now.
func (l *replicaRouter) canUseReplica(s *session) bool {
	return s.pending == nil && s.readPos.batch == nil && s.usesSharedPool() && s.auth.authenticated && !s.needsAuthProbe() && s.out.replyMode == replyModeOn &&
		s.in.partial == partialBuffered && !s.in.abort.active() && s.membership.targetKey == nil && s.pin.remaining == 0 && s.hasPlainState()
}

// parseReadBatch returns the batch of the commands in buf, without their bytes, and where they end, if all
// of them only read; else an empty one. An incomplete command at the end is ignored.
func (l *replicaRouter) parseReadBatch(s *session, buf []byte) (batch readBatch, end int) {
	table := s.backend.master.commandTable.Load()
	if table == nil {
		return readBatch{}, 0
	}
	batch.allFast = true
	req := resp.Request{MaxBulk: s.backend.master.maxBulk.Load()}
	for at := 0; at < len(buf) && batch.count < maxSharedInFlight; end = at {
		k, done, err := req.Scan(buf[at:])
		if err == nil && !done {
			break
		}
		if err != nil || req.Inline() || req.Empty() {
			return readBatch{}, 0
		}
		cmd := buf[at : at+k]
		r := table.FastPathRoute(resp.Name(cmd))
		if r == nil {
			route := table.Lookup(cmd)
			r = &route
		}
		isFcall := r.Turns && !r.Roams && s.backend.fcalls.mayUseReplica(cmd, l.now)
		if !r.Roams && !isFcall || r.Pin != command.PinNone || r.Kind.Stateful() || r.Kind == command.Script && !s.backend.master.scripts.has(cmd) {
			return readBatch{}, 0
		}
		batch.allFast = batch.allFast && r.Fast
		batch.hasFcall = batch.hasFcall || isFcall
		at += k
		batch.count++
	}
	return batch, end
}

// canServeWithoutMaster reports whether a client without a master may be read on, because a replica may answer.
// Once a command had to wait for the master, everything behind it waits, too.
func (l *replicaRouter) canServeWithoutMaster(s *session) bool {
	if !s.listener.readsReplicas || s.backend.view.Serving() || (s.phase == phaseWaiting || s.phase == phaseDialing) && s.in.scanned < len(s.in.buf) {
		return false
	}
	return l.canUseReplica(s) && s.readPos.replPosition != unknownPosition && l.pickReplica(s) != nil
}

// pickReplica returns the connection for a client's next batch: to a replica that, as far as is
// known, has what the client has seen. It prefers one that is written to in this round anyway,
// then the one with the least in flight. nil: ask the master.
func (l *replicaRouter) pickReplica(s *session) (best *replicaConn) {
	backend := s.backend
	if backend.view.Serving() && backend.replID == 0 && s.listener.cfg.Consistency == config.BySession {
		return nil
	}
	k := replicaPoolKey{sessionKey(s), s.listener}
	pool := backend.replicaPools[k]
	if pool == nil {
		pool = &replicaPool{}
		backend.replicaPools[k] = pool
	}
	if pool.lastUsedAt = l.now; l.now.Sub(pool.refreshedAt) >= replicaRefreshInterval {
		pool.refreshedAt = l.now
		l.refreshPool(s, pool, k)
	}
	for _, r := range pool.conns {
		if r.isReady(l.now) && (r.allowStale || r.isLikelyCaughtUp(s, l.now)) && r.isBetterThan(best) {
			best = r
		}
	}
	return best
}

// refreshPool connects to the replicas that may be read from. While no master serves, these are the
// ones that followed it last.
func (l *replicaRouter) refreshPool(s *session, pool *replicaPool, k replicaPoolKey) {
	l.scheduleTick(replicaPoolIdleTimeout)
	if s.backend.view.Serving() {
		pool.updateEligible(s.backend, k)
	}
	for _, r := range pool.conns {
		r.decayLag()
		l.pollOffset(r)
		if r.eligible && r.upstream == nil && !r.dialing && !l.now.Before(r.nextDialAt) {
			l.dial(s, r, k.poolKey)
		}
	}
}

// updateEligible finds the replicas that may be read from.
func (pool *replicaPool) updateEligible(backend *backend, k replicaPoolKey) {
	for _, r := range pool.conns {
		r.eligible = false
	}
	for _, replica := range backend.view.Replicas() {
		if !replica.Fit(&k.listener.cfg) || replica.Address == backend.view.Master && backend.master.role == config.RoleMaster {
			continue
		}
		r := pool.findConn(replica.Address)
		if r == nil {
			r = &replicaConn{addr: replica.Address, allowStale: k.listener.cfg.Consistency == config.Eventual, counters: backend.master.replicaReadCounters(replica.Address)}
			r.preferred = slices.ContainsFunc(k.listener.cfg.Prefer, func(p config.AddressPattern) bool { return p.Matches(replica.Address) })
			pool.conns = append(pool.conns, r)
		}
		r.eligible = true
	}
}

// closeIdlePools closes connections that were not used for long.
func (l *replicaRouter) closeIdlePools(backend *backend) {
	for k, pool := range backend.replicaPools {
		if l.now.Sub(pool.lastUsedAt) < replicaPoolIdleTimeout || !backend.view.Serving() || slices.ContainsFunc(pool.conns, func(r *replicaConn) bool { return r.dialing || !r.isIdle() }) {
			l.scheduleTick(replicaPoolIdleTimeout)
			continue
		}
		for _, r := range pool.conns {
			if r.upstream != nil {
				l.upstreams.closeUpstream(r.upstream)
				r.upstream = nil
			}
		}
		delete(backend.replicaPools, k)
	}
}

func (pool *replicaPool) findConn(addr string) *replicaConn {
	for _, r := range pool.conns {
		if r.addr == addr {
			return r
		}
	}
	return nil
}

// queryMasterOffset asks the master for its offset, behind the commands just accepted, if the client would
// have liked to read from a replica. A client that only writes causes no question.
func (l *replicaRouter) queryMasterOffset(s *session) {
	p := s.pending
	if p == nil || p.empty() || p.last().flags&flagOffsetQuery != 0 {
		return
	}
	if s.listener.cfg.Consistency == config.Eventual {
		s.readPos.replPosition = replPosition{}
		return
	}
	for _, e := range p.entries[p.head:] {
		if e.kind != command.Select && e.kind != command.Internal { // others write, read, or let the master tell what others write
			s.readPos.replPosition = unknownPosition
		}
	}
	if s.readPos.wantsOffset && s.sharedState() != nil && s.in.partial == partialBuffered && !p.blocksPipeline() && !p.hasRetries() {
		l.placement.enqueueInternal(s, cmdOffsetQuery)
		p.last().flags |= flagOffsetQuery
		s.readPos.wantsOffset = false
	}
}

// cmdOffsetQuery asks a node for its replication stream and offset.
var cmdOffsetQuery = command.Encode("INFO", "replication")

// onMasterOffset handles the answer. If more commands are pending, another answer will follow.
func (l *replicaRouter) onMasterOffset(u *upstream, s *session, reply []byte) {
	v, ok := parseReplicationInfo(reply)
	if !ok {
		l.logOffsetUnknown(u.backend, u.view.Master, reply)
		return
	}
	if s.pending == nil || s.pending.empty() {
		s.readPos.replPosition, s.readPos.observedAt = v.replPosition, l.now.UnixNano()
	}
	if u.usable() && u.view == u.backend.view {
		u.backend.replID = v.replID
	}
}

// logOffsetUnknown logs that a node does not tell its offset, so that replicas cannot be used.
func (l *replicaRouter) logOffsetUnknown(backend *backend, node string, reply []byte) {
	l.rateLimited(logKeyOffsetUnknown, l.log.Warn()).Str("master", backend.master.name).Str("node", node).Str("reply", firstLine(reply)).
		Msg("reads go to the master, because a node does not tell its replication offset; the clients' user may need +info")
}

// onView applies a new View. If no master serves, replicas are tried for the commands that
// wait.
func (l *replicaRouter) onView(backend *backend) {
	if backend.view.Serving() {
		backend.replID = parseReplID([]byte(backend.view.Stream))
		for _, pool := range backend.replicaPools {
			pool.refreshedAt = time.Time{}
		}
		return
	}
	l.retryAllHeld(backend)
}

// retryAllHeld calls retry for all clients, if no master serves.
func (l *replicaRouter) retryAllHeld(backend *backend) {
	if backend.view.Serving() {
		return
	}
	for s := range l.sessionsOf(backend) {
		l.retryHeld(s)
	}
}

// retryHeld lets a replica answer the commands of a client that waits for a master, if one can by
// now.
func (l *replicaRouter) retryHeld(s *session) {
	if !s.listener.readsReplicas || s.backend.view.Serving() || !l.canUseReplica(s) || s.readPos.replPosition == unknownPosition || l.pickReplica(s) == nil {
		return
	}
	buf := s.in.buf
	if len(buf) == 0 {
		l.scheduleRead(s)
		return
	}
	if s.in.buf = nil; l.tryRoute(s, buf) {
		l.buffers.put(buf)
	} else {
		s.in.buf = buf
	}
}

// dial orders a connection to a replica, with the state that the sessions of this key share.
func (l *replicaRouter) dial(s *session, r *replicaConn, k poolKey) {
	req := dialRequest{replica: r, backend: s.backend, ctx: context.Background(), proto: k.proto,
		view: &sentinel.View{Name: s.backend.master.name, State: sentinel.Serving, Master: r.addr, Proven: true}}
	req.replayPlan, req.fallback = s.listener.replayPlans(s.state.ForSharedConn(k.db, true))
	r.dialing = true
	l.hold.enqueueDial(req)
}

// onDialed takes over a prepared connection.
func (l *replicaRouter) onDialed(req dialRequest, res dialResult) {
	r := req.replica
	r.dialing = false
	if res.err == nil && res.loginRequired {
		closeFD(res.fd)
		res.err = errors.New("requires a login")
	}
	u := &upstream{replica: r, backend: req.backend, fd: res.fd, id: res.id, tls: res.tls, view: req.view, roleVerified: res.roleVerified}
	if res.err == nil {
		if _, res.err = l.registerFD(u.fd, nil, u); res.err != nil {
			l.closeAndUnregisterFD(u.fd)
		}
	}
	if res.err != nil {
		r.nextDialAt = l.now.Add(maxBackoff)
		l.rateLimited(logKeyReplicaDialFailed, l.log.Warn()).Str("master", req.backend.master.name).Str("node", r.addr).Str("reason", node.StripAddrs(res.err).Error()).
			Msg("cannot read from a replica")
		return
	}
	l.initUpstream(u)
	r.upstream, r.lag, r.streamMode, r.connectedAt = u, 0, streamNone, l.now
	l.retryAllHeld(req.backend)
}
