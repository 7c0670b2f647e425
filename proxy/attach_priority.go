package proxy

import (
	"sync/atomic"
	"time"

	"holdfast/proxy/command"
	"holdfast/proxy/internal/connect"
)

// priorityReconnect tracks the sessions that reconnect before all others under a new View:
// subscribers, and clients whose blocking command is resent. Without this head start they would
// miss what other clients publish or write first. All loops share one priorityReconnect per View.
type priorityReconnect struct {
	startedAt instant
	total     atomic.Int32 // number of sessions added
	remaining atomic.Int32 // sessions not yet attached, plus loops that have not added theirs yet

	subscribing atomic.Int32 // subscribers whose dial has not ended, plus those loops
}

// These constants limit how long other clients wait for a priority reconnect, so that a slow node
// does not delay all of them.
const (
	priorityWaitBase       = 250 * time.Millisecond
	priorityWaitPerSession = 4 * time.Millisecond
	maxPriorityWait        = time.Second
)

// isOver reports whether the other clients may be attached.
func (pr *priorityReconnect) isOver(now instant) bool {
	if pr.awaitsSubscribers(now) {
		return false
	}
	return pr.remaining.Load() == 0 || now.Sub(pr.startedAt) >= min(priorityWaitBase+time.Duration(pr.total.Load())*priorityWaitPerSession, maxPriorityWait)
}

// add counts one more session that is being attached.
func (pr *priorityReconnect) add() {
	pr.total.Add(1)
	pr.remaining.Add(1)
}

// hasReconnectPriority reports whether the session takes part in a priority reconnect.
func (s *session) hasReconnectPriority() bool {
	if s.state.ReceivesPushes() {
		return true
	}
	for e, cmd := range s.pending.All() {
		if !e.IsInternal() {
			return e.Kind == command.Plain && s.backend.master.server.Table().Reissue(cmd, 0) != nil
		}
	}
	return false
}

// priorityReconnectDone records that one prioritized session was attached or refused, or that one
// loop has added all of its sessions. The last call resumes the other clients in all loops. pr
// may be nil.
func (l *loop) priorityReconnectDone(pr *priorityReconnect, m *master) {
	if pr == nil || pr.remaining.Add(-1) != 0 {
		return
	}
	for _, other := range l.proxy.loops {
		other.post(func(l *loop) {
			for s := range l.sessionsOf(l.backends[m.index]) {
				if s.backend.priority == pr {
					l.tryAttach(s)
				}
			}
		})
	}
}

// awaitsSubscribers reports whether no client may send yet. Subscribers get the longest wait, because
// one that is back too late is closed.
func (pr *priorityReconnect) awaitsSubscribers(now instant) bool {
	return pr.subscribing.Load() > 0 && now.Sub(pr.startedAt) < maxPriorityWait
}

// earlyDial is a connection of a priority reconnect that is ready before all subscribers have theirs.
// It is not attached until then, because its client may publish too.
type earlyDial struct {
	req  dialRequest
	conn *connect.Conn
}

func (req *dialRequest) awaitsSubscribers(now instant) bool {
	return req.priority != nil && req.priority.awaitsSubscribers(now)
}

// subscribingDone is like priorityReconnectDone for pr.subscribing.
func (l *loop) subscribingDone(pr *priorityReconnect) {
	if pr.subscribing.Add(-1) == 0 && pr.total.Load() > 0 {
		for _, other := range l.proxy.loops {
			other.post((*loop).finishEarlyDials)
		}
	}
}

// finishEarlyDials attaches the connections that no longer wait for subscribers.
func (l *loop) finishEarlyDials() {
	dials := l.earlyDials
	l.earlyDials = nil
	for _, d := range dials {
		if d.req.awaitsSubscribers(l.now) {
			l.earlyDials = append(l.earlyDials, d)
		} else {
			l.finishDial(d.req, d.conn, nil)
		}
	}
}
