//go:build linux

package main

import (
	"context"
	"fmt"
	"time"

	"golang.org/x/sys/unix"
)

// footprints is a snapshot of the footprints of the proxy and Redis.
type footprints struct{ proxy, redis footprint }

// idleCost is the result of a class with idle connections.
type idleCost struct {
	opened        int        // idle connections; fewer than requested if the endpoint refused some
	before, after footprints // before and after opening the idle connections
	loaded        footprints // after the active clients have also run
	idleUsage     cpuUsage   // while all connections were idle
	busyResult    loadResult
}

// measureIdle measures the cost of idle connections. It starts a new instance, because one that has
// served other classes has free memory that would hide that cost. The active clients run first, so
// that the baseline includes the memory they need. If the endpoint refuses idle connections, that
// is recorded as an error in the result.
func (bed *testbed) measureIdle(ctx context.Context, e endpoint, c class, window time.Duration) (idleCost, error) {
	var cost idleCost
	i, err := bed.startEndpoint(ctx, e)
	if err != nil {
		return cost, err
	}
	defer bed.stopEndpoint(i)
	if _, err := bed.measureBusy(ctx, i, c, window); err != nil {
		return cost, err
	}
	if cost.before, err = bed.awaitStableFootprints(ctx, i); err != nil {
		return cost, err
	}
	fds, openErr := openIdle(ctx, i.port, c.idleConns)
	defer closeAll(fds)
	cost.opened = len(fds)
	if cost.after, err = bed.awaitStableFootprints(ctx, i); err != nil {
		return cost, err
	}
	if cost.idleUsage, err = bed.measureIdleCPU(ctx, i); err != nil {
		return cost, err
	}
	if openErr != nil {
		cost.loaded, cost.busyResult = cost.after, loadResult{errors: 1, firstError: openErr.Error()}
		return cost, nil
	}
	if cost.busyResult, err = bed.measureBusy(ctx, i, c, window); err != nil {
		return cost, err
	}
	cost.loaded, err = bed.awaitStableFootprints(ctx, i)
	return cost, err
}

// measureBusy runs the class's active connections once. For holdfast it also counts allocations,
// starting after the warm-up. The metrics are read outside the measurement window, because serving
// them costs the proxy CPU time.
func (bed *testbed) measureBusy(ctx context.Context, i *instance, c class, window time.Duration) (loadResult, error) {
	measure := func() (loadResult, error) { return bed.runWorkload(ctx, i, c, window) }
	if c.withReplicas && c.command == "GET" {
		return bed.measureReplicaShare(ctx, measure)
	}
	return measure()
}

func (bed *testbed) runWorkload(ctx context.Context, i *instance, c class, window time.Duration) (loadResult, error) {
	load, err := newWorkload(i.dialTarget(c), i.adaptClass(c))
	if err != nil {
		return loadResult{}, err
	}
	defer load.close()
	if err := load.warmUp(ctx, window/8); err != nil {
		return loadResult{}, err
	}
	if !i.isHoldfast {
		return load.measure(ctx, bed.meterFor(i), window/8, window)
	}
	before, err := i.mallocs()
	if err != nil {
		return loadResult{}, err
	}
	res, err := load.measure(ctx, bed.meterFor(i), window/8, window)
	if err != nil {
		return res, err
	}
	after, err := i.mallocs()
	res.mallocs = max(after-before-mallocsTolerance, 0)
	return res, err
}

// openIdle opens n connections and sends one PING on each. It works in batches small enough for any
// listen backlog. On error it also returns the connections that got a reply.
func openIdle(ctx context.Context, port, n int) ([]int, error) {
	const batchSize = 100
	fds := make([]int, 0, n)
	for len(fds) < n {
		if err := ctx.Err(); err != nil {
			return fds, err
		}
		answered, err := openIdleBatch(port, min(batchSize, n-len(fds)))
		fds = append(fds, answered...)
		if err != nil {
			return fds, fmt.Errorf("idle connection %d: %w", len(fds)+1, err)
		}
	}
	return fds, nil
}

// openIdleBatch opens n connections and sends all PINGs before reading the first reply.
func openIdleBatch(port, n int) ([]int, error) {
	ping, pong := encode("PING"), []byte("+PONG\r\n")
	var fds []int
	for range n {
		fd, err := dial(port, connTimeout)
		if err == nil {
			fds = append(fds, fd)
			_, err = blockingSocket(fd).Write(ping)
		}
		if err != nil {
			closeAll(fds)
			return nil, err
		}
	}
	for k, fd := range fds {
		if err := expectReply(blockingSocket(fd), pong); err != nil {
			closeAll(fds[k:])
			return fds[:k], err
		}
	}
	return fds, nil
}

func closeAll(fds []int) {
	for _, fd := range fds {
		unix.Close(fd)
	}
}

// awaitStableFootprints returns the footprints once the proxy's memory and both descriptor counts
// have been stable for half a second, or after 5 s at most. Closing connections and garbage
// collection happen asynchronously.
func (bed *testbed) awaitStableFootprints(ctx context.Context, i *instance) (footprints, error) {
	last, err := bed.readFootprints(i)
	for stablePolls, polls := 0, 0; err == nil && stablePolls < 5 && polls < 50; polls++ {
		select {
		case <-ctx.Done():
			return last, ctx.Err()
		case <-time.After(100 * time.Millisecond):
		}
		var now footprints
		now, err = bed.readFootprints(i)
		if now.proxy.approxEqual(last.proxy) && now.redis.fds == last.redis.fds {
			stablePolls++
		} else {
			stablePolls = 0
		}
		last = now
	}
	return last, err
}

// measureIdleCPU returns the CPU usage during one second without requests.
func (bed *testbed) measureIdleCPU(ctx context.Context, i *instance) (cpuUsage, error) {
	m := bed.meterFor(i)
	before, err := m.read()
	if err != nil {
		return cpuUsage{}, err
	}
	select {
	case <-ctx.Done():
		return cpuUsage{}, ctx.Err()
	case <-time.After(time.Second):
	}
	after, err := m.read()
	return after.since(before), err
}

func (bed *testbed) readFootprints(i *instance) (footprints, error) {
	var f footprints
	var err error
	if i.proc != nil {
		if f.proxy, err = readFootprint(i.proc.Pid()); err != nil {
			return f, err
		}
	}
	f.redis, err = readFootprint(bed.redis.Pid())
	return f, err
}
