package soak

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/rs/zerolog"

	"holdfast/internal/tools/chaos"
)

// Failovers runs many planned failovers at random intervals, to find bugs that affect only one
// failover in a hundred. It uses the clients and checks of package chaos. Every column must be zero
// except "uncertain": on an overloaded machine, a master may not reply before the promotion.
type Failovers struct {
	Count                    int      // failovers for each release setting
	Releases                 []string // values of failover.release; each runs concurrently on its own cluster
	MinInterval, MaxInterval time.Duration
	Seed                     uint64                              // seeds the intervals between failovers
	Server                   string                              // passed to redistest.Find
	Endpoint                 func(release string) chaos.Endpoint // returns the endpoint under test
	Out                      io.Writer                           // receives one line per failover, and details of any failure
}

// Run reports whether all failovers completed and all checks passed.
func (f Failovers) Run(ctx context.Context) (ok bool) {
	f.Out = zerolog.SyncWriter(f.Out)
	all := make([]releaseRun, len(f.Releases))
	var wg sync.WaitGroup
	for i, release := range f.Releases {
		r := &all[i]
		r.Failovers, r.release, r.rng = f, release, rand.New(rand.NewPCG(f.Seed, uint64(i)))
		wg.Go(func() { r.run(ctx) })
	}
	wg.Wait()
	ok = true
	for _, r := range all {
		fmt.Fprintf(f.Out, "%s: %d failovers, %d aborted by the Sentinels; %d acknowledged writes, %d uncertain; %d FAILURES\n",
			r.release, r.done, r.aborted, r.acked, r.uncertain, r.failures)
		ok = ok && r.failures == 0 && r.done == f.Count
	}
	return ok
}

// releaseRun is the state of the failovers for one release setting.
type releaseRun struct {
	Failovers
	release string
	rng     *rand.Rand
	fault   chaos.Fault

	done, aborted    int // completed failovers, and those that the Sentinels aborted
	acked, uncertain int // writes, summed over all clusters
	failures         int // clusters on which a check failed or could not run
}

// run continues with a new cluster after a failure, to show how often it occurs.
func (r *releaseRun) run(ctx context.Context) {
	r.fault = chaos.Faults[slices.IndexFunc(chaos.Faults, func(f chaos.Fault) bool { return f.Name == "f1" })]
	for before := -1; before < r.done && r.done < r.Count && ctx.Err() == nil; {
		before = r.done
		if err := r.runCluster(ctx); err != nil {
			r.failures++
			fmt.Fprintf(r.Out, "%s: FAILED after failover %d: %v\n", r.release, r.done, err)
		}
	}
}

var errChecksFailed = errors.New("checks failed, see above")

// runCluster fails over one cluster until Count is reached or a check fails. After a failure it
// keeps the log of holdfast and the nodes.
func (r *releaseRun) runCluster(ctx context.Context) error {
	log, err := os.CreateTemp("", "failovers-"+r.release+"-*.log")
	if err != nil {
		return err
	}
	defer log.Close()
	var last *chaos.Report
	err = chaos.RepeatedRun{
		Config: chaos.Config{Fault: r.fault, Server: r.Server, Endpoint: r.Endpoint(r.release), Log: log},
		Interval: func() time.Duration {
			return r.MinInterval + time.Duration(r.rng.Int64N(int64(r.MaxInterval-r.MinInterval)+1))
		},
		OnReport: func(rep *chaos.Report, aborted bool) bool {
			last = rep
			return r.onReport(rep, aborted)
		},
	}.Run(ctx)
	if last != nil {
		r.acked += last.Acked
		r.uncertain += last.Uncertain
		if err == nil && len(r.failedColumns(last)) > 0 {
			err = errChecksFailed
		}
	}
	if err == nil {
		return os.Remove(log.Name())
	}
	return fmt.Errorf("%w; the log of holdfast and the nodes is in %s", err, log.Name())
}

// failedColumns returns the failed columns other than "uncertain".
func (r *releaseRun) failedColumns(rep *chaos.Report) []string {
	return slices.DeleteFunc(rep.FailedColumns(r.fault, r.release), func(name string) bool { return name == "uncertain" })
}

// maxEventsShown is how many recent events are printed with a failure. It covers several failovers.
const maxEventsShown = 30

// onReport prints the outcome of a round and returns whether to continue.
func (r *releaseRun) onReport(rep *chaos.Report, aborted bool) bool {
	what := "failover"
	if aborted {
		r.aborted++
		what = "aborted attempt after failover"
	} else {
		r.done++
	}
	fmt.Fprintf(r.Out, "%s  %s: %s %d of %d, %d acknowledged writes checked, %d uncertain\n",
		time.Now().Format(time.TimeOnly), r.release, what, r.done, r.Count, rep.Acked, rep.Uncertain)
	failed := r.failedColumns(rep)
	if len(failed) == 0 {
		return r.done < r.Count
	}
	var b strings.Builder
	fmt.Fprintf(&b, "%s: failed checks: %s\n", r.release, strings.Join(failed, ", "))
	b.WriteString(chaos.Result{Fault: r.fault, Reports: []*chaos.Report{rep}}.Details())
	for _, e := range rep.Events[max(0, len(rep.Events)-maxEventsShown):] {
		fmt.Fprintf(&b, "%10.3f s  %s\n", e.At.Seconds(), e.Description)
	}
	_, _ = io.WriteString(r.Out, b.String())
	return false
}
