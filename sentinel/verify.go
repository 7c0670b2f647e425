package sentinel

import (
	"context"
	"fmt"
	"time"

	"holdfast/config"
	"holdfast/sentinel/internal/machine"
)

// probeReply identifies the latest probe that the master replied to. It is immutable.
type probeReply struct {
	startedAt  time.Time
	superseded chan struct{}
}

// publishReply publishes a new probeReply if the master has replied to a newer probe.
func (t *Tracker) publishReply(p machine.Probe) {
	old := t.lastReply.Load()
	if p.StartedAt.After(old.startedAt) && !p.RepliedAt().IsZero() {
		t.lastReply.Store(&probeReply{p.StartedAt, make(chan struct{})})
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

func (c restartCheck) Verify(ctx context.Context, v *View, limit time.Duration) error {
	t := c.t
	if t.opts.Lineage != config.LineageRequire && !t.opts.RequestFailover || v.RunID == "" {
		return nil
	}
	since := time.Now()
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	select {
	case t.probeRequests <- struct{}{}:
	default: // a request is already queued, and its probe covers both
	}
	for {
		reply := t.lastReply.Load()
		if !reply.startedAt.Before(since) && t.View() == v {
			return nil
		}
		select {
		case <-reply.superseded:
		case <-ctx.Done():
			setting := "failover.on_crash: request"
			if t.opts.Lineage == config.LineageRequire {
				setting = "failover.lineage: require"
			}
			return fmt.Errorf("verify that the master has not restarted (%s): %w", setting, ctx.Err())
		}
	}
}
