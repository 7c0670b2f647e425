package chaos

import (
	"context"
	"fmt"
	"math/rand/v2"
	"strings"
	"time"
)

// This file injects one fault many times, to find bugs that affect one failover in a hundred. The
// cluster, the endpoint and the client connections stay the same. After each round the clients pause,
// and their entire histories are compared with the master's data, because a later round can lose a write.

const (
	minInterval = time.Second // between two rounds
	maxEvents   = 30          // that a report keeps; they cover several rounds
)

// failoverTimeout is how long a failover may take before it counts as aborted. Sentinel's own
// failover-timeout is 10 s here.
const failoverTimeout = 15 * time.Second

// repeatSlowdown slows the clients down, because their histories grow for an hour and are compared
// in full after every round.
const repeatSlowdown = 10

// executeRounds returns the cumulative report after cfg.Failovers completed failovers, or after the
// first round in which a check fails.
func (cfg Config) executeRounds(ctx context.Context, env *Env, endpoint *RunningEndpoint, state *runState) (*Report, error) {
	t := new(timeline)
	defer cfg.writeLog(env.Cluster, t, state.startedAt)
	load := newPausableWorkload(state)
	load.start()
	defer load.stopAndWait()
	if err := load.awaitWarmUp(ctx); err != nil {
		return nil, err
	}
	inj := &injector{Env: env, endpoint: endpoint, elapsed: state.elapsed}
	for done := 0; ; {
		rep, aborted, err := cfg.runRound(ctx, inj, load, t)
		if err != nil {
			return nil, fmt.Errorf("after failover %d: %w", done, err)
		}
		if !aborted {
			done++
		}
		cfg.Progress("%d of %d failovers, %d acknowledged writes checked, %d uncertain", done, cfg.Failovers, rep.Acked, rep.Uncertain)
		rep.Events = rep.Events[max(0, len(rep.Events)-maxEvents):]
		if len(rep.FailedColumns(cfg.Fault, "")) > 0 { // the release matters only to a fault that rolls back
			for _, e := range rep.Events {
				rep.Details = append(rep.Details, fmt.Sprintf("%.3f s: %s", e.At.Seconds(), e.Description))
			}
			return rep, nil
		}
		if done == cfg.Failovers {
			return rep, nil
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
func (cfg Config) runRound(ctx context.Context, inj *injector, load *workload, t *timeline) (rep *Report, aborted bool, err error) {
	next := time.After(minInterval + rand.N(cfg.Fault.maxInterval-minInterval))
	observer := observeRoles(ctx, inj.Nodes, inj.elapsed, 1)
	injectCtx, cancel := context.WithTimeout(ctx, failoverTimeout)
	defer cancel()
	if err = cfg.Fault.inject(injectCtx, inj); err != nil && injectCtx.Err() != nil {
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
	t.events, t.failovers, t.requests = inj.events, 0, 0
	for _, s := range inj.Sentinels {
		t.countFailovers(s.Log())
	}
	if err != nil {
		return nil, aborted, fmt.Errorf("%s: %w", cfg.Fault.Name, err)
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
	rep, err = evaluate(cfg.Fault, load.clients(), t, d)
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
