package proxy

import (
	"time"

	"holdfast/proxy/internal/sys"
)

// A loop has one timer for timeouts, which runs only while something can time out. Nothing but resetTimer sets
// it: a feature with a timeout adds its check to tick, and its condition to tickDelay.

// tickInterval is the precision of all timeouts.
const tickInterval = 20 * time.Millisecond

// tick checks all timeouts.
func (l *loop) tick() {
	l.nextTickAt = 0
	l.finishEarlyDials()
	if l.draining && l.now > l.drainDeadline {
		l.closeAll()
		return
	}
	for _, backend := range l.backends {
		l.pruneSpares(backend, false)
		l.closeIdleReplicaPools(backend)
		l.expireOffsetQuery(backend)
		l.expireAcks(backend)
		l.checkAuthProbeStall(backend)
		l.checkPostponed(backend)
	}
	l.checkWatched()
	l.checkDeadlines()
	l.unblockClients()
	l.enforceHoldLimit()
	l.enforceMemoryLimits()
}

// tickDelay returns how soon the loop needs a tick. ok is false if it needs none.
func (l *loop) tickDelay() (delay time.Duration, ok bool) {
	delay, soon := spareIdleTimeout, l.draining || l.stalled || l.heldBytes > l.proxy.maxHeldBytes
	for _, backend := range l.backends {
		ok = ok || len(backend.spares)+len(backend.replicaPools) > 0
		soon = soon || backend.authProbe.upstream != nil || backend.postponedCheckAt != 0
		soon = soon || backend.wantsOffset() || backend.offsetQuery.epoch != 0
		for _, acks := range backend.ackTrackers {
			soon = soon || acks.requestInFlight() || len(acks.sessions) > 0 || acks.shouldPoll(l.now)
		}
	}
	if soon || len(l.earlyDials) > 0 {
		return tickInterval, true
	}
	if len(l.watched) > 0 {
		delay, ok = min(delay, stallThreshold), true
	}
	if len(l.timed) > 0 {
		delay, ok = min(delay, max(l.nextDeadline.Sub(l.now), tickInterval)), true
	}
	return delay, ok
}

// resetTimer moves the next tick forward if the loop's state requires that. It ends each round.
func (l *loop) resetTimer() {
	delay, ok := l.tickDelay()
	if at := l.now.Add(delay); ok && (l.nextTickAt == 0 || at < l.nextTickAt) {
		l.nextTickAt = at
		l.timer.Reset(delay)
	}
}

// signal wakes the loop, so that it runs a tick if one is due.
func (l *loop) signal() {
	l.mu.Lock()
	defer l.mu.Unlock()
	if !l.stopped {
		sys.SignalEventFD(l.wakeFD)
	}
}
