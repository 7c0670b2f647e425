package chaos

import (
	"context"
	"fmt"
	"strings"
	"time"

	"holdfast/internal/redistest"
)

// RepeatedRun is one fault again and again: the same cluster, the same endpoint, and
// the same clients, which stay connected. Before each next fault they pause, and
// all that they were ever told is compared with what the master of that moment
// holds, so that a write is missed, too, that is lost later than at once.
type RepeatedRun struct {
	Config                        // without Clients and Duration
	Interval func() time.Duration // from one fault to the next; longer while the master has no replica in sync
	// OnReport gets each verdict, which is on everything since the beginning, and says
	// whether to go on. In vain: the Sentinels have called that failover off.
	OnReport func(v *Report, aborted bool) (on bool)
}

// failoverTimeout is how long a failover may take before it counts as called off: Sentinel
// waits for its failover-timeout, 10 s here.
const failoverTimeout = 15 * time.Second

// repeatSlowdown is how much slower than others these clients are: their evidence grows
// for an hour, and all of it is compared each time.
const repeatSlowdown = 10

// Run starts a cluster and an endpoint, and ends when Judged says so. An error
// means that something could not be judged.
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

// newPausableWorkload makes clients that only ever act in turns, and so can pause.
func newPausableWorkload(a *runState) *workload {
	c := &workload{runState: a, counts: make(map[string]int)}
	a.slowdown = repeatSlowdown
	c.addWriters()
	c.addReaders()
	c.addTransferClients()
	c.addIncrementers()
	return c
}

// runRound injects the fault, waits until the next is due, and judges.
func (r RepeatedRun) runRound(ctx context.Context, s *injector, load *workload, t *timeline) (v *Report, aborted bool, err error) {
	next := time.After(r.Interval())
	observer := observeRoles(ctx, s.Nodes, s.elapsed)
	injectCtx, cancel := context.WithTimeout(ctx, failoverTimeout)
	defer cancel()
	if err = r.Fault.inject(injectCtx, s); err != nil && injectCtx.Err() != nil {
		s.recordEvent("nothing came of it: %v", err)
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

// awaitNextRound waits until the next fault is due and there is somebody to fail over to.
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

// recordReplicationState marks how far each node is, since when its data are its own, and what
// the endpoint says of its last failover: what a loss is explained with.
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
		nodes = append(nodes, fmt.Sprintf("%s is %s at %s of %.8s, which left %.8s at %s", n,
			i["role"], i["master_repl_offset"], i["master_replid"], i["master_replid2"], i["second_repl_offset"]))
	}
	s.recordEvent("%s", strings.Join(nodes, "; "))
	if s.endpoint.Status == nil {
		return
	}
	st, err := s.endpoint.Status(ctx)
	if err != nil {
		s.recordEvent("the endpoint has no status: %v", err)
		return
	}
	for _, m := range st.Masters {
		if n := len(m.Failovers); n > 0 {
			f := m.Failovers[n-1]
			s.recordEvent("the endpoint went from %s to %s, epoch %d, at %s: %s; seconds later %v; lost bytes %d",
				f.From, f.To, f.Epoch, f.Began.Format("15:04:05.000"), f.Why, f.Steps, f.Lost)
		}
	}
}
