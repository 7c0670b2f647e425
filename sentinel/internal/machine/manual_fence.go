package machine

import "time"

// ManualFence stops all writes to a master while a switchover is being prepared. It expires
// automatically if it is not removed.
type ManualFence struct {
	Addr      string // the fence applies only while this node is master
	Deadline  time.Time
	AlertOnly bool // notify clients, but do not hold commands yet
}

// manualFenceReason returns the reason for the View if a manual fence is holding commands, or "".
func (m *Machine) manualFenceReason() string {
	switch {
	case m.isHeldBy(m.manualFence):
		return "a switchover was requested"
	case m.isHeldBy(m.noticeFence):
		return "another holdfast has begun a switchover"
	}
	return ""
}

func (m *Machine) isHeldBy(f ManualFence) bool {
	return !f.AlertOnly && f.Addr != "" && f.Addr == m.addr && m.now.Before(f.Deadline)
}

// isFencedBySwitchover reports whether the master is fenced only as part of a requested switchover:
// by its manual fence, or by the failover that it has started.
func (m *Machine) isFencedBySwitchover() bool {
	reason := m.manualFenceReason()
	return reason != "" && (m.reason == reason || m.activeFence() != nil)
}

// expireManualFence removes the manual fence if its deadline has passed.
func (m *Machine) expireManualFence() {
	if !m.manualFence.Deadline.IsZero() && !m.now.Before(m.manualFence.Deadline) {
		m.manualFence = ManualFence{}
		m.queueLog(levelWarn, "switchover", "the switchover did not finish in time; returning to the old master if it still reports role:master")
	}
}
