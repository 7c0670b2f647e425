package proxy

import (
	"errors"
	"fmt"
	"slices"
)

// checkUpstream checks an open upstream according to its use. One that nothing refers to is a
// leaked descriptor.
func (l *loop) checkUpstream(fd int, u *upstream) error {
	switch {
	case u.fd != fd || l.relays[fd] != nil:
		return fmt.Errorf("descriptors: the upstream is in slot %d, which is not its own", fd)
	case (u.shared != nil) != (u.role == roleShared) || (u.replica != nil) != (u.role == roleReplica) || (u.control != nil) != (u.role == roleControl):
		return errors.New("role: the upstream's fields belong to another role")
	case occurrences(l.watched, u) != oneIf(u.watched) || occurrences(l.flushQueue, u) != oneIf(u.flushScheduled):
		return errors.New("queues: the upstream's flags disagree with the watch list or the flush queue")
	case u.role == roleReplica:
		return l.checkReplicaConn(u)
	case u.control == &u.backend.offsetQuery.control && u.view != u.backend.view && u.backend.view.Serving():
		return errors.New("descriptors: a connection for offset queries belongs to an old View")
	case u.role == roleControl:
		if u.control.upstream != u {
			return errors.New("descriptors: a control connection is open, but its owner does not use it")
		}
		return nil
	}
	if err := u.checkView(); err != nil {
		return err
	}
	switch {
	case u.isShared():
		return l.checkShared(u)
	case u.isExclusive():
		return l.checkExclusiveUpstream(u)
	case occurrences(u.backend.spares, u)+oneIf(u.backend.authProbe.upstream == u) != 1:
		return errors.New("descriptors: an unused upstream is not listed exactly once as a spare")
	}
	return nil
}

// checkView checks that an upstream's state agrees with the loop's View.
func (u *upstream) checkView() error {
	switch v := u.backend.view; {
	case u.usable() && (u.view != v || !v.Serving()):
		return errors.New("superseded View: the upstream is usable, but not under the loop's serving View")
	case u.state == upstreamSuspended && v.Serving() && v == u.backend.master.tracker.View():
		return errors.New("wake-up: the upstream is still suspended under a serving View")
	}
	return nil
}

func (l *loop) checkExclusiveUpstream(u *upstream) error {
	switch s := u.session; {
	case s.upstream != u || s.phase == phaseClosed:
		return errors.New("descriptors: an exclusive upstream is open, but its session has left it")
	case u.state == upstreamDead:
		return errors.New("descriptors: a dead exclusive upstream is still open")
	case u.readPending && u.state < upstreamClosedByNode && !s.wait.woken && !(u.throttled && len(s.out.buf) > 0):
		return errors.New("wake-up: the upstream may have unread replies, but its client is neither scheduled nor slow")
	}
	return nil
}

func (l *loop) checkShared(u *upstream) error {
	sh := u.shared
	for i, s := range sh.members {
		if s.upstream != u || s.membership.index != i {
			return errors.New("membership: a member of the shared upstream has left it or is listed twice")
		}
	}
	for _, run := range sh.replyOrder.runs.items() {
		if run.session == nil || run.count <= 0 {
			return errors.New("reply order: a run is empty or has no owner")
		}
	}
	switch {
	case u.backend.sharedPools[sh.pool.key] != sh.pool || occurrences(sh.pool.upstreams, u) != 1:
		return errors.New("membership: the shared upstream is not listed exactly once in a pool of its backend")
	case sh.inTransaction != nil && u.usable() && sh.firstWriter(u) != sh.inTransaction:
		return errors.New("transaction: the next command on the shared upstream would be part of another client's transaction")
	case sh.orderCheckOwner != nil && sh.orderCheckOwner.upstream != u:
		return errors.New("reply order: the session that carries the order check has left")
	}
	return l.checkSharedWakeUp(u)
}

func (sh *sharedState) firstWriter(u *upstream) *session {
	for _, w := range sh.writers {
		if w.valid(u) {
			return w.session
		}
	}
	return nil
}

// checkSharedWakeUp checks that a shared upstream will be read, written and watched as needed.
func (l *loop) checkSharedWakeUp(u *upstream) error {
	sh := u.shared
	slow := sh.slowClient
	awaitsClient := u.throttled && slow != nil && slow.upstream == u && (len(slow.out.buf) > 0 || slow.wait.woken)
	switch {
	case u.readPending && u.state < upstreamClosedByNode && !awaitsClient && !slices.Contains(l.readQueue, u):
		return errors.New("wake-up: the shared upstream may have unread replies, but is neither queued nor throttled for a slow client")
	case u.flushScheduled:
	case u.usable() && !u.writeBlocked && len(sh.writers)+len(sh.orphanedBytes) > 0:
		return errors.New("wake-up: the shared upstream has unsent commands, but its socket is not full")
	case !sh.replyOrder.empty() && !u.watched:
		return errors.New("wake-up: the shared upstream expects replies, but is not watched for stalls")
	}
	return nil
}

// checkPools checks that the upstreams listed by a backend are open and used as listed.
func (l *loop) checkPools(backend *backend) error {
	for _, pool := range backend.sharedPools {
		if pool.dialing && l.activeDials == 0 {
			return errors.New("dials: a shared pool is marked as dialing, but no dial is in progress")
		}
		for _, u := range pool.upstreams {
			if !l.ownsUpstream(u) || u.isExclusive() || u.shared.pool != pool {
				return errors.New("membership: a shared pool lists an upstream that is closed or not its own")
			}
		}
	}
	for _, u := range backend.spares {
		if !l.ownsUpstream(u) || u.role != roleSpare || !u.usable() {
			return errors.New("membership: a spare is closed, in use or not usable")
		}
	}
	switch probe := &backend.authProbe; {
	case probe.dialing && l.activeDials == 0:
		return errors.New("dials: the auth probe is marked as dialing, but no dial is in progress")
	case probe.upstream != nil && !l.ownsUpstream(probe.upstream):
		return errors.New("descriptors: the auth probe waits for a closed upstream")
	}
	return nil
}

// checkAckTracker checks that unconfirmed writes and ack requests will complete or time out.
func (l *loop) checkAckTracker(acks *ackTracker) error {
	for _, s := range acks.sessions {
		if s.phase != phaseClosed && s.out.unconfirmed == nil {
			return errors.New("acknowledgement: a listed session has no unconfirmed replies")
		}
	}
	switch cc := &acks.control; {
	case acks.requestInFlight() && cc.view == nil:
		return errors.New("acknowledgement: a request is in flight without a control connection")
	case cc.isDialing() && l.activeDials == 0, cc.upstream != nil && !l.ownsUpstream(cc.upstream):
		return errors.New("acknowledgement: the control connection is neither open nor being dialed")
	}
	return nil
}

// checkReplicaConn checks that the batches on a replica connection will be written, read and
// watched.
func (l *loop) checkReplicaConn(u *upstream) error {
	r := u.replica
	if r.upstream != u {
		return errors.New("replica reads: an open connection is not in use")
	}
	for _, b := range r.inFlight.items() {
		if b != nil && (b.replica != r || b.answered >= b.count || b.session != nil && b.session.batch != b) {
			return errors.New("replica reads: a batch in flight is complete, or its session does not wait for it")
		}
	}
	switch {
	case !r.isIdle() && !u.watched:
		return errors.New("wake-up: a replica connection expects replies, but is not watched for stalls")
	case r.upstream.flushScheduled:
	case len(r.out) > 0 && !u.writeBlocked:
		return errors.New("wake-up: a replica connection has unsent commands, but its socket is not full")
	case len(r.answered) > 0 && r.isIdle():
		return errors.New("wake-up: answered batches wait for an offset that was not queried")
	}
	return nil
}

// describe returns the upstream's state for the message of a failed check.
func (u *upstream) describe() string {
	return fmt.Sprintf("upstream on fd %d to %s: state %d, View %d of %d, role %d, writeBlocked %t, readPending %t, throttled %t",
		u.fd, u.view.Master, u.state, u.view.Seq, u.backend.view.Seq, u.role, u.writeBlocked, u.readPending, u.throttled)
}
