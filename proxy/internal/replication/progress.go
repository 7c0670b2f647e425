package replication

import (
	"time"
)

// Progress tracks how far a master's writes are replicated, from the results of requests that ask
// the master. At most one request is in flight. The zero value knows nothing.
type Progress struct {
	known          bool      // a request has reported linkedReplicas
	linkedReplicas int       // number of connected replicas
	lastDropAt     time.Time // when linkedReplicas last decreased, or stopped being enough
	confirmed      bool      // the last request succeeded, so polling may have ended and linkedReplicas may be outdated

	oldestUncoveredAt time.Time // time of the oldest write that no request covers yet; zero if none
	oldestCoveredAt   time.Time // time of the oldest write that the request in flight covers
}

// Linked returns the number of connected replicas, or 0 if it is unknown.
func (r *Progress) Linked() int { return r.linkedReplicas }

// RecordWrite records a write that the master has answered. A request already in flight may not
// cover it.
func (r *Progress) RecordWrite(now time.Time) {
	if r.oldestUncoveredAt.IsZero() {
		r.oldestUncoveredAt = now
	}
}

// CoverWrites marks all writes so far as covered by the request that is about to be sent.
func (r *Progress) CoverWrites() {
	r.oldestCoveredAt, r.oldestUncoveredAt = r.oldestUncoveredAt, time.Time{}
}

// RecordResult records the number of connected replicas, and whether enough of them confirmed the
// writes that the request covered. linked is negative if the request failed.
func (r *Progress) RecordResult(linked int, confirmed bool, now time.Time) {
	if linked >= 0 && linked < r.linkedReplicas || !r.known || r.confirmed {
		r.lastDropAt = now
	}
	if linked >= 0 {
		r.linkedReplicas, r.known = linked, true
	}
	r.confirmed = confirmed
	if !confirmed && !r.oldestCoveredAt.IsZero() {
		r.oldestUncoveredAt = r.oldestCoveredAt
	}
	r.oldestCoveredAt = time.Time{}
}

// HasFewerThan reports whether the master has had fewer than n connected replicas for at least
// minDuration.
func (r *Progress) HasFewerThan(n int, minDuration time.Duration, now time.Time) bool {
	return !r.confirmed && r.known && r.linkedReplicas < n && now.Sub(r.lastDropAt) >= minDuration
}

// UnreplicatedFor returns how long the oldest unconfirmed write has existed only on the master.
func (r *Progress) UnreplicatedFor(now time.Time) time.Duration {
	switch {
	case !r.oldestCoveredAt.IsZero():
		return now.Sub(r.oldestCoveredAt)
	case !r.oldestUncoveredAt.IsZero():
		return now.Sub(r.oldestUncoveredAt)
	}
	return 0
}
