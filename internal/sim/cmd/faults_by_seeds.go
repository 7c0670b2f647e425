package main

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"slices"
	"strings"
	"time"

	"holdfast/internal/sim/rules"
	"holdfast/internal/sim/seeds"
	"holdfast/internal/sim/simbuild"
)

// seedRunner runs seeds on one build of the simulator.
type seedRunner func(iter.Seq[uint64]) iter.Seq[seeds.Result]

func newSeedFinder(ctx context.Context, dir string, o options) (finder, error) {
	selected := seeds.Full()
	if o.seeds != nil {
		selected = seeds.Range(o.seeds.first, o.seeds.last)
	}
	build := func(ctx context.Context, fault *simbuild.Fault) (seedRunner, error) {
		s, err := buildSimulator(ctx, dir, fault, o)
		return func(selected iter.Seq[uint64]) iter.Seq[seeds.Result] { return s.Results(ctx, selected, false) }, err
	}
	original, err := build(ctx, nil)
	if err != nil {
		return nil, err
	}
	return func(ctx context.Context, fault simbuild.Fault) (string, error) {
		planted, err := build(ctx, &fault)
		if err != nil {
			return "", err
		}
		return findWithSeeds(original, planted, selected, o.KeepGoing)
	}, nil
}

// findWithSeeds describes the first seed that fails only with the fault, or else the ceilings that
// only the fault exceeds. With all, it also counts the seeds.
func findWithSeeds(original, planted seedRunner, selected iter.Seq[uint64], all bool) (line string, err error) {
	start := time.Now()
	var tally rules.Tally
	var found, failAnyway int
	for r := range planted(selected) {
		tally.Add(r.Seed, r.Counts)
		v := r.Failure()
		if v == nil {
			continue
		}
		if without := slices.Collect(original(seeds.Range(r.Seed, r.Seed))); len(without) == 0 || without[0].Failure() != nil {
			failAnyway++
			continue
		}
		if found++; found == 1 {
			line = fmt.Sprintf("seed %-6d %-24s %5.1f s", r.Seed, v.Check, time.Since(start).Seconds())
		}
		if !all {
			break
		}
	}
	if found == 0 {
		if names := newlyExceeded(&tally, original(selected)); len(names) > 0 {
			return fmt.Sprintf("over the ceiling in %d seeds: %s", tally.Seeds, strings.Join(names, ", ")), nil
		}
		line = fmt.Sprintf("not found in %d seeds, %.1f s", tally.Seeds, time.Since(start).Seconds())
	} else if all {
		line += fmt.Sprintf(", found by %d of %d seeds", found, tally.Seeds)
	}
	if failAnyway > 0 {
		line += fmt.Sprintf(" (ignoring %d seeds that also fail without the fault)", failAnyway)
	}
	if found == 0 {
		return "", errors.New(line)
	}
	return line, nil
}

// newlyExceeded returns the counts that are over their ceiling in planted, but not in original.
func newlyExceeded(planted *rules.Tally, original iter.Seq[seeds.Result]) []string {
	names := planted.Exceeded()
	if len(names) == 0 {
		return nil
	}
	var without rules.Tally
	for r := range original {
		without.Add(r.Seed, r.Counts)
	}
	return slices.DeleteFunc(names, func(name string) bool { return slices.Contains(without.Exceeded(), name) })
}
