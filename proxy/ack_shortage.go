package proxy

import (
	"fmt"
	"time"

	"holdfast/config"
	"holdfast/sentinel"
)

// A listener can define what happens to writes while the master has too few replicas to confirm
// them (acknowledge_without), and how long a write may exist only on the master (max_unreplicated).
// Both options rely on the results of ack requests (see ack.go). One request is sent per tick while
// such a listener forwards or refuses writes.

// replicationState tracks how far a master's writes are replicated.
type replicationState struct {
	view           *sentinel.View // the most recent serving View, if there has been one
	linkedReplicas int            // number of connected replicas; -1 if unknown
	lastDropAt     time.Time      // when linkedReplicas last decreased, or stopped being enough
	confirmed      bool           // the last request succeeded, so polling may have ended and linkedReplicas may be outdated

	oldestUncoveredAt time.Time // time of the oldest write that no ack request covers yet; zero if none
	oldestCoveredAt   time.Time // time of the oldest write that the request in flight covers
}

// setView applies a serving View. It resets the state if the master is a different process.
func (r *replicationState) setView(v *sentinel.View) {
	if otherProcess(r.view, v) {
		*r = replicationState{linkedReplicas: -1}
	}
	r.view = v
}

// coverWrites marks all writes so far as covered by the request that is about to be sent.
func (r *replicationState) coverWrites() {
	r.oldestCoveredAt, r.oldestUncoveredAt = r.oldestUncoveredAt, time.Time{}
}

// recordResult records the number of connected replicas, and whether enough of them confirmed the
// writes that the request covered.
func (r *replicationState) recordResult(linked int, confirmed bool, now time.Time) {
	if linked < r.linkedReplicas || r.linkedReplicas < 0 || r.confirmed {
		r.lastDropAt = now
	}
	r.linkedReplicas, r.confirmed = linked, confirmed
	if !confirmed && !r.oldestCoveredAt.IsZero() {
		r.oldestUncoveredAt = r.oldestCoveredAt
	}
	r.oldestCoveredAt = time.Time{}
}

// hasFewerThan reports whether the master has had fewer than n connected replicas for at least
// minDuration.
func (r *replicationState) hasFewerThan(n int, minDuration time.Duration, now time.Time) bool {
	return !r.confirmed && r.linkedReplicas >= 0 && r.linkedReplicas < n && now.Sub(r.lastDropAt) >= minDuration
}

// unreplicatedFor returns how long the oldest unconfirmed write has existed only on the master.
func (r *replicationState) unreplicatedFor(now time.Time) time.Duration {
	switch {
	case !r.oldestCoveredAt.IsZero():
		return now.Sub(r.oldestCoveredAt)
	case !r.oldestUncoveredAt.IsZero():
		return now.Sub(r.oldestUncoveredAt)
	}
	return 0
}

// guardsWrites reports whether a listener refuses writes when replicas are missing or lagging.
func guardsWrites(cfg config.Listener) bool {
	return cfg.MaxUnreplicated > 0 || cfg.Acknowledge != config.AckMaster && cfg.AcknowledgeWithout == config.Refuse
}

// requiredReplicas returns how many replicas must confirm a write on this listener. Replicas that
// no Sentinel lists also count in WAIT, so "all" takes the master's own replica count into account.
func (lis *listener) requiredReplicas(v *sentinel.View) int {
	if lis.cfg.Acknowledge == config.AckAll {
		return max(1, countLinkedReplicas(v), v.AttachedReplicas())
	}
	return max(1, int(lis.cfg.Acknowledge))
}

// hasReplicaShortage reports whether the master has had fewer replicas than the session's listener
// requires for at least acknowledge_timeout.
func (l *loop) hasReplicaShortage(s *session) bool {
	acks := s.ackTracker()
	if !acks.hasFewerThan(s.listener.requiredReplicas(acks.view), time.Duration(s.listener.cfg.AcknowledgeTimeout), l.now) {
		return false
	}
	acks.needsPoll = true
	return true
}

// applyResult applies the result of an ack request. Polling continues until the replicas confirm.
// Otherwise the next write, which may come much later, could be refused because of a problem that
// no longer exists.
func (acks *ackTracker) applyResult(v *sentinel.View, linked int, confirmed bool, err error, now time.Time) {
	if otherProcess(acks.view, v) {
		return
	}
	if err != nil {
		linked = acks.linkedReplicas
	}
	if acks.recordResult(linked, confirmed, now); !confirmed {
		acks.needsPoll = true
	}
}

// mayWrite reports whether a session may write now. It applies to listeners with guardsWrites set.
func (l *loop) mayWrite(s *session) bool {
	limit := time.Duration(s.listener.cfg.MaxUnreplicated)
	switch {
	case !s.backend.view.Serving():
		return true // the write is held, and checked again when a master is serving
	case s.listener.cfg.Acknowledge != config.AckMaster && s.listener.cfg.AcknowledgeWithout == config.Refuse && l.hasReplicaShortage(s):
		return false
	case limit == 0:
		return true
	}
	return s.ackTracker().unreplicatedFor(l.now) <= limit
}

// recordWrite records a write that the master has answered. A request already in flight may not
// cover it.
func (acks *ackTracker) recordWrite(now time.Time) {
	if acks.needsPoll = true; acks.oldestUncoveredAt.IsZero() {
		acks.oldestUncoveredAt = now
	}
}

// noReplicasError returns the error reply to a refused write, including the reason.
func (lis *listener) noReplicasError(r *replicationState, v *sentinel.View, now time.Time) []byte {
	if age := r.unreplicatedFor(now); lis.cfg.MaxUnreplicated > 0 && age > time.Duration(lis.cfg.MaxUnreplicated) {
		return fmt.Appendf(nil, "-NOREPLICAS a write made %v ago has not been replicated yet (max_unreplicated); the command was not executed\r\n", age.Round(time.Millisecond))
	}
	return fmt.Appendf(nil, "-NOREPLICAS not enough replicas are connected to the master: %d connected, %d required (acknowledge); the command was not executed\r\n", max(0, r.linkedReplicas), lis.requiredReplicas(v))
}
