package compare

import (
	"context"
	"slices"
	"time"
)

// minimizeTimeout limits the time spent minimizing a scenario.
const minimizeTimeout = 30 * time.Second

// minimize removes the parts of a scenario that are not needed to show a difference, and then
// checks that the difference is reproducible.
func (w *testEnv) minimize(ctx context.Context, scenario Scenario, diff string) Difference {
	d := Difference{Scenario: scenario, Description: diff}
	deadline := time.Now().Add(minimizeTimeout)
	for smaller := true; smaller; {
		smaller = false
		for t := range smallerScenarios(d.Scenario) {
			if ctx.Err() != nil || time.Now().After(deadline) {
				break
			}
			if diff, err := w.compare(t, searchTimeout); err == nil && diff != "" {
				d.Scenario, d.Description, smaller = t, diff, true
				break
			}
		}
	}
	for range 5 {
		if diff, err := w.compare(d.Scenario, confirmTimeout); err == nil && diff != "" {
			d.Description = diff
			return d
		}
	}
	d.Unreproduced = true
	return d
}

// smallerScenarios yields reductions of t, from dropping half of its steps down to dropping a
// single argument.
func smallerScenarios(t Scenario) func(yield func(Scenario) bool) {
	return func(yield func(Scenario) bool) {
		for chunk := (len(t) + 1) / 2; chunk > 0; chunk /= 2 {
			for i := 0; i+chunk <= len(t) && len(t) > chunk; i += chunk {
				if !yield(slices.Delete(slices.Clone(t), i, i+chunk)) {
					return
				}
			}
		}
		for i, step := range t {
			for smaller := range smallerSteps(step) {
				c := slices.Clone(t)
				c[i] = smaller
				if !yield(c) {
					return
				}
			}
		}
	}
}

func smallerSteps(t Step) func(yield func(Step) bool) {
	return func(yield func(Step) bool) {
		if t.SplitSeed != 0 {
			unsplit := t
			if unsplit.SplitSeed = 0; !yield(unsplit) {
				return
			}
		}
		for chunk := (len(t.Commands) + 1) / 2; chunk > 0; chunk /= 2 {
			for i := 0; i+chunk <= len(t.Commands) && len(t.Commands) > chunk; i += chunk {
				smaller := t
				if smaller.Commands = slices.Delete(slices.Clone(t.Commands), i, i+chunk); !yield(smaller) {
					return
				}
			}
		}
		for i, c := range t.Commands {
			for j := len(c) - 1; j > 0; j-- {
				smaller := t
				smaller.Commands = slices.Clone(t.Commands)
				if smaller.Commands[i] = slices.Delete(slices.Clone(c), j, j+1); !yield(smaller) {
					return
				}
			}
		}
	}
}
