package sentinel

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"syscall"
	"time"

	"holdfast/internal/plural"
	"holdfast/internal/replicalimit"
	"holdfast/sentinel/internal/machine"
)

// sentinels returns the stats of all watched Sentinels except those of another group.
func (s *switchover) sentinels() []SentinelStats {
	var all []SentinelStats
	for _, w := range *s.g.watchers.Load() { // Stats might list s.via under another address of the same Sentinel
		all = append(all, w.stats())
	}
	foreign := s.t.snapshot.Load().Foreign
	return slices.DeleteFunc(all, func(stats SentinelStats) bool { return foreign[stats.Address] })
}

// check returns an error if the switchover cannot begin. It also determines the nodes and the
// Sentinel that take part. A dry run waits as long as a real one, so that it has the same result.
func (s *switchover) check(ctx context.Context) error {
	s.oldView = s.t.View()
	state, plan, err := s.awaitPreflight(ctx, true)
	s.reportPlan(state, plan)
	if err != nil {
		return err
	}
	s.via, s.leaseAddr, s.master, s.candidates = plan.Sentinel, plan.LeaseReplica, state.Nodes[s.oldView.Master], plan.Candidates
	if err := s.checkLeader(ctx); err != nil {
		return err
	}
	if err := s.checkTarget(plan); err != nil {
		return err
	}
	s.reportVersions()
	return s.checkOldMasterLogin(ctx)
}

// recheck repeats the preflight for the same master and Sentinel, because the steps since check can
// take seconds.
func (s *switchover) recheck(ctx context.Context) error {
	_, plan, err := s.awaitPreflight(ctx, false)
	if err != nil {
		return err
	}
	s.candidates = plan.Candidates
	return s.checkTarget(plan)
}

// awaitPreflight repeats the preflight for as long as its result may improve. Unless wantBest is set,
// the first safe one is enough.
func (s *switchover) awaitPreflight(ctx context.Context, wantBest bool) (state machine.ClusterState, plan machine.Plan, err error) {
	deadlines := make(map[time.Duration]time.Time) // by patience
	for {
		if err := s.checkView(); err != nil {
			return state, machine.Plan{}, err
		}
		fresh := s.queryCluster(ctx)
		if ctx.Err() != nil { // the last result says more than interrupted queries
			if err == nil {
				err = fmt.Errorf("the checks did not finish: %w", ctx.Err())
			}
			return state, plan, err
		}
		state = fresh
		plan, err = machine.Planned(s.oldView).Preflight(state)
		if err == nil && !wantBest {
			return state, plan, nil
		}
		if deadlines[plan.Patience].IsZero() {
			deadlines[plan.Patience] = state.Now.Add(plan.Patience)
			if plan.Pending != "" {
				s.progressf("waiting for %s", plan.Pending)
			}
		}
		if !state.Now.Before(deadlines[plan.Patience]) {
			return state, plan, err
		}
		sleep(ctx, retryInterval, nil)
	}
}

// checkView checks that the master with which the switchover began is served.
func (s *switchover) checkView() error {
	switch v := s.t.View(); {
	case !v.Serving():
		return fmt.Errorf("the master is not available (state: %s): %s", v.State, v.Reason)
	case !v.Proven, s.t.snapshot.Load().LoginRefused:
		return fmt.Errorf("cannot verify the role of %s with holdfast's own login: %s", v.Master, s.t.Reason())
	case v.Master != s.oldView.Master:
		return fmt.Errorf("another failover has made %s the master", v.Master)
	case v != s.oldView:
		return fmt.Errorf("the state of %s has changed during the checks; try again", v.Master)
	}
	return nil
}

// queryCluster queries the nodes and then the Sentinels, to see a failover that has just begun.
func (s *switchover) queryCluster(ctx context.Context) machine.ClusterState {
	nodes := s.queryNodes(ctx)
	fresh := s.t.pollSentinels(ctx)
	st, watched := s.t.snapshot.Load(), s.sentinels()
	c := machine.ClusterState{Now: time.Now(), Nodes: nodes, Table: st.Nodes, TableLinks: st.MasterProbe.Links, Sentinels: st.Sentinels}
	// A Sentinel that is only slow still counts, but is not asked.
	c.Sentinels.Reachable = slices.DeleteFunc(slices.Clone(st.Sentinels.Reachable), func(r machine.Report) bool {
		return !slices.ContainsFunc(watched, func(w SentinelStats) bool { return w.Address == r.Via && w.Connected })
	})
	chosen := slices.IndexFunc(watched, func(w SentinelStats) bool { return w.Address == s.via })
	for _, w := range watched {
		is := func(addr, id string) bool { return addr == w.Address || id != "" && id == w.ID }
		replied := slices.ContainsFunc(fresh.Reachable, func(r machine.Report) bool { return is(r.Via, r.ID) })
		if w.Subscribed && replied && (s.via == "" || chosen >= 0 && is(s.via, watched[chosen].ID)) {
			c.Askable = append(c.Askable, w.Address)
		}
	}
	return c
}

// queryNodes reads the INFO of the master and of the replicas that the preflight examines.
func (s *switchover) queryNodes(ctx context.Context) map[string]machine.Probe {
	addrs := []string{s.oldView.Master}
	for _, r := range replicalimit.First(machine.Planned(s.oldView).LiveReplicas(s.t.snapshot.Load().Nodes)) {
		addrs = append(addrs, r.Address)
	}
	results := make([]machine.Probe, len(addrs))
	var wg sync.WaitGroup
	for i, addr := range addrs {
		wg.Go(func() {
			p, err := s.p.queryReplication(ctx, addr)
			if err != nil {
				p.Reason, p.ConnRefused = err.Error(), errors.Is(err, syscall.ECONNREFUSED)
			}
			p.MasterAddr = s.g.resolver.CachedAddr(p.Master)
			results[i] = p
		})
	}
	wg.Wait()
	nodes := make(map[string]machine.Probe)
	for i, addr := range addrs {
		nodes[addr] = results[i]
	}
	return nodes
}

func (s *switchover) reportPlan(state machine.ClusterState, plan machine.Plan) {
	if plan.Sentinel == "" {
		return
	}
	s.progressf("Sentinels: %d of %d reachable and in agreement on master %s, epoch %d; %s will run the failover",
		len(state.Sentinels.Reachable), state.Sentinels.Known, s.oldView.Master, s.oldView.Epoch, plan.Sentinel)
	skipped := maps.Clone(plan.Refused)
	for _, c := range plan.Candidates {
		note := ""
		if reason := plan.Refused[c.Addr]; reason != "" {
			note = "; for now it " + reason
		}
		s.progressf("replica %s is online, %s behind%s", c.Addr, plural.Count(max(state.Nodes[s.oldView.Master].Offset-c.ReplicaOffset, 0), "byte"), note)
		delete(skipped, c.Addr)
	}
	delete(skipped, plan.Unsafe)
	for _, addr := range slices.Sorted(maps.Keys(skipped)) {
		s.progressf("skipping replica %s, which Sentinel would not promote: it %s", addr, skipped[addr])
	}
}
