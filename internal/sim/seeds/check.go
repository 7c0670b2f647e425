package seeds

import (
	"context"
	"fmt"
	"io"
	"iter"
	"os"
	"path/filepath"
	"strings"
)

const (
	excerptLines = 60
	maxCrashes   = 3 // and hangs, without Options.KeepGoing
)

// Options changes when Check stops, and what it prints.
type Options struct {
	Failovers int  // stop after this many; 0 for no limit
	KeepGoing bool // do not stop at a failure
	Hashes    bool // print a hash of each seed's trace
}

// Check runs seeds until the first violation, and explains the first failure to out. It
// goes on after a few crashes and hangs, because a check in a later seed often shows their cause.
func (s Simulator) Check(ctx context.Context, seeds iter.Seq[uint64], o Options, out io.Writer) *Totals {
	totals := &Totals{}
	for r := range s.Results(ctx, seeds, o.Hashes) {
		totals.add(r)
		if o.Hashes {
			fmt.Fprintf(out, "seed %d trace %x\n", r.Seed, r.Hash)
		}
		if v := r.Failure(); v != nil {
			violated := v.Check != checkCrash && v.Check != checkHang
			if len(totals.failed) == 1 || violated && !o.KeepGoing {
				s.explain(ctx, r, out)
			}
			if !o.KeepGoing && (violated || len(totals.failed) == maxCrashes) {
				break
			}
		}
		if o.Failovers > 0 && totals.Counts["failovers"] >= o.Failovers {
			break
		}
	}
	return totals
}

// explain runs a failed seed again for its trace, prints a part of that, and saves all of it.
func (s Simulator) explain(ctx context.Context, r Result, out io.Writer) {
	v := r.Failure()
	fmt.Fprintf(out, "FAIL seed %d: %s: %s\n", r.Seed, v.Check, v.Text)
	var trace strings.Builder
	if again := s.Trace(ctx, r.Seed, &trace).Failure(); again == nil || again.Check != v.Check {
		fmt.Fprintln(out, "The seed did not fail in the same way when it was run again for this trace.")
	}
	fmt.Fprint(out, excerpt(trace.String()))
	output := strings.SplitAfter(r.Output, "\n")
	fmt.Fprint(out, strings.Join(output[:min(len(output), excerptLines)], ""))

	replay, path := fmt.Sprintf("make sim SEED=%d", r.Seed), fmt.Sprintf("bin/sim-%d.txt", r.Seed)
	if s.Fault != "" {
		replay, path = fmt.Sprintf("make sim-faults SEED=%d ARGS=%s", r.Seed, s.Fault), fmt.Sprintf("bin/sim-%d-%s.txt", r.Seed, s.Fault)
	}
	err := os.MkdirAll(filepath.Join(s.Root, "bin"), 0o755)
	if err == nil {
		err = os.WriteFile(filepath.Join(s.Root, path), []byte(trace.String()+r.Output), 0o644)
	}
	if err != nil {
		path = "not saved: " + err.Error()
	}
	fmt.Fprintf(out, "whole trace: %s\nreplay: %s\n", path, replay)
}

// excerpt returns the configuration in a trace, and the lines up to its first violation or its end.
func excerpt(trace string) string {
	var config, events []string
	for line := range strings.Lines(trace) {
		if fields := strings.Fields(line); len(fields) > 1 && fields[1] == "config" {
			config = append(config, line)
			continue
		}
		events = append(events, line)
		if strings.Contains(line, "VIOLATION") {
			break
		}
	}
	if omitted := len(events) - excerptLines; omitted > 0 {
		config, events = append(config, fmt.Sprintf("(%d lines omitted)\n", omitted)), events[omitted:]
	}
	return strings.Join(append(config, events...), "")
}
