package sentinel

import (
	"context"
	"slices"
	"time"

	"holdfast/sentinel/internal/machine"
)

// runningJob is a job whose goroutine has not reported yet.
type runningJob struct {
	machine.JobID
	ctx    context.Context
	cancel context.CancelFunc
	result machine.Input // set by the goroutine
}

// syncJobs cancels the jobs that are no longer wanted, and starts those that are due.
func (t *Tracker) syncJobs(ctx context.Context, wanted []machine.Job, now time.Time) {
	for _, r := range t.jobs {
		if !slices.ContainsFunc(wanted, func(j machine.Job) bool { return j.JobID == r.JobID }) {
			r.cancel()
		}
	}
	for _, j := range wanted {
		// Only probes of different nodes run side by side. Other jobs wait for a cancelled one.
		blocks := func(r *runningJob) bool { return r.Kind == j.Kind && (j.Kind != machine.ProbeNode || r.Addr == j.Addr) }
		if j.DueAt.After(now) || slices.ContainsFunc(t.jobs, blocks) {
			continue
		}
		r := &runningJob{JobID: j.JobID}
		r.ctx, r.cancel = context.WithCancel(ctx)
		t.jobs = append(t.jobs, r)
		go func() {
			r.result = t.runJob(r.ctx, j)
			t.finishedJobs <- r
		}()
	}
}

// runJob returns when the node has replied, the timeout has expired or ctx is done.
func (t *Tracker) runJob(ctx context.Context, j machine.Job) machine.Input {
	switch j.Kind {
	case machine.DemoteOld:
		return t.demote(ctx, j.Demotion)
	case machine.ProbeNode:
		p := machine.NodeProbe{Probe: t.probeNode(ctx, j.Addr)}
		if j.NeedsSettings && (p.Status == machine.StatusMaster || p.Status == machine.StatusReplica && !p.LinkDown) {
			p.Settings = t.prober.querySettings(ctx, j.Addr)
		}
		return p
	}
	p := t.probeAndCompare(ctx, j.Addr, j.Baseline)
	if p.GoodReplicas > 0 && j.NeedsMinReplicas {
		p.MinReplicas = t.prober.queryMinReplicas(ctx, j.Addr)
	}
	return p
}

// finishJob removes a job, and returns the input that results from it. A cancelled probe shows
// nothing, but a cancelled demotion may have succeeded.
func (t *Tracker) finishJob(r *runningJob) machine.Input {
	defer r.cancel()
	t.jobs = slices.DeleteFunc(t.jobs, func(other *runningJob) bool { return other == r })
	if r.ctx.Err() != nil && r.Kind != machine.DemoteOld {
		return machine.Tick{}
	}
	return r.result
}
