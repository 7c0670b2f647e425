package proxy

import (
	"slices"
	"time"
)

// A batch can wait briefly until its replica has caught up, in cases where it would otherwise always
// go to the master; see chooseReplica. The replica is polled in the meantime.

const (
	// maxReplicaWait is how long a batch waits. Then it goes to the master, and batches do not wait
	// for that replica for a while, which grows up to maxWaitBackoff.
	maxReplicaWait = 20 * time.Millisecond
	maxWaitBackoff = 10 * time.Second
	// replicaPollInterval is the pause between two polls.
	replicaPollInterval = time.Millisecond
)

// pickToWaitFor returns the replica that a batch should wait for, or nil.
func (pool *replicaPool) pickToWaitFor(s *session, b *readBatch, now instant) (best *replicaConn) {
	if !s.backend.offsetQuery.isAvailable(now) {
		return nil
	}
	for _, r := range pool.conns {
		if r.isReady(now) && !r.waits.isActive(now) && r.isBetterThan(best) && r.mayAnswer(s, b, now) {
			best = r
		}
	}
	return best
}

// deferBatch makes b wait until r has reached the position that it requires.
func (l *loop) deferBatch(r *replicaConn, b *readBatch) {
	backend := b.session.backend
	b.replica, b.deadline = r, l.now.Add(maxReplicaWait)
	if len(r.deferred) == 0 && !slices.Contains(backend.awaitedReplicas, r) {
		backend.awaitedReplicas = append(backend.awaitedReplicas, r)
	}
	r.deferred = append(r.deferred, b)
	if b.session.needsNewUsers() {
		b.usersAfter = readClock()
		backend.master.users.PollMaster()
	}
	if backend.master.keys.After(b.required) == nil {
		backend.offsetQuery.request(0)
	}
}

// resumeDeferredBatches calls resumeDeferredOn for each replica that batches wait for. It runs at the
// end of a round. Ticks are too rare for these waits, so they have their own timer.
func (l *loop) resumeDeferredBatches() {
	for _, backend := range l.backends {
		if len(backend.awaitedReplicas) == 0 {
			continue
		}
		backend.awaitedReplicas = slices.DeleteFunc(backend.awaitedReplicas, func(r *replicaConn) bool {
			l.resumeDeferredOn(r)
			return len(r.deferred) == 0
		})
		if len(backend.awaitedReplicas) > 0 {
			l.pollTimer.Reset(replicaPollInterval)
		}
	}
}

// resumeDeferredOn sends the batches for which r has caught up, and requeues those that have waited
// too long.
func (l *loop) resumeDeferredOn(r *replicaConn) {
	r.deferred = slices.DeleteFunc(r.deferred, func(b *readBatch) bool {
		if s := b.session; s != nil && r.upstream != nil && s.backend.view.Serving() && s.backend.freshView() == s.backend.view {
			required := s.backend.master.keys.After(b.required)
			switch {
			case r.hasReached(s, required) && r.isReady(l.now) && b.hasNewUsers(l.now) && r.mayAnswer(s, b, l.now):
				b.knownCaughtUp, r.waits = true, backoff{}
				l.enqueueBatch(r, b)
				return true
			case l.now < b.deadline:
				if required != nil && r.isIdle() && (r.replInfoAt < instantOf(required.At) || l.now.Sub(r.replInfoAt) >= replicaPollInterval) {
					l.scheduleReplicaFlush(r)
				}
				return false
			case !r.waits.isActive(l.now) && r.mayAnswer(s, b, l.now):
				r.waits.failures++
				r.waits.delay(l.now, min(maxReplicaWait<<min(2*r.waits.failures, 10), maxWaitBackoff))
			}
		}
		if s := b.session; s != nil {
			l.requeueBatch(b, s.backend.view.Serving())
		}
		l.recycleBatch(b)
		return true
	})
}
