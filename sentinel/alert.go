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
	on, short := !t.machine.alertDeadline().IsZero(), !t.machine.shortAlertDeadline().IsZero()
	if on != old.On || short != old.Short {
		t.alert.Store(&Alert{On: on, Short: short, superseded: make(chan struct{})})
		close(old.superseded)
	}
}

// alertCooldown is how long a master must be served after unfounded doubt before the alert ends, so that
// thousands of clients are not notified each time that it stumbles.
const alertCooldown = time.Second

// alertDeadline returns when the alert will end if nothing else happens; zero if there is none.
// While commands wait, the end is unknown and lies in the future.
func (m *stateMachine) alertDeadline() time.Time {
	deadline := m.attemptDeadline()
	if m.outage.active {
		deadline = laterOf(deadline, m.now.Add(m.opts.fenceTimeout))
	}
	if f, ok := m.lastFailover(); ok && !f.Moved() && f.Fenced.IsZero() {
		deadline = laterOf(deadline, f.Served.Add(alertCooldown))
	}
	return m.ifFuture(deadline)
}

// attemptDeadline returns until when a switchover or a Sentinel's attempt at a failover may begin to
// hold commands.
func (m *stateMachine) attemptDeadline() (deadline time.Time) {
	if m.manualFence.addr == m.addr {
		deadline = m.manualFence.deadline
	}
	for addr, w := range m.sentinels {
		// An attempt before the last change of master has ended with it. A Sentinel that is cut
		// off from the others tries again and again.
		if w.failoverStartedAt.After(m.masterChangedAt) && !m.foreign[addr] {
			deadline = laterOf(deadline, w.failoverStartedAt.Add(m.opts.fenceTimeout))
		}
	}
	return deadline
}

// maxShortWait is the longest wait that counts as short: half of the libraries' 10 s, because a
// promotion starts the fence's time again.
const maxShortWait = 5 * time.Second

// shortAlertDeadline returns when the alert will stop being short; zero if it is not.
//
// go-redis sets the deadline of a command when it sends it, so withdrawing a notification does
// not help commands in flight. An estimate from down-after-milliseconds is therefore not enough:
// the election may fail, or no replica may qualify. The wait is short only if a node is known that
// can serve when the fence ends: the old master in a planned failover, or a promoted replica.
func (m *stateMachine) shortAlertDeadline() time.Time {
	t, f, status := m.tallySentinels(), m.activeFence(), m.probes[m.addr].status
	if m.opts.fenceTimeout > maxShortWait || m.conflict != "" || m.lineage.Refused || m.partitionReason(t) != "" {
		return time.Time{}
	}
	alive := (status == statusMaster || status == statusAuthRequired) && m.downVotes(t) == 0
	e := &m.outage
	switch {
	case !e.active && alive && m.view.State == Serving:
		return m.ifFuture(m.attemptDeadline())
	case !e.active:
	case f != nil && m.probes[f.candidate].status == statusMaster:
		return m.ifFuture(f.promotedAt.Add(maxShortWait))
	case alive && (f != nil || m.manualFenceReason() != ""):
		return m.ifFuture(e.Began.Add(maxShortWait))
	}
	return time.Time{}
}

func laterOf(a, b time.Time) time.Time {
	if b.After(a) {
		return b
	}
	return a
}

// ifFuture returns t, or zero if it has passed.
func (m *stateMachine) ifFuture(t time.Time) time.Time {
	if t.After(m.now) {
		return t
	}
	return time.Time{}
}
