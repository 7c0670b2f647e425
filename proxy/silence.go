package proxy

import (
	"cmp"
	"sync/atomic"
	"time"
)

// A frozen master, or one whose machine is dead, closes no connection. The first sign is an overdue
// reply. This file decides when a master is silent, and silence_defer.go keeps writes from it.

// minOverdue is the least time after which a reply is overdue.
const minOverdue = 2 * time.Millisecond

// silence is what one loop knows about a master's replies on all upstreams of clients.
type silence struct {
	heardAt   instant       // when the master last sent anything
	askedAt   instant       // the first command since then; zero if there was none
	roundTrip time.Duration // smoothed; it includes the time that commands queue at a loaded master
	distance  time.Duration // the least round trip of late, which excludes that time

	// anyAskedAt is askedAt for all loops, so that each need not lose a write of its own. Busy loops
	// do not set it: they would contend for it, and have commands in flight anyway.
	anyAskedAt *atomic.Int64

	ignored     bool  // only tests set it, when they need writes to reach a blocked node
	hasDeferred bool  // a write waits for the master's next bytes
	releases    uint8 // how often such writes were released; it wraps around
}

// threshold returns the time after which a reply is overdue.
func (si *silence) threshold() time.Duration { return max(minOverdue, 2*si.roundTrip) }

// recordRoundTrip smooths samples as TCP does (RFC 6298). A sample is limited, so that one stall does
// not hide the next.
func (si *silence) recordRoundTrip(sample time.Duration) {
	si.roundTrip += (min(sample, 2*si.threshold()) - si.roundTrip) / 8
	si.distance = min(sample, si.distance+max(si.distance, minOverdue/2)/8) // it rises, because the next master may be farther away
}

// recordAsked records a command that a healthy master answers at once.
func (si *silence) recordAsked(now instant) {
	if si.askedAt != 0 {
		return
	}
	si.askedAt = now
	if now.Sub(si.heardAt) > minOverdue/2 {
		si.anyAskedAt.CompareAndSwap(0, int64(now))
	}
}

// recordHeard records bytes from the master.
func (si *silence) recordHeard(now instant) {
	si.heardAt, si.askedAt = now, 0
	if si.anyAskedAt.Load() != 0 {
		si.anyAskedAt.Store(0)
	}
}

// isIdle reports whether a pause in the commands has followed the master's last reply. The length of
// a pause does not depend on the load, or a few slow replies would turn the check off.
func (si *silence) isIdle(now instant) bool {
	return cmp.Or(si.askedAt, now).Sub(si.heardAt) > max(minOverdue, 2*si.distance)
}

// isOverdue reports whether the master has sent nothing for the threshold, although it was asked.
func (si *silence) isOverdue(now instant) bool {
	overdue := func(askedAt instant) bool { return askedAt != 0 && now.Sub(askedAt) > si.threshold() }
	return overdue(si.askedAt) || overdue(instant(si.anyAskedAt.Load()))
}
