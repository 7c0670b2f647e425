package sentinel

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"holdfast/sentinel/internal/machine"
)

// alertLeadTime is how long before a switchover holds commands the clients are notified. Clients
// use a longer timeout for commands that they send after the notification.
const alertLeadTime = 50 * time.Millisecond

// raiseAlert turns the Alert on for v's master and waits for alertLeadTime. The master is still
// served. The Alert ends after duration, or when unfence is called.
func (t *Tracker) raiseAlert(ctx context.Context, v *View, duration time.Duration) {
	if t.send(ctx, machine.ManualFence{Addr: v.Master, Deadline: time.Now().Add(duration), AlertOnly: true}) {
		sleep(ctx, alertLeadTime, nil)
	}
}

// fenceMaster holds all commands for v's master until unfence is called or duration has passed. It
// returns the fenced View, or an error if v is not current or not serving.
func (t *Tracker) fenceMaster(ctx context.Context, v *View, duration time.Duration) (*View, error) {
	if t.View() != v || !v.Serving() {
		return nil, fmt.Errorf("master %s is no longer available: %s", v.Master, t.View().Reason)
	}
	if !t.send(ctx, machine.ManualFence{Addr: v.Master, Deadline: time.Now().Add(duration)}) {
		return nil, cmp.Or(ctx.Err(), errors.New("holdfast is stopping"))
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
func (t *Tracker) unfence() { t.send(context.Background(), machine.ManualFence{}) }
