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
	fixed := seeds.Full()
	totals := s.Check(t.Context(), fixed, seeds.Options{}, t.Output())
	for line := range strings.Lines(totals.String()) {
		t.Attr(suite.AttrSummary, strings.TrimSpace(line))
	}
	if err := totals.Err(); err != nil {
		t.Fatal(err)
	}
	if err := totals.CheckFloors(); err != nil {
		t.Error(err)
	}
}
