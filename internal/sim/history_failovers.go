//go:build sim

package sim

import (
	"slices"
	"time"

	"holdfast/internal/sim/redismodel"
	"holdfast/internal/sim/sentinelmodel"
)

// revocationTime is how long holdfast waits for the announcement of a promotion, plus its next poll.
const revocationTime = 7500 * ms

// failover is what the checks know about one failover.
type failover struct {
	*sentinelmodel.Failover
	w                                          *world
	electedAt, promotedAt, switchedAt, endedAt time.Duration      // never until then
	oldTerm                                    int                // of the old master
	kept                                       redismodel.History // of the new master, at its promotion
	knownAt                                    []time.Duration    // when each Sentinel learned the outcome, or never
	notices                                    map[*process]*notice
	end                                        func(time.Duration)
}

// onStage records the progress of a failover.
func (w *world) onStage(model *sentinelmodel.Failover) {
	now := w.net.Now()
	w.recordConditions()
	w.recordRoutes()
	f, r := w.lastFailover(func(f *failover) bool { return f.Failover == model }), w.requestOf(model)
	if f == nil {
		f = &failover{Failover: model, w: w, electedAt: now, promotedAt: never, switchedAt: never, endedAt: never, oldTerm: model.Old.(*node).term,
			knownAt: slices.Repeat([]time.Duration{never}, len(w.sentinels)), notices: map[*process]*notice{}, end: w.disturb(unsettled)}
		if r != nil && r.switchover == nil {
			w.count("requested failovers")
		}
		w.failovers = append(w.failovers, f)
		w.hurryClients(250 * ms)
	}
	if r != nil {
		w.takeStep(r.by, "the failover is "+model.Stage.String())
	}
	switch f.Stage {
	case sentinelmodel.Selected:
		if r != nil && r.switchover != nil {
			r.switchover.disconnected = r.by.owner.host.LastBreak(f.Old.(*node).Host) >= r.switchover.startedAt
		}
		if do := w.afterSelection; do != nil {
			w.afterSelection = nil
			do(model)
		}
	case sentinelmodel.Promoted:
		promoted := f.New.(*node)
		promoted.term++
		f.promotedAt, f.kept = now, promoted.History()
		w.checkRequestedPromotion(f)
	case sentinelmodel.Switched:
		f.switchedAt = now
		w.recordTenure()
		w.count("failovers")
		if !f.Planned {
			w.count("failovers after a crash")
		}
	case sentinelmodel.Done, sentinelmodel.Aborted:
		if f.end != nil {
			var fenced time.Duration
			if f.Stage == sentinelmodel.Aborted && slices.ContainsFunc(w.holdfasts, func(h *holdfast) bool { return h.missedSentinel(f.Leader, f.electedAt) }) {
				fenced = max(0, f.electedAt+w.fenceTimeout()-now)
			}
			f.end(fenced + 100*ms)
			f.end, f.endedAt = nil, now
		}
	}
	w.recordNotices()
	w.net.After(2*w.network.Latency, func() {
		w.recordRoutes()
		w.recordNotices()
	})
}

// lastFailover returns the newest matching failover, or nil.
func (w *world) lastFailover(matches func(*failover) bool) *failover {
	for _, f := range slices.Backward(w.failovers) {
		if matches(f) {
			return f
		}
	}
	return nil
}

func (w *world) fenceTimeout() time.Duration {
	return time.Duration(w.holdfasts[0].current.cfg.Failover.FenceTimeout)
}

// fenceEnd returns from when a holdfast that has not learned of a new master may serve the old one.
func (f *failover) fenceEnd() time.Duration {
	if f.switchedAt == never {
		return min(f.endedAt, f.electedAt+f.w.fenceTimeout())
	}
	return f.electedAt + f.w.fenceTimeout()
}

// loses reports whether the failover replaces the master that ran a write by one that lacks it.
func (f *failover) loses(run *execution) bool {
	return f.promotedAt != never && f.Old == run.node && f.oldTerm == run.term && !f.kept.Has(run.Entry)
}

// isLost reports whether any failover has lost a write.
func (w *world) isLost(run *execution) bool {
	return slices.ContainsFunc(w.failovers, func(f *failover) bool { return f.loses(run) })
}
