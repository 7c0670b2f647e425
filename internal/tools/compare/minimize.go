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
func (env *testEnv) minimize(ctx context.Context, scenario Scenario, diff string) Difference {
	d := Difference{Scenario: scenario, Description: diff}
	deadline := time.Now().Add(minimizeTimeout)
	for smaller := true; smaller; {
		smaller = false
		for candidate := range smallerScenarios(d.Scenario) {
			if ctx.Err() != nil || time.Now().After(deadline) {
				break
			}
			if diff, err := env.compare(candidate, searchTimeout); err == nil && diff != "" {
				d.Scenario, d.Description, smaller = candidate, diff, true
				break
			}
		}
	}
	for range 5 {
		if diff, err := env.compare(d.Scenario, confirmTimeout); err == nil && diff != "" {
			d.Description = diff
			return d
		}
	}
	d.Unreproduced = true
	return d
}

// smallerScenarios yields reductions of s, from dropping half of its steps down to dropping a
// single argument.
func smallerScenarios(s Scenario) func(yield func(Scenario) bool) {
	return func(yield func(Scenario) bool) {
		for chunk := (len(s) + 1) / 2; chunk > 0; chunk /= 2 {
			for i := 0; i+chunk <= len(s) && len(s) > chunk; i += chunk {
				if !yield(slices.Delete(slices.Clone(s), i, i+chunk)) {
					return
				}
			}
		}
		for i, step := range s {
			for smaller := range smallerSteps(step) {
				c := slices.Clone(s)
				c[i] = smaller
				if !yield(c) {
					return
				}
			}
		}
	}
}

func smallerSteps(step Step) func(yield func(Step) bool) {
	return func(yield func(Step) bool) {
		if step.SplitSeed != 0 {
			unsplit := step
			if unsplit.SplitSeed = 0; !yield(unsplit) {
				return
			}
		}
		for chunk := (len(step.Commands) + 1) / 2; chunk > 0; chunk /= 2 {
			for i := 0; i+chunk <= len(step.Commands) && len(step.Commands) > chunk; i += chunk {
				smaller := step
				if smaller.Commands = slices.Delete(slices.Clone(step.Commands), i, i+chunk); !yield(smaller) {
					return
				}
			}
		}
		for i, c := range step.Commands {
			for j := len(c) - 1; j > 0; j-- {
				smaller := step
				smaller.Commands = slices.Clone(step.Commands)
				if smaller.Commands[i] = slices.Delete(slices.Clone(c), j, j+1); !yield(smaller) {
					return
				}
			}
		}
	}
}
