//go:build linux

package main

import (
	"context"
	"fmt"
	"time"

	"golang.org/x/sys/unix"
)

// footprints is what the proxy and the Redis behind it hold at one moment.
type footprints struct{ proxy, redis footprint }

// idleCost is what idle connections cost, and the 50 busy clients beside them.
type idleCost struct {
	opened        int        // idle connections; fewer than wanted when the endpoint refused
	before, after footprints // the idle connections
	loaded        footprints // after the busy clients have run beside them
	idleUsage     cpuUsage   // while nobody asked for anything
	busyResult    loadResult
}

// measureIdle starts an endpoint of its own, because one that has carried load
// has free memory that would hide what idle clients take. It is warmed by the
// busy clients first, so that what load alone costs is in the first figure. An
// endpoint that does not take all idle connections has that as its outcome.
func (r *testbed) measureIdle(ctx context.Context, e endpoint, c class, window time.Duration) (idleCost, error) {
	var cost idleCost
	i, err := r.startEndpoint(ctx, e)
	if err != nil {
		return cost, err
	}
	defer r.stopEndpoint(i)
	if _, err := r.measureBusy(ctx, i, c, window); err != nil {
		return cost, err
	}
	if cost.before, err = r.awaitStableFootprints(ctx, i); err != nil {
		return cost, err
	}
	fds, openErr := openIdle(ctx, i.port, c.idleConns)
	defer closeAll(fds)
	cost.opened = len(fds)
	if cost.after, err = r.awaitStableFootprints(ctx, i); err != nil {
		return cost, err
	}
	if cost.idleUsage, err = r.measureIdleCPU(ctx, i); err != nil {
		return cost, err
	}
	if openErr != nil {
		cost.loaded, cost.busyResult = cost.after, loadResult{errors: 1, firstError: openErr.Error()}
		return cost, nil
	}
	if cost.busyResult, err = r.measureBusy(ctx, i, c, window); err != nil {
		return cost, err
	}
	cost.loaded, err = r.awaitStableFootprints(ctx, i)
	return cost, err
}

// measureBusy runs the class' busy connections once. A holdfast's allocations
// are counted from when all clients are under way, but around the window, not in
// it: to be asked costs the proxy time.
func (r *testbed) measureBusy(ctx context.Context, i *instance, c class, window time.Duration) (loadResult, error) {
	g, err := newWorkload(i.dialTarget(c), i.adaptClass(c))
	if err != nil {
		return loadResult{}, err
	}
	defer g.close()
	if err := g.warmUp(ctx, window/8); err != nil {
		return loadResult{}, err
	}
	if !i.isHoldfast {
		return g.measure(ctx, r.meterFor(i), window/8, window)
	}
	before, err := i.mallocs()
	if err != nil {
		return loadResult{}, err
	}
	o, err := g.measure(ctx, r.meterFor(i), window/8, window)
	if err != nil {
		return o, err
	}
	after, err := i.mallocs()
	o.mallocs = max(after-before-mallocsTolerance, 0)
	return o, err
}

// openIdle opens n connections, in steps that no backlog refuses, and has each
// do one PING. On an error it returns those that were answered.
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

// openIdleBatch sends all n PINGs before it reads the first answer.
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

// awaitStableFootprints returns the footing once neither the proxy's memory nor anybody's
// descriptors have moved for half a second, or after 5 s as it then is:
// connections are closed and garbage is collected behind a client's back.
func (r *testbed) awaitStableFootprints(ctx context.Context, i *instance) (footprints, error) {
	last, err := r.readFootprints(i)
	for stablePolls, polls := 0, 0; err == nil && stablePolls < 5 && polls < 50; polls++ {
		select {
		case <-ctx.Done():
			return last, ctx.Err()
		case <-time.After(100 * time.Millisecond):
		}
		var now footprints
		now, err = r.readFootprints(i)
		if now.proxy.approxEqual(last.proxy) && now.redis.fds == last.redis.fds {
			stablePolls++
		} else {
			stablePolls = 0
		}
		last = now
	}
	return last, err
}

// measureIdleCPU is what everybody uses within a second in which no client asks for
// anything.
func (r *testbed) measureIdleCPU(ctx context.Context, i *instance) (cpuUsage, error) {
	m := r.meterFor(i)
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

func (r *testbed) readFootprints(i *instance) (footprints, error) {
	var f footprints
	var err error
	if i.proc != nil {
		if f.proxy, err = readFootprint(i.proc.Pid()); err != nil {
			return f, err
		}
	}
	f.redis, err = readFootprint(r.redis.Pid())
	return f, err
}
