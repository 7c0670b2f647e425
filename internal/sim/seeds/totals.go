package seeds

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"holdfast/internal/sim/rules"
)

// Totals is the sum of results.
type Totals struct {
	rules.Tally
	Last uint64 // the last seed

	cpu    time.Duration
	failed []Result
}

func (t *Totals) add(r Result) {
	t.Add(r.Seed, r.Counts)
	t.Last = r.Seed
	t.cpu += r.CPU
	if v := r.Failure(); v != nil {
		t.failed = append(t.failed, Result{Seed: r.Seed, Violations: []Violation{*v}})
	}
}

func (t *Totals) String() string {
	failovers := t.Counts["failovers"]
	text := fmt.Sprintf("%d seeds, %d failed, %d failovers, %.1f CPU seconds, %.0f failovers per CPU second\n",
		t.Seeds, len(t.failed), failovers, t.cpu.Seconds(), float64(failovers)/max(t.cpu, time.Microsecond).Seconds())
	return text + formatCounts(t.Counts) + t.Report()
}

func formatCounts(counts map[string]int) string {
	if len(counts) == 0 {
		return ""
	}
	var items []string
	for _, name := range slices.Sorted(maps.Keys(counts)) {
		if !rules.HasCeiling(name) {
			items = append(items, fmt.Sprintf("%s %d", name, counts[name]))
		}
	}
	return "counts: " + strings.Join(items, ", ") + "\n"
}

// Err lists the failed seeds by the check of their first violation. If none failed, it checks the ceilings.
func (t *Totals) Err() error {
	const withText, listed = 3, 50
	if len(t.failed) == 0 {
		return t.CheckCeilings()
	}
	byCheck := map[string][]Result{}
	for _, r := range t.failed {
		byCheck[r.Failure().Check] = append(byCheck[r.Failure().Check], r)
	}
	var text strings.Builder
	for _, check := range slices.Sorted(maps.Keys(byCheck)) {
		results := byCheck[check]
		fmt.Fprintf(&text, "\n%s (%d):", check, len(results))
		for _, r := range results[:min(len(results), listed)] {
			fmt.Fprintf(&text, " %d", r.Seed)
		}
		if len(results) > listed {
			text.WriteString(" ...")
		}
		for _, r := range results[:min(len(results), withText)] {
			fmt.Fprintf(&text, "\n    seed %d: %s", r.Seed, r.Failure().Text)
		}
	}
	return fmt.Errorf("%d of %d seeds failed%s", len(t.failed), t.Seeds, &text)
}
