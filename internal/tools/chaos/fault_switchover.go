package chaos

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"sync"
	"time"

	"holdfast/internal/testkit/redistest"
)

// This file has the faults in which holdfast performs the failover.

// injectSwitchover makes the endpoint perform the failover.
func injectSwitchover(ctx context.Context, inj *injector) error {
	old, err := inj.awaitVerifiedMaster(ctx)
	if err != nil {
		return err
	}
	if err := inj.switchover(ctx, inj.endpoint, old); err != nil {
		return err
	}
	_, err = inj.awaitNewMaster(ctx, old)
	return err
}

// switchover runs holdfast switchover and waits for it to exit.
func (inj *injector) switchover(ctx context.Context, via *RunningEndpoint, old *redistest.Node) error {
	if via.Switchover == nil {
		return errors.New("this endpoint does not support switchover")
	}
	inj.recordEvent("requested a switchover from %s through %s", old.Name, via.Addr)
	if err := via.Switchover(ctx); err != nil {
		return err
	}
	inj.recordEvent("the endpoint reported that the switchover succeeded")
	return nil
}

func injectSwitchovers(ctx context.Context, inj *injector) error {
	for i := range inj.switchovers {
		if err := injectMeasuredSwitchover(ctx, inj); err != nil {
			return fmt.Errorf("switchover %d of %d: %w", i+1, inj.switchovers, err)
		}
	}
	return nil
}

func injectMeasuredSwitchover(ctx context.Context, inj *injector) error {
	return inj.measureSwitchover(ctx, inj.endpoint)
}

// measureSwitchover performs a switchover as soon as all replicas are in sync. It counts
// the full copies, and measures how long the other nodes take to follow the new master.
func (inj *injector) measureSwitchover(ctx context.Context, via *RunningEndpoint) error {
	old, err := inj.awaitRecovery(ctx)
	if err != nil {
		return err
	}
	before, err := inj.countFullCopies(ctx)
	if err != nil {
		return err
	}
	// The nodes may follow before the command exits.
	followCtx, cancel := context.WithCancel(ctx)
	defer cancel()
	var following sync.WaitGroup
	var followErr error
	var followedAt time.Duration
	start := inj.elapsed()
	following.Go(func() {
		followErr = inj.awaitFollowers(followCtx, old)
		followedAt = inj.elapsed()
	})
	if err = inj.switchover(ctx, via, old); err != nil {
		cancel()
	}
	following.Wait()
	if err != nil {
		return err
	}
	if followErr != nil {
		return followErr
	}
	after, err := inj.countFullCopies(ctx)
	if err != nil {
		return err
	}
	inj.recordEvent("all nodes followed the new master after %d ms; full copies: %d", (followedAt - start).Milliseconds(), after-before)
	inj.wantFailovers++
	inj.fullCopies += after - before
	inj.followDelay = max(inj.followDelay, followedAt-start)
	return nil
}

// awaitFollowers waits until all other nodes replicate directly from a master other than old. A
// replica reports its link as up only after it has loaded the data. It does not modify inj.
func (inj *injector) awaitFollowers(ctx context.Context, old *redistest.Node) error {
	return retry(ctx, func() error {
		master, err := inj.recoveredMaster(ctx)
		if err == nil && master == old {
			err = fmt.Errorf("%s is still the master", old.Name)
		}
		return err
	})
}

// countFullCopies returns how many full copies all nodes have served since they started.
func (inj *injector) countFullCopies(ctx context.Context) (sum int, err error) {
	for _, n := range inj.Nodes {
		copies, err := infoNumber(ctx, n, "stats", "sync_full")
		if err != nil {
			return 0, err
		}
		sum += copies
	}
	return sum, nil
}

// infoNumber returns a numeric field of INFO. It retries, because a failover closes the clients of
// the nodes that it reconfigures.
func infoNumber(ctx context.Context, n *redistest.Node, section, field string) (number int, err error) {
	err = retry(ctx, func() error {
		info, err := n.Info(ctx, section)
		if err == nil {
			number, err = strconv.Atoi(info[field])
		}
		return err
	})
	if err != nil {
		return 0, fmt.Errorf("%s of %s: %w", field, n.Name, err)
	}
	return number, nil
}

// The large data set is created in batches, so that the nodes keep replying to the Sentinels.
const (
	largeBatches, largeBatchKeys, largeValueSize = 80, 100_000, 200
	largeMemory                                  = 2e9 // minimum used_memory of each node
)

// setUpLargeDataSet creates the same 2 GB on every node. DEBUG POPULATE is not replicated, and
// running it everywhere is much faster than a full copy.
func setUpLargeDataSet(ctx context.Context, env *Env) error {
	errs := make([]error, len(env.Nodes))
	var wg sync.WaitGroup
	for i, n := range env.Nodes {
		wg.Go(func() { errs[i] = populate(ctx, n) })
	}
	wg.Wait()
	if err := errors.Join(errs...); err != nil {
		return err
	}
	return setUpDisklessSync(ctx, env)
}

func populate(ctx context.Context, n *redistest.Node) error {
	for batch := range largeBatches {
		if _, err := n.Do(ctx, "DEBUG", "POPULATE", largeBatchKeys, fmt.Sprint("filler-", batch), largeValueSize); err != nil {
			return fmt.Errorf("populate %s: %w", n.Name, err)
		}
	}
	used, err := infoNumber(ctx, n, "memory", "used_memory")
	if err == nil && used < largeMemory {
		err = fmt.Errorf("%s uses only %d bytes after DEBUG POPULATE", n.Name, used)
	}
	return err
}
