package proxy

import (
	"fmt"
	"time"

	"holdfast/config"
	"holdfast/legible"
	"holdfast/sentinel"
)

// A listener defines what happens to writes while the master has too few replicas to confirm them
// (acknowledge_without). This file decides when that is the case. The tracker's ReplicaSet tells of a
// shortage without any traffic. An ack request (see ack.go) then verifies it, because the set can be
// a second old. Requests continue until the shortage is over.

// replicaSupply is what the ack requests to one master have shown about its replicas.
type replicaSupply struct {
	last         sentinel.Confirmation
	resultAt     instant // when the last request ended; zero if none has
	lacking      bool    // the master had too few replicas then
	lackingSince instant
	setLacked    bool    // the ReplicaSet said so then
	hadEnough    bool    // it has had enough at some time
	recheckedAt  instant // when the tracker was last asked about a missing or new replica
}

// supplyState says whether a master has the replicas that a listener needs.
type supplyState uint8

const (
	supplyEnough  supplyState = iota
	supplyAwaited             // not yet: the master is new, or a replica that must confirm has just joined
	supplyUnsure              // they have been missing only briefly, or that is not verified yet
	supplyShort               // acknowledge_without applies
)

// maxResultAge is how old the result of an ack request may be to prove a shortage.
const maxResultAge = 500 * time.Millisecond

// isOutdated reports whether the tracker has learned of a possible shortage since the last request.
func (r *replicaSupply) isOutdated(set *sentinel.ReplicaSet, lis *listener) bool {
	if set.Lacks(lis.cfg.Acknowledge) {
		return !r.setLacked || instantOf(set.ObservedAt) > r.resultAt
	}
	return r.resultAt == 0 && !set.PromotedAt.IsZero()
}

// supply returns whether the master has the replicas that the listener needs. It changes nothing.
func (acks *ackTracker) supply(now instant) supplyState {
	r, lis, set := &acks.replicas, acks.listener, acks.view.ReplicaSet()
	switch {
	case acks.rights.refusal != "":
		return supplyShort
	case !r.lacking && !r.isOutdated(set, lis):
		return supplyEnough
	case acks.awaitsReplicas(set, now):
		return supplyAwaited
	case !r.lacking || now.Sub(r.resultAt) > maxResultAge:
		return supplyUnsure
	}
	// A replica that has lost its connection is usually back within a second.
	grace := min(time.Duration(lis.cfg.AcknowledgeTimeout), sentinel.MaxSilence)
	if now.Sub(r.lackingSince) >= grace || set.Lacks(lis.cfg.Acknowledge) && now.Time().Sub(set.LostAt) >= grace {
		return supplyShort
	}
	return supplyUnsure
}

// awaitsReplicas reports whether the replicas that the master lacks have yet to arrive, as opposed
// to having been lost. That lasts for hold.max_wait at most. A listener that can continue without
// them waits only for replicas that are on their way.
func (acks *ackTracker) awaitsReplicas(set *sentinel.ReplicaSet, now instant) bool {
	lis := acks.listener
	required, since := max(1, int(lis.cfg.Acknowledge)), now.Time().Sub(set.PromotedAt)
	switch {
	case lis.cfg.Acknowledge == config.AckAll && set.PreferredAt.After(set.LostAt) && now.Time().Sub(set.PreferredAt) < lis.waitInService():
		return !lis.continuesWithout()
	case since >= lis.waitInService() || acks.replicas.hadEnough || set.Peak >= required && !set.LostAt.IsZero():
		return false
	}
	return !lis.continuesWithout() || set.Expected >= required || since < expectedReplicasDelay
}

// expectedReplicasDelay is how long after a failover the Sentinels may take to report which nodes
// are running replicas.
const expectedReplicasDelay = 1500 * time.Millisecond

// continuesWithout reports whether the listener accepts writes however long replicas are missing.
func (lis *listener) continuesWithout() bool {
	return lis.cfg.AcknowledgeWithout == config.Continue && lis.cfg.MaxUnreplicated == 0
}

// recordSupply records what an ack request has shown, and resumes the sessions that waited for it.
func (l *loop) recordSupply(acks *ackTracker, set *sentinel.ReplicaSet, c sentinel.Confirmation, lacking bool) {
	r := &acks.replicas
	if acks.supply(l.now) != supplyEnough {
		l.wakeAll(waitReplicas)
	}
	if lacking && !r.lacking {
		r.lackingSince = l.now
	}
	// "all" waits for a promoted replica only if a probe has seen it connected.
	joined := acks.listener.cfg.Acknowledge == config.AckAll && c.Usable > max(r.last.Usable, set.Usable)
	r.last, r.resultAt, r.lacking, r.setLacked = c, l.now, lacking, set.Lacks(acks.listener.cfg.Acknowledge)
	r.hadEnough = r.hadEnough || !lacking && c.Usable > 0
	if joined || c.Missing != "" && c.Usable > 0 && l.now.Sub(r.lackingSince) < sentinel.MaxSilence && l.now.Sub(r.recheckedAt) >= ackRetryDelay {
		r.recheckedAt = l.now
		acks.backend.master.tracker.Recheck()
	}
}

// required returns how many replicas must confirm a write.
func (acks *ackTracker) required() int {
	return max(1, int(acks.listener.cfg.Acknowledge), acks.replicas.last.Required)
}

// describeShortage says which replicas the master lacks.
func (acks *ackTracker) describeShortage() string {
	c := acks.replicas.last
	text := fmt.Sprintf("%d connected, %d required", c.Usable, acks.required())
	if c.Missing != "" && c.Usable > 0 {
		text += ", including " + legible.Line(c.Missing) + ", which Sentinel could promote"
	}
	return text
}

// noReplicasError returns the error reply to a refused command, including the reason.
func (acks *ackTracker) noReplicasError(now instant) []byte {
	lis := acks.listener
	if acks.rights.refusal != "" {
		return []byte("-NOREPLICAS " + acks.rights.explain() + "; the command was not executed\r\n")
	}
	if acks.isOverdue(now) {
		age := lis.unreplicated.age(acks.view, now)
		return fmt.Appendf(nil, "-NOREPLICAS a write made %v ago has not been replicated yet (max_unreplicated); the command was not executed\r\n", age.Round(time.Millisecond))
	}
	return fmt.Appendf(nil, "-NOREPLICAS not enough replicas are connected to the master: %s (acknowledge); the command was not executed\r\n", acks.describeShortage())
}
