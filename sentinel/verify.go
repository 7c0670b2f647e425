package sentinel

import (
	"context"
	"fmt"
	"time"
)

// probeReply is the last probe that the master has answered. It is immutable.
type probeReply struct {
	startedAt  time.Time
	superseded chan struct{}
}

// publishReply publishes a new probeReply if there is one.
func (t *Tracker) publishReply() {
	old, p := t.lastReply.Load(), t.machine.probes[t.machine.addr]
	if p.startedAt.After(old.startedAt) && !p.repliedAt().IsZero() {
		t.lastReply.Store(&probeReply{p.startedAt, make(chan struct{})})
		close(old.superseded)
	}
}

// Verify checks that a connection just made to Master leads to the process of the View: a master
// can restart between two probes. With failover.lineage: require, it waits for at most limit until
// a new probe has left the View unchanged; otherwise it returns at once. Concurrent calls share a
// probe. ctx should end with the View.
//
// The connection itself cannot be asked: its user may lack the right to INFO, or it is a tunnel.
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
	default: // the tracker has yet to receive another request, which serves for both
	}
	for {
		a := t.lastReply.Load()
		if a.startedAt.After(since) && t.View() == v {
			return nil
		}
		select {
		case <-a.superseded:
		case <-ctx.Done():
			return fmt.Errorf("has not confirmed its run id (failover.lineage: require): %w", ctx.Err())
		}
	}
}
