package main

import (
	"path/filepath"
	"slices"
	"testing"
	"time"

	"holdfast/internal/tools/chaos"
)

func TestSelectedFaults(t *testing.T) {
	for _, tt := range []struct {
		faults, endpoint string
		want             int // number of faults; 0 means an error
	}{
		{"all", "holdfast", len(chaos.Faults) - 30},
		{"all", "haproxy", len(chaos.Faults) - 38},
		{"large", "holdfast", 1},
		{"f1", "holdfast", 1},
		{"kill-*,switchovers", "holdfast", 10},
		{"f5n,f2,f2", "holdfast", 3},
		{"starved", "haproxy-majority", 0},
		{"", "holdfast", 0},
		{"f1,nope", "holdfast", 0},
	} {
		got, err := options{faults: tt.faults, endpoint: tt.endpoint}.selectedFaults()
		if len(got) != tt.want || (err != nil) != (tt.want == 0) {
			t.Errorf("-faults %q: got %d faults, error %v", tt.faults, len(got), err)
		}
	}
}

func TestTwoNodesLeaveOutFaultsWithTwoReplicas(t *testing.T) {
	o := options{faults: "all", endpoint: "holdfast", variant: chaos.Variant{Nodes: 2}}
	faults, err := o.selectedFaults()
	has := func(name string) bool {
		return slices.ContainsFunc(faults, func(f chaos.Fault) bool { return f.Name == name })
	}
	if err != nil || !has("crash") || has("crash-lag") {
		t.Errorf("crash selected: %t, crash-lag selected: %t, error %v", has("crash"), has("crash-lag"), err)
	}
}

// TestParallelRunsAreAllRecorded uses a server that does not exist, so that each run ends at once.
func TestParallelRunsAreAllRecorded(t *testing.T) {
	dir := t.TempDir()
	o := options{faults: "f1,f2", endpoint: "direct", release: "confirmed", runs: 3, parallel: 4,
		server: filepath.Join(dir, "missing"), results: filepath.Join(dir, "results")}
	records, err := o.runAll(t.Context())
	saved, readErr := options{show: o.results}.readRecords()
	if len(records) != 6 || len(saved) != 6 || err != nil || readErr != nil {
		t.Errorf("%d runs returned (%v) and %d saved (%v), want 6", len(records), err, len(saved), readErr)
	}
}

func TestSettings(t *testing.T) {
	o := options{endpoint: "holdfast", mode: "shared,dedicated", release: "confirmed,promoted"}
	all, err := o.settings()
	want := chaos.Setting{Endpoint: "holdfast", Mode: "dedicated", Release: "confirmed"}
	if err != nil || len(all) != 4 || all[2] != want {
		t.Errorf("settings() = %+v, %v", all, err)
	}
}

func TestWrongUsage(t *testing.T) {
	for _, o := range []options{
		{faults: "nope", endpoint: "direct", release: "confirmed"},
		{faults: "f1", endpoint: "nope", release: "confirmed"},
		{faults: "f1", endpoint: "holdfast", release: "nope"},
		{faults: "f1", endpoint: "holdfast", release: "confirmed", mode: "nope"},
		{faults: "f1", endpoint: "holdfast", release: "confirmed", variant: chaos.Variant{Nodes: 1}},
		{faults: "f1", endpoint: "holdfast", release: "confirmed", variant: chaos.Variant{OnCrash: "nope"}},
		{faults: "f1", endpoint: "holdfast", release: "confirmed", variant: chaos.Variant{Switchovers: -1}},
		{faults: "crash-lag", endpoint: "holdfast", release: "confirmed", variant: chaos.Variant{Nodes: 2}},
	} {
		if code := o.main(t.Context()); code != 2 {
			t.Errorf("%+v: exit code %d, want 2", o, code)
		}
	}
}

// TestSavedResultsCanBeShown checks that saved records are read back unchanged, and that -show
// fails if a run has no report.
func TestSavedResultsCanBeShown(t *testing.T) {
	o := options{results: filepath.Join(t.TempDir(), "results")}
	setting := chaos.Setting{Variant: chaos.Variant{Nodes: 2}, Endpoint: "holdfast", Release: "promoted"}
	good := chaos.Record{Setting: setting, Fault: "f1", Seconds: 20, Report: &chaos.Report{Fault: "f1", Acked: 7, WriteGap: time.Second}}
	for _, r := range []chaos.Record{good, good} {
		if err := o.appendRecord(r); err != nil {
			t.Fatal(err)
		}
	}
	shown := options{show: o.results}
	records, err := shown.readRecords()
	if err != nil || len(records) != 2 || records[1].Setting != setting || records[1].Report.WriteGap != time.Second {
		t.Fatalf("readRecords() = %+v, %v", records, err)
	}
	if code := shown.main(t.Context()); code != 0 {
		t.Errorf("exit code %d, want 0", code)
	}
	if err := o.appendRecord(chaos.Record{Setting: setting, Fault: "f2", Failure: "no cluster"}); err != nil {
		t.Fatal(err)
	}
	if code := shown.main(t.Context()); code != 1 {
		t.Errorf("exit code %d, want 1 because a run has no report", code)
	}
}
