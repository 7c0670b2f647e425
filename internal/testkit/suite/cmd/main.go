// Command cmd runs the tests for "make test" and "make test-full".
//
// It builds each test binary once and runs every top-level test in a process of its own, many at
// a time. Most tests wait for real servers, and many check their process for leaked goroutines and
// descriptors, which rules out t.Parallel.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"os/signal"
	"regexp"
	"runtime"
	"syscall"
	"time"

	"holdfast/internal/testkit/suite"
)

type options struct {
	full     bool
	run      *regexp.Regexp
	parallel int
	verbose  bool
	timeout  time.Duration
	packages []string
}

func main() {
	o := options{run: regexp.MustCompile("")}
	flag.BoolVar(&o.full, "full", false, "run the full suite")
	flag.Func("run", "run only the top-level tests that match this `regexp`", func(s string) (err error) {
		o.run, err = regexp.Compile(s)
		return err
	})
	flag.IntVar(&o.parallel, "p", min(8*runtime.GOMAXPROCS(0), maxParallel), "run at most `n` tests at a time")
	flag.BoolVar(&o.verbose, "v", false, "list each test with its elapsed and CPU time")
	flag.DurationVar(&o.timeout, "timeout", 8*time.Minute, "time limit of one test")
	flag.Parse()
	if o.parallel < 1 || o.parallel > maxParallel {
		fmt.Fprintf(os.Stderr, "-p must be between 1 and %d\n", maxParallel)
		os.Exit(2)
	}
	if o.packages = flag.Args(); len(o.packages) == 0 {
		o.packages = []string{"./..."}
	}

	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM, syscall.SIGHUP)
	err := run(ctx, o, os.Stdout)
	stop()
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}

func run(ctx context.Context, o options, out io.Writer) error {
	dir, err := os.MkdirTemp("", "holdfast-tests-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)

	p := basicPlan
	if o.full {
		if p, err = fullPlan(); err != nil {
			return err
		}
	}
	fmt.Fprintln(out, "building the tests")
	b := &builder{dir: dir}
	if _, err := goBuild(ctx, false, "build", "-o", b.holdfastBinary(), "holdfast/cmd/holdfast"); err != nil {
		return err
	}
	all, err := b.buildAndList(ctx, o.packages, p)
	if err != nil {
		return err
	}
	return p.run(ctx, b, all, o, out)
}

func (p plan) run(ctx context.Context, b *builder, all []packageTests, o options, out io.Writer) error {
	var jobs []job
	for _, pt := range all {
		for _, name := range pt.names {
			if o.run.MatchString(name) {
				jobs = append(jobs, b.newJob(pt.pkg, name, p.first))
			}
		}
	}
	if len(jobs) == 0 {
		return errors.New("no test matches")
	}
	fmt.Fprintf(out, "running %d tests\n", len(jobs))

	rep := &report{out: out, verbose: o.verbose, startedAt: time.Now()}
	run := func(j job) result { return j.run(ctx, o.timeout, suite.Env+"="+p.suite) }
	done := func(r result) []job {
		rep.add(r)
		return p.repeatJobs(r, b)
	}
	schedule(ctx, jobs, o.parallel, run, done)
	if ctx.Err() != nil {
		return context.Cause(ctx)
	}
	return rep.finish()
}
