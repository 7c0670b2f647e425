//go:build sim

package sim

import (
	"slices"
	"testing"

	"holdfast/internal/sim/rules"
	"holdfast/internal/sim/seeds"
)

func TestEveryFaultOfTheSeedsHasAFloor(t *testing.T) {
	for seed := range seeds.Full() {
		for _, f := range chooseSettings(seed).faults {
			if !slices.ContainsFunc(rules.Floors, func(floor rules.Floor) bool { return floor.Count == "fault "+f.name }) {
				t.Fatalf("the fault %q has no floor", f.name)
			}
		}
	}
}

func TestAnyRangeOfSeedsHasEveryFocus(t *testing.T) {
	for _, first := range []uint64{1, 1 << 40} {
		chosen := map[string]bool{}
		for seed := range seeds.Range(first, first+1000) {
			chosen[chooseSettings(seed).focus] = true
		}
		if len(chosen) != len(focuses) {
			t.Errorf("the seeds from %d have only the focuses %v", first, chosen)
		}
	}
}
