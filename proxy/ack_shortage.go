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
	if !acks.HasFewerThan(s.listener.requiredReplicas(acks.view), time.Duration(s.listener.cfg.AcknowledgeTimeout), l.now.Time()) {
		return false
	}
	acks.needsPoll = true
	return true
}

// applyResult applies the result of an ack request. Polling continues until the replicas confirm.
// Otherwise the next write, which may come much later, could be refused because of a problem that
// no longer exists.
func (acks *ackTracker) applyResult(v *sentinel.View, linked int, confirmed bool, err error, now instant) {
	if otherMaster(acks.view, v) {
		return
	}
	if err != nil {
		linked = -1
	}
	acks.RecordResult(linked, confirmed, now.Time())
	acks.needsPoll = acks.needsPoll || !confirmed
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
	return s.ackTracker().UnreplicatedFor(l.now.Time()) <= limit
}

// recordWrite records a write that the master has answered.
func (acks *ackTracker) recordWrite(now instant) {
	acks.needsPoll = true
	acks.RecordWrite(now.Time())
}

// noReplicasError returns the error reply to a refused write, including the reason.
func (acks *ackTracker) noReplicasError(now instant) []byte {
	lis := acks.listener
	if age := acks.UnreplicatedFor(now.Time()); lis.cfg.MaxUnreplicated > 0 && age > time.Duration(lis.cfg.MaxUnreplicated) {
		return fmt.Appendf(nil, "-NOREPLICAS a write made %v ago has not been replicated yet (max_unreplicated); the command was not executed\r\n", age.Round(time.Millisecond))
	}
	return fmt.Appendf(nil, "-NOREPLICAS not enough replicas are connected to the master: %d connected, %d required (acknowledge); the command was not executed\r\n", acks.Linked(), lis.requiredReplicas(acks.backend.view))
}
