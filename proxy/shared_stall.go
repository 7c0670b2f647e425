package proxy

import (
	"fmt"
	"time"

	"holdfast/proxy/internal/sys"
)

// Redis replies in order on each connection. If the next reply on a shared upstream is overdue
// while the node replies on others, a command is blocking only this connection. Other clients
// should not wait for it, so new commands use another upstream, and clients whose commands are safe
// to resend are moved there.

// stallThreshold is how long one client's command may delay another client. Only tests change it,
// when they need a connection to stay blocked.
var stallThreshold = 50 * time.Millisecond

const (
	// pausedWriteTimeout is how long writers keep sharing blocked connections, while all writes
	// appear to be paused, before they try a new one.
	pausedWriteTimeout = time.Second
	// maxPausedUpstreams is how many connections must be blocked by writes before all writes are
	// assumed to be paused.
	maxPausedUpstreams = 4
)

// isStalled reports whether the next reply on a shared upstream has taken longer than stallThreshold.
func (u *upstream) isStalled(now instant) bool { return u.isOverdue(now, stallThreshold) }

func (u *upstream) isOverdue(now instant, threshold time.Duration) bool {
	return !u.shared.replyOrder.empty() && now.Sub(u.lastProgressAt) > threshold
}

// isStuck reports whether data written to a shared upstream is not reaching the node. A client that
// reconnects through another holdfast may retry its write there and continue. The original write
// must not arrive after that, when the network recovers.
func (u *upstream) isStuck(now instant) bool {
	return u.isShared() && u.isStalled(now) && sys.UnackedBytes(u.fd) > 0
}

// maxTCPRetransmits is the number of TCP retransmissions, which take up to three seconds, after
// which a connection may be considered blackholed. sys.SetUserTimeout applies to every connection,
// but takes longer.
const maxTCPRetransmits = 4

const reasonBlackholed = "the connection delivers no data, although the node responds on new connections"

// isBlackholed reports whether this connection, silent since the given time, delivers no data
// although new connections reach the node. This happens when a firewall restarts or this machine's
// address changes.
func (u *upstream) isBlackholed(since instant) bool {
	return sys.Retransmits(u.fd) >= maxTCPRetransmits && u.backend.master.tracker.VerifiedSince(u.view, since.Add(time.Second).Time())
}

// slowCommandThreshold is how long a command must be unanswered before it may be why its node was lost.
const slowCommandThreshold = 250 * time.Millisecond

// silentSince returns since when an upstream that expects replies has had none.
func (u *upstream) silentSince() instant { return max(u.lastProgressAt, u.lastReadAt) }

// isNodeSilent reports whether an upstream is given up because its node has stopped answering, and
// not because only this connection is blocked or blackholed.
func (u *upstream) isNodeSilent(now instant) bool {
	return !u.usable() && now.Sub(u.silentSince()) >= slowCommandThreshold && !u.isBlackholed(u.silentSince())
}

// mayHaveSilencedNode reports whether an attached session has a slow read in flight.
func (s *session) mayHaveSilencedNode() bool {
	return s.pending.MayHaveSilenced(s.upstream.view.Master, s.backend.master.server.Table())
}

// isIdle reports whether no session uses the upstream.
func (sh *sharedState) isIdle() bool { return len(sh.members) == 0 && sh.replyOrder.empty() }

// shouldAvoid reports whether a session without pending commands should choose another upstream.
// That is the case if this one is stalled, or if it was only added because the pool's first
// upstream was stalled and that one has recovered.
func (u *upstream) shouldAvoid(now instant) bool {
	pool := u.shared.pool
	first := pool.upstreams[0]
	return u.isStalled(now) || u != first && pool.key.lane != laneWrites && !first.isStalled(now)
}

// recordProgress records that a reply has arrived on a shared upstream.
func (l *loop) recordProgress(u *upstream) {
	u.lastProgressAt, u.shared.repliedSinceCheck, u.backend.lastReplyAt = l.now, true, l.now
}

// deliveryTimeout is how long written data may take to reach a node.
const deliveryTimeout = time.Second

// watch makes the next tick check an upstream that expects replies.
func (l *loop) watch(u *upstream) {
	if !u.watched {
		u.watched = true
		l.watched = append(l.watched, u)
	}
}

// checkExclusive closes an exclusive upstream if it is blackholed. A node may take arbitrarily long
// to reply to a command, but not to receive it.
func (l *loop) checkExclusive(u *upstream) {
	if u.session.pending == nil {
		return
	}
	if s := u.session; s.listener.cfg.FailFastAfter != 0 && !s.mayBeBlocked() && l.now.Sub(u.silentSince()) > silenceThreshold {
		u.backend.master.tracker.Doubt(u.view, "a reply is overdue") // the outage counts from the first unanswered probe
	}
	since := min(u.session.lastSend.at, l.now.Add(-2*deliveryTimeout)) // even if the client keeps sending
	switch {
	case l.now.Sub(u.lastReadAt) < deliveryTimeout:
		l.watch(u)
	case u.isBlackholed(since):
		l.onUpstreamLost(u, reasonBlackholed)
	case sys.Retransmits(u.fd) > 0:
		l.watch(u)
		l.probeIfSilent(u)
	case l.now.Sub(u.session.lastSend.at) < deliveryTimeout:
		l.watch(u)
	}
}

// checkWatched checks the upstreams on the watch list and handles those that have stalled.
func (l *loop) checkWatched() {
	for _, backend := range l.backends {
		backend.writesPaused = false
	}
	watched := l.watched
	l.watched, l.stalled = nil, false
	for _, u := range watched {
		u.watched = false
		switch {
		case !l.ownsUpstream(u):
		case u.isExclusive():
			l.checkExclusive(u)
		case u.role == roleReplica:
			l.checkReplicaProgress(u.replica)
		case u.isShared() && !u.shared.replyOrder.empty():
			l.checkSharedProgress(u)
		case u.isShared():
			l.checkIdleShared(u)
		}
	}
}

// checkSharedProgress checks a shared upstream that expects replies.
func (l *loop) checkSharedProgress(u *upstream) {
	l.watch(u)
	switch {
	case !u.isStalled(l.now):
		l.sendOrderCheck(u)
	case u.isBlackholed(u.lastProgressAt):
		l.pruneSpares(u.backend, true) // the spares are just as old, so probably affected too
		l.onUpstreamLost(u, reasonBlackholed)
	default:
		l.stalled = true
		l.rerouteStalled(u)
		if u.isOverdue(l.now, silenceThreshold) {
			l.probeIfSilent(u)
		}
	}
}

// silenceThreshold is how long a node may be silent on all connections before it is probed.
const silenceThreshold = 100 * time.Millisecond

// probeIfSilent asks the tracker to probe a node that has not replied on any connection recently.
// It asks once per period of silence.
func (l *loop) probeIfSilent(u *upstream) {
	backend := u.backend
	if l.now.Sub(backend.lastReplyAt) < silenceThreshold || backend.silenceReportedFor == backend.lastReplyAt {
		return
	}
	backend.silenceReportedFor = backend.lastReplyAt
	backend.master.tracker.Doubt(u.view, fmt.Sprintf("no reply on any connection for %v", silenceThreshold))
}

// rerouteStalled moves sessions to another upstream if they are waiting behind another session's
// command and their own commands are safe to resend. While it is unknown whether only this
// connection is blocked or the whole node is busy, a single session is moved to find out.
func (l *loop) rerouteStalled(u *upstream) {
	sh := u.shared
	first := sh.replyOrder.next()
	onlyThisConn := u.backend.lastReplyAt.Sub(u.lastProgressAt) > stallThreshold
	if onlyThisConn && first.upstream == u && sh.pool.key.lane != laneScripts && u.backend.master.route(first.pending.CurrentCommand()).Pauses {
		u.backend.writesPaused = true
	}
	if sh.reroutedAllAt == u.lastProgressAt || !onlyThisConn && sh.reroutedOneAt == u.lastProgressAt {
		return
	}
	if onlyThisConn {
		sh.reroutedAllAt = u.lastProgressAt // no session joins a stalled upstream
	}
	sh.rerouting = true
	for _, s := range sh.activeSessions(u) {
		if s.upstream != u || s == first || !s.pending.CanReroute(s.backend.master.server.Table()) || !onlyThisConn && s.mayHaveSilencedNode() {
			continue
		}
		l.recoverAndDetach(s)
		// Internal commands are not resent. A session that had no others tells nothing about the node.
		if !onlyThisConn && s.pending != nil {
			sh.reroutedOneAt = u.lastProgressAt
			break
		}
	}
	sh.replyOrder.discardDetached(u)
	sh.rerouting = false
}

// activeSessions returns the sessions with commands in flight or waiting to be written.
func (sh *sharedState) activeSessions(u *upstream) (sessions []*session) {
	for _, run := range sh.replyOrder.runs.items() {
		sessions = append(sessions, run.session)
	}
	for _, w := range sh.writers {
		if w.valid(u) {
			sessions = append(sessions, w.session)
		}
	}
	return sessions
}
