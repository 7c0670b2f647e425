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
)

// report prints failures as they occur, and the totals at the end.
type report struct {
	out       io.Writer
	verbose   bool
	startedAt time.Time

	counts   map[string]map[outcome]int // by package and variant
	failures []result
	flaky    []job    // failed, then passed alone
	untested []string // skipped because root or a program was missing
	finished int
}

var (
	statusLines   = regexp.MustCompile(`(?m)^` + marker + `=== .*\n`)
	notTestedLine = regexp.MustCompile(`SKIPPED, not tested.*`)
)

func (p *report) add(r result) {
	p.countsFor(r.job)[r.outcome]++
	p.print(r)
	if r.outcome == failed {
		p.failures = append(p.failures, r)
	}
	if reason := notTestedLine.FindString(r.output); reason != "" {
		p.untested = append(p.untested, fmt.Sprintf("%v: %s", r.job, reason))
	}
	if p.finished++; p.finished%200 == 0 && !p.verbose {
		fmt.Fprintf(p.out, "%d done\n", p.finished)
	}
}

func (p *report) countsFor(j job) map[outcome]int {
	key := fmt.Sprintf("%s [%s]", j.pkg.ImportPath, j.variant.name)
	if p.counts == nil {
		p.counts = map[string]map[outcome]int{}
	}
	if p.counts[key] == nil {
		p.counts[key] = map[outcome]int{}
	}
	return p.counts[key]
}

func (p *report) print(r result) {
	if r.outcome == failed || p.verbose {
		fmt.Fprintf(p.out, "%s %v %.2fs, CPU %.2fs\n", r.outcome, r.job, r.elapsed.Seconds(), r.cpu.Seconds())
	}
	if r.outcome == failed {
		fmt.Fprintln(p.out, strings.ReplaceAll(statusLines.ReplaceAllString(r.output, ""), marker, ""))
	}
}

// rerunnable returns the failed jobs, unless there are more than limit or one of them crashed.
func (p *report) rerunnable(limit int) (jobs []job) {
	if len(p.failures) > limit || slices.ContainsFunc(p.failures, result.crashed) {
		return nil
	}
	for _, r := range p.failures {
		jobs = append(jobs, r.job)
	}
	return jobs
}

func (p *report) addRerun(r result) {
	p.print(r)
	if r.outcome != passed {
		return
	}
	p.failures = slices.DeleteFunc(p.failures, func(f result) bool { return f.job.String() == r.job.String() })
	p.flaky = append(p.flaky, r.job)
	p.countsFor(r.job)[failed]--
	p.countsFor(r.job)[passed]++
}

func (p *report) finish() error {
	total := map[outcome]int{}
	for _, key := range slices.Sorted(maps.Keys(p.counts)) {
		c, status := p.counts[key], "ok"
		if c[failed] > 0 {
			status = "FAIL"
		}
		fmt.Fprintf(p.out, "%-4s %-44s %4d run, %d skipped\n", status, key, c[passed]+c[failed], c[skipped])
		for o, n := range c {
			total[o] += n
		}
	}
	slices.Sort(p.untested)
	for _, line := range p.untested {
		fmt.Fprintln(p.out, line)
	}
	for _, j := range p.flaky {
		fmt.Fprintf(p.out, "FLAKY %v: failed, then passed alone\n", j)
	}
	for _, r := range p.failures {
		fmt.Fprintf(p.out, "FAIL %v\n", r.job)
	}
	fmt.Fprintf(p.out, "the tests took %v\n%d passed, %d failed, %d skipped\n", time.Since(p.startedAt).Round(time.Second), total[passed], total[failed], total[skipped])
	if total[failed] > 0 {
		return errors.New("tests failed")
	}
	return nil
}
