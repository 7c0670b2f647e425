package doctor

import (
	"context"
	"fmt"
	"strings"
	"time"

	"holdfast/sentinel"
)

// Timing of NodePoller.Run.
const (
	pollInterval        = 10 * time.Second
	changeCheckInterval = time.Second
)

// Run polls periodically until ctx is done. It polls early when the Sentinels report a change, so
// that the change is not explained with results from before it.
func (p *NodePoller) Run(ctx context.Context) {
	var polledAt time.Time
	var polledState string
	for {
		select {
		case <-ctx.Done():
			return
		case <-time.After(changeCheckInterval):
		}
		if state := nodeStates(p.masters()); state != polledState || time.Since(polledAt) >= pollInterval {
			p.Poll(ctx)
			polledAt, polledState = time.Now(), state
		}
	}
}

// nodeStates returns a text that changes when a node is added, changes its role, goes down, comes
// back, or begins or ends loading a full copy.
func nodeStates(masters []sentinel.MasterStats) string {
	var b strings.Builder
	for _, m := range masters {
		fmt.Fprintln(&b, m.View.Master, m.Reboots, m.Events["+sdown"], m.Events["-sdown"])
		for _, r := range m.Replicas {
			fmt.Fprintln(&b, r.Address, r.Flags, isReplacingData(r))
		}
	}
	return b.String()
}
