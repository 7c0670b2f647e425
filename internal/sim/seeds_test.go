//go:build sim

package sim

import (
	"io"
	"os"
	"strings"
	"testing"

	"holdfast/internal/sim/seeds"
	"holdfast/internal/testkit/suite"
)

// minCounts is what the fixed seeds must contain.
var minCounts = map[string]int{"failovers": 1000, countStrongReads: 500, countConfirmedReads: 1000, countCrashes: 15, countDroppedWrites: 5}

func thisSimulator(t *testing.T) seeds.Simulator {
	binary, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	return seeds.Simulator{Binary: binary, Root: "../..", Limit: seeds.DefaultLimit}
}

// TestSeeds runs the fixed seeds in worker processes. It is also their entry point, because synctest
// needs a *testing.T.
func TestSeeds(t *testing.T) {
	if seeds.IsWorker() {
		seeds.Serve(t, func(seed uint64, trace io.Writer) any { return Run(t, seed, trace) })
		return
	}
	s := thisSimulator(t)
	fixed, err := seeds.Fixed(s.Root)
	if err != nil {
		t.Fatal(err)
	}
	totals := s.Check(t.Context(), fixed, seeds.Options{}, t.Output())
	for line := range strings.Lines(totals.String()) {
		t.Attr(suite.AttrSummary, strings.TrimSpace(line))
	}
	if err := totals.Err(); err != nil {
		t.Fatal(err)
	}
	for name, want := range minCounts {
		if n := totals.Counts[name]; n < want {
			t.Errorf("the fixed seeds contain %d %s, want at least %d", n, name, want)
		}
	}
}
