package main

import (
	"errors"
	"fmt"
	"io"
	"maps"
	"regexp"
	"slices"
	"strings"
	"time"

	"holdfast/internal/testkit/suite"
)

// report prints failures as they occur, and the totals at the end.
type report struct {
	out       io.Writer
	verbose   bool
	startedAt time.Time

	counts   map[string]map[outcome]int // by package and variant
	failures []result
	summary  []string
	untested []string // skipped because root or a program was missing
	finished int
}

var (
	statusLines   = regexp.MustCompile(`(?m)^` + marker + `=== .*\n`)
	summaryLines  = regexp.MustCompile(marker + `=== ATTR  \S+ ` + suite.AttrSummary + ` (.*)`)
	notTestedLine = regexp.MustCompile(`SKIPPED, not tested.*`)
)

func (rep *report) add(r result) {
	rep.countsFor(r.job)[r.outcome]++
	rep.print(r)
	if r.outcome == failed {
		rep.failures = append(rep.failures, r)
	}
	if reason := notTestedLine.FindString(r.output); reason != "" {
		rep.untested = append(rep.untested, fmt.Sprintf("%v: %s", r.job, reason))
	}
	for _, match := range summaryLines.FindAllStringSubmatch(r.output, -1) {
		rep.summary = append(rep.summary, fmt.Sprintf("%v: %s", r.job, match[1]))
	}
	if rep.finished++; rep.finished%200 == 0 && !rep.verbose {
		fmt.Fprintf(rep.out, "%d done\n", rep.finished)
	}
}

func (rep *report) countsFor(j job) map[outcome]int {
	key := fmt.Sprintf("%s [%s]", j.pkg.ImportPath, j.variant.name)
	if rep.counts == nil {
		rep.counts = map[string]map[outcome]int{}
	}
	if rep.counts[key] == nil {
		rep.counts[key] = map[outcome]int{}
	}
	return rep.counts[key]
}

func (rep *report) print(r result) {
	if r.outcome == failed || rep.verbose {
		fmt.Fprintf(rep.out, "%s %v %.2fs, CPU %.2fs\n", r.outcome, r.job, r.elapsed.Seconds(), r.cpu.Seconds())
	}
	if r.outcome == failed {
		fmt.Fprintln(rep.out, strings.ReplaceAll(statusLines.ReplaceAllString(r.output, ""), marker, ""))
	}
}

func (rep *report) finish() error {
	total := map[outcome]int{}
	for _, key := range slices.Sorted(maps.Keys(rep.counts)) {
		c, status := rep.counts[key], "ok"
		if c[failed] > 0 {
			status = "FAIL"
		}
		fmt.Fprintf(rep.out, "%-4s %-44s %4d run, %d skipped\n", status, key, c[passed]+c[failed], c[skipped])
		for o, n := range c {
			total[o] += n
		}
	}
	slices.Sort(rep.untested)
	for _, line := range slices.Concat(rep.summary, rep.untested) {
		fmt.Fprintln(rep.out, line)
	}
	for _, r := range rep.failures {
		fmt.Fprintf(rep.out, "FAIL %v\n", r.job)
	}
	fmt.Fprintf(rep.out, "the tests took %v\n%d passed, %d failed, %d skipped\n", time.Since(rep.startedAt).Round(time.Second), total[passed], total[failed], total[skipped])
	if total[failed] > 0 {
		return errors.New("tests failed")
	}
	return nil
}
