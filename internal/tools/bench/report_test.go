//go:build linux

package main

import (
	"encoding/json"
	"math"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"
)

// oneSecondResult returns the result of a run that lasted one second.
func oneSecondResult(commands int64, proxy time.Duration) loadResult {
	return loadResult{commands: commands, totalCommands: commands, mallocs: float64(commands) / 4, p50: 500 * time.Microsecond,
		usage: cpuUsage{wall: time.Second, proxy: proxy, redis: 400 * time.Millisecond, generator: 250 * time.Millisecond}}
}

// tableCell returns the endpoint's cell in the nth row (from 0) with the given name.
func tableCell(t *testing.T, tab table, endpoint, name string, nth int) string {
	t.Helper()
	column := slices.Index(tab.header, endpoint)
	if column < 0 {
		t.Fatalf("no column %q in %q", endpoint, tab.header)
	}
	for _, row := range tab.rows {
		if strings.TrimSpace(row[0]) != name {
			continue
		}
		if nth == 0 {
			return row[column]
		}
		nth--
	}
	t.Fatalf("no such row: %q", name)
	return ""
}

func TestReportTakesRatiosWithinARound(t *testing.T) {
	c := classes[1]
	endpoints := []endpoint{{name: epDirect}, {name: epHAProxy1, binary: "x"}, {name: epShared, binary: "x", isHoldfast: true}}
	var r report
	// In round 1 the machine is twice as slow for every endpoint. In round 2 holdfast has errors.
	for round, slow := range []int64{1, 2, 1} {
		used := time.Duration(slow) * time.Second / 2
		r.Runs = append(r.Runs,
			newRunRecord(c, endpoints[0], round, oneSecondResult(100_000/slow, 0)),
			newRunRecord(c, endpoints[1], round, oneSecondResult(50_000/slow, used)),
			newRunRecord(c, endpoints[2], round, oneSecondResult(80_000/slow, used)))
	}
	r.Runs[8].Errors, r.Runs[8].FirstError = 2, "closed"
	unsupported := endpoint{name: "unsupported", skipRules: []func(class) string{
		func(class) string { return "no" }, func(class) string { return "" }, func(class) string { return "never" },
	}}
	tab := r.classTable(c, append(endpoints, endpoint{name: "absent"}, unsupported))
	for _, want := range []struct {
		endpoint, row string
		nth           int
		text          string
	}{
		{epDirect, "commands/s", 0, "100000"}, {epDirect, "x direct", 0, "1.00"}, {epDirect, "proxy CPU us/command", 0, "-"}, {epDirect, "x haproxy-1t", 1, "-"},
		{epDirect, "p50 us", 0, "500"}, {epDirect, "Redis CPU us/command", 0, "4.00"}, {epDirect, "generator CPU us/command", 0, "2.50"},
		{epDirect, "cores: generator", 0, "0.25"}, {epDirect, "cores: Redis", 0, "0.40"}, {epDirect, "proxy allocations/command", 0, "-"},
		{epHAProxy1, "x direct", 0, "0.50"}, {epHAProxy1, "proxy CPU us/command", 0, "10.0"}, {epHAProxy1, "x haproxy-1t", 1, "1.00"}, {epHAProxy1, "errors", 0, "0"},
		{epShared, "x direct", 0, "0.80"}, {epShared, "x haproxy-1t", 0, "1.60"}, {epShared, "proxy CPU us/command", 0, "6.25"},
		{epShared, "x haproxy-1t", 1, "0.62"}, {epShared, "proxy allocations/command", 0, "0.25"}, {epShared, "errors", 0, "2"},
	} {
		if got := tableCell(t, tab, want.endpoint, want.row, want.nth); got != want.text {
			t.Errorf("%s of %s = %q, want %q", want.row, want.endpoint, got, want.text)
		}
	}
	if len(tab.header) != 4 || !slices.Equal(tab.notes, []string{epShared + ", round 2: closed", "unsupported skipped: no; never"}) || r.errorCount() != 2 {
		t.Errorf("columns %q, notes %q, %d errors", tab.header, tab.notes, r.errorCount())
	}
}

func TestReportNotesSaturatedGenerator(t *testing.T) {
	res := oneSecondResult(1000, 0)
	res.usage.generator = 950 * time.Millisecond
	r := report{Runs: []runRecord{newRunRecord(classes[0], endpoint{name: epDirect}, 0, res)}}
	if notes := r.classTable(classes[0], []endpoint{{name: epDirect}}).notes; len(notes) != 1 || !strings.Contains(notes[0], "the generator used 0.95 cores") {
		t.Errorf("notes %q", notes)
	}
}

func TestReportOfIdleConnections(t *testing.T) {
	c := idleClass("idle", 1000)
	e := endpoint{name: "mine", binary: "x"}
	cost := idleCost{opened: 500, busyResult: loadResult{errors: 1, firstError: "full"}, idleUsage: cpuUsage{wall: time.Second, proxy: 20 * time.Millisecond}}
	cost.before = footprints{proxy: footprint{rss: 1024, anon: 500, fds: 10}, redis: footprint{fds: 7}}
	cost.after = footprints{proxy: footprint{rss: 2048, anon: 1500, fds: 1010}, redis: footprint{fds: 507}}
	r := report{Runs: []runRecord{newRunRecord(c, e, 0, cost.busyResult), newRunRecord(c, endpoint{name: epDirect}, 0, oneSecondResult(1, 0))}}
	r.Runs[0].Idle, r.Runs[1].Idle = newIdleRecord(e, cost), newIdleRecord(endpoint{name: epDirect}, idleCost{opened: 1000})
	tab := r.classTable(c, []endpoint{{name: epDirect}, e})
	for row, want := range map[string]string{"idle connections": "500", "proxy KiB/idle": "2.05", "proxy descriptors/idle": "2.00",
		"Redis descriptors/idle": "1.00", "proxy RSS MiB, idle": "2.00", "cores: proxy, all idle": "0.02", "commands/s": "-"} {
		if got := tableCell(t, tab, "mine", row, 0); got != want {
			t.Errorf("%s = %q, want %q", row, got, want)
		}
	}
	if got := tableCell(t, tab, epDirect, "proxy KiB/idle", 0); got != noValue {
		t.Errorf("memory per client without a proxy = %q, want no value", got)
	}
	path := filepath.Join(t.TempDir(), "raw.json")
	if err := r.save(path); err != nil {
		t.Fatal(err)
	}
	text, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	var decoded report
	if err := json.Unmarshal(text, &decoded); err != nil || decoded.Runs[0].Idle.FdsPerClient != 2 || decoded.Runs[0].FirstError != "full" {
		t.Errorf("read back %+v, %v", decoded.Runs, err)
	}
}

// newTestReport builds a report with one run per endpoint and round. Each pair is commands per
// second and foreign load in cores.
func newTestReport(class string, results map[string][][2]float64) *report {
	r := &report{}
	for name, rounds := range results {
		for round, f := range rounds {
			r.Runs = append(r.Runs, runRecord{Class: class, Endpoint: name, Round: round, Seconds: 1, Commands: 1,
				PerSecond: f[0], ForeignCores: f[1], ProxyCPU: f[0]})
		}
	}
	return r
}

func TestEvaluateTarget(t *testing.T) {
	rate := target{class: "c", endpoint: "mine", baseline: "its", metric: throughput, atLeast: true, limit: 0.8, stretchGoal: 1, loadSensitive: true}
	cost := target{class: "c", endpoint: "mine", baseline: "its", metric: proxyCPU, limit: 0.5}
	for _, c := range []struct {
		name              string
		tgt               target
		subject, baseline [][2]float64
		result, met       string
	}{
		{"met", rate, [][2]float64{{90, 0}}, [][2]float64{{100, 0}}, "0.90", "yes"},
		{"stretch goal", rate, [][2]float64{{110, 0}}, [][2]float64{{100, 0}}, "1.10", "yes, stretch goal too"},
		{"rounded as printed", rate, [][2]float64{{79.6, 0}}, [][2]float64{{100, 0}}, "0.80", "yes"},
		{"missed", rate, [][2]float64{{79, 0}}, [][2]float64{{100, 0}}, "0.79", "no"},
		{"median", rate, [][2]float64{{10, 0}, {90, 0}, {95, 0}}, [][2]float64{{100, 0}, {100, 0}, {100, 0}}, "0.90 (0.10 to 0.95)", "yes"},
		{"noisy round is ignored", rate, [][2]float64{{10, 0.2}, {90, 0}}, [][2]float64{{100, 0}, {100, 0.19}}, "0.90", "yes"},
		{"noisy baseline", rate, [][2]float64{{90, 0}}, [][2]float64{{100, 0.2}}, noValue, "not comparable"},
		{"CPU cost ignores noise", cost, [][2]float64{{50, 1}}, [][2]float64{{100, 1}}, "0.50", "yes"},
		{"cost", cost, [][2]float64{{51, 0}}, [][2]float64{{100, 0}}, "0.51", "no"},
		{"no runs", cost, nil, [][2]float64{{100, 1}}, noValue, "not measured"},
		{"no baseline runs", cost, [][2]float64{{50, 1}}, nil, noValue, "not measured"},
	} {
		r := newTestReport("c", map[string][][2]float64{"mine": c.subject, "its": c.baseline})
		if result, met := r.evaluate(c.tgt); result != c.result || met != c.met {
			t.Errorf("%s: %q, %q; want %q, %q", c.name, result, met, c.result, c.met)
		}
	}
	r := newTestReport("c", map[string][][2]float64{"mine": {{50, 0}}, "its": {{100, 0}}})
	r.Runs[0].Errors = 1
	if _, met := r.evaluate(cost); met != "not measured" {
		t.Errorf("result for a run with errors = %q, want not measured", met)
	}
}

func TestTargetsNameClassesAndEndpointsThatExist(t *testing.T) {
	endpoints := allEndpoints("", "", "")
	for _, tgt := range targets {
		if _, err := selectClasses(tgt.class); err != nil {
			t.Errorf("%v: %v", tgt, err)
		}
		for _, name := range []string{tgt.endpoint, tgt.baseline} {
			if name != "" && !slices.ContainsFunc(endpoints, func(e endpoint) bool { return e.name == name }) {
				t.Errorf("%v: no endpoint %q", tgt, name)
			}
		}
		if roundToHundredths(tgt.limit) != tgt.limit || roundToHundredths(tgt.stretchGoal) != tgt.stretchGoal {
			t.Errorf("%v: limit or stretch goal has more than two decimals", tgt)
		}
	}
	tab := (&report{}).targetTable()
	if len(tab.rows) != len(targets) || tab.rows[0][2] != "not measured" ||
		tab.rows[0][0] != "holdfast-shared, c50: CPU per command <= 0.50 x haproxy-1t (stretch goal 0.35)" {
		t.Errorf("%d rows, the first %q", len(tab.rows), tab.rows[0])
	}
}

func TestAllocationsAreNaNWithoutCommands(t *testing.T) {
	if v := allocations(newRunRecord(classes[0], endpoint{name: epShared, isHoldfast: true}, 0, loadResult{})); !math.IsNaN(v) {
		t.Errorf("allocations = %v", v)
	}
}

func TestSelectClassesAndEndpoints(t *testing.T) {
	subset, err := selectClasses("c50,idle15k")
	if err != nil || len(subset) != 2 || subset[0].name != "c50" || subset[1].idleConns != 15_000 {
		t.Errorf("selectClasses = %+v, %v", subset, err)
	}
	if all, err := selectClasses(""); err != nil || len(all) != len(classes) {
		t.Errorf("%d classes by default, %v", len(all), err)
	}
	if _, err := selectClasses("c50,nothing"); err == nil || !strings.Contains(err.Error(), `"nothing"`) {
		t.Errorf("unknown class: err = %v", err)
	}
	table := allEndpoints("/nonexistent/holdfast", "", "/nonexistent/bench")
	if _, _, err := selectEndpoints(table, "direct,holdfast-dedicated"); err == nil {
		t.Error("an explicitly selected endpoint with a missing binary was accepted")
	}
	if _, _, err := selectEndpoints(table, "nothing"); err == nil {
		t.Error("an unknown endpoint was accepted")
	}
	selected, skipped, err := selectEndpoints(table, "")
	if err != nil || len(selected) == 0 || selected[0].name != epDirect || !strings.Contains(strings.Join(skipped, "\n"), epDedicated) {
		t.Errorf("selected %v, skipped %q, err = %v", endpointNames(selected), skipped, err)
	}
}
