package health

import (
	"testing"
	"time"

	"holdfast/internal/peak"
	"holdfast/proxy"
)

// The bucket of these samples reaches from 10 s to 30 s.
func TestPercentilesAreCappedAtTheLargestSampleOfTheirPeriod(t *testing.T) {
	var h history
	var counters proxy.Counters
	var total, node peak.Series
	cumulative := func() sample {
		counters.Peaks = []peak.Latency{{}, {Total: total.Snapshot(), Node: node.Snapshot()}}
		return cumulativeSample(proxy.Stats{Masters: []proxy.MasterStats{{Counters: counters}}})
	}
	addSecond := func(took time.Duration) {
		before := cumulative()
		for range 50 {
			counters.Whole.Add(took)
			total.Add(took)
			counters.Node.Add(took - time.Second)
			node.Add(took - time.Second)
		}
		h.add(cumulative().sub(before))
	}
	addSecond(14 * time.Second)
	addSecond(12 * time.Second)
	if p := h.plots()[1]; p.Now != "12.0s" || p.Most != "14.0s" {
		t.Errorf("%s: now %s, peak %s; want 12.0s and 14.0s", p.Title, p.Now, p.Most)
	}
	if got, want := h.latency(0), (Latency{100, 14, 14, 13, 13}); got != want {
		t.Errorf("latency = %v, want %v", got, want)
	}
	for range latencySamples {
		addSecond(12 * time.Second)
	}
	if got := h.latency(0); got.Most != 12 || got.NodeMost != 11 {
		t.Errorf("latency a minute later = %v, want a p99 of 12, and 11 at the node", got)
	}
}
