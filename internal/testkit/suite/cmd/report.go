package main

import (
	"errors"
	"fmt"
	"io"
	"regexp"
	"slices"
	"strings"
	"time"
)

// report prints failures as they occur, and the totals at the end.
type report struct {
	options
	out *progress

	counts   map[outcome]int
	failures []job
	unlisted []string // skips
}

var statusLines = regexp.MustCompile(`(?m)^` + marker + `=== .*\n`)

func (rep *report) add(r result) {
	rep.counts[r.outcome]++
	if r.outcome == failed || rep.verbose {
		fmt.Fprintf(rep.out, "%s %v %.2fs, CPU %.2fs\n", r.outcome, r.job, r.elapsed.Seconds(), r.cpu.Seconds())
	}
	if r.outcome == failed {
		rep.failures = append(rep.failures, r.job)
		io.WriteString(rep.out, strings.ReplaceAll(statusLines.ReplaceAllString(r.output, ""), marker, "")+"\n")
	}
	for _, s := range unlistedSkips(r.pkg.name(), r.variant.name, r.output) {
		rep.unlisted = append(rep.unlisted, fmt.Sprintf("%v [%s]", s, r.variant.name))
	}
}

func (rep *report) finish() error {
	rep.out.stop()
	slices.Sort(rep.unlisted)
	for _, line := range rep.unlisted {
		fmt.Fprintln(rep.out, "NOT TESTED", line)
	}
	for _, j := range rep.failures {
		fmt.Fprintln(rep.out, "FAIL", j)
	}
	note := ""
	if !rep.full && rep.counts[skipped] > 0 {
		note = "; make test-full also runs the slow ones, and those that need root or other programs"
	}
	fmt.Fprintf(rep.out, "the tests took %v%s\n%d passed, %d failed, %d skipped\n",
		time.Since(rep.out.startedAt).Round(time.Second), note, rep.counts[passed], rep.counts[failed], rep.counts[skipped])
	switch {
	case len(rep.failures) > 0:
		return errors.New("tests failed")
	case rep.strict && len(rep.unlisted) > 0:
		return errUnlistedSkips
	}
	return nil
}
