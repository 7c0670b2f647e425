package proxy

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"holdfast/config"
	"holdfast/proxy/command"
	"holdfast/proxy/internal/acl"
	"holdfast/proxy/internal/inflight"
	"holdfast/resp"
)

// Users are not replicated, so a replica may allow what the master refuses. A read goes to a replica
// only with one of two proofs that the master would answer it:
//
//   - The nodes' lists of users show that the master accepts the login, and that the replica gives it
//     no further rights.
//   - The master has just answered the same command for the same login. This needs no permission.
//
// A change of users through holdfast invalidates both before its client gets the reply.

const (
	allowedReadTTL     = time.Second
	maxAllowedReads    = 4096 // for each pool
	maxAllowedReadSize = 512
)

// accessVerdict caches the comparison of two lists of users, for the login of one replicaConn.
type accessVerdict struct {
	master, replica *acl.Users
	allowed         bool
	scriptCalls     bool   // also for the commands that appendScriptCalls replaces
	reason          string // why not; "" if a list is missing
}

// watchUsers gives an acl.Watcher to each master with reads: replicas. The master value of its
// replica-only listeners shares it, because they can change the users of a replica.
func (p *Proxy) watchUsers(cfg *config.Config) {
	byName := map[string]*acl.Watcher{}
	for _, lis := range p.listeners {
		if name := lis.cfg.Master; lis.readsReplicas && lis.master.role == config.RoleMaster && byName[name] == nil {
			login := cmp.Or(lis.ownLogin, lis.master.ownLogin)
			byName[name] = acl.NewWatcher(acl.Options{Nodes: p.nodes, Timeout: p.nodeTimeout, Login: login, Fallback: cfg.Redis.Login, Tracker: lis.master.tracker,
				NeedsCertUser: slices.ContainsFunc(p.listeners, func(other *listener) bool {
					return other.master == lis.master && other.readsReplicas && other.usesCertLogin()
				})})
		}
	}
	for _, lis := range p.listeners {
		lis.master.users = byName[lis.cfg.Master]
	}
}

// checksAccess reports whether replicas answer in place of this master.
func (m *master) checksAccess() bool { return m.users != nil && m.role == config.RoleMaster }

// masterUsers returns the users of the serving master, or of the last one. It returns nil if they are
// unknown. They do not expire while the master is silent, so that replicas answer in an outage.
func (backend *backend) masterUsers(now instant) *acl.Users {
	m, v := backend.master, backend.view
	if !v.Serving() {
		if last := m.tracker.LastServing(); last != nil {
			v = &last.View
		}
	}
	users := m.users.Master()
	if users == nil || users.View != v.Seq {
		return nil
	}
	if expiry := instantOf(users.AskedAt).Add(acl.MaxAge); now > expiry && (backend.lastReplyAt > expiry || m.tracker.VerifiedSince(v, expiry.Time())) {
		return nil
	}
	return users
}

// mayAnswer reports whether the master is known to allow what r would answer of b. r is connected.
func (r *replicaConn) mayAnswer(s *session, b *readBatch, now instant) bool {
	if !s.backend.master.checksAccess() || b.masterAllows {
		return true
	}
	v := r.compareUsers(s, now)
	return v.allowed && (v.scriptCalls || !b.callsScripts)
}

// compareUsers returns the verdict for the login of s, which all clients of r share.
func (r *replicaConn) compareUsers(s *session, now instant) *accessVerdict {
	master, replica := s.backend.masterUsers(now), s.backend.master.users.Replica(r.addr)
	if replica != nil && instantOf(replica.AskedAt) < max(r.connectedAt, now.Add(-acl.MaxAge)) {
		replica = nil // it may have restarted with other users
	}
	v := &r.access
	if v.master == master && v.replica == replica {
		return v
	}
	if *v = (accessVerdict{master: master, replica: replica}); master == nil {
		return v
	}
	k := sessionKey(s)
	switch name, accepted := k.userOn(master); {
	case k.certLogin && name == "":
		v.reason = "the user of holdfast's certificate is unknown; grant it +acl|list and +acl|whoami"
	case !accepted:
		v.reason = "the master no longer accepts this login on new connections"
	case master.AllowsAll(name):
		v.allowed, v.scriptCalls = true, true
	case replica == nil:
	case master.Covers(replica, name) && (!k.certLogin || replica.CertUser == name):
		v.allowed, v.scriptCalls = true, master.AllowsScriptCalls(name)
	default:
		v.reason = "the user's rules differ between the master and the replica; make them equal, and grant holdfast's user +command if the server versions differ"
	}
	return v
}

// userOn returns the user of a connection with this key, and whether the node would log it in.
func (k poolKey) userOn(users *acl.Users) (name string, accepted bool) {
	switch {
	case k.certLogin:
		return users.CertUser, users.CertUser != "" && users.IsEnabled(users.CertUser)
	case k.isClientLogin:
		return k.user, users.Accepts(k.user, k.pass)
	case k.pass == "":
		return "default", users.IsOpen() && !k.loginRequired
	}
	name = cmp.Or(k.user, "default")
	return name, users.Accepts(name, k.pass)
}

// needsNewUsers reports whether another process may have changed users just now, as in a reload. Each
// read then needs a list that was requested after it arrived.
func (s *session) needsNewUsers() bool {
	return s.listener.proxy.overlaps.Load() > 0 && s.backend.master.checksAccess()
}

// hasNewUsers reports whether a deferred batch has the list of users that it waits for, if any.
func (b *readBatch) hasNewUsers(now instant) bool {
	if b.usersAfter == 0 {
		return true
	}
	users := b.session.backend.masterUsers(now)
	return users != nil && instantOf(users.AskedAt) >= b.usersAfter
}

// offerLoginForUsers lets the Watcher try the client's login, if it needs one.
func (s *session) offerLoginForUsers() {
	if m := s.backend.master; m.checksAccess() && m.users.NeedsLogin() {
		if k := sessionKey(s); !k.loginRequired {
			m.users.Offer(config.Login{Username: k.user, Password: config.Secret(k.pass)})
		}
	}
}

// refreshAccess finds out whether the pool lacks the first proof for a replica, and logs why.
func (l *loop) refreshAccess(s *session, pool *replicaPool) {
	m := s.backend.master
	maps.DeleteFunc(pool.allowedReads, func(_ string, at instant) bool { return l.now.Sub(at) >= allowedReadTTL })
	pool.lacksAccess = false
	for _, r := range pool.conns {
		if !m.checksAccess() || r.upstream == nil || !r.eligible || s.needsAuthProbe() || sessionKey(s).loginRequired || r.compareUsers(s, l.now).allowed {
			continue
		}
		reason := r.access.reason
		if denial := m.users.Denial(r.addr); reason == "" && denial != "" {
			reason = "cannot list users; configure a redis login that has +acl|list on all nodes (" + denial + ")"
		}
		if reason != "" {
			pool.lacksAccess = true
			l.rateLimited("replica access "+m.name, l.log.Warn()).Str("master", m.name).Str("node", r.addr).Str("user", cmp.Or(sessionKey(s).user, "default")).Str("reason", reason).
				Msg("sending reads to the master because a replica may allow what the master refuses")
		}
	}
}

// masterHasAllowed reports whether the master has just answered each of cmds for the pool's clients.
func (pool *replicaPool) masterHasAllowed(s *session, cmds []byte, now instant) bool {
	if len(pool.allowedReads) == 0 || !s.backend.view.Serving() || s.needsNewUsers() {
		return false
	}
	for len(cmds) > 0 {
		n := requestSize(cmds)
		if at := pool.allowedReads[string(cmds[:n])]; now.Sub(at) >= allowedReadTTL || s.backend.master.users.ChangedSince(at.Time()) {
			return false
		}
		cmds = cmds[n:]
	}
	return true
}

// recordAllowedRead records a command that the master has answered without an error.
func (l *loop) recordAllowedRead(s *session, cmd []byte) {
	if s.readPos == nil || l.now.Sub(s.readPos.unprovenAt) >= allowedReadTTL || len(cmd) == 0 || len(cmd) > maxAllowedReadSize {
		return
	}
	if s.membership.targetKey != nil || s.upstream == nil || s.upstream.view != s.backend.view {
		return
	}
	pool := s.backend.replicaPools[replicaPoolKey{sessionKey(s), s.listener}]
	if pool == nil || len(pool.allowedReads) >= maxAllowedReads {
		return
	}
	// A script may use other keys the next time.
	if r := s.backend.master.route(cmd); r.Roams && !r.Turns {
		pool.allowedReads[string(cmd)] = s.readPos.unprovenAt
	}
}

// recordUserChange invalidates both proofs if a command that may have run can change users. cmd is
// empty if it was not retained.
func (s *session) recordUserChange(e *inflight.Entry, cmd []byte) {
	m, changes := s.backend.master, false
	switch name := resp.Name(cmd); {
	case e.Kind == command.Exec:
		changes = !s.state.AllQueued(func(cmd []byte) bool { return !m.changesUsers(cmd) })
	case e.Kind != command.Plain:
	case len(cmd) == 0:
		changes = e.ID == command.Other || e.ID.String() == "acl" || e.ID.String() == "config"
	case e.ID == command.Other || command.Is(name, "acl") || command.Is(name, "config"):
		changes = m.changesUsers(cmd)
	}
	if changes {
		m.users.RecordChange()
	}
}

var aclQueries = []string{"cat", "dryrun", "genpass", "getuser", "help", "list", "log", "save", "users", "whoami"}

func (m *master) changesUsers(cmd []byte) bool {
	switch name := resp.Name(cmd); {
	case command.Is(name, "acl"):
		_, sub := resp.FirstTwo(cmd)
		return !slices.Contains(aclQueries, command.Lower(sub))
	case command.Is(name, "config"):
		return slices.ContainsFunc(resp.Args(nil, cmd), func(arg []byte) bool { return command.IsOption(arg, "requirepass") })
	}
	return m.route(cmd).Pin == command.PinUnknown // either of them may be renamed
}
