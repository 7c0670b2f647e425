package seeds

import (
	"fmt"
	"io"
	"math"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"
)

// Seeds of the fake simulator that do not simply pass.
const (
	panicSeed     = 5
	fatalSeed     = 6
	violationSeed = 8
	hangSeed      = 100
)

// TestSeeds is the entry point of the workers, which run a fake simulator.
func TestSeeds(t *testing.T) {
	if !IsWorker() {
		t.Skip("runs only as a worker")
	}
	Serve(t, func(seed uint64, trace io.Writer) any {
		if trace == nil {
			trace = io.Discard
		}
		r := Result{Seed: seed, Counts: map[string]int{"failovers": 2}}
		violate := func(v Violation) {
			r.Violations = append(r.Violations, v)
			fmt.Fprintf(trace, "0.2 check VIOLATION %s\n", v.Text)
		}
		fmt.Fprintf(trace, "0.0 config seed %d\n", seed)
		for i := range 200 {
			fmt.Fprintf(trace, "0.1 client event %d.\n", i)
		}
		switch seed {
		case panicSeed:
			panic("the cause")
		case fatalSeed:
			t.Error("an error of the test")
		case violationSeed:
			violate(Violation{"lost", "a write was lost"})
			violate(Violation{"late", "a consequence"})
		case hangSeed:
			time.Sleep(time.Hour)
		}
		fmt.Fprintln(trace, "0.3 world end")
		return r
	})
}

func fakeSimulator(t *testing.T) Simulator {
	root := t.TempDir()
	if err := os.MkdirAll(filepath.Join(root, "internal/sim/testdata"), 0o755); err != nil {
		t.Fatal(err)
	}
	binary, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	return Simulator{Binary: binary, Root: root, Limit: DefaultLimit}
}

func TestCheck(t *testing.T) {
	for name, c := range map[string]struct {
		first, last   uint64
		options       Options
		want, notWant []string
	}{
		"no failure":   {1, 4, Options{}, []string{"4 seeds, 0 failed, 8 failovers", "counts: failovers 8", "<nil>"}, []string{"FAIL"}},
		"failovers":    {10, math.MaxUint64, Options{Failovers: 5}, []string{"3 seeds, 0 failed, 6 failovers"}, nil},
		"largest seed": {math.MaxUint64, math.MaxUint64, Options{}, []string{"1 seeds, 0 failed"}, nil},
		"hashes":       {1, 2, Options{Hashes: true}, []string{"seed 1 trace ", "seed 2 trace "}, nil},
		"violation": {7, 50, Options{}, []string{"FAIL seed 8: lost: a write was lost", "config seed 8", "event 199.", "VIOLATION a write was lost",
			"bin/sim-8.txt", "make sim SEED=8", "2 seeds, 1 failed"}, []string{"event 100.", "a consequence", "world end", "same way"}},
		"crash":      {4, 7, Options{}, []string{"FAIL seed 5: crash: panic: the cause", "event 199.", "goroutine ", "4 seeds, 2 failed"}, nil},
		"test error": {6, 6, Options{}, []string{"FAIL seed 6: crash", "an error of the test"}, nil},
		"keep going": {1, 50, Options{KeepGoing: true}, []string{"3 of 50 seeds failed", "crash (2): 5 6\n", "lost (1): 8\n    seed 8: a write was lost"}, nil},
	} {
		t.Run(name, func(t *testing.T) {
			var out strings.Builder
			totals := fakeSimulator(t).Check(t.Context(), Range(c.first, c.last), c.options, &out)
			fmt.Fprint(&out, totals, totals.Err())
			for _, text := range slices.Concat(c.want, c.notWant) {
				if want := slices.Contains(c.want, text); strings.Contains(out.String(), text) != want {
					t.Errorf("output contains %q = %t:\n%s", text, !want, &out)
				}
			}
		})
	}
}

func TestHangEndsOnlyItsSeed(t *testing.T) {
	w := worker{Simulator: fakeSimulator(t)}
	defer w.stop(0)
	passes := func() {
		w.Limit = DefaultLimit
		if r := w.run(t.Context(), 1, nil); r.Failure() != nil {
			t.Fatalf("seed 1: %+v", r)
		}
	}
	passes()
	w.Limit = 50 * time.Millisecond
	if r := w.run(t.Context(), hangSeed, nil); r.Failure() == nil || r.Failure().Check != checkHang || !strings.Contains(r.Output, "goroutine ") {
		t.Errorf("got %+v, want a hang with stacks", r)
	}
	passes()
}
