package chaos

import (
	"context"
	"fmt"
	"slices"
	"time"

	"holdfast/internal/testkit/redistest"
	"holdfast/internal/testkit/rig"
)

const switchoverLag = 300 * time.Millisecond

// withLaggingSwitchover completes a fault in which several holdfasts have writers during a
// switchover, while all replicas are switchoverLag behind.
func withLaggingSwitchover(f Fault, holdfasts int) Fault {
	f.Strict, f.HoldfastOnly, f.OnRequest, f.MaxPause = true, true, true, 2*time.Second
	f.lag = func() time.Duration { return switchoverLag }
	f.holdfast.extraInstances, f.writersOnEach, f.expiringKeys = holdfasts-1, true, true
	return f
}

// injectLaggingSwitchovers lets each holdfast in turn perform a switchover.
func injectLaggingSwitchovers(ctx context.Context, inj *injector) error {
	instances := inj.endpoint.instances()
	for i := range inj.switchovers {
		_, err := inj.checkLag(ctx)
		if err == nil {
			err = inj.measureSwitchover(ctx, instances[i%len(instances)])
		}
		if err != nil {
			return fmt.Errorf("switchover %d of %d: %w", i+1, inj.switchovers, err)
		}
	}
	return nil
}

// checkLag writes a key on the master, and checks that no replica has it within switchoverLag.
func (inj *injector) checkLag(ctx context.Context) (master *redistest.Node, err error) {
	if master, err = inj.awaitRecovery(ctx); err != nil {
		return nil, err
	}
	start := inj.elapsed()
	if _, err := master.Do(ctx, "SET", "lag", start.String()); err != nil {
		return nil, err
	}
	var lags []time.Duration
	behind := nodesExcept(inj.Nodes, master)
	err = rig.Poll(ctx, 20*time.Millisecond, func() error {
		behind = slices.DeleteFunc(behind, func(n *redistest.Node) bool {
			if value, _ := n.Do(ctx, "GET", "lag"); value != start.String() {
				return false
			}
			lags = append(lags, (inj.elapsed() - start).Truncate(time.Millisecond))
			return true
		})
		if len(behind) > 0 {
			return fmt.Errorf("%v did not receive a write from %s", behind, master.Name)
		}
		return nil
	})
	if err == nil && lags[0] < switchoverLag {
		err = fmt.Errorf("a replica is only %v behind, want %v", lags[0], switchoverLag)
	}
	inj.recordEvent("the replicas are behind by %v", lags)
	return master, err
}
