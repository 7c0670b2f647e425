package recent

import (
	"testing"
	"time"
)

var start = time.Date(2026, 5, 4, 12, 0, 0, 0, time.UTC)

func TestIncreaseEndsAndBeginsAgain(t *testing.T) {
	var c Counters
	for _, step := range []struct {
		elapsed     time.Duration
		total, want uint64
	}{{0, 2, 2}, {Window, 2, 2}, {Window + 1, 2, 0}, {2 * Window, 3, 1}, {3 * Window, 5, 3}, {4 * Window, 5, 3}, {5 * Window, 6, 1}} {
		if got := c.Observe(start.Add(step.elapsed), "x", step.total, "").Count; got != step.want {
			t.Errorf("after %v: increase = %d, want %d", step.elapsed, got, step.want)
		}
	}
}

func TestReloadsKeepTheWindowAndTheNode(t *testing.T) {
	var first, second, third Counters
	first.Observe(start, "x", 2, "old")
	for range 2 { // a predecessor sends its state twice
		second.Inherit(first.Export(start.Add(time.Minute)))
	}
	third.Inherit(second.Export(start.Add(2 * time.Minute)))
	if got, want := third.Observe(start.Add(Window), "x", 0, "new"), (Increase{2, Event{start, "old"}}); got != want {
		t.Errorf("at the end of the window: %v, want %v", got, want)
	}
	if got := third.Observe(start.Add(Window+1), "x", 0, "new"); got.Count != 0 {
		t.Errorf("after the window: %v, want none", got)
	}
	if got := second.Observe(start.Add(time.Minute), "x", 1, "new"); got.Count != 3 || got.Node != "new" {
		t.Errorf("after another event: %v, want 3, the last on the new node", got)
	}
}
