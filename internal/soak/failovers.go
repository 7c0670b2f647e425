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

	"holdfast/internal/chaos"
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
		t := &all[i]
		t.Failovers, t.release, t.rng = f, release, rand.New(rand.NewPCG(f.Seed, uint64(i)))
		wg.Go(func() { t.run(ctx) })
	}
	wg.Wait()
	ok = true
	for _, t := range all {
		fmt.Fprintf(f.Out, "%s: %d failovers, %d aborted by the Sentinels; %d acknowledged writes, %d uncertain; %d FAILURES\n",
			t.release, t.done, t.aborted, t.acked, t.uncertain, t.failures)
		ok = ok && t.failures == 0 && t.done == f.Count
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
func (t *releaseRun) run(ctx context.Context) {
	t.fault = chaos.Faults[slices.IndexFunc(chaos.Faults, func(f chaos.Fault) bool { return f.Name == "f1" })]
	for before := -1; before < t.done && t.done < t.Count && ctx.Err() == nil; {
		before = t.done
		if err := t.runCluster(ctx); err != nil {
			t.failures++
			fmt.Fprintf(t.Out, "%s: FAILED after failover %d: %v\n", t.release, t.done, err)
		}
	}
}

var errChecksFailed = errors.New("checks failed, see above")

// runCluster fails over one cluster until Count is reached or a check fails. After a failure it
// keeps the log of holdfast and the nodes.
func (t *releaseRun) runCluster(ctx context.Context) error {
	log, err := os.CreateTemp("", "failovers-"+t.release+"-*.log")
	if err != nil {
		return err
	}
	defer log.Close()
	var last *chaos.Report
	err = chaos.RepeatedRun{
		Config: chaos.Config{Fault: t.fault, Server: t.Server, Endpoint: t.Endpoint(t.release), Log: log},
		Interval: func() time.Duration {
			return t.MinInterval + time.Duration(t.rng.Int64N(int64(t.MaxInterval-t.MinInterval)+1))
		},
		OnReport: func(v *chaos.Report, aborted bool) bool {
			last = v
			return t.onReport(v, aborted)
		},
	}.Run(ctx)
	if last != nil {
		t.acked += last.Acked
		t.uncertain += last.Uncertain
		if err == nil && len(t.failedColumns(last)) > 0 {
			err = errChecksFailed
		}
	}
	if err == nil {
		return os.Remove(log.Name())
	}
	return fmt.Errorf("%w; the log of holdfast and the nodes is in %s", err, log.Name())
}

// failedColumns returns the failed columns other than "uncertain".
func (t *releaseRun) failedColumns(v *chaos.Report) []string {
	return slices.DeleteFunc(v.FailedColumns(t.fault, t.release), func(name string) bool { return name == "uncertain" })
}

// maxEventsShown is how many recent events are printed with a failure. It covers several failovers.
const maxEventsShown = 30

// onReport prints the outcome of a round and returns whether to continue.
func (t *releaseRun) onReport(v *chaos.Report, aborted bool) bool {
	what := "failover"
	if aborted {
		t.aborted++
		what = "aborted attempt after failover"
	} else {
		t.done++
	}
	fmt.Fprintf(t.Out, "%s  %s: %s %d of %d, %d acknowledged writes checked, %d uncertain\n",
		time.Now().Format(time.TimeOnly), t.release, what, t.done, t.Count, v.Acked, v.Uncertain)
	failed := t.failedColumns(v)
	if len(failed) == 0 {
		return t.done < t.Count
	}
	var b strings.Builder
	fmt.Fprintf(&b, "%s: failed checks: %s\n", t.release, strings.Join(failed, ", "))
	b.WriteString(chaos.Result{Fault: t.fault, Reports: []*chaos.Report{v}}.Details())
	for _, e := range v.Events[max(0, len(v.Events)-maxEventsShown):] {
		fmt.Fprintf(&b, "%10.3f s  %s\n", e.At.Seconds(), e.Description)
	}
	_, _ = io.WriteString(t.Out, b.String())
	return false
}
