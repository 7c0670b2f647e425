package sentinel

import (
	"context"
	"sync"

	"holdfast/internal/borrowed"
	"holdfast/internal/replicalimit"
	"holdfast/sentinel/internal/machine"
)

// queryAfterRestart queries the replicas and then the master. With this order, a replica that has
// discarded its data by the time it replies is already counted in the master's sync_partial_err. Each
// query is bounded by the timeout.
func (p prober) queryAfterRestart(ctx context.Context, master string, replicas []machine.Node) (s machine.RestartInfo) {
	if len(replicas) == 0 {
		return s
	}
	s.Replicas = make([]machine.Probe, min(len(replicas), replicalimit.Examined))
	var wg sync.WaitGroup
	for i := range s.Replicas {
		wg.Go(func() {
			r := p.queryInfoOrBorrow(ctx, replicas[i].Address, "server", "keyspace", "persistence", "replication")
			if r.Announced = replicas[i].Name(); r.Loading {
				r.Keys = -1
			}
			s.Replicas[i] = r
		})
	}
	wg.Wait()
	s.Master = p.queryInfoOrBorrow(ctx, master, "stats", "replication").Info
	return s
}

// probeAndCompare probes a node, and also its replicas if it is a master that has restarted.
func (t *Tracker) probeAndCompare(ctx context.Context, addr string, baseline machine.RestartBaseline) machine.Probe {
	writes := t.ledger.Mark()
	p := t.probe(ctx, addr)
	p.Writes = writes
	t.recordGreeting(p)
	if p.Status == machine.StatusMaster && baseline.NeedsReplicas(p) {
		queries := t.prober
		if !p.LoginRefused { // clients' logins go to replicas only if holdfast's own is out of date
			queries.borrowed = new(borrowed.Access)
		}
		p.Restart = queries.queryAfterRestart(ctx, addr, baseline.Replicas)
	}
	if ctx.Err() != nil {
		return machine.Probe{} // discard the result of a cancelled probe
	}
	return p
}
