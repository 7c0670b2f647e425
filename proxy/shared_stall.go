package proxy

import (
	"fmt"
	"slices"
	"time"

	"holdfast/proxy/command"
)

// Redis answers in order on each connection. If the first reply on a shared upstream is overdue
// although the node answers on others, a command blocks only this connection. Other clients
// should not wait for it: new commands use another upstream, and clients whose commands can
// safely be sent again move there.

// stallThreshold is how long the command of one client may delay another client. Only tests change
// it, if they need a connection to stay blocked.
var stallThreshold = 50 * time.Millisecond

const (
	// pausedWriteTimeout is how long writers share blocked connections when all writes seem to be
	// delayed, before they try another one.
	pausedWriteTimeout = time.Second
	// maxPausedUpstreams is how many connections must each be blocked by a write for that.
	maxPausedUpstreams = 4
)

// isStalled reports whether the first reply is overdue.
func (sh *sharedState) isStalled(now time.Time) bool { return sh.isOverdue(now, stallThreshold) }

func (sh *sharedState) isOverdue(now time.Time, threshold time.Duration) bool {
	return !sh.replyOrder.empty() && now.Sub(sh.lastProgressAt) > threshold
}

// isStuck reports whether data on a shared upstream does not reach the node. A client that
// reconnects through another holdfast may repeat its write there and continue; the first write
// must not arrive after that, when the network recovers.
func (u *upstream) isStuck(now time.Time) bool {
	return u.shared != nil && u.shared.isStalled(now) && unackedBytes(u.fd) > 0
}

// maxTCPRetransmits is how often TCP sends data again, within three seconds, before a connection may be given
// up. setTCPUserTimeout gives up any connection, but later.
const maxTCPRetransmits = 4

const reasonBlackholed = "no data gets through, while the node answers on new connections"

// isBlackholed reports whether data gets through to the node on new connections, and not on this one, which
// has been silent since then: a firewall was restarted, or this machine has another address now.
func (u *upstream) isBlackholed(since time.Time) bool {
	return tcpRetransmits(u.fd) >= maxTCPRetransmits && u.backend.master.tracker.Affirmed(u.view, since.Add(time.Second))
}

// isIdle reports whether no session uses the upstream.
func (sh *sharedState) isIdle() bool { return len(sh.members) == 0 && sh.replyOrder.empty() }

// shouldAvoid reports whether a session with nothing outstanding should choose another upstream: a
// command blocks this one, or this one was only added because the first was blocked, and the
// first is free again.
func (u *upstream) shouldAvoid(now time.Time) bool {
	sh := u.shared
	switch first := sh.pool.upstreams[0]; sh.pool.key.lane {
	case laneDefault:
		return sh.isStalled(now) || u != first && !first.shared.isStalled(now)
	case laneWrites:
		return sh.isStalled(now)
	}
	return false // each session has an upstream to itself
}

// recordProgress records a reply.
func (l *upstreamIO) recordProgress(u *upstream) {
	u.shared.lastProgressAt, u.shared.repliedSinceCheck, u.backend.lastReplyAt = l.now, true, l.now
}

// watchShared adds a shared upstream to the watched ones while replies are due.
func (l *upstreamIO) watchShared(u *upstream) {
	if !u.watched && !u.shared.replyOrder.empty() {
		u.watched = true
		l.watched = append(l.watched, u)
		l.scheduleTick(stallThreshold)
	}
}

// deliveryTimeout is how long it may take until a node has received what was written.
const deliveryTimeout = time.Second

// watchExclusive adds a session's own upstream, on which something was written.
func (l *upstreamIO) watchExclusive(u *upstream) {
	if !u.watched {
		u.watched = true
		l.watched = append(l.watched, u)
		l.scheduleTick(deliveryTimeout)
	}
}

// checkExclusive gives up a session's own upstream if it was forgotten on the way. Its node may take any time
// to answer, but not to receive a command.
func (l *upstreamIO) checkExclusive(u *upstream) {
	if l.slots[u.fd].upstream != u || u.session == nil || u.session.pending == nil {
		return
	}
	since := u.session.lastSend.at
	if cutoff := l.now.Add(-2 * deliveryTimeout); cutoff.Before(since) {
		since = cutoff // its client goes on sending
	}
	switch {
	case l.now.Sub(u.lastReadAt) < deliveryTimeout:
		l.watchExclusive(u)
	case u.isBlackholed(since):
		l.replies.onUpstreamLost(u, reasonBlackholed)
	case tcpRetransmits(u.fd) > 0:
		l.watchExclusive(u)
		l.probeIfSilent(u)
	case l.now.Sub(u.session.lastSend.at) < deliveryTimeout:
		l.watchExclusive(u)
	}
}

// checkWatched handles those that are blocked.
func (l *upstreamIO) checkWatched() {
	for _, backend := range l.backends {
		backend.writesPaused = false
	}
	watched := l.watched
	l.watched = nil
	for _, u := range watched {
		u.watched = false
		if u.shared == nil {
			l.checkExclusive(u)
			continue
		}
		switch l.watchShared(u); {
		case !u.shared.isStalled(l.now):
			l.sendOrderCheck(u)
		case u.isBlackholed(u.shared.lastProgressAt):
			l.placement.pruneSpares(u.backend, true) // these are as old
			l.replies.onUpstreamLost(u, reasonBlackholed)
		default:
			l.scheduleTick(tickInterval)
			l.rerouteStalled(u)
			l.probeIfOverdue(u)
		}
	}
}

// silenceThreshold is how long a node may answer on no connection before it is probed.
const silenceThreshold = 100 * time.Millisecond

// probeIfOverdue has a node probed at once if it owes a reply and answers on no connection.
func (l *upstreamIO) probeIfOverdue(u *upstream) {
	if u.shared.isOverdue(l.now, silenceThreshold) {
		l.probeIfSilent(u)
	}
}

// probeIfSilent asks the tracker once to probe a node that has answered on no connection lately.
func (l *upstreamIO) probeIfSilent(u *upstream) {
	backend := u.backend
	if l.now.Sub(backend.lastReplyAt) < silenceThreshold || backend.silenceReportedFor.Equal(backend.lastReplyAt) {
		return
	}
	backend.silenceReportedFor = backend.lastReplyAt
	backend.master.tracker.Doubt(u.view, fmt.Sprintf("answers nobody for %v", silenceThreshold))
}

// rerouteStalled moves sessions to another upstream if they wait behind the command of another session
// and their own commands may be sent again. As long as it is unknown whether only this
// connection is blocked or the whole node is busy, a single session moves ahead to find out.
func (l *upstreamIO) rerouteStalled(u *upstream) {
	sh := u.shared
	first := sh.replyOrder.next()
	onlyThisConn := u.backend.lastReplyAt.Sub(sh.lastProgressAt) > stallThreshold
	if onlyThisConn && first.upstream == u && sh.pool.key.lane != laneScripts && u.backend.master.route(first.pending.currentCommand()).Pauses {
		u.backend.writesPaused = true
	}
	if sh.reroutedAllAt.Equal(sh.lastProgressAt) || !onlyThisConn && sh.reroutedOneAt.Equal(sh.lastProgressAt) {
		return
	}
	if onlyThisConn {
		sh.reroutedAllAt = sh.lastProgressAt // no session joins a stalled upstream
	}
	for _, s := range sh.activeSessions(u) {
		if s.upstream != u || s == first || !s.pending.canResendAll(s.backend.master) {
			continue
		}
		l.replies.recoverAndDetach(s)
		if !onlyThisConn {
			sh.reroutedOneAt = sh.lastProgressAt
			break
		}
	}
	sh.replyOrder.discardDetached(u)
}

// activeSessions returns the sessions with commands in flight or to be written.
func (sh *sharedState) activeSessions(u *upstream) (sessions []*session) {
	for _, run := range sh.replyOrder.runs[sh.replyOrder.head:] {
		sessions = append(sessions, run.session)
	}
	for _, w := range sh.writers {
		if w.valid(u) {
			sessions = append(sessions, w.session)
		}
	}
	return sessions
}

// canResendAll reports whether everything that a session has outstanding may be sent again.
func (p *pendingQueue) canResendAll(m *master) bool {
	if p == nil || len(p.partialRemainder()) > 0 {
		return false
	}
	at := p.headOff
	return !slices.ContainsFunc(p.entries[p.head:p.firstUnsent], func(e pendingEntry) bool {
		cmd := p.log[at : at+int(e.size)]
		at += len(cmd)
		switch {
		case e.kind == command.LocalReply, e.kind == command.Internal, e.kind.Resendable(cmd):
			return false
		}
		route := m.route(cmd)
		return e.kind != command.Plain || e.flags != 0 || !route.Reads || route.Pauses
	})
}
