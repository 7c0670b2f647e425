package proxy

import (
	"context"
	"errors"
	"slices"
	"time"

	"holdfast/config"
	"holdfast/node"
	"holdfast/proxy/internal/connect"
	"holdfast/proxy/internal/replication"
	"holdfast/sentinel"
)

// replicaPool contains the replica connections shared by the clients with one key.
type replicaPool struct {
	conns       []*replicaConn
	refreshedAt instant // when the eligible replicas were last determined
	lastUsedAt  instant

	lacksAccess  bool               // the lists of users do not permit reading from some replica
	allowedReads map[string]instant // reads that the master has answered meanwhile, and when they arrived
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

// replicaPoolFor returns the client's pool, after refreshing it if that is due.
func (l *loop) replicaPoolFor(s *session) *replicaPool {
	backend := s.backend
	k := replicaPoolKey{sessionKey(s), s.listener}
	pool := backend.replicaPools[k]
	if pool == nil {
		pool = &replicaPool{allowedReads: map[string]instant{}}
		backend.replicaPools[k] = pool
	}
	pool.lastUsedAt = l.now
	if l.now.Sub(pool.refreshedAt) >= replicaRefreshInterval {
		pool.refreshedAt = l.now
		l.refreshReplicaPool(s, pool, k)
		l.refreshAccess(s, pool)
	}
	return pool
}

// pick returns the connection for a client's next batch, or nil if there is none. It only considers
// replicas that have probably reached both required, which may be nil, and the client's read
// position. Among equally preferred ones, it picks one that is already being written to in this
// round, then the least loaded. pool may be nil.
func (pool *replicaPool) pick(s *session, b *readBatch, required *replication.Checkpoint, now instant) (best *replicaConn) {
	if pool == nil {
		return nil
	}
	for _, r := range pool.conns {
		if r.isReady(now) && r.admits(s, now) && (r.allowStale || r.isLikelyCaughtUp(s, required, now)) && r.isBetterThan(best) && r.mayAnswer(s, b, now) {
			best = r
		}
	}
	return best
}

// refreshReplicaPool connects to the eligible replicas. While no master is serving, these are the replicas
// of the last master.
func (l *loop) refreshReplicaPool(s *session, pool *replicaPool, k replicaPoolKey) {
	if s.backend.view.Serving() {
		pool.updateEligible(s.backend, k, s.backend.view.Replicas())
	} else if last := s.backend.master.tracker.LastServing(); last != nil {
		pool.updateEligible(s.backend, k, last.Replicas)
	}
	for _, r := range pool.conns {
		if (r.upstream != nil || r.dialing) && r.masterVersion != s.backend.master.tracker.MasterVersion() {
			r.eligible = false // it may be older than the new master, which only a new connection checks
			l.closeIdleReplica(r)
		}
		if !r.admits(s, l.now) {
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
func (pool *replicaPool) updateEligible(backend *backend, k replicaPoolKey, replicas []sentinel.Replica) {
	for _, r := range pool.conns {
		r.eligible = false
	}
	for _, replica := range replicas {
		if !replica.Fit(&k.listener.cfg) || replica.Address == backend.view.Master && backend.view.Serving() && backend.master.role == config.RoleMaster {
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
		r.upstream, r.replInfo, r.replInfoAt = nil, replication.Info{}, 0
		l.resumeDeferredOn(r)
	}
}

// applyViewToReplicas makes the pools redetermine their replicas under a new serving View.
func (backend *backend) applyViewToReplicas() {
	if backend.view.Serving() {
		backend.replID = replication.ParseID([]byte(backend.view.Stream))
		for _, pool := range backend.replicaPools {
			pool.refreshedAt = 0
			clear(pool.allowedReads)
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
	r.upstream.replica, r.lag, r.connectedAt, r.scripts = r, 0, l.now, nil
	if m := req.backend.master; m.checksAccess() {
		m.users.PollReplica(r.addr)
	}
	l.wakeAll(waitMaster)
}
