package sentinel

import (
	"context"
	"maps"
	"sync"
	"time"

	"holdfast/sentinel/internal/machine"
)

// unansweredProbes records since when each node has not replied. The state machine learns of that only
// when a probe times out.
type unansweredProbes struct {
	mu     sync.Mutex
	byAddr map[string]probeStarts
}

// probeStarts is when the first and the last of a node's unanswered probes began.
type probeStarts struct{ first, last time.Time }

// forgetUnansweredAfter is longer than any pause between two probes of a node that is in use.
const forgetUnansweredAfter = 5 * time.Minute

// probe probes a node with p, and records whether it replies.
func (u *unansweredProbes) probe(ctx context.Context, p prober, addr string) machine.Probe {
	startedAt := u.begin(addr)
	result := p.probe(ctx, addr)
	u.mu.Lock()
	defer u.mu.Unlock()
	if !result.RepliedAt().IsZero() || ctx.Err() != nil && u.byAddr[addr].first.Equal(startedAt) { // a cancelled probe shows nothing
		delete(u.byAddr, addr)
	}
	return result
}

func (u *unansweredProbes) begin(addr string) time.Time {
	u.mu.Lock()
	defer u.mu.Unlock()
	now := time.Now()
	maps.DeleteFunc(u.byAddr, func(_ string, s probeStarts) bool { return now.Sub(s.last) > forgetUnansweredAfter })
	s, ok := u.byAddr[addr]
	if s.last = now; !ok {
		s.first = now
	}
	u.byAddr[addr] = s
	return now
}

// UnansweredSince returns when the oldest probe began that the node at addr has not replied to, which
// may still be running. It returns the zero time if the node has replied since.
func (t *Tracker) UnansweredSince(addr string) time.Time {
	t.unanswered.mu.Lock()
	defer t.unanswered.mu.Unlock()
	return t.unanswered.byAddr[addr].first
}
