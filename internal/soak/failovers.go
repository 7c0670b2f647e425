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

// Failovers is planned failovers one after the other, at random distances: what
// goes wrong in one of a hundred is seen in hundreds. The clients and the judge are
// the chaos package's, and every figure has to be zero that it wants to be, but for
// writes that holdfast calls uncertain: on a machine with more work than cores a
// master may need longer for an answer than there is time before the promotion.
type Failovers struct {
	Count                    int      // with each release
	Releases                 []string // holdfast's failover.release: each has a cluster of its own, at the same time
	MinInterval, MaxInterval time.Duration
	Seed                     uint64                              // of the distances, which are between Least and Most
	Server                   string                              // as redistest.Find takes it
	Endpoint                 func(release string) chaos.Endpoint // what is judged
	Out                      io.Writer                           // a line for each failover, and what explains a loss
}

// Run reports whether all failovers took place and all was well.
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
		fmt.Fprintf(f.Out, "%s: %d failovers, and %d that the Sentinels called off; %d acknowledged writes, %d uncertain; %d TIMES SOMETHING WRONG\n",
			t.release, t.done, t.aborted, t.acked, t.uncertain, t.failures)
		ok = ok && t.failures == 0 && t.done == f.Count
	}
	return ok
}

// releaseRun is what came of one release so far.
type releaseRun struct {
	Failovers
	release string
	rng     *rand.Rand
	fault   chaos.Fault

	done, aborted    int // failovers, and those that the Sentinels called off
	acked, uncertain int // writes, on all clusters
	failures         int // clusters on which something was, or could not be judged
}

// run goes on with a new cluster after something was wrong: how rare that is is
// worth knowing.
func (t *releaseRun) run(ctx context.Context) {
	t.fault = chaos.Faults[slices.IndexFunc(chaos.Faults, func(f chaos.Fault) bool { return f.Name == "f1" })]
	for before := -1; before < t.done && t.done < t.Count && ctx.Err() == nil; {
		before = t.done
		if err := t.runCluster(ctx); err != nil {
			t.failures++
			fmt.Fprintf(t.Out, "%s: WRONG after failover %d: %v\n", t.release, t.done, err)
		}
	}
}

var errChecksFailed = errors.New("see above")

// runCluster makes failovers of one cluster until there were enough or something is
// wrong. Then the log of holdfast and of all nodes is kept.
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
	return fmt.Errorf("%w; what holdfast and the nodes logged is in %s", err, log.Name())
}

// failedColumns are the figures that are not zero and should be.
func (t *releaseRun) failedColumns(v *chaos.Report) []string {
	return slices.DeleteFunc(v.FailedColumns(t.fault, t.release), func(name string) bool { return name == "uncertain" })
}

// maxEventsShown is how many of the last events are told with something that is wrong:
// those of some failovers.
const maxEventsShown = 30

// onReport tells how it went, and says whether to go on.
func (t *releaseRun) onReport(v *chaos.Report, aborted bool) bool {
	what := "failover"
	if aborted {
		t.aborted++
		what = "one called off after failover"
	} else {
		t.done++
	}
	fmt.Fprintf(t.Out, "%s  %s: %s %d of %d, %d acknowledged writes compared, %d uncertain\n",
		time.Now().Format(time.TimeOnly), t.release, what, t.done, t.Count, v.Acked, v.Uncertain)
	failed := t.failedColumns(v)
	if len(failed) == 0 {
		return t.done < t.Count
	}
	var b strings.Builder
	fmt.Fprintf(&b, "%s: not zero: %s\n", t.release, strings.Join(failed, ", "))
	b.WriteString(chaos.Result{Fault: t.fault, Reports: []*chaos.Report{v}}.Details())
	for _, e := range v.Events[max(0, len(v.Events)-maxEventsShown):] {
		fmt.Fprintf(&b, "%10.3f s  %s\n", e.At.Seconds(), e.Description)
	}
	_, _ = io.WriteString(t.Out, b.String())
	return false
}
