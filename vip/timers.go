package vip

import "time"

// localMasterDelay is how long the Redis master must have been on this node, or away from it,
// before prefer_local_master takes effect. Two failovers in a row thus move the addresses only
// once.
const localMasterDelay = 10 * time.Second

// actionErrorBackoff is how long a router stays out of the election after an essential action has
// failed.
const actionErrorBackoff = 5 * time.Second

// Announcements accompany adverts: an advert makes a master of lower priority step down, perhaps
// without a last advert of its own, and its clients must then learn the new hardware address. A
// regular advert repeats the announcement after announceInterval; the reply to another master does
// so after minAnnounceInterval.
const (
	announceInterval    = 500 * time.Millisecond
	minAnnounceInterval = 100 * time.Millisecond
)

// minStallDuration is the shortest delay of a backup's tick that counts as a stall of the process,
// however short the advert interval. Shorter delays are normal on a busy machine.
const minStallDuration = 100 * time.Millisecond

// yieldTimeout is how long a live master may take to yield the addresses and its clients to this
// node. If it does not support yielding, or dies meanwhile, the takeover is delayed by this time.
const yieldTimeout = 2 * time.Second

// priorityResign is the priority in the last advert of a master that resigns.
const priorityResign = 0

// advertInterval returns this node's configured advert interval.
func (m *machine) advertInterval() time.Duration { return time.Duration(m.vip.AdvertInterval) }

// priority returns the effective priority, which is lowered while the node's fitness is poor.
func (m *machine) priority() int {
	switch {
	case m.fitness.Standing <= Helpless && m.fitnessKnown:
		return priorityTakeoverRequest
	case m.fitness.Standing == Lesser && m.state != Master:
		return min(priorityTakeoverRequest+1, m.healthyPriority()) // let other routers take over first
	}
	return m.healthyPriority()
}

// healthyPriority returns the priority that applies while the node can serve.
func (m *machine) healthyPriority() int {
	if m.preferLocal {
		return m.vip.Priority + m.vip.PreferLocalMaster
	}
	return m.vip.Priority
}

// skewTime returns Skew_Time, which lets the backup with the highest priority take over first. It
// is a fraction of a second in version 2 (RFC 3768 6.1), and of the master's interval in version 3
// (RFC 9568 6.1).
func (m *machine) skewTime() time.Duration {
	unit := m.masterInterval
	if m.vip.Version == 2 {
		unit = time.Second
	}
	return time.Duration(256-m.priority()) * unit / 256
}

// masterDownInterval returns Master_Down_Interval: how long a backup waits for an advert (RFC 3768
// 6.1, RFC 9568 6.1).
func (m *machine) masterDownInterval() time.Duration { return 3*m.masterInterval + m.skewTime() }

// masterDownAt returns when a backup takes over. As in keepalived, a change of priority affects it
// immediately.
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

// nextDeadline returns when tick must be called next, or zero if no timer is running.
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

// setTime sets the time of the current input. If the Master_Down timer expired long ago, the
// process has stalled and does not know who is master now, so the timer restarts.
func (m *machine) setTime(now time.Time) {
	m.now = now
	if m.state == Backup && now.Sub(m.masterDownAt()) > max(m.masterInterval, minStallDuration) {
		m.resetDownTimer(m.masterInterval)
	}
}

// resetDownTimer restarts a backup's Master_Down timer.
func (m *machine) resetDownTimer(interval time.Duration) {
	m.downTimerStartedAt, m.masterResigned, m.masterInterval, m.yieldRequestedAt = m.now, false, interval, time.Time{}
}

// runTimers handles all expired timers.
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

// advertise refreshes the lease and sends a master's adverts. Neither ever happens without the
// other; see lease.
func (m *machine) advertise() {
	m.emit(actionRefreshLease)
	m.sendMasterAdverts()
	m.lastAdvertAt, m.nextAdvertAt = m.now, m.now.Add(m.advertInterval())
	if !m.now.Before(m.lastAnnounceAt.Add(announceInterval)) {
		m.announce()
	}
}

// reassertMaster responds to another router that acts as master with an immediate advert (RFC 9568
// 6.4.3), and with an announcement, because the other router may just have sent its own. It sends
// at most ten adverts per interval, however often it is called.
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
