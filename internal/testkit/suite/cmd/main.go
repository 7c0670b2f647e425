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
	"os"
	"os/signal"
	"regexp"
	"runtime"
	"slices"
	"syscall"
	"time"

	"holdfast/internal/testkit/suite"
)

type options struct {
	full     bool
	strict   bool // a skip that is not listed fails the run
	run      *regexp.Regexp
	parallel int
	verbose  bool
	timeout  time.Duration
	packages []string
}

func main() {
	o := options{run: regexp.MustCompile(""), strict: os.Getenv("CI") == "true"}
	flag.BoolVar(&o.full, "full", false, "run the full suite")
	flag.Func("run", "run only the top-level tests that match this `regexp`, also slow ones", func(s string) (err error) {
		o.run, err = regexp.Compile(s)
		return err
	})
	flag.IntVar(&o.parallel, "p", min(8*runtime.GOMAXPROCS(0), maxParallel), "run at most `n` tests at a time")
	flag.BoolVar(&o.verbose, "v", false, "list each test with its elapsed and CPU time")
	flag.DurationVar(&o.timeout, "timeout", 8*time.Minute, "time limit of one test; those of the simulator get five times as much")
	outputOf := flag.String("output-of", "", "run nothing, but check the skips in the output of go test -v for this `package` on standard input")
	flag.Parse()
	if o.parallel < 1 || o.parallel > maxParallel {
		fmt.Fprintf(os.Stderr, "-p must be between 1 and %d\n", maxParallel)
		os.Exit(2)
	}
	o.packages = flag.Args()

	var err error
	if *outputOf != "" {
		err = checkOutput(*outputOf, o.strict, os.Stdin, os.Stdout)
	} else {
		ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM, syscall.SIGHUP)
		err = run(ctx, o, startProgress(os.Stdout))
		stop()
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}

func run(ctx context.Context, o options, out *progress) error {
	defer out.stop()
	dir, err := os.MkdirTemp("", "holdfast-tests-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)

	out.begin("building holdfast")
	b := &builder{dir: dir}
	if _, err := goBuild(ctx, false, "build", "-o", b.holdfastBinary(), "holdfast/cmd/holdfast"); err != nil {
		return err
	}
	p, packages, err := o.selection(ctx)
	if err != nil {
		return err
	}
	all, err := b.buildAndList(ctx, packages, p, out)
	if err != nil {
		return err
	}
	return p.run(ctx, b, all, o, out)
}

// selection returns the plan and the packages that the options ask for.
func (o options) selection(ctx context.Context) (p plan, packages []pkg, err error) {
	if p = basicPlan; o.full {
		if p, err = fullPlan(); err != nil {
			return p, nil, err
		}
	} else if o.run.String() == "" {
		p.suite = suite.QuickSuite
	}
	if len(o.packages) > 0 {
		packages, err = listPackages(ctx, o.packages)
		return p, packages, err
	}
	packages, err = listPackages(ctx, []string{"./..."})
	if p.suite == suite.QuickSuite {
		packages = slices.DeleteFunc(packages, func(p pkg) bool { return !inQuickSuite(p) })
	}
	return p, packages, err
}

func (p plan) run(ctx context.Context, b *builder, all []job, o options, out *progress) error {
	jobs := slices.DeleteFunc(slices.Clone(all), func(j job) bool { return !o.run.MatchString(j.test) })
	if len(jobs) == 0 {
		return errors.New("no test matches")
	}
	finished, total := 0, len(jobs)
	out.begin("running %d tests", total)

	rep := &report{options: o, out: out, counts: map[outcome]int{}}
	run := func(j job) result { return j.run(ctx, o.timeout, suite.Env+"="+p.suite) }
	done := func(r result) []job {
		rep.add(r)
		repeats := p.repeatJobs(r, b)
		finished, total = finished+1, total+len(repeats)
		out.update("%d of %d tests done; failures: %d", finished, total, len(rep.failures))
		return repeats
	}
	schedule(ctx, jobs, o.parallel, run, done)
	if ctx.Err() != nil {
		return context.Cause(ctx)
	}
	return rep.finish()
}
