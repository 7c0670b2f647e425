package connect

import (
	"fmt"
	"time"

	"holdfast/sentinel"
)

// A flush that does not pass through this process shows only in that a node lacks a script that it
// had. Such a script is marked as missing, and is not passed on to other nodes or processes. It is
// removed once it is clear that the node has not been restarted, which also loses scripts.

// presence is what is known about a script on the nodes.
type presence struct {
	holder       holder    // the last process that had it; zero if unknown
	seen         uint64    // ScriptCache.clock at the last sign that a node has it
	queuedAt     time.Time // set while it has only been seen in an open transaction
	missingSince time.Time // set once holder lacks it
	calledAt     time.Time // the last observed EVALSHA that succeeded
	wantsCall    bool      // the next EVALSHA must be observed
}

func (p *presence) missing() bool { return !p.missingSince.IsZero() }

// holder identifies a node's process. Without a run ID, each View may have another process.
type holder struct{ address, run string }

func holderOf(v *sentinel.View) holder {
	if v.RunID == "" {
		return holder{v.Master, fmt.Sprint(v.Seq)}
	}
	return holder{v.Master, v.RunID}
}

const (
	// callValidity is how long after a successful call on the master replicas may run a script.
	callValidity = 250 * time.Millisecond
	// maxQueuedTime is how long a node may lack a script because its transaction is still open.
	maxQueuedTime = time.Minute
)

// RecentlyCalled reports whether a script is cached, and the master has just run it or cannot be
// asked. If not, the caller must send its EVALSHA to the master.
func (sc *ScriptCache) RecentlyCalled(sha []byte) bool {
	sum, ok := parseDigest(sha)
	sc.mu.Lock()
	defer sc.mu.Unlock()
	s := sc.bySHA[sum]
	if !ok || s == nil || s.missing() {
		return false
	}
	s.wantsCall = time.Since(s.calledAt) >= callValidity
	w := sc.watcher.Load()
	return !s.wantsCall || w != nil && !w.Tracker.View().Serving()
}

// seenLocked records that a node has the script.
func (sc *ScriptCache) seenLocked(s *script, on holder) {
	sc.clock++
	s.holder, s.seen, s.queuedAt, s.missingSince = on, sc.clock, time.Time{}, time.Time{}
}

// markMissing records that a process lacks the script. It reports whether that process had it.
func (p *presence) markMissing(on holder) bool {
	if p.holder != on || on == (holder{}) || time.Since(p.queuedAt) < maxQueuedTime {
		return false
	}
	if !p.missing() {
		p.missingSince = time.Now()
	}
	return true
}

// observeNoScript records that an EVALSHA has failed with NOSCRIPT.
func (sc *ScriptCache) observeNoScript(sha []byte) {
	sum, ok := parseDigest(sha)
	sc.mu.Lock()
	defer sc.mu.Unlock()
	if s := sc.bySHA[sum]; ok && s != nil {
		s.markMissing(sc.loadedOn)
	}
}

// needsLoading reports whether there is a script that a process has never had.
func (sc *ScriptCache) needsLoading(on holder) bool {
	for s := range sc.locked() {
		if s.holder != on {
			return true
		}
	}
	return false
}

// recordLoaded records that the scripts have been loaded into a process.
func (sc *ScriptCache) recordLoaded(scripts []*script, on holder) {
	sc.mu.Lock()
	defer sc.mu.Unlock()
	for _, s := range scripts {
		sc.seenLocked(s, on)
	}
}

// attributeInherited records that the old process has loaded its scripts into the node.
func (sc *ScriptCache) attributeInherited(to holder) {
	sc.mu.Lock()
	defer sc.mu.Unlock()
	if sc.loadedOn == (holder{}) {
		sc.loadedOn = to
		for _, s := range sc.bySHA {
			s.holder = to
		}
	}
}

// resolveMissing decides about the missing scripts of earlier processes when next is the master. If
// it has replaced such a process at the same address, the restart may be why they were missing.
func (sc *ScriptCache) resolveMissing(next holder) {
	for s := range sc.locked() {
		switch {
		case !s.missing() || s.holder == next:
		case s.holder.address == next.address:
			s.missingSince = time.Time{}
		default:
			sc.removeLocked(s)
		}
	}
}

// removeMissing removes the scripts that a process has lacked since before the given time.
func (sc *ScriptCache) removeMissing(on holder, before time.Time) {
	for s := range sc.locked() {
		if s.missing() && s.holder == on && s.missingSince.Before(before) {
			sc.removeLocked(s)
		}
	}
}

// scriptCheck is the result of asking a node which scripts it has.
type scriptCheck struct {
	clock           uint64 // a script that was seen later than this may have been loaded again
	present, absent []*script
	sameProcess     bool // the node has certainly not been restarted
	isMaster        bool
}

// beginCheck returns all scripts, and the clock for their scriptCheck.
func (sc *ScriptCache) beginCheck() (scripts []*script, clock uint64) {
	for s := range sc.locked() {
		scripts, clock = append(scripts, s), sc.clock
	}
	return scripts, clock
}

func (sc *ScriptCache) applyCheck(c scriptCheck, on holder) {
	sc.mu.Lock()
	defer sc.mu.Unlock()
	for _, s := range c.present {
		if s.seen <= c.clock && (s.holder == on || c.isMaster) {
			sc.seenLocked(s, on)
		}
	}
	for _, s := range c.absent {
		if sc.bySHA[s.sum] == s && s.seen <= c.clock && s.markMissing(on) && c.sameProcess {
			sc.removeLocked(s)
		}
	}
}
