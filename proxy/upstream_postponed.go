package proxy

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"syscall"

	"holdfast/config"
	"holdfast/node"
	"holdfast/proxy/internal/postponed"
	"holdfast/sentinel"
)

// If CLIENT PAUSE WRITE precedes a failover, as in the stop hook of Bitnami's chart, the master
// postpones the writes in flight and never answers them. While it is fenced, holdfast has it close
// those upstreams. Their commands count as unsent only if
//
//   - the node reported, atomically with the close, that it had written all replies and had not
//     started the next command (see package postponed), and
//   - the upstream was then read up to the node's FIN. A reset may have discarded replies.
//
// Nothing waits for this. If the next master is served first, the writes get -UNCERTAIN.

// killState is how far the closing of an upstream with a postponed command has come.
type killState uint8

const (
	killNone     killState = iota
	killListing            // the node is asked whether it has postponed a command
	killSent               // CLIENT KILL is in flight; from here on, the upstream must not be resumed
	killUnproven           // the node may have closed it, and may have executed any of its commands
	killProven             // the node has closed it, and has only executed the commands that it answered
)

// killBatchSize limits how long a transaction keeps the node busy: each CLIENT KILL visits all clients.
const killBatchSize = 256

// schedulePostponedCheck is called for each View. Replies that are merely in transit get a tick to
// arrive, so that an ordinary failover needs no check.
func (backend *backend) schedulePostponedCheck(now instant) {
	if backend.view.State == sentinel.Fenced && backend.master.role != config.RoleReplica && backend.postponedCheckAt == 0 {
		backend.postponedCheckAt = now.Add(tickInterval)
	}
}

// postponedCheck is a set of upstreams to one server process that may have a postponed command.
type postponedCheck struct {
	backend   *backend
	view      *sentinel.View
	login     config.Login
	upstreams map[uint64]*upstream // by client id; only the loop accesses their fields
}

// checkPostponed starts killPostponed for the upstreams that still await a reply, if that is due.
func (l *loop) checkPostponed(backend *backend) {
	if backend.postponedCheckAt == 0 || l.now < backend.postponedCheckAt {
		return
	}
	backend.postponedCheckAt = 0
	check := &postponedCheck{backend: backend, upstreams: map[uint64]*upstream{}}
	for s := range l.sessionsOf(backend) {
		if u := s.upstream; s.mayBePostponed() && u.kill == killNone && (check.view == nil || sameMaster(u.view, check.view)) {
			u.kill, check.upstreams[u.id], check.view = killListing, u, u.view
			check.login = cmp.Or(check.login, s.listener.ownLogin)
		}
	}
	if len(check.upstreams) > 0 {
		l.proxy.running.Go(func() {
			err := l.killPostponed(check)
			l.post(func(l *loop) { l.finishPostponedCheck(check, err) })
		})
	}
}

// mayBePostponed reports whether the session awaits a reply from a fenced master, other than to a
// blocking command.
func (s *session) mayBePostponed() bool {
	u := s.upstream
	return u != nil && u.awaitsFailover() && u.id != 0 && u.view.RunID != "" && !u.writeShutdown &&
		s.pending.CurrentFullySent() && !s.backend.master.route(s.pending.CurrentCommand()).Blocks
}

// awaitsFailover reports whether the upstream only delivers replies until a master is served. It is
// draining if the node has refused a command.
func (u *upstream) awaitsFailover() bool {
	return u.state == upstreamSuspended || u.state == upstreamDraining && !u.backend.view.Serving()
}

// killPostponed has the node close the upstreams on which it has postponed a command. It runs
// outside the loop, and sentinel.timeout limits each wait for the node.
func (l *loop) killPostponed(check *postponedCheck) error {
	conn, err := l.proxy.nodes.Connect(context.Background(), check.view.Master, check.login, l.proxy.nodeTimeout)
	if err != nil {
		return err
	}
	defer conn.Close()
	n, err := postponed.Verify(conn, check.view.RunID, check.backend.master.server.Table())
	if err != nil {
		return err
	}
	for batch := range slices.Chunk(slices.Sorted(maps.Keys(check.upstreams)), killBatchSize) {
		ids, err := n.List(batch)
		if err != nil {
			return err
		}
		if !l.runSync(func(l *loop) { ids = l.beginKill(check, ids) }) || len(ids) == 0 {
			continue
		}
		proven, err := n.Kill(ids)
		l.post(func(l *loop) { l.finishKill(check, ids, proven, err) })
		if err != nil {
			return err
		}
	}
	return nil
}

// beginKill returns the ids of the upstreams that may still be closed. One that is back in use may
// not, nor one whose client has yet to read earlier replies.
func (l *loop) beginKill(check *postponedCheck, ids []uint64) (remaining []uint64) {
	for _, id := range ids {
		if u := check.upstreams[id]; l.ownsUpstream(u) && u.awaitsFailover() && !u.throttled {
			u.kill, remaining = killSent, append(remaining, id)
		}
	}
	return remaining
}

// finishKill records the result of CLIENT KILL.
func (l *loop) finishKill(check *postponedCheck, ids, proven []uint64, err error) {
	for _, id := range ids {
		u := check.upstreams[id]
		switch {
		case slices.Contains(proven, id):
			u.kill = killProven
		case node.Refused(err):
			u.kill = killListing // it is still open
		default:
			u.kill = killUnproven
		}
		if l.ownsUpstream(u) {
			l.scheduleUpstreamRead(u) // its EOF may have arrived first
		}
	}
}

// finishPostponedCheck allows another check of the upstreams that were not closed.
func (l *loop) finishPostponedCheck(check *postponedCheck, err error) {
	for _, u := range check.upstreams {
		if u.kill == killListing {
			u.kill = killNone
		}
	}
	if err != nil {
		l.rateLimited("postponed check", l.log.Warn()).Str("master", check.backend.master.name).Str("node", check.view.Master).Err(err).
			Msg("cannot find out whether the fenced master has paused the unanswered writes; they get -UNCERTAIN if another node is promoted")
	}
}

// applyKill is called when the node has closed an upstream. It marks the commands as
// unsent if they never ran. wait is set if the result of CLIENT KILL is needed to tell.
func (u *upstream) applyKill(errno syscall.Errno) (wait bool) {
	switch {
	case errno != 0 || u.writeErr != 0 || len(u.in) > 0 || u.streamMode != streamNone: // a reply may be lost
	case u.kill == killSent:
		u.readPending = false
		return true
	case u.kill != killProven:
	case u.isShared():
		u.forEachMember(func(s *session) { s.pending.MarkAllUnsent() })
	case u.isExclusive():
		u.session.pending.MarkAllUnsent()
	}
	return false
}
