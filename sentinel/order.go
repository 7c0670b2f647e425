package sentinel

import (
	"context"
	"fmt"
	"time"
)

// manualFence is an operator's fence: nothing is written to this master while a switchover is
// prepared. It expires by itself if it is not removed.
type manualFence struct {
	addr      string // of the master; the order ends when another node becomes master
	deadline  time.Time
	alertOnly bool // commands are not held yet; clients are only notified
}

// manualFenceReason returns why an order holds commands, or "".
func (m *stateMachine) manualFenceReason() string {
	if m.manualFence.alertOnly || m.manualFence.addr == "" || m.manualFence.addr != m.addr || !m.now.Before(m.manualFence.deadline) {
		return ""
	}
	return "a switchover was asked for"
}

// expireManualFence removes an expired order.
func (m *stateMachine) expireManualFence() {
	if !m.manualFence.deadline.IsZero() && !m.now.Before(m.manualFence.deadline) {
		m.manualFence = manualFence{}
		m.queueLog(levelWarn, "order", "the switchover has not ended in time: the old master serves again if it proves its role")
	}
}

// alertLeadTime is how long clients are notified before a switchover holds commands. Commands sent
// after the notification have the longer timeout that clients use then.
const alertLeadTime = 50 * time.Millisecond

// raiseAlert issues an Alert for the View's master, which continues to serve, and waits until the
// clients have it. The Alert ends after length, or with unfence.
func (t *Tracker) raiseAlert(ctx context.Context, v *View, duration time.Duration) {
	select {
	case t.manualFences <- manualFence{addr: v.Master, deadline: time.Now().Add(duration), alertOnly: true}:
		sleep(ctx, alertLeadTime, nil)
	case <-ctx.Done():
	}
}

// fenceMaster holds all commands for the View's master for at most length, or until unfence. It
// returns the fencing View, or an error if v is not the current View or does not serve.
func (t *Tracker) fenceMaster(ctx context.Context, v *View, duration time.Duration) (*View, error) {
	if t.View() != v || !v.Serving() {
		return nil, fmt.Errorf("%s is no longer served: %s", v.Master, t.View().Reason)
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
			return nil, fmt.Errorf("%s could not be fenced: %s", v.Master, current.Reason)
		}
		select {
		case <-current.Superseded():
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	}
}

// unfence removes the order. If the tracker has ended, there is none.
func (t *Tracker) unfence() {
	select {
	case t.manualFences <- manualFence{}:
	case <-t.done:
	}
}
