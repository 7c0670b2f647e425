package sentinel

import "time"

// Alert tells whether commands wait for a master or soon may: from the first sign of a
// failover, which precedes any View that holds commands, until a master serves again. It is
// immutable; a newer one supersedes it.
type Alert struct {
	On bool
	// Short: in addition, the wait is known to end within a few seconds. Only then may clients be
	// notified whose library replaces their timeout by its own 10 s.
	Short bool

	superseded chan struct{}
}

// Superseded is closed once there is a newer Alert. Load the Alert first and then wait on that
// Alert's channel, so that no change is missed.
func (a *Alert) Superseded() <-chan struct{} { return a.superseded }

// Alert returns the current Alert. It is never nil and costs an atomic load.
func (t *Tracker) Alert() *Alert { return t.alert.Load() }

// publishAlert publishes a new Alert if something has changed.
func (t *Tracker) publishAlert() {
	old := t.alert.Load()
	on, short := !t.machine.alertEnds().IsZero(), !t.machine.shortAlertEnds().IsZero()
	if on != old.On || short != old.Short {
		t.alert.Store(&Alert{On: on, Short: short, superseded: make(chan struct{})})
		close(old.superseded)
	}
}

// calm is how long a master must be served after unfounded doubt before the alert ends, so that
// thousands of clients are not notified each time that it stumbles.
const calm = time.Second

// alertEnds returns when the alert will end if nothing else happens; zero if there is none.
// While commands wait, the end is unknown and lies in the future.
func (m *machine) alertEnds() time.Time {
	ends := m.attemptEnds()
	if m.episode.active {
		ends = later(ends, m.now.Add(m.rules.fenceTimeout))
	}
	if f, ok := m.lastFailover(); ok && !f.Moved() && f.Fenced.IsZero() {
		ends = later(ends, f.Served.Add(calm))
	}
	return m.ifFuture(ends)
}

// attemptEnds returns until when a switchover or a Sentinel's attempt at a failover may begin to
// hold commands.
func (m *machine) attemptEnds() (ends time.Time) {
	if m.order.addr == m.addr {
		ends = m.order.ends
	}
	for addr, w := range m.witnesses {
		// An attempt before the last change of master has ended with it. A Sentinel that is cut
		// off from the others tries again and again.
		if w.tried.After(m.changed) && !m.strangers[addr] {
			ends = later(ends, w.tried.Add(m.rules.fenceTimeout))
		}
	}
	return ends
}

// shortWait is the longest wait that counts as short: half of the libraries' 10 s, because a
// promotion starts the fence's time again.
const shortWait = 5 * time.Second

// shortAlertEnds returns when the alert will stop being short; zero if it is not.
//
// go-redis sets the deadline of a command when it sends it, so withdrawing a notification does
// not help commands in flight. An estimate from down-after-milliseconds is therefore not enough:
// the election may fail, or no replica may qualify. The wait is short only if a node is known that
// can serve when the fence ends: the old master in a planned failover, or a promoted replica.
func (m *machine) shortAlertEnds() time.Time {
	b, f, verdict := m.tally(), m.fence(), m.proofs[m.addr].verdict
	if m.rules.fenceTimeout > shortWait || m.conflict != "" || m.lineage.Refused || m.cutOff(b) != "" {
		return time.Time{}
	}
	alive := (verdict == isMaster || verdict == isLocked) && m.votesDown(b) == 0
	e := &m.episode
	switch {
	case !e.active && alive && m.view.State == Serving:
		return m.ifFuture(m.attemptEnds())
	case !e.active:
	case f != nil && m.proofs[f.candidate].verdict == isMaster:
		return m.ifFuture(f.promoted.Add(shortWait))
	case alive && (f != nil || m.ordered() != ""):
		return m.ifFuture(e.Began.Add(shortWait))
	}
	return time.Time{}
}

func later(a, b time.Time) time.Time {
	if b.After(a) {
		return b
	}
	return a
}

// ifFuture returns t, or zero if it has passed.
func (m *machine) ifFuture(t time.Time) time.Time {
	if t.After(m.now) {
		return t
	}
	return time.Time{}
}
