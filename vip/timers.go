package vip

import "time"

// localMasterDelay is how long the Redis master must have been on this node, or away from it, before
// prefer_local_master takes effect. Two failovers in a row thus move the addresses only once.
const localMasterDelay = 10 * time.Second

// actionErrorBackoff is how long a router stays out of the election after the system has refused an operation
// that it needs.
const actionErrorBackoff = 5 * time.Second

// Announcements accompany advertisements: an advertisement makes a master of lower priority
// yield, perhaps without a last one of its own, and its clients must then learn the new hardware
// address. remind is the minimum age of the last announcement for a regular advertisement to
// repeat it; answer is the same for the reply to another master.
const (
	announceInterval    = 500 * time.Millisecond
	minAnnounceInterval = 100 * time.Millisecond
)

// minStallDuration is the minimum delay of a backup's tick that counts as a pause of the process,
// however short the interval. Shorter delays are normal on a busy machine.
const minStallDuration = 100 * time.Millisecond

// yieldTimeout is how long a living master may take to leave the addresses and its clients to this
// node. If it does not support this, or dies meanwhile, the takeover is delayed by this time.
const yieldTimeout = 2 * time.Second

// priorityResign is the priority in the last advertisement of a master that gives up the addresses.
const priorityResign = 0

// advertInterval returns the interval between this node's advertisements.
func (m *machine) advertInterval() time.Duration { return time.Duration(m.vip.AdvertInterval) }

// priority returns the priority in effect.
func (m *machine) priority() int {
	switch {
	case m.fitness.Standing <= Helpless && m.fitnessKnown:
		return priorityTakeoverRequest
	case m.fitness.Standing == Lesser && m.state != Master:
		return min(priorityTakeoverRequest+1, m.healthyPriority()) // other routers go first
	}
	return m.healthyPriority()
}

// healthyPriority returns the priority of a node that can serve.
func (m *machine) healthyPriority() int {
	if m.preferLocal {
		return m.vip.Priority + m.vip.PreferLocalMaster
	}
	return m.vip.Priority
}

// skewTime returns the part of the wait that lets the backup with the highest priority take over
// first: a fraction of a second in version 2 (RFC 3768 6.1), of the master's interval in version
// 3 (RFC 9568 6.1).
func (m *machine) skewTime() time.Duration {
	unit := m.masterInterval
	if m.vip.Version == 2 {
		unit = time.Second
	}
	return time.Duration(256-m.priority()) * unit / 256
}

// masterDownInterval returns how long a master may be silent (same sections).
func (m *machine) masterDownInterval() time.Duration { return 3*m.masterInterval + m.skewTime() }

// masterDownAt returns when a backup takes over. As with keepalived, a change of priority affects it
// at once.
func (m *machine) masterDownAt() time.Time {
	if m.masterResigned {
		return m.downTimerStartedAt.Add(m.skewTime())
	}
	deadline := m.downTimerStartedAt.Add(m.masterDownInterval())
	if !m.yieldRequestedAt.IsZero() {
		deadline = laterOf(deadline, m.yieldRequestedAt.Add(yieldTimeout))
	}
	return deadline
}

func laterOf(a, b time.Time) time.Time {
	if a.After(b) {
		return a
	}
	return b
}

// nextDeadline returns when tick is due; zero if only another input can change anything.
func (m *machine) nextDeadline() (deadline time.Time) {
	consider := func(t time.Time) {
		if !t.IsZero() && (deadline.IsZero() || t.Before(deadline)) {
			deadline = t
		}
	}
	if m.stopped {
		return deadline
	}
	consider(m.preferLocalToggleAt)
	consider(m.actionErrorUntil)
	switch m.state {
	case Backup:
		consider(m.masterDownAt())
		consider(m.requestedTakeoverAt())
	case Master:
		consider(m.nextAdvertAt)
		consider(m.nextAnnounceAt)
	}
	return deadline
}

// setTime sets the time of an input. If a backup should have taken over long ago, the process was
// paused and does not know who is master now, so the backup waits once more.
func (m *machine) setTime(now time.Time) {
	m.now = now
	if m.state == Backup && now.Sub(m.masterDownAt()) > max(m.masterInterval, minStallDuration) {
		m.resetDownTimer(m.masterInterval)
	}
}

// resetDownTimer restarts a backup's wait for the master.
func (m *machine) resetDownTimer(interval time.Duration) {
	m.downTimerStartedAt, m.masterResigned, m.masterInterval, m.yieldRequestedAt = m.now, false, interval, time.Time{}
}

// runTimers does everything that is due.
func (m *machine) runTimers() {
	expired := func(t time.Time) bool { return !t.IsZero() && !m.now.Before(t) }
	if expired(m.preferLocalToggleAt) {
		m.preferLocal, m.preferLocalToggleAt = !m.preferLocal, time.Time{}
	}
	if expired(m.actionErrorUntil) {
		m.actionError, m.actionErrorUntil = "", time.Time{}
	}
	m.updateFaultState()
	switch m.state {
	case Backup:
		switch {
		case expired(m.requestedTakeoverAt()):
			m.takeOverOnRequest()
		case expired(m.masterDownAt()) && m.requestsYield && m.yieldRequestedAt.IsZero() && !m.masterResigned && m.lastPeer.lastAdvertAt.After(m.downTimerStartedAt):
			m.yieldRequestedAt = m.now
			m.emit(actionRequestYield)
		case expired(m.masterDownAt()):
			m.becomeMaster(m.takeoverReason())
		}
	case Master:
		if expired(m.nextAdvertAt) {
			m.advertise()
		}
		if expired(m.nextAnnounceAt) {
			m.announce()
		}
	}
}

// advertise refreshes the lease and sends a master's advertisements. Neither ever happens
// without the other; see lease.
func (m *machine) advertise() {
	m.emit(actionRefreshLease)
	m.sendMasterAdverts()
	m.lastAdvertAt, m.nextAdvertAt = m.now, m.now.Add(m.advertInterval())
	if !m.now.Before(m.lastAnnounceAt.Add(announceInterval)) {
		m.announce()
	}
}

// reassertMaster answers another router that acts as master: with an advertisement at once (RFC 9568
// 6.4.3), and with an announcement, because the other router may just have sent its own. However
// often it is called, at most ten advertisements are sent per interval.
func (m *machine) reassertMaster() {
	if at := m.lastAdvertAt.Add(m.advertInterval() / 10); !m.now.Before(at) {
		m.advertise()
	} else {
		m.nextAdvertAt = at
	}
	if at := m.lastAnnounceAt.Add(minAnnounceInterval); !m.now.Before(at) {
		m.announce()
	} else if !m.lastAnnounceAt.Equal(m.now) {
		m.nextAnnounceAt = at
	}
}

func (m *machine) announce() {
	m.emit(actionAnnounce)
	m.lastAnnounceAt, m.nextAnnounceAt = m.now, time.Time{}
}
