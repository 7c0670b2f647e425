//go:build sim

package sim

import (
	"io"
	"os"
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

// TestSeeds runs a few seeds in worker processes. It is also their entry point, because synctest
// needs a *testing.T.
func TestSeeds(t *testing.T) {
	if seeds.IsWorker() {
		seeds.Serve(t, func(seed uint64, trace io.Writer) any { return Run(t, seed, trace) })
		return
	}
	if err := thisSimulator(t).Check(t.Context(), seeds.Quick(), seeds.Options{}, t.Output()).Err(); err != nil {
		t.Error(err)
	}
}

func TestFullSetPassesAndReachesFloors(t *testing.T) {
	suite.Slow(t)
	totals := thisSimulator(t).Check(t.Context(), seeds.Full(), seeds.Options{}, t.Output())
	t.Log(totals)
	if err := totals.Err(); err != nil {
		t.Fatal(err)
	}
	if err := totals.CheckFloors(); err != nil {
		t.Error(err)
	}
}
