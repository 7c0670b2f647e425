package health

import (
	"strings"
	"testing"
	"time"

	"holdfast/sentinel"
)

func TestOutlookSaysWhatTheSentinelsWillDo(t *testing.T) {
	waiting := sentinel.Detection{DownAt: noon.Add(13 * time.Second), DownAfter: 25 * time.Second}
	for want, change := range map[string]func(*sentinel.MasterStats){
		"wait about 13s more before they consider the master down (down-after-milliseconds 25000). Then they elect": func(m *sentinel.MasterStats) { m.Detection = waiting },

		"wait about 1s more":                      func(m *sentinel.MasterStats) { m.Detection.DownAt = noon.Add(-time.Second) },
		"none is eligible":                        func(m *sentinel.MasterStats) { m.Detection, m.Replicas[0].Priority = waiting, 0 },
		"needs 2 Sentinels, but holdfast reaches": func(m *sentinel.MasterStats) { m.Detection, m.SightedSentinels = waiting, 1 },
		"consider the master down. Next":          func(m *sentinel.MasterStats) { m.Detection.Agreed = true },
		"are promoting 10.0.0.1:6379":             func(m *sentinel.MasterStats) { m.Candidate = "10.0.0.1:6379" },
		"still replies to 3 of 3 Sentinels":       func(m *sentinel.MasterStats) { m.Detection.Hearing = 3 },
		"waits up to 30s for a master":            func(*sentinel.MasterStats) {},
		"aborted a failover 2.0s ago (not-elected)": func(m *sentinel.MasterStats) {
			m.Detection.Agreed, m.Abandoned = true, sentinel.Abandoned{Times: 1, Why: "not-elected", Last: noon.Add(-2 * time.Second)}
		},
	} {
		m := healthyFixture().master()
		m.Silent, m.View.State = true, sentinel.Doubt
		change(m)
		if got := outlook(noon, *m, 30); !strings.Contains(got, want) {
			t.Errorf("got %q, want %q", got, want)
		}
	}
	if got := outlook(noon, *healthyFixture().master(), 30); got != "" {
		t.Errorf("a healthy master has the outlook %q", got)
	}
}

func TestOutlookSaysWhatHoldfastRequests(t *testing.T) {
	const cause = "the master is gone"
	sent := func(ago time.Duration) sentinel.FailoverRequest {
		return sentinel.FailoverRequest{Cause: cause, Sentinel: "s:1", At: noon.Add(-ago)}
	}
	waiting := sentinel.FailoverRequest{Cause: cause, Waiting: "the offsets differ"}
	for _, c := range []struct {
		request sentinel.FailoverRequest
		silent  bool
		want    string
	}{
		{waiting, true, "A failover is needed, because the master is gone. holdfast has not requested one yet, because the offsets differ. On their own, the Sentinels would wait about 13s"},
		{waiting, false, "A failover is needed, because the master is gone. holdfast has not requested one yet, because the offsets differ. A command waits"},
		{sent(time.Second), true, "holdfast asked Sentinel s:1 for a failover 1.0s ago, because the master is gone. On their own"},
		{sent(time.Hour), true, "The Sentinels will wait"}, // from an earlier outage
	} {
		m := healthyFixture().master()
		m.Request, m.Silent, m.View.State, m.Unserved = c.request, c.silent, sentinel.Doubt, noon.Add(-2*time.Second)
		m.Detection.DownAt = noon.Add(13 * time.Second)
		if got := outlook(noon, *m, 30); !strings.HasPrefix(got, c.want) {
			t.Errorf("got %q, want %q", got, c.want)
		}
	}
}

// An earlier release reports the links that it saw before the master died.
func TestTextDoubtsLinksFromEarlierRelease(t *testing.T) {
	st := statusAtNoon(healthyFixture())
	st.Masters[0].State = "doubt"
	var b strings.Builder
	if err := st.WriteText(&b); err != nil || !strings.Contains(b.String(), "link unknown") || strings.Contains(b.String(), "2.0 KiB") {
		t.Errorf("error %v:\n%s", err, &b)
	}
}

func TestLatencyPlotHasNoFigureWithoutReplies(t *testing.T) {
	var h history
	for _, s := range []sample{{}, {}, {answered: 9, p99: time.Millisecond}, {answered: 9}, {waiting: 5}, {answered: 1, p99: time.Millisecond}, {waiting: 5}} {
		if h.add(s); len(h.samples) == 2 && h.plots()[1].Most != "" {
			t.Errorf("a peak before the first reply: %+v", h.plots()[1])
		}
	}
	if got := h.plots()[1]; got.Now != "" || got.Most != "1ms" || got.Path != "M295,1.0L295,1.0L296,1.0M298,1.0L298,1.0" {
		t.Errorf("plot = %+v, want no current value, and gaps only where there was no reply", got)
	}
}

// Commands are still forwarded to a master that hangs, so its clients do not count as waiting.
func TestPageShowsCommandsSentToSilentMaster(t *testing.T) {
	f := healthyFixture()
	f.master().Silent = true
	_, page := f.get(t, "/")
	if !strings.Contains(page, "5 commands unanswered") || !strings.Contains(page, `<span class="odd">serving, but a master is not replying`) {
		t.Error(page)
	}
}
