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
func (t *Tracker) publishReply() {
	old, p := t.lastReply.Load(), t.machine.probes[t.machine.addr]
	if p.startedAt.After(old.startedAt) && !p.repliedAt().IsZero() {
		t.lastReply.Store(&probeReply{p.startedAt, make(chan struct{})})
		close(old.superseded)
	}
}

// Verify checks that a new connection to Master has reached the process that the View describes,
// since a master can restart between two probes. With failover.lineage: require or
// failover.on_crash: request, it waits up to limit for a new probe that leaves the View unchanged.
// Otherwise it returns immediately. Concurrent calls share a probe. ctx should be cancelled when the
// View is superseded.
//
// The new connection cannot be used for the check: its user may not be allowed to run INFO, or it
// may be a tunnel.
func (v *View) Verify(ctx context.Context, limit time.Duration) error {
	t := v.verifier
	if t == nil || v.RunID == "" {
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
			if t.machine.opts.lineage == config.LineageRequire {
				setting = "failover.lineage: require"
			}
			return fmt.Errorf("verify that the master has not restarted (%s): %w", setting, ctx.Err())
		}
	}
}

// pollSentinels polls all Sentinels, and returns a tally in which only those that replied are
// reachable.
func (t *Tracker) pollSentinels(ctx context.Context) sentinelTally {
	startedAt := time.Now()
	ctx, cancel := context.WithTimeout(ctx, t.machine.opts.timeout)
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
