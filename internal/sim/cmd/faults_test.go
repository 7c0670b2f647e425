package main

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"holdfast/internal/sim/rules"
	"holdfast/internal/sim/seeds"
	"holdfast/internal/sim/simbuild"
)

// This test runs itself under other file names, which tell it how to end.
func TestFindNeedsPassAndFailure(t *testing.T) {
	endings := map[string]func(){
		"pass": func() {},
		"fail": t.Fail,
		"skip": t.SkipNow,
		"hang": func() { time.Sleep(time.Hour) },
		"crash": func() {
			go panic("in another goroutine")
			time.Sleep(time.Hour)
		},
	}
	if end := endings[filepath.Base(os.Args[0])]; end != nil {
		end()
		return
	}
	self, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	dir := t.TempDir()
	for name := range endings {
		if err := os.Symlink(self, filepath.Join(dir, name)); err != nil {
			t.Fatal(err)
		}
	}
	for _, c := range []struct {
		without, with, suffix string
		found                 bool
	}{
		{"pass", "fail", "", true},
		{"pass", "crash", "", true},
		{"pass", "pass", "", false},
		{"pass", "skip", "", false},
		{"pass", "hang", "", false},
		{"pass", "absent", "", false},
		{"fail", "fail", "", false},
		{"skip", "fail", "", false},
		{"pass", "fail", "Misspelled", false},
		{"pass", "fail", "/absent", false},
	} {
		f := testFinder{options: options{limit: time.Minute}}
		if c.with == "hang" {
			f.limit = 200 * time.Millisecond
		}
		_, err := f.compare(t.Context(), filepath.Join(dir, c.without), filepath.Join(dir, c.with), simbuild.Test{Dir: ".", Name: t.Name() + c.suffix})
		if (err == nil) != c.found {
			t.Errorf("%+v: error %v", c, err)
		}
	}
}

func TestFindWithSeeds(t *testing.T) {
	each := func(r seeds.Result) seedRunner {
		return func(selected iter.Seq[uint64]) iter.Seq[seeds.Result] {
			return func(yield func(seeds.Result) bool) {
				for seed := range selected {
					result := r
					if result.Seed = seed; !yield(result) {
						return
					}
				}
			}
		}
	}
	clean := each(seeds.Result{})
	violating := each(seeds.Result{Violations: []seeds.Violation{{Check: "reply"}}})
	excusing := each(seeds.Result{Counts: map[string]int{rules.ExemptionPrefix + "x": 1}})
	for _, c := range []struct {
		original, planted seedRunner
		found             bool
		text              string
	}{
		{clean, clean, false, "not found in 3 seeds"},
		{clean, violating, true, "found by 3 of 3 seeds"},
		{violating, violating, false, "ignoring 3 seeds"},
		{clean, excusing, true, "over the ceiling in 3 seeds: exemption x"},
		{excusing, excusing, false, "not found in 3 seeds"},
	} {
		line, err := findWithSeeds(c.original, c.planted, seeds.Range(1, 3), true)
		if (err == nil) != c.found || !strings.Contains(fmt.Sprint(line, err), c.text) {
			t.Errorf("got %q, %v, want %q", line, err, c.text)
		}
	}
}

func TestOneMissedFaultFailsTheRun(t *testing.T) {
	find := func(_ context.Context, f simbuild.Fault) (string, error) {
		if f.Name == "b" {
			return "", errors.New("does not compile")
		}
		return "found", nil
	}
	var out strings.Builder
	err := report(t.Context(), []simbuild.Fault{{Name: "a"}, {Name: "b"}, {Name: "c"}}, find, 2, &out)
	if fmt.Sprint(err) != "not found:\nb: does not compile" || !strings.Contains(out.String(), "2 of 3 faults found") {
		t.Errorf("error %v after:\n%s", err, &out)
	}
}
