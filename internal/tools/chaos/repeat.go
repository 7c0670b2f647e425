package chaos

import (
	"context"
	"fmt"
	"strings"
	"time"

	"holdfast/internal/testkit/redistest"
)

// RepeatedRun injects one fault repeatedly, with the same cluster, endpoint and client connections.
// Before each next fault the clients pause, and their entire histories are compared with the
// current master's data. This also detects writes that are lost in a later round.
type RepeatedRun struct {
	Config                        // Clients, Slowdown and Duration are ignored
	Interval func() time.Duration // time between faults; extended until the master has a replica in sync
	// OnReport receives the cumulative report after each round and returns whether to continue.
	// aborted means that the Sentinels aborted that round's failover.
	OnReport func(rep *Report, aborted bool) (proceed bool)
}

// failoverTimeout is how long a failover may take before it counts as aborted. Sentinel's own
// failover-timeout is 10 s here.
const failoverTimeout = 15 * time.Second

// repeatSlowdown slows the clients down, because their histories grow for an hour and are compared
// in full after every round.
const repeatSlowdown = 10

// Run starts a cluster and an endpoint, and runs until OnReport returns false. An error means that
// a round produced no report.
func (r RepeatedRun) Run(ctx context.Context) error {
	r.Config = r.withDefaults()
	c, err := redistest.Start(ctx, r.clusterOptions())
	if err != nil {
		return err
	}
	defer c.Stop()
	env, endpoint, err := r.setUp(ctx, c)
	if err != nil {
		return err
	}
	defer env.tearDown()
	state := r.newRunState(env.clientHost(), endpoint)
	t := new(timeline)
	defer func() { r.writeLog(c, t, state.startedAt) }()
	load := newPausableWorkload(state)
	load.start()
	defer load.stopAndWait()
	if err := load.awaitWarmUp(ctx); err != nil {
		return err
	}
	for inj := (&injector{Env: env, endpoint: endpoint, elapsed: state.elapsed}); ; {
		rep, aborted, err := r.runRound(ctx, inj, load, t)
		if err != nil || !r.OnReport(rep, aborted) {
			return err
		}
	}
}

// newPausableWorkload creates only clients that work in discrete steps and can therefore be paused.
func newPausableWorkload(state *runState) *workload {
	load := &workload{runState: state, counts: make(map[string]int)}
	state.slowdown = repeatSlowdown
	load.addWriters()
	load.addReaders()
	load.addTransferClients()
	load.addIncrementers()
	return load
}

// runRound injects the fault, waits until the next one is due, and evaluates the histories.
func (r RepeatedRun) runRound(ctx context.Context, inj *injector, load *workload, t *timeline) (rep *Report, aborted bool, err error) {
	next := time.After(r.Interval())
	observer := observeRoles(ctx, inj.Nodes, inj.elapsed, 1)
	injectCtx, cancel := context.WithTimeout(ctx, failoverTimeout)
	defer cancel()
	if err = r.Fault.inject(injectCtx, inj); err != nil && injectCtx.Err() != nil {
		inj.recordEvent("the failover did not complete: %v", err)
		aborted, err = true, nil
	}
	if err == nil {
		err = inj.awaitNextRound(ctx, next)
	}
	load.pauseMu.Lock()
	defer load.pauseMu.Unlock()
	t.promotions = append(t.promotions, observer.finish()...)
	t.end = inj.elapsed()
	inj.recordReplicationState(ctx)
	t.events = inj.events
	if err != nil {
		return nil, aborted, fmt.Errorf("%s: %w", r.Fault.Name, err)
	}
	master, err := inj.awaitVerifiedMaster(ctx)
	if err != nil {
		return nil, aborted, err
	}
	d, err := openFinalData(ctx, master)
	if err != nil {
		return nil, aborted, err
	}
	defer d.close()
	rep, err = evaluate(r.Fault, load.clients(), t, d)
	return rep, aborted, err
}

// awaitNextRound waits until the next fault is due and a replica is in sync.
func (inj *injector) awaitNextRound(ctx context.Context, next <-chan time.Time) error {
	select {
	case <-ctx.Done():
		return context.Cause(ctx)
	case <-next:
	}
	return retry(ctx, func() error {
		master, err := inj.verifiedMaster(ctx)
		if err != nil {
			return err
		}
		return inj.awaitSyncedReplica(ctx, master)
	})
}

// recordReplicationState adds each node's replication IDs and offsets, and the endpoint's last
// failover, to the timeline. They help to explain a lost write.
func (inj *injector) recordReplicationState(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, queryTimeout)
	defer cancel()
	var nodes []string
	for _, n := range inj.Nodes {
		info, err := n.Info(ctx, "replication")
		if err != nil {
			nodes = append(nodes, fmt.Sprintf("%s: %v", n.Name, err))
			continue
		}
		nodes = append(nodes, fmt.Sprintf("%s is %s at offset %s of replication ID %.8s (previous ID %.8s until offset %s)", n,
			info["role"], info["master_repl_offset"], info["master_replid"], info["master_replid2"], info["second_repl_offset"]))
	}
	inj.recordEvent("%s", strings.Join(nodes, "; "))
	if inj.endpoint.Status == nil {
		return
	}
	st, err := inj.endpoint.Status(ctx)
	if err != nil {
		inj.recordEvent("cannot get the endpoint's status: %v", err)
		return
	}
	for _, m := range st.Masters {
		if n := len(m.Failovers); n > 0 {
			f := m.Failovers[n-1]
			inj.recordEvent("the endpoint switched from %s to %s, epoch %d, at %s: %s; steps in seconds %v; lost bytes %d",
				f.From, f.To, f.Epoch, f.Began.Format("15:04:05.000"), f.Why, f.Steps, f.Lost)
		}
	}
}
