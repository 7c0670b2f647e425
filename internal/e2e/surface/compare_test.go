package surface

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"
)

// exceptionsRelease is the only release whose lines may appear in exceptions.txt.
const exceptionsRelease = "18176ed"

// compare returns the incompatibilities between the current facts and the releases. resolve
// translates a release's line to current type names. exceptions is the content of exceptions.txt.
func compare(current facts, releases map[string][]string, exceptions string, resolve func(string) string) (problems []string) {
	problem := func(format string, args ...any) { problems = append(problems, fmt.Sprintf(format, args...)) }
	excepted := facts{}
	for group := range strings.SplitSeq(exceptions, "\n\n") {
		for _, line := range contentLines(group) {
			excepted[line] = true
			switch {
			case !strings.HasPrefix(strings.TrimSpace(group), "#"):
				problem("the exception has no reason: %s", line)
			case !slices.Contains(releases[exceptionsRelease], line):
				problem("the exception is not a line of %s: %s", exceptionsRelease, line)
			case current[resolve(line)]:
				problem("the exception is no longer needed: %s", line)
			}
		}
	}

	broken := map[string][]string{} // the releases that have the line
	for _, release := range slices.Sorted(maps.Keys(releases)) {
		for _, line := range releases[release] {
			if !current[resolve(line)] && (release != exceptionsRelease || !excepted[line]) {
				broken[line] = append(broken[line], release)
			}
		}
	}
	all := current.sorted()
	for _, line := range slices.Sorted(maps.Keys(broken)) {
		brokenReleases := broken[line]
		if i := slices.IndexFunc(all, func(candidate string) bool {
			return subject(candidate) == subject(line) && !slices.Contains(releases[brokenReleases[0]], candidate)
		}); i >= 0 {
			problem("changed, was in %s: %s\n\tnow: %s", strings.Join(brokenReleases, ", "), line, all[i])
		} else {
			problem("missing, was in %s: %s", strings.Join(brokenReleases, ", "), line)
		}
	}
	return problems
}

// subject returns a line without its value. It is only used to show the new value of a changed
// line.
func subject(line string) string {
	if words := strings.Fields(line); words[0] == "go" {
		return words[1] + " " + words[2][:min(4, len(words[2]))] // func, type, field, ...
	}
	for _, separator := range []string{" default ", " type ", ": "} {
		if head, _, ok := strings.Cut(line, separator); ok {
			return head + separator
		}
	}
	if strings.HasPrefix(line, "json ") {
		return line[:strings.LastIndex(line, " ")]
	}
	return line
}

// contentLines returns the lines of a file that are neither empty nor comments.
func contentLines(text string) []string {
	return slices.DeleteFunc(strings.Split(text, "\n"), func(line string) bool { return line == "" || line[0] == '#' })
}

func TestCompare(t *testing.T) {
	const (
		unchanged = "route GET /"
		old       = "key a default 1s"
		newer     = "key a default 2s"
		exception = "# Conflicts.\n" + old + "\n"
	)
	releases := map[string][]string{"18176ed": {unchanged, old}, "8f31a87": {unchanged, newer}}
	for _, c := range []struct {
		name       string
		current    facts
		exceptions string
		want       string
	}{
		{"addition", facts{unchanged: true, newer: true, "route GET /new": true}, exception, ""},
		{"removal", facts{newer: true}, exception, "missing, was in 18176ed, 8f31a87: " + unchanged},
		{"change", facts{unchanged: true, "key a default 3s": true}, exception, "changed, was in 8f31a87: " + newer + "\n\tnow: key a default 3s"},
		{"exception for both releases", facts{newer: true}, exception + unchanged, "missing, was in 8f31a87: " + unchanged},
		{"exception for the later release", facts{unchanged: true}, exception + newer,
			"the exception is not a line of 18176ed: " + newer + "; missing, was in 8f31a87: " + newer},
		{"needless exception", facts{unchanged: true, old: true, newer: true}, exception, "the exception is no longer needed: " + old},
		{"exception without a reason", facts{unchanged: true, newer: true}, "# Header.\n\n" + old, "the exception has no reason: " + old},
	} {
		problems := compare(c.current, releases, c.exceptions, func(line string) string { return line })
		if got := strings.Join(problems, "; "); got != c.want {
			t.Errorf("%s: got %q, want %q", c.name, got, c.want)
		}
	}
}
