package chaos

import (
	"maps"
	"slices"
	"testing"
	"time"

	"holdfast/internal/testkit/redistest"
)

func TestLimits(t *testing.T) {
	const ms = time.Millisecond
	for _, tt := range []struct {
		name, fault  string
		gap, latency time.Duration
		timeline     timeline
		want         []string
	}{
		{"at the limit", "switchovers", 1500 * ms, 1500 * ms, timeline{}, nil},
		{"long write gap", "crash", 1501 * ms, 0, timeline{}, []string{"gap exceeded"}},
		{"one client waits long", "crash-lag", second, 13 * second, timeline{}, []string{"gap exceeded"}},
		{"no limit", "restart", time.Hour, time.Hour, timeline{}, nil},
		{"full copy", "switchovers", 0, 0, timeline{measurements: measurements{fullCopies: 1}}, []string{"full copies"}},
		{"replicas follow in time", "large", 0, 0, timeline{measurements: measurements{followDelay: 3 * second}}, nil},
		{"replicas follow late", "large", 0, 0, timeline{measurements: measurements{followDelay: 3001 * ms}}, []string{"follow exceeded"}},
		{"one failover", "crash-lag", 0, 0, timeline{measurements: measurements{wantFailovers: 1}, failovers: 1}, nil},
		{"two failovers", "crash-lag", 0, 0, timeline{measurements: measurements{wantFailovers: 1}, failovers: 2}, []string{"extra failovers"}},
		{"any number of failovers", "f2", 0, 0, timeline{failovers: 2}, nil},
	} {
		f, rep := faultByName(t, tt.fault), &Report{WriteGap: tt.gap, MaxLatency: tt.latency}
		rep.checkLimits(f, &tt.timeline)
		if got := rep.FailedColumns(f, "confirmed"); !slices.Equal(got, tt.want) {
			t.Errorf("%s: failed columns = %q, want %q", tt.name, got, tt.want)
		}
	}
}

// TestLossesAfterKill checks that a crash may lose only writes that the killed process had
// acknowledged and no replica had.
func TestLossesAfterKill(t *testing.T) {
	killed := &timeline{promotions: []time.Duration{12 * second}, end: 30 * second,
		measurements: measurements{killedAt: 10 * second, replicated: map[storedWrite]bool{{"k", "replicated"}: true}}}
	for _, tt := range []struct {
		write  write
		stored []string
		want   []string
	}{
		{writeAt("replicated", 9, acked), []string{"replicated"}, nil},
		{writeAt("replicated", 9, acked), nil, []string{"lost (replicated)"}},
		{writeAt("replicated", 9, unknown), nil, []string{"lost (replicated)"}},
		{writeAt("not replicated", 9, acked), nil, nil},
		{writeAt("to the empty master", 11, acked), nil, []string{"lost (old master)"}},
	} {
		rep := newReport()
		rep.checkSeries("x", &series{key: "k", writes: []write{tt.write}}, seriesData{stored: tt.stored}, killed)
		if got := rep.FailedColumns(faultByName(t, "restart"), "confirmed"); !slices.Equal(got, tt.want) {
			t.Errorf("%+v, stored %q: failed columns = %q, want %q", tt.write, tt.stored, got, tt.want)
		}
	}
}

// TestReadStoredWrites checks that the writes are found under the keys of the clients' series.
func TestReadStoredWrites(t *testing.T) {
	n := redistest.New(t, redistest.Options{}).Nodes[0]
	load := &workload{counts: make(map[string]int)}
	w, p := newWriter(load.newClient("writer")).(*writer), newPipeliner(load.newClient("pipeliner")).(*pipeliner)
	s := newSelectClient(load.newClient("select")).(*selectClient)
	writerID, pipelinerID := w.ids.next(), p.ids.next()
	for _, command := range [][]any{
		{"RPUSH", w.list.key, "a"}, {"SET", writerID, ""}, {"SET", pipelinerID, ""},
		{"RPUSH", s.list.key, "b"}, {"MOVE", s.list.key, s.list.db}, {"RPUSH", "queue:producer-1", "c"},
	} {
		if _, err := n.Do(t.Context(), command...); err != nil {
			t.Fatal(err)
		}
	}
	want := map[storedWrite]bool{{w.list.key, "a"}: true, {w.keys.key, writerID}: true, {p.keys.key, pipelinerID}: true, {s.list.key, "b"}: true}
	if got, err := readStoredWrites(t.Context(), n); err != nil || !maps.Equal(got, want) {
		t.Errorf("got %v, %v; want %v", got, err, want)
	}
}

func TestFirstRanked(t *testing.T) {
	record := func(offset, id string) map[string]string {
		return map[string]string{"slave-repl-offset": offset, "runid": id}
	}
	if got := firstRanked([]map[string]string{record("99", "a"), record("100", "c"), record("100", "b")}); got["runid"] != "b" {
		t.Errorf("got %v, want the lower run ID of those with the highest offset", got)
	}
}

func TestCountFailovers(t *testing.T) {
	var tl timeline
	tl.countFailovers("# Executing user requested FAILOVER of 'm'\n# +try-failover master m\n# +elected-leader master m\n")
	tl.countFailovers("# +try-failover master m\n# -failover-abort-not-elected master m\n# +try-failover master m\n# +elected-leader master m\n")
	if tl.failovers != 2 || tl.requests != 1 {
		t.Errorf("%d failovers and %d requests, want 2 and 1", tl.failovers, tl.requests)
	}
}
