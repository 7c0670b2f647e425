package proxy

import (
	"holdfast/config"
	"holdfast/proxy/command"
)

// A command that would fail for want of replicas is not sent. It waits while they are expected, and
// is refused otherwise. That applies to the commands that a listener confirms (see ack_shortage.go),
// and on any listener to scripts that min-replicas-to-write would fail halfway.

// admission is whether a command may be sent to the master.
type admission uint8

const (
	admitNow admission = iota
	admitLater
	admitNever
)

// replicaNeeds is the set of reasons for which a command depends on replicas.
type replicaNeeds uint8

const (
	needsAck         replicaNeeds = 1 << iota // its reply will wait for them
	needsReplication                          // it counts for max_unreplicated
	needsMinReplicas                          // it cannot be resent after -NOREPLICAS, because it can return any error
)

// guardsWrites reports whether a listener's writes depend on replicas.
func guardsWrites(cfg config.Listener) bool {
	return cfg.MaxUnreplicated > 0 || cfg.Acknowledge != config.AckMaster
}

// needsOf returns why a command depends on replicas, other than EXEC.
func (lis *listener) needsOf(r *command.Route) (needs replicaNeeds) {
	if r.Writes && r.Worded {
		needs = needsMinReplicas
	}
	if !lis.guardsWrites {
		return needs
	}
	if r.Writes && lis.cfg.MaxUnreplicated > 0 {
		needs |= needsReplication
	}
	if lis.cfg.Acknowledge != config.AckMaster && (r.Writes || r.Pauses && !r.Reads || lis.confirmsReads && r.Reads && r.UsesData()) {
		needs |= needsAck
	}
	return needs
}

// queuedNeeds returns why the session's open transaction depends on replicas.
func (s *session) queuedNeeds() (needs replicaNeeds) {
	known := s.state.AllQueued(func(cmd []byte) bool {
		r := s.backend.master.route(cmd)
		needs |= s.listener.needsOf(&r)
		return true
	})
	if !known {
		return s.listener.needsOf(&command.Route{Writes: true, Worded: true})
	}
	return needs
}

// admit decides about a command of the session that has these needs. It changes nothing.
func (l *loop) admit(s *session, needs replicaNeeds) admission {
	if needs == 0 || !s.backend.view.Serving() { // the command is held, and checked again when a master is serving
		return admitNow
	}
	lis := s.listener
	if needs&needsMinReplicas != 0 && s.isBelowMinReplicas(l.now) && !s.hasWaitedForReplicas() {
		return admitLater
	}
	if needs == needsMinReplicas {
		return admitNow
	}
	acks, refuses := s.ackTracker(), needs&needsAck != 0 && lis.cfg.AcknowledgeWithout == config.Refuse
	overdue := needs&needsReplication != 0 && acks.isOverdue(l.now)
	switch supply := acks.supply(l.now); {
	case supply == supplyAwaited && !(lis.continuesWithout() && s.hasWaitedForReplicas()), supply == supplyUnsure && refuses:
		return admitLater
	case overdue && supply != supplyShort && acks.hasJustResumed(l.now):
		return admitLater
	case supply == supplyShort && refuses, overdue:
		return admitNever
	case refuses && acks.rights.needCheck(l.now) && !s.hasWaitedForReplicas():
		return admitLater
	}
	return admitNow
}

// hasWaitedForReplicas reports whether a command of the session has waited for hold.max_wait since
// the master's promotion.
func (s *session) hasWaitedForReplicas() bool {
	return s.extras().replicaWaitEndedAt > instantOf(s.backend.view.ReplicaSet().PromotedAt)
}

// endReplicaWait is called when a hold expires. A command that waits for replicas, but may succeed
// without them, is then sent rather than refused. It reports whether the session continues.
func (l *loop) endReplicaWait(s *session) bool {
	if reason, _ := l.blockedOn(s); reason != waitReplicas || s.hasWaitedForReplicas() {
		return false
	}
	s.editExtras().replicaWaitEndedAt = l.now
	if reason, _ := l.blockedOn(s); reason == waitReplicas {
		return false
	}
	l.finishHold(s)
	l.wake(s)
	return true
}

// isBelowMinReplicas reports whether the master is new and does not satisfy min-replicas-to-write yet.
func (s *session) isBelowMinReplicas(now instant) bool {
	set := s.backend.view.ReplicaSet()
	return set.BelowMinReplicas && now.Time().Sub(set.PromotedAt) < s.listener.waitInService()
}

// mayAwaitReplicas reports whether any command of the session could have to wait for replicas.
func (l *loop) mayAwaitReplicas(s *session) bool {
	return s.isBelowMinReplicas(l.now) || s.listener.guardsWrites && (s.ackTracker().supply(l.now) != supplyEnough || s.ackTracker().rights.needCheck(l.now))
}

// admitCommand decides about the session's next command. If that must wait for replicas, it records
// this for blockedOn, and for the earlier replies if there are any.
func (l *loop) admitCommand(s *session, r *command.Route) admission {
	needs := s.listener.needsOf(r)
	if r.Kind == command.Exec && l.mayAwaitReplicas(s) {
		needs = s.queuedNeeds()
	}
	switch a := l.admit(s, needs); {
	case a == admitNow, a == admitNever && r.Kind == command.Exec: // its commands were admitted when they were queued
		return admitNow
	case s.stallIfPending(): // a pending MULTI would make this command part of a transaction
		return admitLater
	case l.awaitCommandTable(s):
		return admitLater
	case a == admitNever && s.isUnauthenticated(): // it gets the node's NOAUTH, and learns nothing of holdfast's login
		return admitNow
	case a == admitNever:
		return admitNever
	}
	s.wait.needs = needs
	return admitLater
}

// awaitCommandTable requests an upstream if none has fetched the command table yet, without which a
// read counts as a write. It reports whether the session must wait for that upstream.
func (l *loop) awaitCommandTable(s *session) bool {
	if s.backend.master.server.Table() != nil {
		return false
	}
	if s.phase == phaseIdle {
		l.requestUpstream(s)
	}
	return s.upstream == nil
}

// nextCommandAwaitsReplicas reports whether the command that admitCommand has deferred must still wait.
func (l *loop) nextCommandAwaitsReplicas(s *session) bool {
	return s.wait.needs != 0 && s.in.hasUnparsed() && !s.in.abort.active() && l.admit(s, s.wait.needs) == admitLater
}

// pendingAwaitReplicas reports whether a session without an upstream has accepted a command that
// must wait for replicas, typically for the previous master. A subscriber would miss messages
// meanwhile, so its command is sent, and only the reply waits.
func (l *loop) pendingAwaitReplicas(s *session) bool {
	if s.pending == nil || s.upstream != nil || s.listener.tunnel || s.state.ReceivesPushes() || !l.mayAwaitReplicas(s) {
		return false
	}
	var needs replicaNeeds
	for e, cmd := range s.pending.All() {
		switch {
		case e.Kind == command.Exec:
			needs |= s.queuedNeeds()
		case e.Kind == command.Plain || e.Kind == command.Script:
			r := s.backend.master.route(cmd)
			needs |= s.listener.needsOf(&r)
		}
	}
	a := l.admit(s, needs)
	return a == admitLater || a == admitNever && s.ackTracker().rights.refusal != ""
}

// describeAwaitedReplicas says why a session waits with waitReplicas.
func (s *session) describeAwaitedReplicas(now instant) string {
	if s.isBelowMinReplicas(now) || !s.listener.guardsWrites {
		return s.backend.view.Master + " has fewer replicas than min-replicas-to-write"
	}
	if rights := &s.ackTracker().rights; rights.refusal != "" {
		return rights.explain()
	}
	if acks := s.ackTracker(); acks.supply(now) == supplyEnough && acks.isOverdue(now) {
		return "the replicas of " + s.backend.view.Master + " have not confirmed an earlier write (max_unreplicated)"
	}
	return s.backend.view.Master + " has too few replicas (" + s.ackTracker().describeShortage() + ")"
}
