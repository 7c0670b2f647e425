package sentinel

import "time"

// manualFence stops all writes to a master while a switchover is being prepared. It expires
// automatically if it is not removed.
type manualFence struct {
	addr      string // the fence applies only while this node is master
	deadline  time.Time
	alertOnly bool // notify clients, but do not hold commands yet
}

// manualFenceReason returns the reason for the View if a manual fence is holding commands, or "".
func (m *stateMachine) manualFenceReason() string {
	if m.manualFence.alertOnly || m.manualFence.addr == "" || m.manualFence.addr != m.addr || !m.now.Before(m.manualFence.deadline) {
		return ""
	}
	return "a switchover was requested"
}

// isFencedBySwitchover reports whether the master is fenced only as part of a requested switchover:
// by its manual fence, or by the failover that it has started.
func (m *stateMachine) isFencedBySwitchover() bool {
	reason := m.manualFenceReason()
	return reason != "" && (m.reason == reason || m.activeFence() != nil)
}

// expireManualFence removes the manual fence if its deadline has passed.
func (m *stateMachine) expireManualFence() {
	if !m.manualFence.deadline.IsZero() && !m.now.Before(m.manualFence.deadline) {
		m.manualFence = manualFence{}
		m.queueLog(levelWarn, "switchover", "the switchover did not finish in time; returning to the old master if it still reports role:master")
	}
}
