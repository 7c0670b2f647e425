package sentinel

import (
	"context"
	"errors"
	"fmt"
	"time"

	"holdfast/config"
	"holdfast/node"
	"holdfast/sentinel/internal/machine"
)

// probeReply is the latest probe that the master replied to. It is immutable.
type probeReply struct {
	probe      machine.Probe
	superseded chan struct{}
}

// publishReply publishes a new probeReply if the master has replied to a newer probe.
func (t *Tracker) publishReply(p machine.Probe) {
	old := t.lastReply.Load()
	if p.StartedAt.After(old.probe.StartedAt) && !p.RepliedAt().IsZero() {
		t.lastReply.Store(&probeReply{p, make(chan struct{})})
		close(old.superseded)
	}
}

// pollSentinels polls all Sentinels, and returns a tally in which only those that replied are
// reachable.
func (t *Tracker) pollSentinels(ctx context.Context) machine.Tally {
	startedAt := time.Now()
	ctx, cancel := context.WithTimeout(ctx, t.opts.Timeout)
	defer cancel()
	t.poll()
	for {
		all := t.snapshot.Load().Sentinels
		fresh := all
		fresh.Reachable = nil
		for _, report := range all.Reachable {
			if !report.StartedAt.Before(startedAt) {
				fresh.Reachable = append(fresh.Reachable, report)
			}
		}
		if len(fresh.Reachable) >= all.Responsive || !sleep(ctx, time.Millisecond, nil) {
			return fresh
		}
	}
}

// restartCheck implements View.Verify for the Views of a Tracker.
type restartCheck struct{ t *Tracker }

// errBusy is what a client gets in place of the reply of a busy master that cannot be verified.
const errBusy = node.Refusal("BUSY Redis is busy running a script, and may have restarted. Send SCRIPT KILL to it directly.")

var errSuperseded = errors.New("its state has changed")

func (c restartCheck) Verify(ctx context.Context, v *View, limit time.Duration) error {
	t := c.t
	setting := "failover.on_crash: request"
	if t.opts.Lineage == config.LineageRequire {
		setting = "failover.lineage: require"
	} else if !t.opts.RequestFailover {
		return nil
	}
	if v.RunID == "" && t.snapshot.Load().Lineage.Last.Address != v.Master { // there is nothing to compare with
		return nil
	}
	p, err := t.awaitProbe(ctx, v, limit)
	switch {
	case err != nil:
	case p.Busy:
		return errBusy
	case p.Status == machine.StatusRoleUnknown:
		err = errors.New(p.Reason)
	default: // another run id would have superseded v, and waiting does not help against missing rights
		return nil
	}
	return fmt.Errorf("verify that the master has not restarted (%s): %w", setting, err)
}

// awaitProbe returns a new probe that the master has replied to, and that has left v current.
func (t *Tracker) awaitProbe(ctx context.Context, v *View, limit time.Duration) (machine.Probe, error) {
	since := time.Now()
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	select {
	case t.probeRequests <- struct{}{}:
	default: // a request is already queued, and its probe covers both
	}
	for {
		reply := t.lastReply.Load()
		if !reply.probe.StartedAt.Before(since) && t.View() == v {
			return reply.probe, nil
		}
		select {
		case <-reply.superseded:
		case <-v.Superseded():
			return machine.Probe{}, errSuperseded
		case <-ctx.Done():
			return machine.Probe{}, ctx.Err()
		}
	}
}
