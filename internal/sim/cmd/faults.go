package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"iter"
	"os/exec"
	"slices"
	"strings"
	"time"

	"holdfast/internal/sim/seeds"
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

// findFaults prints one line for each fault, and fails unless all are found.
func findFaults(ctx context.Context, faults []simbuild.Fault, build func(*simbuild.Fault) (seeds.Simulator, error), o options, out io.Writer) error {
	selected := seeds.Full()
	if o.seeds != nil {
		selected = seeds.Range(o.seeds.first, o.seeds.last)
	}
	original, err := build(nil)
	if err != nil {
		return err
	}
	var missed []string
	for _, fault := range faults {
		var line string
		scenario, err := fault.Scenario()
		if err != nil {
			return err
		}
		planted, err := build(&fault)
		switch {
		case err != nil:
		case scenario != "" && o.seeds == nil:
			line, err = findWithScenario(ctx, original, planted, scenario)
		default:
			line, err = findFault(ctx, original, planted, selected, o.KeepGoing)
		}
		if ctx.Err() != nil {
			return nil // the caller reports the signal
		}
		if err != nil {
			line, missed = "FAIL: "+err.Error(), append(missed, fault.Name)
		}
		fmt.Fprintf(out, "%-40s %s\n", fault.Name, line)
	}
	fmt.Fprintf(out, "%d of %d faults found\n", len(faults)-len(missed), len(faults))
	if len(missed) > 0 {
		return fmt.Errorf("not found: %s", strings.Join(missed, " "))
	}
	return nil
}

// findWithScenario checks that a scenario fails with the fault, and only then.
func findWithScenario(ctx context.Context, original, planted seeds.Simulator, name string) (line string, err error) {
	run := func(s seeds.Simulator) error { return exec.CommandContext(ctx, s.Binary, "-test.run=^"+name+"$").Run() }
	if err := run(original); err != nil {
		return "", fmt.Errorf("%s also fails without the fault: %w", name, err)
	}
	if run(planted) == nil {
		return "", fmt.Errorf("not found by %s, or there is no such test", name)
	}
	return name, nil
}

// findFault describes the first seed that fails only with the fault. With all, it also counts them.
func findFault(ctx context.Context, original, planted seeds.Simulator, selected iter.Seq[uint64], all bool) (line string, err error) {
	start := time.Now()
	var ran, found, failAnyway int
	for r := range planted.Results(ctx, selected, false) {
		ran++
		v := r.Failure()
		if v == nil {
			continue
		}
		if original.Trace(ctx, r.Seed, nil).Failure() != nil {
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
		line = fmt.Sprintf("not found in %d seeds, %.1f s", ran, time.Since(start).Seconds())
	} else if all {
		line += fmt.Sprintf(", found by %d of %d seeds", found, ran)
	}
	if failAnyway > 0 {
		line += fmt.Sprintf(" (ignoring %d seeds that also fail without the fault)", failAnyway)
	}
	if found == 0 {
		return "", errors.New(line)
	}
	return line, nil
}
