package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"time"

	"holdfast/internal/testkit/suite"
)

// job is one run of one top-level test.
type job struct {
	pkg            pkg
	test           string
	variant        variant
	testBinary     string
	holdfastBinary string
}

func (j job) String() string {
	return fmt.Sprintf("%s %s [%s]", j.pkg.name(), j.test, j.variant.name)
}

func (j job) command(ctx context.Context, args ...string) *exec.Cmd {
	cmd := exec.CommandContext(ctx, j.testBinary, args...)
	cmd.Dir = j.pkg.Dir
	cmd.Env = slices.Concat(cmd.Environ(), []string{
		"CI=true",           // fail instead of skipping if a required program is missing
		suite.RaceEnv + "=", // unless the variant sets it
		"HOLDFAST_TEST_PROGRAM=" + j.holdfastBinary,
		"GORACE=atexit_sleep_ms=0 " + os.Getenv("GORACE"), // the default adds a second to every process
	}, j.variant.env)
	// A separate session lets us kill the test together with its children, and gives it a fair
	// share of the CPU.
	cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true}
	cmd.Cancel = func() error { return syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL) }
	cmd.WaitDelay = 10 * time.Second
	return cmd
}

type outcome string

const (
	passed  outcome = "PASS"
	failed  outcome = "FAIL"
	skipped outcome = "SKIP"
)

type result struct {
	job
	outcome      outcome
	output       string
	elapsed, cpu time.Duration
}

// marker prefixes the testing package's own output lines under -test.v=test2json.
const marker = "\x16"

func (j job) run(ctx context.Context, timeout time.Duration, env ...string) result {
	if j.variant.sim {
		timeout *= 5 // the full set of seeds computes for minutes, with only a share of the cores
	}
	// Let the test's own timeout fire first, because it prints the stacks.
	ctx, cancel := context.WithTimeout(ctx, timeout+time.Minute)
	defer cancel()
	cmd := j.command(ctx, "-test.run=^"+j.test+"$", "-test.v=test2json", "-test.paniconexit0",
		"-test.parallel=4", "-test.timeout="+timeout.String())
	cmd.Env = append(cmd.Env, env...)
	start := time.Now()
	out, err := cmd.CombinedOutput()
	r := result{job: j, outcome: failed, output: string(out), elapsed: time.Since(start)}
	if state := cmd.ProcessState; state != nil {
		r.cpu = state.UserTime() + state.SystemTime()
	}
	switch {
	case errors.Is(err, exec.ErrWaitDelay):
		r.output += "the test left a process running\n"
	case err != nil:
		r.output += err.Error() + "\n"
	case r.hasOutcomeLine(passed):
		r.outcome = passed
	case r.hasOutcomeLine(skipped):
		r.outcome = skipped
	default:
		r.output += "the test did not run\n"
	}
	return r
}

func (r result) hasOutcomeLine(o outcome) bool {
	return strings.Contains(r.output, fmt.Sprintf("%s--- %s: %s (", marker, o, r.test))
}

// hasAttr reports whether the test or one of its subtests set an attribute.
func (r result) hasAttr(key, value string) bool {
	return regexp.MustCompile(marker + `=== ATTR  \S+ ` + key + " " + value + "\n").MatchString(r.output)
}

// usesSetting reports whether the test should be repeated with other values of the setting.
func (r result) usesSetting(s suite.Setting) bool {
	return r.hasAttr(suite.AttrUses, string(s)) && !r.hasAttr(suite.AttrNoRepeat, string(s))
}
