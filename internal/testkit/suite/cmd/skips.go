package main

import (
	"errors"
	"fmt"
	"io"
	"regexp"
	"slices"
	"strings"
)

// skip is a test or subtest that was skipped.
type skip struct {
	test string   // with its package, as in "proxy TestWait/shared"
	log  []string // includes the reason; cleanups may log after it
}

func (s skip) String() string {
	return fmt.Sprintf("%s: %s", s.test, strings.Join(s.log[max(0, len(s.log)-3):], "; "))
}

func (s skip) isListed(variant string) bool {
	return slices.ContainsFunc(listedSkips, func(l listedSkip) bool {
		return slices.Contains(strings.Fields(l.variants), variant) && strings.HasPrefix(s.test, l.tests) &&
			slices.ContainsFunc(s.log, func(line string) bool { return strings.HasPrefix(line, l.reason) })
	})
}

var (
	// These match the output of -test.v, and of -test.v=test2json.
	switchLine = regexp.MustCompile(`^` + marker + `?=== (?:RUN|CONT|NAME|ATTR) +(\S*)`)
	skipLine   = regexp.MustCompile(`(?:^|` + marker + `) *--- SKIP: (\S+) \(`)
	logLine    = regexp.MustCompile(`^ +\S+\.go:\d+: (.*)`)
)

// unlistedSkips returns the skips in a test binary's output that listedSkips does not allow.
func unlistedSkips(pkg, variant, output string) (unlisted []skip) {
	logs, current := map[string][]string{}, ""
	for line := range strings.Lines(output) {
		if m := switchLine.FindStringSubmatch(line); m != nil {
			current = m[1]
		} else if m := skipLine.FindStringSubmatch(line); m != nil {
			if s := (skip{pkg + " " + m[1], logs[m[1]]}); !s.isListed(variant) {
				unlisted = append(unlisted, s)
			}
		} else if m := logLine.FindStringSubmatch(line); m != nil {
			logs[current] = append(logs[current], m[1])
		}
	}
	return unlisted
}

var errUnlistedSkips = errors.New("with CI=true, a skip fails unless internal/testkit/suite/cmd/listed_skips.go lists it")

// checkOutput copies the output of "go test -v" for a package, and reports its skips.
func checkOutput(pkg string, strict bool, in io.Reader, out io.Writer) error {
	output, err := io.ReadAll(io.TeeReader(in, out))
	if err != nil {
		return err
	}
	unlisted := unlistedSkips(pkg, "go-test", string(output))
	for _, s := range unlisted {
		fmt.Fprintln(out, "NOT TESTED", s)
	}
	if strict && len(unlisted) > 0 {
		return errUnlistedSkips
	}
	return nil
}
