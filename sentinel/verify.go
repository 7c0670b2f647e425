package sentinel

import (
	"context"
	"fmt"
	"time"

	"holdfast/config"
)

// probeReply identifies the latest probe that the master replied to. It is immutable.
type probeReply struct {
	startedAt  time.Time
	superseded chan struct{}
}

// publishReply publishes a new probeReply if the master has replied to a newer probe.
func (t *Tracker) publishReply(p probeResult) {
	old := t.lastReply.Load()
	if p.startedAt.After(old.startedAt) && !p.repliedAt().IsZero() {
		t.lastReply.Store(&probeReply{p.startedAt, make(chan struct{})})
		close(old.superseded)
	}
}

// pollSentinels polls all Sentinels, and returns a tally in which only those that replied are
// reachable.
func (t *Tracker) pollSentinels(ctx context.Context) sentinelTally {
	startedAt := time.Now()
	ctx, cancel := context.WithTimeout(ctx, t.opts.timeout)
	defer cancel()
	t.poll()
	for {
		all := t.snapshot.Load().sentinels
		fresh := all
		fresh.reachable = nil
		for _, report := range all.reachable {
			if !report.startedAt.Before(startedAt) {
				fresh.reachable = append(fresh.reachable, report)
			}
		}
		if len(fresh.reachable) >= all.responsive || !sleep(ctx, time.Millisecond, nil) {
			return fresh
		}
	}
}

// restartCheck implements View.Verify for the Views of a Tracker.
type restartCheck struct{ t *Tracker }

func (c restartCheck) Verify(ctx context.Context, v *View, limit time.Duration) error {
	t := c.t
	if t.opts.lineage != config.LineageRequire && !t.opts.requestFailover || v.RunID == "" {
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
			if t.opts.lineage == config.LineageRequire {
				setting = "failover.lineage: require"
			}
			return fmt.Errorf("verify that the master has not restarted (%s): %w", setting, ctx.Err())
		}
	}
}
