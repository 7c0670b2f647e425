package sentinel

import (
	"maps"
	"sync"
	"time"

	"holdfast/sentinel/internal/machine"
)

// A Sentinel closes all clients of a node that it reconfigures, even if the node already has the
// wanted role and master. Only the node's command statistics tell that from an administrator's
// CLIENT KILL.

// reconfigurations records, by address, since when probes have found each node unchanged. It is safe
// for concurrent use.
type reconfigurations struct {
	mu    sync.Mutex
	nodes map[string]unchangedPeriod
}

type unchangedPeriod struct {
	runID, stats string
	from, to     time.Time
}

// forgetUnprobedAfter bounds the memory for nodes that have gone.
const forgetUnprobedAfter = time.Hour

// record must be called before anyone can act on the probe.
func (r *reconfigurations) record(p machine.Probe) {
	if p.RunID == "" || p.Busy {
		return
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.nodes == nil {
		r.nodes = map[string]unchangedPeriod{}
	}
	period := r.nodes[p.Addr]
	if period.runID != p.RunID || period.stats != p.ReconfigurationStats {
		period = unchangedPeriod{runID: p.RunID, stats: p.ReconfigurationStats, from: p.FinishedAt}
		maps.DeleteFunc(r.nodes, func(_ string, old unchangedPeriod) bool { return p.StartedAt.Sub(old.to) > forgetUnprobedAfter })
	}
	if p.StartedAt.After(period.to) {
		period.to = p.StartedAt
	}
	r.nodes[p.Addr] = period
}

// Unchanged reports whether probes show that the node at addr was neither restarted nor reconfigured
// between from and to. It is false if the node refuses INFO.
func (t *Tracker) Unchanged(addr string, from, to time.Time) bool {
	r := &t.reconfigurations
	r.mu.Lock()
	defer r.mu.Unlock()
	period := r.nodes[addr]
	return !period.from.After(from) && period.to.After(to)
}

// Unchanged calls [Tracker.Unchanged] on the master's Tracker.
func (s *ReplicaSelector) Unchanged(addr string, from, to time.Time) bool {
	return s.tracker.Unchanged(addr, from, to)
}
