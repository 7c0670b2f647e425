package proxy

import (
	"context"
	"errors"
	"slices"
	"time"

	"holdfast/config"
	"holdfast/node"
	"holdfast/proxy/command"
	"holdfast/proxy/internal/connect"
	"holdfast/proxy/internal/inflight"
	"holdfast/proxy/internal/replication"
	"holdfast/resp"
	"holdfast/sentinel"
)

// Read-only commands that a client sends together go to a replica as one batch, if the listener
// allows it (listeners[].reads) and the client has nothing else in flight. The session does not
// track the batch's progress: replies are delivered as they arrive, and any commands left
// unanswered are handled as if they had just been received.

// readPosition is the session state that decides whether a replica may serve a client.
type readPosition struct {
	replication.Position
	observedAt  instant // when the position was recorded
	wantsOffset bool    // query the master for the position, so that the next read can use a replica
}

// readBatch is a group of commands from one client that is in flight to a replica.
type readBatch struct {
	session       *session // nil if the client has disconnected or the commands were requeued
	replica       *replicaConn
	cmds          []byte
	count         int  // number of commands
	answered      int  // number of commands answered so far
	knownCaughtUp bool // the replica was known to have reached the client's read position
	allFast       bool // the server's command table marks all the commands as fast

	hasFcall  bool    // at least one command is FCALL
	startedAt instant // when the client started waiting for the replies
}

// unanswered returns the commands that have not been answered yet.
func (b *readBatch) unanswered() []byte {
	var req resp.Request
	at := 0
	for range b.answered {
		n, _, _ := req.Scan(b.cmds[at:])
		at += n
	}
	return b.cmds[at:]
}

// replicaPool contains the replica connections shared by the clients with one key.
type replicaPool struct {
	conns       []*replicaConn
	refreshedAt instant // when the eligible replicas were last determined
	lastUsedAt  instant
}

// replicaPoolKey is what must match for clients to share a replicaPool.
type replicaPoolKey struct {
	poolKey
	listener *listener // determines which replicas they may read from
}

// replicaRefreshInterval is how often a pool redetermines its eligible replicas.
const replicaRefreshInterval = 100 * time.Millisecond

// replicaPoolIdleTimeout is how long unused connections are kept.
const replicaPoolIdleTimeout = time.Minute

// routeToReplica sends buf to a replica, if possible. If it returns false, buf is handled as usual.
func (l *loop) routeToReplica(s *session, buf []byte) bool {
	if !s.canUseReplica() {
		return false
	}
	batch, end := l.parseReadBatch(s, buf)
	if batch.count == 0 {
		return false
	}
	r := l.replicaPoolFor(s).pick(s, l.now)
	s.readPos.wantsOffset = r == nil
	if r == nil {
		return false
	}
	b := popOrNew(&l.freeBatches)
	batch.session, batch.cmds, batch.knownCaughtUp = s, append(b.cmds[:0], buf[:end]...), r.replInfo.Covers(s.readPos.Position)
	if batch.startedAt = s.wait.since; batch.startedAt == 0 {
		batch.startedAt = l.now
	}
	*b = batch
	s.batch = b
	l.startStopwatch(s)
	l.markSent(s)
	if s.phase == phaseWaiting || s.phase == phaseDialing {
		l.setPhase(s, phaseIdle)
	}
	l.releaseScanner(s)
	if end < len(buf) {
		s.in.buf = l.buffers.appendTo(s.in.buf, buf[end:])
	}
	l.enqueueBatch(r, b)
	return true
}

// canUseReplica reports whether the session's current state allows reading from a replica.
func (s *session) canUseReplica() bool {
	return !s.has(blocksReplicaRead) && s.in.partial == partialBuffered && s.usesSharedPool() && s.pin.remaining == 0 && s.membership.targetKey == nil &&
		s.hasPlainState() && s.auth.authenticated && !s.needsAuthProbe() && s.out.replyMode == replyModeOn
}

// parseReadBatch returns a batch (without cmds) for the commands in buf, and the offset at which
// they end. The batch is empty unless a replica can serve all of them. An incomplete command at the
// end is ignored.
func (l *loop) parseReadBatch(s *session, buf []byte) (batch readBatch, end int) {
	table := s.backend.master.server.Table()
	if table == nil {
		return readBatch{}, 0
	}
	batch.allFast = true
	req := resp.Request{MaxBulk: s.backend.master.server.MaxBulk()}
	for at := 0; at < len(buf) && batch.count < maxSharedInFlight; end = at {
		n, done, err := req.Scan(buf[at:])
		if err == nil && !done {
			break
		}
		if err != nil || req.Inline() || req.Empty() {
			return readBatch{}, 0
		}
		cmd := buf[at : at+n]
		r := table.FastPathRoute(resp.Name(cmd))
		if r == nil {
			route := table.Lookup(cmd)
			r = &route
		}
		// Route.Turns marks scripts and functions; Route.Roams marks what a replica can serve.
		isFcall := r.Turns && !r.Roams && s.backend.fcalls.mayUseReplica(cmd, l.now)
		if !r.Roams && !isFcall || r.Pin != command.PinNone || r.Kind.Stateful() || r.Kind == command.Script && !s.backend.master.server.Scripts.Has(cmd) {
			return readBatch{}, 0
		}
		batch.allFast = batch.allFast && r.Fast
		batch.hasFcall = batch.hasFcall || isFcall
		at += n
		batch.count++
	}
	return batch, end
}

// canReadWithoutMaster reports whether a client may try a replica while no master is serving.
func (s *session) canReadWithoutMaster() bool {
	return s.listener.readsReplicas && !s.backend.view.Serving() && s.canUseReplica() && s.readPos.Position != replication.Unknown
}

// canServeWithoutMaster reports whether a replica can serve the client's next input. Once one
// command is held for the master, all later ones are held too.
func (l *loop) canServeWithoutMaster(s *session) bool {
	if !s.canReadWithoutMaster() || s.backend.replicaPools[replicaPoolKey{sessionKey(s), s.listener}].pick(s, l.now) == nil {
		return false
	}
	if s.phase == phaseIdle || !s.in.hasUnparsed() {
		return true
	}
	batch, _ := l.parseReadBatch(s, s.in.buf)
	return batch.count > 0
}

// replicaPoolFor returns the client's pool, after refreshing it if that is due. It returns nil if
// the client's reads must go to the master.
func (l *loop) replicaPoolFor(s *session) *replicaPool {
	backend := s.backend
	if s.readPos.Position == replication.Unknown || backend.view.Serving() && backend.replID == 0 && s.listener.cfg.Consistency == config.BySession {
		return nil
	}
	k := replicaPoolKey{sessionKey(s), s.listener}
	pool := backend.replicaPools[k]
	if pool == nil {
		pool = &replicaPool{}
		backend.replicaPools[k] = pool
	}
	pool.lastUsedAt = l.now
	if l.now.Sub(pool.refreshedAt) >= replicaRefreshInterval {
		pool.refreshedAt = l.now
		l.refreshReplicaPool(s, pool, k)
	}
	return pool
}

// pick returns the connection for a client's next batch, or nil if the batch must go to the master.
// It only considers replicas that have probably reached the client's read position. Among equally
// preferred ones, it picks one that is already being written to in this round, then the least
// loaded. pool may be nil.
func (pool *replicaPool) pick(s *session, now instant) (best *replicaConn) {
	if pool == nil {
		return nil
	}
	for _, r := range pool.conns {
		if r.isReady(now) && (r.allowStale || r.isLikelyCaughtUp(s, now)) && r.isBetterThan(best) {
			best = r
		}
	}
	return best
}

// refreshReplicaPool connects to the eligible replicas. While no master is serving, these are the replicas
// of the last master.
func (l *loop) refreshReplicaPool(s *session, pool *replicaPool, k replicaPoolKey) {
	if s.backend.view.Serving() {
		pool.updateEligible(s.backend, k)
	}
	for _, r := range pool.conns {
		if (r.upstream != nil || r.dialing) && r.masterVersion != s.backend.master.tracker.MasterVersion() {
			r.eligible = false // it may be older than the new master, which only a new connection checks
			l.closeIdleReplica(r)
		}
		r.lag.Decay()
		l.pollOffset(r)
		if r.eligible && r.upstream == nil && !r.dialing && !r.dials.isActive(l.now) {
			l.dialReplica(s, r, k.poolKey)
		}
	}
}

// updateEligible determines which replicas may be read from.
func (pool *replicaPool) updateEligible(backend *backend, k replicaPoolKey) {
	for _, r := range pool.conns {
		r.eligible = false
	}
	for _, replica := range backend.view.Replicas() {
		if !replica.Fit(&k.listener.cfg) || replica.Address == backend.view.Master && backend.master.role == config.RoleMaster {
			continue
		}
		i := slices.IndexFunc(pool.conns, func(r *replicaConn) bool { return r.addr == replica.Address })
		if i < 0 {
			r := &replicaConn{addr: replica.Address, allowStale: k.listener.cfg.Consistency == config.Eventual, counters: backend.master.replicaReadCounters(replica.Address)}
			r.preferred = slices.ContainsFunc(k.listener.cfg.Prefer, func(p config.AddressPattern) bool { return p.Matches(replica.Address) })
			i, pool.conns = len(pool.conns), append(pool.conns, r)
		}
		pool.conns[i].eligible = true
	}
}

// closeIdleReplicaPools closes replica pools that have been unused for replicaPoolIdleTimeout.
func (l *loop) closeIdleReplicaPools(backend *backend) {
	for k, pool := range backend.replicaPools {
		if l.now.Sub(pool.lastUsedAt) < replicaPoolIdleTimeout || !backend.view.Serving() || slices.ContainsFunc(pool.conns, func(r *replicaConn) bool { return r.dialing || !r.isIdle() }) {
			continue
		}
		for _, r := range pool.conns {
			l.closeIdleReplica(r)
		}
		delete(backend.replicaPools, k)
	}
}

func (l *loop) closeIdleReplica(r *replicaConn) {
	if r.upstream != nil && r.isIdle() {
		l.closeUpstream(r.upstream)
		r.upstream = nil
	}
}

// queryMasterOffset queues an offset query to the master after the commands just accepted, if the
// client has tried to read from a replica. A client that only writes causes no query.
func (l *loop) queryMasterOffset(s *session) {
	p := s.pending
	if p == nil || p.Empty() || p.Last().Has(inflight.OffsetQuery) {
		return
	}
	if s.listener.cfg.Consistency == config.Eventual {
		s.readPos.Position = replication.Position{}
		return
	}
	for e := range p.All() {
		if e.Kind != command.Select && e.Kind != command.Internal { // any other command may write, read, or subscribe to other clients' writes
			s.readPos.Position = replication.Unknown
		}
	}
	if s.readPos.wantsOffset && s.upstream.isShared() && s.in.partial == partialBuffered && !p.BlocksPipeline() && !p.HasRetries() {
		l.enqueueInternal(s, cmdOffsetQuery)
		p.Last().Flags |= inflight.OffsetQuery
		s.readPos.wantsOffset = false
	}
}

// cmdOffsetQuery queries a node's replication ID and offset.
var cmdOffsetQuery = command.Encode("INFO", "replication")

// onMasterOffset handles the master's reply to cmdOffsetQuery. If more commands are pending, the
// read position is left to a later query.
func (l *loop) onMasterOffset(u *upstream, s *session, reply []byte) {
	info, ok := replication.ParseInfo(reply)
	if !ok {
		l.logOffsetUnknown(u.backend, u.view.Master, reply)
		return
	}
	if s.pending.Empty() && s.readPos != nil {
		s.readPos.Position, s.readPos.observedAt = info.Position, l.now
	}
	if u.usable() && u.view == u.backend.view {
		u.backend.replID = info.ID
	}
}

// logOffsetUnknown logs that replicas cannot be used because a node does not report its offset.
func (l *loop) logOffsetUnknown(backend *backend, node string, reply []byte) {
	l.rateLimited("offset unknown", l.log.Warn()).Str("master", backend.master.name).Str("node", node).Str("reply", firstLine(reply)).
		Msg("sending reads to the master because a node does not report its replication offset; the clients' ACL user may need +info")
}

// applyViewToReplicas makes the pools redetermine their replicas under a new serving View.
func (backend *backend) applyViewToReplicas() {
	if backend.view.Serving() {
		backend.replID = replication.ParseID([]byte(backend.view.Stream))
		for _, pool := range backend.replicaPools {
			pool.refreshedAt = 0
		}
	}
}

// dialReplica requests a connection to a replica, with the state common to the sessions with key k.
func (l *loop) dialReplica(s *session, r *replicaConn, k poolKey) {
	req := dialRequest{role: roleReplica, replica: r, backend: s.backend, ctx: context.Background(),
		view: &sentinel.View{Name: s.backend.master.name, State: sentinel.Serving, Master: r.addr, Proven: true}}
	req.spec = s.listener.connectSpec(connect.ReplicaReads, k.proto == 3, s.state.ForSharedConn(k.db, true))
	r.dialing, r.masterVersion = true, s.backend.master.tracker.MasterVersion()
	l.enqueueDial(req)
}

// onReplicaDialed handles the result of dialing a replica.
func (l *loop) onReplicaDialed(req dialRequest, c *connect.Conn, err error) {
	r := req.replica
	r.dialing = false
	if err == nil && c.LoginRequired {
		err = errors.New("requires a login")
	}
	if err == nil {
		r.upstream, err = l.addUpstream(roleReplica, req.backend, req.view, c)
	}
	if err != nil {
		r.dials.delay(l.now, maxBackoff)
		l.rateLimited("replica dial failed", l.log.Warn()).Str("master", req.backend.master.name).Str("node", r.addr).Str("reason", node.StripAddrs(err).Error()).
			Msg("cannot read from a replica")
		return
	}
	r.upstream.replica, r.lag, r.connectedAt = r, 0, l.now
	l.wakeAll(waitMaster)
}
