package machine

import "time"

// alertCooldown is how long the alert stays on after a doubt about the master turns out to be
// unfounded. It avoids notifying thousands of clients again and again when a master flaps.
const alertCooldown = time.Second

// alertDeadline returns when the alert ends if nothing else happens, or zero if the alert is off.
// While commands are held the end is unknown, and the result is always in the future.
func (m *Machine) alertDeadline() time.Time {
	deadline := m.attemptDeadline()
	if m.outage.active {
		deadline = laterOf(deadline, m.now.Add(m.opts.FenceTimeout))
	}
	if f, ok := m.lastFailover(); ok && !f.Moved() && f.Fenced.IsZero() {
		deadline = laterOf(deadline, f.Served.Add(alertCooldown))
	}
	return m.ifFuture(deadline)
}

// attemptDeadline returns the latest time at which a pending switchover or a Sentinel's failover
// attempt may start to hold commands.
func (m *Machine) attemptDeadline() (deadline time.Time) {
	if m.manualFence.Addr == m.addr {
		deadline = m.manualFence.Deadline
	}
	for addr, s := range m.sentinels {
		// Ignore attempts that began before the last change of master, and so ended with it. A
		// Sentinel that is cut off from the others keeps retrying.
		isLate := s.failoverEpoch != 0 && s.failoverEpoch <= m.epoch // a poll was faster than the event
		if s.failoverStartedAt.After(m.masterChangedAt) && !isLate && !m.foreign[addr] {
			deadline = laterOf(deadline, s.failoverStartedAt.Add(m.opts.FenceTimeout))
		}
	}
	return deadline
}

// maxShortHold is the longest hold that counts as short. It is half of the client libraries' 10 s,
// because a promotion restarts the fence timeout.
const maxShortHold = 5 * time.Second

// shortAlertDeadline returns when the alert stops being short, or zero if it is not short.
//
// go-redis sets a command's deadline when it sends the command, so withdrawing a notification does
// not help commands in flight. An estimate based on down-after-milliseconds is therefore not
// enough: the election may fail, or no replica may qualify. A hold is short only if some node is
// known to be able to serve when the fence ends: the old master in a planned failover, or a
// promoted replica.
func (m *Machine) shortAlertDeadline() time.Time {
	t, f, status := m.tallySentinels(), m.activeFence(), m.probes[m.addr].Status
	if m.opts.FenceTimeout > maxShortHold || m.conflict != "" || m.lineageRefusal() != "" || m.partitionReason(t) != "" {
		return time.Time{}
	}
	alive := (status == StatusMaster || status == StatusAuthRequired) && m.downVotes(t) == 0
	o := &m.outage
	switch {
	case !o.active && alive && m.view.State == Serving:
		return m.ifFuture(m.attemptDeadline())
	case !o.active:
	case f != nil && m.probes[f.candidate].Status == StatusMaster:
		return m.ifFuture(f.promotedAt.Add(maxShortHold))
	case alive && (f != nil || m.manualFenceReason() != ""):
		return m.ifFuture(o.Began.Add(maxShortHold))
	}
	return time.Time{}
}

func laterOf(a, b time.Time) time.Time {
	if b.After(a) {
		return b
	}
	return a
}

// ifFuture returns t if it is in the future, and zero otherwise.
func (m *Machine) ifFuture(t time.Time) time.Time {
	if t.After(m.now) {
		return t
	}
	return time.Time{}
}
