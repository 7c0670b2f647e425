package proxy

import (
	"sync/atomic"
	"time"

	"holdfast/proxy/command"
)

// priorityReconnect counts, for one View and all loops, the clients that are attached before all others:
// those with subscriptions, and those whose blocking command is sent again. Otherwise they
// would miss what other clients publish or write first.
type priorityReconnect struct {
	startedAt time.Time
	total     atomic.Int32 // how many there were
	remaining atomic.Int32 // sessions not attached yet, plus loops that have not sent theirs yet
}

// How long the other clients wait for them at most, so that a slow node does not delay
// everybody.
const (
	priorityWaitBase       = 250 * time.Millisecond
	priorityWaitPerSession = 4 * time.Millisecond
	maxPriorityWait        = time.Second
)

// isOver reports whether the other clients may follow.
func (pr *priorityReconnect) isOver(now time.Time) bool {
	return pr.remaining.Load() == 0 || now.Sub(pr.startedAt) >= min(priorityWaitBase+time.Duration(pr.total.Load())*priorityWaitPerSession, maxPriorityWait)
}

// add counts one more session that is being attached.
func (pr *priorityReconnect) add() {
	pr.total.Add(1)
	pr.remaining.Add(1)
}

// hasReconnectPriority reports whether the session belongs to the vanguard.
func (s *session) hasReconnectPriority() bool {
	if s.state.ReceivesPushes() {
		return true
	}
	p := s.pending
	if p == nil || p.empty() || p.entries[p.head].kind != command.Plain || p.entries[p.head].flags&flagLarge != 0 {
		return false
	}
	return s.backend.master.commandTable.Load().Reissue(p.log[p.headOff:p.headOff+int(p.entries[p.head].size)], 0) != nil
}

// priorityReconnectDone records that one session of the vanguard is attached or refused, or that a loop has
// sent all of its own. The last one lets the other clients follow, in all loops.
func (l *holdManager) priorityReconnectDone(pr *priorityReconnect, m *master) {
	if pr.remaining.Add(-1) != 0 {
		return
	}
	for _, other := range l.proxy.loops {
		other.post(func(l *loop) {
			if backend := l.backends[m.index]; backend.priority == pr {
				l.hold.tryAttachAll(backend)
			}
		})
	}
}

// tryAttachAll continues all sessions that wait for an upstream.
func (l *holdManager) tryAttachAll(backend *backend) {
	for s := range l.sessionsOf(backend) {
		if s.phase == phaseWaiting {
			l.tryAttach(s)
		}
	}
}
