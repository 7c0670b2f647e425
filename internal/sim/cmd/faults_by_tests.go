package main

import (
	"context"
	"fmt"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"time"

	"holdfast/internal/sim/simbuild"
)

// testFinder runs scripted tests with and without a fault. It is safe for concurrent use.
type testFinder struct {
	options
	dir       string   // for binaries
	originals sync.Map // by package, a function that builds it once
}

func (f *testFinder) find(ctx context.Context, fault simbuild.Fault) (string, error) {
	test, err := fault.Test()
	if f.try != "" {
		test = simbuild.Test{Dir: filepath.Clean(f.try)}
	} else if err != nil {
		return "", err
	}
	original, planted := filepath.Join(f.dir, url.PathEscape(test.Package())), filepath.Join(f.dir, fault.Name+".test")
	buildOnce, _ := f.originals.LoadOrStore(test.Package(), sync.OnceValue(func() error {
		return simbuild.BuildUnoptimized(ctx, test.Package(), original, nil)
	}))
	if err := buildOnce.(func() error)(); err != nil {
		return "", err
	}
	defer os.Remove(planted)
	if err := simbuild.BuildUnoptimized(ctx, test.Package(), planted, &fault); err != nil {
		return "", err
	}
	if f.try != "" {
		return f.search(ctx, original, planted, test.Dir)
	}
	return f.compare(ctx, original, planted, test)
}

// compare checks that the test fails in the binary planted, and passes in original.
func (f *testFinder) compare(ctx context.Context, original, planted string, test simbuild.Test) (string, error) {
	with, failure := runTest(ctx, planted, test, f.limit)
	if with != fails {
		return "", fmt.Errorf("with the fault, %v %s", test, with)
	}
	if without, output := runTest(ctx, original, test, f.limit); without != passes {
		return "", fmt.Errorf("without the fault, %v %s:\n%s", test, without, output)
	}
	if f.verbose {
		return test.String() + "\n" + failure, nil
	}
	return test.String(), nil
}

// search lists the scripted tests that find the fault.
func (f *testFinder) search(ctx context.Context, original, planted, dir string) (string, error) {
	list := exec.CommandContext(ctx, original, "-test.list=^Test")
	list.Dir = dir
	names, err := list.Output()
	if err != nil {
		return "", fmt.Errorf("cannot list the tests of %s: %w", dir, err)
	}
	var found []string
	tried := 0
	for name := range strings.FieldsSeq(string(names)) {
		test := simbuild.Test{Dir: dir, Name: name}
		if test.RunsSeeds() || f.run != nil && !f.run.MatchString(name) {
			continue
		}
		tried++
		if line, err := f.compare(ctx, original, planted, test); err == nil {
			found = append(found, "\nTest: "+line)
		}
	}
	if len(found) == 0 {
		return "", fmt.Errorf("not found by %d tests", tried)
	}
	return fmt.Sprintf("found by %d of %d tests%s", len(found), tried, strings.Join(found, "")), nil
}

// outcome completes a sentence about a test.
type outcome string

const (
	passes  outcome = "passes"
	fails   outcome = "fails"
	skipped outcome = "is skipped"
	missing outcome = "does not exist or does not start"
	stopped outcome = "times out or is killed" // which an overloaded machine can also cause
)

func runTest(ctx context.Context, binary string, test simbuild.Test, limit time.Duration) (outcome, string) {
	pattern := "^" + strings.ReplaceAll(regexp.QuoteMeta(test.Name), "/", "$/^") + "$"
	cmd := exec.CommandContext(ctx, binary, "-test.v", "-test.run="+pattern, "-test.timeout="+limit.String())
	cmd.Dir, cmd.WaitDelay = test.Dir, 10*time.Second
	// A fault may show only in the default mode.
	cmd.Env = slices.DeleteFunc(cmd.Environ(), func(v string) bool { return strings.HasPrefix(v, "HOLDFAST_TEST_") })
	out, _ := cmd.CombinedOutput() // the output and the exit status say more
	switch output := string(out); {
	case !strings.Contains(output, "=== RUN   "+test.Name+"\n"):
		return missing, output
	case strings.Contains(output, "--- SKIP: "+test.Name+" ("):
		return skipped, output
	case cmd.ProcessState.Success():
		return passes, output
	case !cmd.ProcessState.Exited() || strings.Contains(output, "panic: test timed out"):
		return stopped, output
	default:
		return fails, output
	}
}
