package sentinel

import (
	"context"
	"fmt"
	"time"
)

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

// alertLeadTime is how long before a switchover holds commands the clients are notified. Clients
// use a longer timeout for commands that they send after the notification.
const alertLeadTime = 50 * time.Millisecond

// raiseAlert turns the Alert on for v's master and waits for alertLeadTime. The master is still
// served. The Alert ends after duration, or when unfence is called.
func (t *Tracker) raiseAlert(ctx context.Context, v *View, duration time.Duration) {
	select {
	case t.manualFences <- manualFence{addr: v.Master, deadline: time.Now().Add(duration), alertOnly: true}:
		sleep(ctx, alertLeadTime, nil)
	case <-ctx.Done():
	}
}

// fenceMaster holds all commands for v's master until unfence is called or duration has passed. It
// returns the fenced View, or an error if v is not current or not serving.
func (t *Tracker) fenceMaster(ctx context.Context, v *View, duration time.Duration) (*View, error) {
	if t.View() != v || !v.Serving() {
		return nil, fmt.Errorf("master %s is no longer available: %s", v.Master, t.View().Reason)
	}
	select {
	case t.manualFences <- manualFence{addr: v.Master, deadline: time.Now().Add(duration)}:
	case <-ctx.Done():
		return nil, ctx.Err()
	}
	for current := v; ; current = t.View() {
		switch {
		case current.State == Fenced && current.Master == v.Master:
			return current, nil
		case !current.Serving():
			return nil, fmt.Errorf("cannot fence master %s: %s", v.Master, current.Reason)
		}
		select {
		case <-current.Superseded():
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	}
}

// unfence removes the manual fence. It does nothing if the tracker has stopped.
func (t *Tracker) unfence() {
	select {
	case t.manualFences <- manualFence{}:
	case <-t.done:
	}
}
