package main

import (
	"regexp"
	"strings"
	"testing"
	"time"

	"holdfast/internal/testkit/suite"
)

func TestOutcomes(t *testing.T) {
	const sample = "holdfast/internal/testkit/suite/cmd/testdata/sample"
	repeating := plan{suite: suite.FullSuite, first: variant{name: "first"},
		repeats: []variant{{name: "other", setting: suite.Mode, packages: []string{sample}, env: []string{"SAMPLE_MODE=other"}}}}
	b := &builder{dir: t.TempDir()}
	all, err := b.buildAndList(t.Context(), []string{sample}, repeating)
	if err != nil {
		t.Fatal(err)
	}
	for name, c := range map[string]struct {
		plan       plan
		run        string
		wantOK     bool
		wantOutput []string
	}{
		"pass and skip":              {basicPlan, "Passes|Only", true, []string{"2 passed, 0 failed, 1 skipped"}},
		"failures":                   {basicPlan, "Passes|Fails$|Exits", false, []string{"the cause", "1 passed, 2 failed, 0 skipped"}},
		"basic suite does not rerun": {basicPlan, "FailsOnce", false, []string{"0 passed, 1 failed"}},
		"no match":                   {basicPlan, "Nothing", false, nil},
		"full suite does not rerun":  {repeating, "FailsOnce|FullOnly", false, []string{"1 passed, 1 failed, 0 skipped"}},
		"summary":                    {basicPlan, "Passes", true, []string{"TestPasses [basic]: 3 samples\n"}},
		"full suite skips basic":     {repeating, "FullOnly|BasicOnly", true, []string{"1 passed, 0 failed, 1 skipped"}},
		"panic":                      {repeating, "Panics", false, []string{"0 passed, 1 failed"}},
		"repeats only tests that use the setting": {repeating, "Uses", false, []string{"TestUsesMode [other]", "3 passed, 1 failed"}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Setenv("SAMPLE_DIR", t.TempDir())
			var out strings.Builder
			o := options{run: regexp.MustCompile(c.run), parallel: 2, timeout: time.Minute}
			if err := c.plan.run(t.Context(), b, all, o, &out); (err == nil) != c.wantOK {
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
