//go:build linux

// Command bench compares holdfast with other ways to one Redis: directly,
// through HAProxy and through twemproxy; and with a floor, the least that a loop
// of its kind can cost. It starts a throwaway Redis, a Sentinel and all proxies
// on the loopback, loads them in turn, prints one table per class of load as it
// finishes, and at the end what the project wants of itself beside what it reached.
//
// What makes the figures believable:
//   - All endpoints stand before the same Redis and are measured in turn within
//     every round; a ratio is taken within a round and the tables show medians.
//   - CPU time is the kernel's own count of nanoseconds (cpuTime), read at both
//     ends of the window in which the commands are counted.
//   - The load generator is this process: a single thread on epoll that does
//     nothing else in the window. What it costs, and how much of its core it
//     used, stands beside what the others cost; where it was near full, a note
//     says so.
//   - Every reply is checked against the one that had to come; a run with
//     errors is shown as such, counts for no target and makes the exit code 1.
//   - Foreign load, of processes that are not ours, is shown for every figure,
//     and a target of throughput or latency counts only while there is little.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"os/exec"
	"os/signal"
	"runtime"
	"slices"
	"strings"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// The load generator keeps one thread.
func init() { runtime.LockOSThread() }

func main() {
	o, err := parseFlags(os.Args[1:])
	if errors.Is(err, flag.ErrHelp) {
		os.Exit(0)
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, "bench:", err)
		os.Exit(2)
	}
	ctx, cancel := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	err = runBench(ctx, o)
	if ctx.Err() != nil {
		err = errors.New("interrupted")
	}
	cancel()
	if err != nil {
		fmt.Fprintln(os.Stderr, "bench:", err)
		os.Exit(1)
	}
}

// options is the command line.
type options struct {
	server    string // redis-server
	window    time.Duration
	rounds    int
	classes   []class
	endpoints []endpoint
	skipped   []string // endpoints that are left out, and why
	jsonPath  string
	reload    bool   // measure what a reload costs, and nothing else
	floorPort string // port; not empty: be that server
}

func parseFlags(args []string) (options, error) {
	var o options
	f := flag.NewFlagSet("bench", flag.ContinueOnError)
	binary := f.String("holdfast", "bin/holdfast", "the holdfast `program`")
	beforeBinary := f.String("before", "", "another holdfast `program`, to compare with in every class as the endpoint "+epBefore)
	f.StringVar(&o.server, "redis", "redis-server", "the redis-server `program`; Sentinel is the same")
	f.DurationVar(&o.window, "duration", time.Second, "how long to measure one endpoint in one round, after a quarter of it to warm up")
	f.IntVar(&o.rounds, "rounds", 5, "how often all endpoints are measured; idle classes run once")
	quick := f.Bool("quick", false, "1 round of 200 ms: shows that everything works, not how fast it is")
	classList := f.String("classes", "", "comma `list`, of "+classNames())
	endpointList := f.String("endpoints", "", "comma `list`, of "+endpointNames(allEndpoints("", "", "")))
	f.BoolVar(&o.reload, "reload", false, "instead, what a reload costs 100, 1 000 and 10 000 clients")
	f.StringVar(&o.jsonPath, "json", "", "write the figures of every run to this `file`, anew after each class")
	f.StringVar(&o.floorPort, "floor", "", "measure nothing, answer a constant on this `port`: this is how the endpoint floor runs")
	if err := f.Parse(args); err != nil {
		return o, err
	}
	if f.NArg() > 0 {
		return o, fmt.Errorf("unknown argument %q", f.Arg(0))
	}
	if *quick {
		o.window, o.rounds = 200*time.Millisecond, 1
	}
	if o.window < 10*time.Millisecond || o.rounds < 1 {
		return o, errors.New("-duration is at least 10ms and -rounds at least 1")
	}
	self, err := os.Executable()
	if err != nil {
		return o, err
	}
	if o.classes, err = selectClasses(*classList); err != nil {
		return o, err
	}
	o.endpoints, o.skipped, err = selectEndpoints(allEndpoints(*binary, *beforeBinary, self), *endpointList)
	return o, err
}

// estimatedDuration is about how long everything takes, opening and settling of
// connections included.
func (o options) estimatedDuration() time.Duration {
	var sum time.Duration
	for _, c := range o.classes {
		for _, e := range o.endpoints {
			switch {
			case !e.supports(c):
			case c.idleConns > 0:
				sum += 2*o.window*5/4 + 4*time.Second + time.Duration(c.idleConns)*100*time.Microsecond
			default:
				sum += time.Duration(o.rounds) * (o.window*5/4 + 20*time.Millisecond)
			}
		}
	}
	return sum
}

// runBench runs everything that was chosen and ends what it started.
func runBench(ctx context.Context, o options) error {
	if o.floorPort != "" {
		return serveFloor(o.floorPort)
	}
	for _, m := range o.skipped {
		fmt.Fprintln(os.Stderr, "bench:", m)
	}
	if err := tuneProcess(); err != nil {
		return err
	}
	r, err := newTestbed(ctx, o.server, o.classes)
	if err != nil {
		return err
	}
	defer r.close()
	if o.reload {
		return measureReloads(ctx, r, o, os.Stdout)
	}
	instances, err := startEndpoints(ctx, r, o)
	if err != nil {
		return err
	}
	rep := newReport(o)
	rep.writeHeader(os.Stdout, o)
	for _, c := range o.classes {
		if err := rep.measureClass(ctx, r, c, o.rounds, o.window, instances); err != nil {
			return fmt.Errorf("%s: %w", c.name, err)
		}
		if err := rep.classTable(c, o.endpoints).write(os.Stdout); err != nil {
			return err
		}
		if o.jsonPath == "" {
			continue
		}
		if err := rep.save(o.jsonPath); err != nil {
			return err
		}
	}
	if err := rep.targetTable().write(os.Stdout); err != nil {
		return err
	}
	if n := rep.errorCount(); n > 0 {
		return fmt.Errorf("%d errors: the figures of those runs are not to be believed", n)
	}
	return nil
}

// tuneProcess raises the limit of descriptors, which our processes inherit: a
// pass-through proxy needs two per client.
func tuneProcess() error {
	// An open loop sleeps for microseconds; by default the kernel adds up to 50.
	if err := unix.Prctl(unix.PR_SET_TIMERSLACK, 1, 0, 0, 0); err != nil {
		return fmt.Errorf("timer slack: %w", err)
	}
	const wanted = 65536
	var limit unix.Rlimit
	if err := unix.Getrlimit(unix.RLIMIT_NOFILE, &limit); err != nil {
		return fmt.Errorf("descriptor limit: %w", err)
	}
	raised := unix.Rlimit{Cur: wanted, Max: max(wanted, limit.Max)}
	if unix.Setrlimit(unix.RLIMIT_NOFILE, &raised) == nil { // above the hard limit: for the privileged only
		return nil
	}
	limit.Cur = min(wanted, limit.Max)
	if err := unix.Setrlimit(unix.RLIMIT_NOFILE, &limit); err != nil {
		return fmt.Errorf("descriptor limit: %w", err)
	}
	return nil
}

// startEndpoints runs all endpoints that a class is for side by side, and has each show
// that it gives the right answers.
func startEndpoints(ctx context.Context, r *testbed, o options) ([]*instance, error) {
	var all []*instance
	for _, e := range o.endpoints {
		if !slices.ContainsFunc(o.classes, e.supports) {
			continue
		}
		i, err := r.startEndpoint(ctx, e)
		if err != nil {
			return nil, err
		}
		if err := i.verifyReplies(o.classes); err != nil {
			return nil, err
		}
		all = append(all, i)
	}
	return all, nil
}

// measureClass runs all rounds of one class. Every round begins with another
// endpoint, so that none always follows the same neighbour.
func (r *report) measureClass(ctx context.Context, bed *testbed, c class, rounds int, window time.Duration, instances []*instance) error {
	if c.idleConns > 0 {
		rounds = 1
	}
	for round := range rounds {
		for k := range instances {
			i := instances[(k+round)%len(instances)]
			if !i.supports(c) {
				continue
			}
			a, err := measureOnce(ctx, bed, c, i, round, window)
			if err != nil {
				return fmt.Errorf("%s: %w", i.name, err)
			}
			r.Runs = append(r.Runs, a)
		}
	}
	return nil
}

func measureOnce(ctx context.Context, bed *testbed, c class, i *instance, round int, window time.Duration) (runRecord, error) {
	if c.idleConns == 0 {
		o, err := bed.measureBusy(ctx, i, c, window)
		return newRunRecord(c, i.endpoint, round, o), err
	}
	cost, err := bed.measureIdle(ctx, i.endpoint, c, window)
	a := newRunRecord(c, i.endpoint, round, cost.busyResult)
	a.Idle = newIdleRecord(i.endpoint, cost)
	return a, err
}

func newReport(o options) *report {
	rep := &report{
		When: time.Now().UTC(), Cores: runtime.NumCPU(),
		Window: o.window.Seconds(), Rounds: o.rounds,
		Versions: map[string]string{"redis": versionOf(o.server, "--version")},
	}
	var u unix.Utsname
	if unix.Uname(&u) == nil {
		rep.Kernel = unix.ByteSliceToString(u.Release[:])
	}
	for _, e := range o.endpoints {
		if e.versionArgs != nil {
			rep.Versions[e.name] = versionOf(e.binary, e.versionArgs...)
		}
	}
	return rep
}

// versionOf is the first line that a program says of itself.
func versionOf(program string, args ...string) string {
	out, err := exec.Command(program, args...).CombinedOutput()
	line, _, _ := strings.Cut(string(out), "\n")
	if line == "" && err != nil {
		return err.Error()
	}
	return line
}

// writeHeader says what the tables cannot.
func (r *report) writeHeader(w io.Writer, o options) {
	fmt.Fprintf(w, "%s, Linux %s, %d cores; rounds of %v s: %d, medians; ratios are taken within a round. About %v.\n",
		r.When.Format(time.DateTime), r.Kernel, r.Cores, r.Window, r.Rounds, o.estimatedDuration().Round(time.Second))
	fmt.Fprintf(w, "CPU time: the processes' CPU clocks, in the window of the measured commands.\n"+
		"cores: used in that window; generator near 1: it is the limit; foreign: by processes that are not ours.\n")
	fmt.Fprintf(w, "redis: %s\n", r.Versions["redis"])
	for _, e := range o.endpoints {
		if v, ok := r.Versions[e.name]; ok {
			fmt.Fprintf(w, "%s: %s\n", e.name, v)
		}
	}
	fmt.Fprintln(w)
}
