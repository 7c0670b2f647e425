package sentinel

import (
	"context"
	"fmt"
	"time"
)

// lastAnswer is the last probe that the master has answered. It is immutable.
type lastAnswer struct {
	asked      time.Time
	superseded chan struct{}
}

// publishAnswer publishes a new lastAnswer if there is one.
func (t *Tracker) publishAnswer() {
	old, p := t.answer.Load(), t.machine.proofs[t.machine.addr]
	if p.asked.After(old.asked) && !p.answered().IsZero() {
		t.answer.Store(&lastAnswer{p.asked, make(chan struct{})})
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
	case t.needs <- struct{}{}:
	default: // the tracker has yet to receive another request, which serves for both
	}
	for {
		a := t.answer.Load()
		if a.asked.After(since) && t.View() == v {
			return nil
		}
		select {
		case <-a.superseded:
		case <-ctx.Done():
			return fmt.Errorf("has not confirmed its run id (failover.lineage: require): %w", ctx.Err())
		}
	}
}
