package proxy

import (
	"context"
	"sync"
	"time"

	"holdfast/config"
	"holdfast/proxy/command"
)

// A WATCH does not survive a change of master, so its EXEC returns null. Some libraries take that
// for a conflict and do not retry: StackExchange.Redis leaves its lock held. A switchover therefore
// lets open transactions finish first. Busy clients always have one open, so new ones are deferred.

// FinishWatches makes the clients of the named master wait before a WATCH that begins a
// transaction, until resume is called. It returns when no such transaction is open, or ctx is done.
// The caller must call resume soon, because hold.max_wait does not limit this wait. Tunnels are not
// affected. FinishWatches is safe for concurrent use, and resume may be called more than once.
func (p *Proxy) FinishWatches(ctx context.Context, name string) (resume func()) {
	for _, l := range p.loops {
		l.post(func(l *loop) { l.addWatchDeferrals(name, 1) })
	}
	poll(ctx, time.Millisecond, func() bool {
		n, err := p.sumOverLoops(ctx, func(l *loop) int { return l.countSessions(name, (*session).hasOpenWatch) })
		return err != nil || n == 0
	})
	return sync.OnceFunc(func() {
		for _, l := range p.loops {
			l.post(func(l *loop) { l.addWatchDeferrals(name, -1) })
		}
	})
}

// CountWatches returns how many clients have a WATCH in force on the named master. It leaves out
// tunnels, and the loops that have not responded when ctx is done. It is safe for concurrent use.
func (p *Proxy) CountWatches(ctx context.Context, name string) int {
	n, _ := p.sumOverLoops(ctx, func(l *loop) int {
		return l.countSessions(name, func(s *session) bool { return s.state.Watching() })
	})
	return n
}

// isMasterNamed reports whether the backend's clients use the named master, and not its replicas.
func (backend *backend) isMasterNamed(name string) bool {
	return backend.master.name == name && backend.master.role != config.RoleReplica
}

// countSessions counts the sessions of the named master for which match is true.
func (l *loop) countSessions(name string, match func(*session) bool) (n int) {
	for s := range l.allSessions() {
		if s.backend.isMasterNamed(name) && match(s) {
			n++
		}
	}
	return n
}

// hasOpenWatch reports whether a WATCH is in force or has been accepted. It is in force until the
// reply to EXEC has arrived.
func (s *session) hasOpenWatch() bool {
	for e := range s.pending.All() {
		if e.Kind == command.Watch {
			return true
		}
	}
	return s.state.Watching()
}

// addWatchDeferrals begins or ends a call of FinishWatches, and lets the deferred sessions try again.
func (l *loop) addWatchDeferrals(name string, delta int) {
	for _, backend := range l.backends {
		if !backend.isMasterNamed(name) {
			continue
		}
		backend.watchDeferrals += delta
		for s := range l.sessionsOf(backend) {
			if s.in.watchDeferred {
				s.in.watchDeferred = false
				l.wake(s)
			}
		}
	}
}

// defersWatches reports whether a new WATCH must wait. Without a serving View, it is held like any
// other command.
func (backend *backend) defersWatches() bool {
	return backend.watchDeferrals > 0 && backend.view.Serving()
}

// deferWatch reports whether the session's next command, a WATCH, must wait.
func (s *session) deferWatch() bool {
	if !s.backend.defersWatches() {
		return false
	}
	if s.stallIfPending() { // a command in flight may begin or end a transaction
		return true
	}
	s.in.watchDeferred = !s.state.Watching() && !s.state.InMulti()
	return s.in.watchDeferred
}
