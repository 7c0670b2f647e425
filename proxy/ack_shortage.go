package proxy

import (
	"fmt"
	"time"

	"holdfast/config"
	"holdfast/sentinel"
)

// A listener may define what happens to writes while the master has too few replicas to confirm
// them (acknowledge_without), and for how long a write may exist on the master only
// (max_unreplicated). Both use the answers to the questions in confirm.go. One is sent per beat
// while such a listener writes or refuses writes.

// replicationState is what is known about the replication of a master's writes.
type replicationState struct {
	view           *sentinel.View // the last one that served, if any has
	linkedReplicas int            // number of replicas that follow it; -1: unknown
	lastDropAt     time.Time      // when that number last fell

	oldestUncoveredAt time.Time // the oldest write that no question covers yet; zero: none
	oldestCoveredAt   time.Time // the oldest write that the current question covers
}

// setView applies a View that serves. It resets the state if that names another process.
func (r *replicationState) setView(v *sentinel.View) {
	if otherProcess(r.view, v) {
		*r = replicationState{linkedReplicas: -1}
	}
	r.view = v
}

// coverWrites records that the next question covers all writes so far.
func (r *replicationState) coverWrites() {
	r.oldestCoveredAt, r.oldestUncoveredAt = r.oldestUncoveredAt, time.Time{}
}

// recordResult records how many replicas follow the master, and whether enough of them have confirmed
// what the question covered.
func (r *replicationState) recordResult(linked int, confirmed bool, now time.Time) {
	if linked < r.linkedReplicas || r.linkedReplicas < 0 {
		r.lastDropAt = now
	}
	r.linkedReplicas = linked
	if !confirmed && !r.oldestCoveredAt.IsZero() {
		r.oldestUncoveredAt = r.oldestCoveredAt
	}
	r.oldestCoveredAt = time.Time{}
}

// hasFewerThan reports whether fewer than n replicas have followed the master for at least this long.
func (r *replicationState) hasFewerThan(n int, minDuration time.Duration, now time.Time) bool {
	return r.linkedReplicas >= 0 && r.linkedReplicas < n && now.Sub(r.lastDropAt) >= minDuration
}

// unreplicatedFor returns for how long the oldest unconfirmed write has existed on the master only.
func (r *replicationState) unreplicatedFor(now time.Time) time.Duration {
	switch {
	case !r.oldestCoveredAt.IsZero():
		return now.Sub(r.oldestCoveredAt)
	case !r.oldestUncoveredAt.IsZero():
		return now.Sub(r.oldestUncoveredAt)
	}
	return 0
}

// guardsWrites reports whether a listener refuses writes when replicas do not follow.
func guardsWrites(cfg config.Listener) bool {
	return cfg.MaxUnreplicated > 0 || cfg.Acknowledge != config.AckMaster && cfg.AcknowledgeWithout == config.Refuse
}

// requiredReplicas returns how many replicas must confirm the writes of this listener's clients. A replica
// that no Sentinel lists confirms like any other, so all of them are as many as the master says.
func (lis *listener) requiredReplicas(v *sentinel.View) int {
	if lis.cfg.Acknowledge == config.AckAll {
		return max(1, countLinkedReplicas(v), v.Attached())
	}
	return max(1, int(lis.cfg.Acknowledge))
}

// hasReplicaShortage reports whether the master has had too few replicas for a client's listener for
// longer than a client would wait for them.
func (l *replyHandler) hasReplicaShortage(s *session) bool {
	acks := s.ackTracker()
	if !acks.hasFewerThan(s.listener.requiredReplicas(acks.view), time.Duration(s.listener.cfg.AcknowledgeTimeout), l.now) {
		return false
	}
	acks.needsPoll = true
	return true
}

// applyResult applies the answer to a question. Another follows until the replicas have confirmed, so
// that the next write, which may come much later, is not refused for a problem that is over.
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

// mayWrite reports whether a client of a guarding listener may write now.
func (l *replyHandler) mayWrite(s *session) bool {
	limit := time.Duration(s.listener.cfg.MaxUnreplicated)
	switch {
	case !s.backend.view.Serving():
		return true // the write waits, and is judged when a master serves
	case s.listener.cfg.Acknowledge != config.AckMaster && s.listener.cfg.AcknowledgeWithout == config.Refuse && l.hasReplicaShortage(s):
		return false
	case limit == 0:
		return true
	}
	return s.ackTracker().unreplicatedFor(l.now) <= limit
}

// recordWrite records a write that the master has answered. A question that was asked earlier may not cover it.
func (acks *ackTracker) recordWrite(now time.Time) {
	if acks.needsPoll = true; acks.oldestUncoveredAt.IsZero() {
		acks.oldestUncoveredAt = now
	}
}

// noReplicasError returns the reply to a refused write, with the reason.
func (lis *listener) noReplicasError(r *replicationState, v *sentinel.View, now time.Time) []byte {
	if age := r.unreplicatedFor(now); lis.cfg.MaxUnreplicated > 0 && age > time.Duration(lis.cfg.MaxUnreplicated) {
		return fmt.Appendf(nil, "-NOREPLICAS what was written %v ago is not replicated yet (max_unreplicated); the command was not executed\r\n", age.Round(time.Millisecond))
	}
	return fmt.Appendf(nil, "-NOREPLICAS %d of %d replicas follow the master (acknowledge); the command was not executed\r\n", max(0, r.linkedReplicas), lis.requiredReplicas(v))
}
