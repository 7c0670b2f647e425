package doctor

import (
	"bytes"
	"strings"
	"testing"
	"time"

	"github.com/rs/zerolog"
)

// A trouble is logged after settleTime, again after relogInterval, and when it is resolved. A short
// gap does not resolve it.
func TestHistoryLogsTroubles(t *testing.T) {
	var out bytes.Buffer
	var h History
	log, start := zerolog.New(&out), time.Date(2026, 5, 4, 12, 0, 0, 0, time.UTC)
	observeAt := func(seconds int, present bool) []Trouble {
		now := start.Add(time.Duration(seconds) * time.Second)
		var troubles []Trouble
		if present {
			troubles = []Trouble{{ID: "replica-down", Severity: Warning, About: "a:1", Text: "a:1 is down"}}
		}
		troubles = h.SetSince(now, troubles)
		h.Log(now, troubles, log)
		return troubles
	}
	for _, step := range []struct {
		elapsed int
		present bool
		wantLog string
	}{
		{0, true, ""}, {2, true, ""}, {4, true, "a:1 is down"}, {5, true, ""}, {6, false, ""}, {12, true, ""}, {600, true, ""},
		{605, true, "a:1 is down"}, {610, false, ""}, {616, false, "resolved: a:1 is down"}, {617, false, ""}, {700, true, ""}, {704, true, "a:1 is down"},
	} {
		out.Reset()
		troubles := observeAt(step.elapsed, step.present)
		if got := out.String(); step.wantLog == "" && got != "" || !strings.Contains(got, step.wantLog) {
			t.Errorf("after %d s: log = %q, want %q", step.elapsed, got, step.wantLog)
		}
		if step.present && step.elapsed < 700 && !troubles[0].Since.Equal(start) {
			t.Errorf("after %d s: Since = %v, want the start time", step.elapsed, troubles[0].Since)
		}
	}
}

// Neither a counter's initial value nor an old increase counts as recent.
func TestRecentIncreaseIgnoresBaselineAndOldGrowth(t *testing.T) {
	var h History
	began := time.Now()
	for _, step := range []struct {
		elapsed     time.Duration
		total, want uint64
	}{{0, 7, 0}, {time.Second, 9, 2}, {time.Minute, 9, 2}, {4 * time.Minute, 10, 3}, {13 * time.Minute, 10, 3}, {15 * time.Minute, 10, 0}, {16 * time.Minute, 12, 2}} {
		if got := h.RecentIncrease(began.Add(step.elapsed), "x", step.total); got != step.want {
			t.Errorf("after %v: increase = %d, want %d", step.elapsed, got, step.want)
		}
	}
}
