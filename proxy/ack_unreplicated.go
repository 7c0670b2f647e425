package proxy

import (
	"sync/atomic"
	"time"

	"holdfast/sentinel"
)

// max_unreplicated limits the age of a listener's oldest unconfirmed write. Each loop asks for the
// confirmation of its own writes, and publishes the oldest for the others. The first loop also
// stands in for the other processes of a reload.

// unreplicatedWrite is the oldest unconfirmed write of one loop. It is immutable.
type unreplicatedWrite struct {
	view *sentinel.View // of its master; not serving if it is inherited, and no master is known yet
	at   instant
}

// unreplicatedClock has the oldest unconfirmed write of a listener in each loop, or nil. It is safe for
// concurrent use once all loops exist.
type unreplicatedClock []*atomic.Pointer[unreplicatedWrite]

// age returns the age of the oldest write to the master of v, or to any master if v is nil.
func (c unreplicatedClock) age(v *sentinel.View, now instant) (age time.Duration) {
	for _, oldest := range c {
		if w := oldest.Load(); w != nil && now.Sub(w.at) > age && (v == nil || !w.view.Serving() || !otherMaster(v, w.view)) {
			age = now.Sub(w.at)
		}
	}
	return age
}

// joinClock adds the tracker to its listener's clock.
func (acks *ackTracker) joinClock() {
	acks.oldest = new(atomic.Pointer[unreplicatedWrite])
	acks.listener.unreplicated = append(acks.listener.unreplicated, acks.oldest)
}

// publishOldest brings the listener's clock up to date with the tracker's Progress.
func (acks *ackTracker) publishOldest(now instant) {
	w, published := unreplicatedWrite{acks.view, now.Add(-acks.UnreplicatedFor(now.Time()))}, acks.oldest.Load()
	switch {
	case acks.HasUnreplicated() && (published == nil || *published != w):
		acks.oldest.Store(new(w))
	case !acks.HasUnreplicated() && published != nil:
		acks.oldest.Store(nil)
	}
}

// updateClock runs at the end of each round. While another process serves the listener too, its writes
// are unknown, so it is assumed to write all the time.
func (l *loop) updateClock(acks *ackTracker) {
	p, lis := l.proxy, acks.listener
	switch {
	case lis.cfg.MaxUnreplicated == 0:
		return
	case l.draining && l.numSessions == 0 && !acks.isOverdue(l.now):
		acks.oldest.Store(nil) // this loop stops, and would never see the confirmation
		return
	case acks.backend.silence.isOverdue(l.now): // a silent master runs no writes
	case l == p.loops[0] && p.overlaps.Load() > 0 && acks.backend.view.Serving() && (lis.clients.Load() > 0 || p.acceptCtx.Err() == nil):
		acks.RecordWrite(l.now.Time())
	}
	acks.publishOldest(l.now)
}

// isOverdue reports whether a write of the listener has been unconfirmed for over max_unreplicated.
func (acks *ackTracker) isOverdue(now instant) bool {
	limit := time.Duration(acks.listener.cfg.MaxUnreplicated)
	return limit > 0 && acks.listener.unreplicated.age(acks.view, now) > limit
}

// hasJustResumed reports whether the replicas have had too little time to confirm the writes from
// before a hold, a stall or a reload, during which nobody may have asked them.
func (acks *ackTracker) hasJustResumed(now instant) bool {
	lis := acks.listener
	return now.Sub(acks.resumedAt) < min(time.Duration(lis.cfg.MaxUnreplicated), lis.proxy.nodeTimeout)
}
