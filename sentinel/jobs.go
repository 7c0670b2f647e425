package sentinel

import (
	"context"
	"slices"
	"time"
)

// runningJob is a job whose goroutine has not reported yet.
type runningJob struct {
	jobID
	ctx    context.Context
	cancel context.CancelFunc
	result input // set by the goroutine
}

// syncJobs cancels the jobs that are no longer wanted, and starts those that are due.
func (t *Tracker) syncJobs(ctx context.Context, wanted []job, now time.Time) {
	for _, r := range t.jobs {
		if !slices.ContainsFunc(wanted, func(j job) bool { return j.jobID == r.jobID }) {
			r.cancel()
		}
	}
	for _, j := range wanted {
		// Only probes of different nodes run side by side. Other jobs wait for a cancelled one.
		blocks := func(r *runningJob) bool { return r.kind == j.kind && (j.kind != probeNode || r.addr == j.addr) }
		if j.dueAt.After(now) || slices.ContainsFunc(t.jobs, blocks) {
			continue
		}
		r := &runningJob{jobID: j.jobID}
		r.ctx, r.cancel = context.WithCancel(ctx)
		t.jobs = append(t.jobs, r)
		go func() {
			r.result = t.runJob(r.ctx, j)
			t.finishedJobs <- r
		}()
	}
}

// runJob returns when the node has replied, the timeout has expired or ctx is done.
func (t *Tracker) runJob(ctx context.Context, j job) input {
	switch j.kind {
	case demoteOld:
		return t.demote(ctx, j.demotion)
	case probeNode:
		j.version.version = t.probe(ctx, j.addr).Version
		return j.version
	}
	p := t.probeAndCompare(ctx, j.addr, j.baseline)
	if p.GoodReplicas > 0 && j.needsMinReplicas {
		p.minReplicas = t.prober.queryMinReplicas(ctx, j.addr)
	}
	return p
}

// finishJob removes a job, and returns the input that results from it. A cancelled probe shows
// nothing, but a cancelled demotion may have succeeded.
func (t *Tracker) finishJob(r *runningJob) input {
	defer r.cancel()
	t.jobs = slices.DeleteFunc(t.jobs, func(other *runningJob) bool { return other == r })
	if r.ctx.Err() != nil && r.kind != demoteOld {
		return tickInput{}
	}
	return r.result
}
