package sentinel

import (
	"context"
	"sync"
)

// maxQueriedReplicas limits the replicas to query, because a Sentinel can list any number.
const maxQueriedReplicas = 32

// queryAfterRestart queries the replicas and then the master. With this order, a replica that has
// discarded its data by the time it replies is already counted in the master's sync_partial_err. It
// takes at most twice the timeout.
func (p prober) queryAfterRestart(ctx context.Context, master string, replicas []Replica) (s restartInfo) {
	if len(replicas) == 0 {
		return s
	}
	s.replicas = make([]probeResult, min(len(replicas), maxQueriedReplicas))
	var wg sync.WaitGroup
	for i := range s.replicas {
		wg.Go(func() {
			r, _ := p.queryInfo(ctx, replicas[i].Address, "server", "keyspace", "persistence", "replication")
			if r.announced = announcedName(replicas[i]); r.Loading {
				r.Keys = -1
			}
			s.replicas[i] = r
		})
	}
	wg.Wait()
	stats, _ := p.queryInfo(ctx, master, "stats")
	s.partialSyncDenied = stats.DeniedSyncs > 0
	return s
}

// probeAndCompare probes a node, and also its replicas if it is a master that has restarted.
func (t *Tracker) probeAndCompare(ctx context.Context, addr string, baseline restartBaseline) probeResult {
	p := t.probe(ctx, addr)
	t.recordGreeting(p)
	if p.status == statusMaster && baseline.needsReplicas(p) {
		p.restart = t.prober.queryAfterRestart(ctx, addr, baseline.replicas)
	}
	if ctx.Err() != nil {
		return probeResult{} // discard the result of a cancelled probe
	}
	return p
}
