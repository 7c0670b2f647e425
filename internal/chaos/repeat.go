package chaos

import (
	"context"
	"fmt"
	"strings"
	"time"

	"holdfast/internal/redistest"
)

// RepeatedRun injects one fault repeatedly, with the same cluster, endpoint and client connections.
// Before each next fault the clients pause, and their entire histories are compared with the
// current master's data. This also detects writes that are lost in a later round.
type RepeatedRun struct {
	Config                        // Clients and Duration are ignored
	Interval func() time.Duration // time between faults; extended until the master has a replica in sync
	// OnReport receives the cumulative report after each round and returns whether to continue.
	// aborted means that the Sentinels aborted that round's failover.
	OnReport func(v *Report, aborted bool) (on bool)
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
	o := r.Fault.ClusterOptions()
	o.Server = r.Server
	c, err := redistest.Start(ctx, o)
	if err != nil {
		return err
	}
	defer c.Stop()
	env, endpoint, err := r.setUp(ctx, c)
	if err != nil {
		return err
	}
	defer env.tearDown()
	a := r.newRunState(env.clientHost(), endpoint.Addr)
	t := new(timeline)
	defer func() { r.writeLog(c, t, a.startedAt) }()
	load := newPausableWorkload(a)
	load.start()
	defer load.stopAndWait()
	if err := load.awaitWarmUp(ctx); err != nil {
		return err
	}
	for s := (&injector{Env: env, endpoint: endpoint, elapsed: a.elapsed}); ; {
		v, aborted, err := r.runRound(ctx, s, load, t)
		if err != nil || !r.OnReport(v, aborted) {
			return err
		}
	}
}

// newPausableWorkload creates only clients that work in discrete steps and can therefore be paused.
func newPausableWorkload(a *runState) *workload {
	c := &workload{runState: a, counts: make(map[string]int)}
	a.slowdown = repeatSlowdown
	c.addWriters()
	c.addReaders()
	c.addTransferClients()
	c.addIncrementers()
	return c
}

// runRound injects the fault, waits until the next one is due, and evaluates the histories.
func (r RepeatedRun) runRound(ctx context.Context, s *injector, load *workload, t *timeline) (v *Report, aborted bool, err error) {
	next := time.After(r.Interval())
	observer := observeRoles(ctx, s.Nodes, s.elapsed)
	injectCtx, cancel := context.WithTimeout(ctx, failoverTimeout)
	defer cancel()
	if err = r.Fault.inject(injectCtx, s); err != nil && injectCtx.Err() != nil {
		s.recordEvent("the failover did not complete: %v", err)
		aborted, err = true, nil
	}
	if err == nil {
		err = s.awaitNextRound(ctx, next)
	}
	load.pauseMu.Lock()
	defer load.pauseMu.Unlock()
	t.promotions = append(t.promotions, observer.finish()...)
	t.end = s.elapsed()
	s.recordReplicationState(ctx)
	t.events = s.events
	if err != nil {
		return nil, aborted, fmt.Errorf("%s: %w", r.Fault.Name, err)
	}
	master, err := s.awaitVerifiedMaster(ctx)
	if err != nil {
		return nil, aborted, err
	}
	d, err := openFinalData(ctx, master)
	if err != nil {
		return nil, aborted, err
	}
	defer d.close()
	v, err = evaluate(r.Fault, load.clients(), t, d)
	return v, aborted, err
}

// awaitNextRound waits until the next fault is due and a replica is in sync.
func (s *injector) awaitNextRound(ctx context.Context, next <-chan time.Time) error {
	select {
	case <-ctx.Done():
		return context.Cause(ctx)
	case <-next:
	}
	return retry(ctx, func() error {
		master, err := s.verifiedMaster(ctx)
		if err != nil {
			return err
		}
		return s.awaitSyncedReplica(ctx, master)
	})
}

// recordReplicationState adds each node's replication IDs and offsets, and the endpoint's last
// failover, to the timeline. They help to explain a lost write.
func (s *injector) recordReplicationState(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, queryTimeout)
	defer cancel()
	var nodes []string
	for _, n := range s.Nodes {
		i, err := n.Info(ctx, "replication")
		if err != nil {
			nodes = append(nodes, fmt.Sprintf("%s: %v", n.Name, err))
			continue
		}
		nodes = append(nodes, fmt.Sprintf("%s is %s at offset %s of replication ID %.8s (previous ID %.8s until offset %s)", n,
			i["role"], i["master_repl_offset"], i["master_replid"], i["master_replid2"], i["second_repl_offset"]))
	}
	s.recordEvent("%s", strings.Join(nodes, "; "))
	if s.endpoint.Status == nil {
		return
	}
	st, err := s.endpoint.Status(ctx)
	if err != nil {
		s.recordEvent("cannot get the endpoint's status: %v", err)
		return
	}
	for _, m := range st.Masters {
		if n := len(m.Failovers); n > 0 {
			f := m.Failovers[n-1]
			s.recordEvent("the endpoint switched from %s to %s, epoch %d, at %s: %s; steps in seconds %v; lost bytes %d",
				f.From, f.To, f.Epoch, f.Began.Format("15:04:05.000"), f.Why, f.Steps, f.Lost)
		}
	}
}
