package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"runtime"
	"slices"
	"strings"
	"sync"
	"time"

	"holdfast/internal/sim/simbuild"
)

// selectFaults returns the named faults, or all if there are no names.
func selectFaults(names []string) (selected []simbuild.Fault, err error) {
	all, err := simbuild.Faults(".")
	if err == nil && len(all) == 0 {
		err = errors.New("internal/sim/testdata/faults contains no faults")
	}
	if err != nil || len(names) == 0 {
		return all, err
	}
	for _, name := range names {
		i := slices.IndexFunc(all, func(f simbuild.Fault) bool { return f.Name == name })
		if i < 0 {
			return nil, fmt.Errorf("there is no fault %q in internal/sim/testdata/faults", name)
		}
		selected = append(selected, all[i])
	}
	return selected, nil
}

// finder says how a fault was found, or returns why it was not.
type finder func(context.Context, simbuild.Fault) (string, error)

// findFaults looks for the faults with their tests or with seeds. It builds into dir.
func findFaults(ctx context.Context, faults []simbuild.Fault, dir string, o options, out io.Writer) error {
	lacksTest := func(f simbuild.Fault) bool {
		_, err := f.Test()
		return errors.Is(err, simbuild.ErrNoTest)
	}
	isNew := len(o.names) > 0 && o.try == "" && slices.ContainsFunc(faults, lacksTest)
	if o.seeds == nil && !o.KeepGoing && !isNew {
		tests := &testFinder{options: o, dir: dir}
		return report(ctx, faults, tests.find, runtime.GOMAXPROCS(0), out)
	}
	find, err := newSeedFinder(ctx, dir, o)
	if err != nil {
		return err
	}
	return report(ctx, faults, find, 1, out) // the seeds of one fault use all cores
}

// report prints the outcome for each fault, and fails unless all are found.
func report(ctx context.Context, faults []simbuild.Fault, find finder, parallel int, out io.Writer) error {
	var (
		running sync.WaitGroup
		mu      sync.Mutex // for missed and out
		missed  []string
	)
	start, slots := time.Now(), make(chan struct{}, parallel)
	for _, fault := range faults {
		slots <- struct{}{}
		running.Go(func() {
			defer func() { <-slots }()
			line, err := find(ctx, fault)
			if ctx.Err() != nil {
				return
			}
			mu.Lock()
			defer mu.Unlock()
			if err != nil {
				reason, _, _ := strings.Cut(err.Error(), "\n")
				line, missed = "FAIL: "+err.Error(), append(missed, fault.Name+": "+reason)
			}
			fmt.Fprintf(out, "%-44s %s\n", fault.Name, line)
		})
	}
	running.Wait()
	if ctx.Err() != nil {
		return nil // the caller reports the signal
	}
	fmt.Fprintf(out, "%d of %d faults found in %v\n", len(faults)-len(missed), len(faults), time.Since(start).Round(time.Second))
	if len(missed) > 0 {
		return fmt.Errorf("not found:\n%s", strings.Join(missed, "\n"))
	}
	return nil
}
