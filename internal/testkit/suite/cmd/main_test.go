package main

import (
	"bytes"
	"io"
	"os/exec"
	"regexp"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"holdfast/internal/testkit/suite"
)

const sample = "holdfast/internal/testkit/suite/cmd/testdata/sample"

func TestOutcomes(t *testing.T) {
	repeating := plan{suite: suite.FullSuite, first: variant{name: "race", env: []string{suite.RaceEnv + "=1"}},
		repeats: []variant{noRace, {name: "other", setting: suite.Mode, packages: []string{sample}, env: []string{"SAMPLE_MODE=other"}}}}
	b := &builder{dir: t.TempDir()}
	quick, packages, err := options{run: regexp.MustCompile(""), packages: []string{sample}}.selection(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	all, err := b.buildAndList(t.Context(), packages, quick, &progress{out: io.Discard})
	if err != nil {
		t.Fatal(err)
	}
	for name, c := range map[string]struct {
		plan       plan
		run        string
		wantOK     bool
		wantOutput []string
	}{
		"pass and skip":              {basicPlan, "Passes|Only|NoRace", true, []string{"2 passed, 0 failed, 1 skipped"}},
		"failures":                   {basicPlan, "Passes|Fails$|Exits", false, []string{"the cause", "1 passed, 2 failed, 0 skipped"}},
		"basic suite does not rerun": {basicPlan, "FailsOnce", false, []string{"0 passed, 1 failed"}},
		"no match":                   {basicPlan, "Nothing", false, nil},
		"full suite does not rerun":  {repeating, "FailsOnce|FullOnly", false, []string{"1 passed, 1 failed, 0 skipped"}},
		"repeat without race":        {repeating, "FullOnly|NoRace|Slow", true, []string{"3 passed, 0 failed, 1 skipped"}},
		"slow":                       {quick, "Slow", true, []string{"0 passed, 0 failed, 1 skipped"}},
		"slow and selected":          {basicPlan, "Slow", true, []string{"1 passed"}},
		"unlisted skip":              {basicPlan, "Skips", false, []string{"TestSkips: too busy [basic]"}},
		"unlisted subtest":           {basicPlan, "HidesSkip", false, []string{"TestHidesSkip/outer/silent", "1 passed"}},
		"skip of another variant":    {repeating, "NeverRuns", false, []string{"NOT TESTED"}},
		"skip of another test":       {basicPlan, "BorrowsReason", false, []string{"NOT TESTED"}},
		"panic":                      {repeating, "Panics", false, []string{"0 passed, 1 failed"}},
		"repeats only tests that use the setting": {repeating, "Uses", false, []string{"TestUsesMode [other]", "3 passed, 1 failed"}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Setenv("SAMPLE_DIR", t.TempDir())
			var out strings.Builder
			o := options{run: regexp.MustCompile(c.run), parallel: 2, timeout: time.Minute, strict: true}
			for i := range all {
				all[i].variant = c.plan.first
			}
			p := startProgress(&out)
			err := c.plan.run(t.Context(), b, all, o, p)
			if p.stop(); (err == nil) != c.wantOK {
				t.Errorf("run = %v:\n%s", err, &out)
			}
			for _, text := range c.wantOutput {
				if !strings.Contains(out.String(), text) {
					t.Errorf("output lacks %q:\n%s", text, &out)
				}
			}
		})
	}
}

func TestSkipsInOutputOfGoTest(t *testing.T) {
	t.Setenv(suite.Env, "")
	for test, skips := range map[string]bool{"TestPasses": false, "TestSkips": true, "TestHidesSkip": true} {
		printed, err := output(exec.Command("go", "test", "-trimpath", "-vet=off", "-v", "-run", test, sample))
		if err != nil {
			t.Fatal(err)
		}
		for _, strict := range []bool{false, true} {
			var out strings.Builder
			err := checkOutput("sample", strict, bytes.NewReader(printed), &out)
			added, copied := strings.CutPrefix(out.String(), string(printed))
			if !copied || (err != nil) != (strict && skips) || strings.Contains(added, "NOT TESTED sample "+test) != skips {
				t.Errorf("%s, strict: %t: error %v and output %q", test, strict, err, &out)
			}
		}
	}
}

func TestProgressIsRepeated(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var out strings.Builder
		p := startProgress(&out)
		p.begin("building")
		p.update("1 done")
		time.Sleep(31 * time.Second)
		p.stop()
		time.Sleep(time.Minute)
		if want := "    0s  building\n   15s  1 done\n   30s  1 done\n"; out.String() != want {
			t.Errorf("got %q, want %q", &out, want)
		}
	})
}
