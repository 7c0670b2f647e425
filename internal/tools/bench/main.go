//go:build linux

// Command bench compares holdfast with a direct connection to Redis, HAProxy, twemproxy and a
// baseline server called "floor" (see floorServer). It starts a temporary Redis, a Sentinel and all
// proxies on the loopback interface and loads each in turn. It prints one table per workload class,
// and finally compares the results with the project's performance targets.
//
// Method:
//   - All proxies use the same Redis and are measured in turn within each round. Ratios are
//     computed within a round, and the tables show medians.
//   - Classes with a distant master get a second Redis, which every endpoint reaches through the
//     same relay.
//   - CPU time comes from the kernel's per-process clocks (see cpuTime), read at both ends of the
//     window in which commands are counted.
//   - The load generator is this process: one epoll thread that does nothing else during the
//     window. Its CPU usage is reported too, with a note if it was close to saturating its core.
//   - Every reply is checked against the expected one. A run with errors is reported, is ignored
//     for targets, and sets the exit code to 1.
//   - Foreign load, the CPU usage of processes outside the benchmark, is always reported.
//     Throughput and latency targets only use runs in which it was low.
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

// The load generator stays on one thread.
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

// options is the parsed command line.
type options struct {
	server    string // redis-server binary
	window    time.Duration
	distance  time.Duration // if set, replaces the distance of every class
	rounds    int
	classes   []class
	endpoints []endpoint
	skipped   []string // a message for each endpoint or class that is not installed
	jsonPath  string
	reload    bool   // only measure the cost of a reload
	floorPort string // if set, run as the floor server on this port

	relayPort, relayTargetPort int // if set, run as the relay; see serveRelay
}

func parseFlags(args []string) (options, error) {
	var o options
	f := flag.NewFlagSet("bench", flag.ContinueOnError)
	binary := f.String("holdfast", "bin/holdfast", "the holdfast `binary`")
	beforeBinary := f.String("before", "", "a second holdfast `binary`, measured in every class as the endpoints "+epBefore+" and "+epBeforeDedicated)
	f.DurationVar(&o.distance, "distance", 0, "delay the master's replies by this much in every class, including the far ones; only for classes without replicas")
	f.StringVar(&o.server, "redis", "redis-server", "the redis-server `binary`, also used for Sentinel")
	f.DurationVar(&o.window, "duration", time.Second, "measurement window per endpoint and round; warm-up takes another quarter of it")
	f.IntVar(&o.rounds, "rounds", 5, "number of times each endpoint is measured; idle classes run once")
	quick := f.Bool("quick", false, "run one round of 200 ms, as a smoke test")
	classList := f.String("classes", "", "comma-separated `list` of workload classes: "+classNames())
	endpointList := f.String("endpoints", "", "comma-separated `list` of endpoints: "+endpointNames(allEndpoints("", "", "")))
	f.BoolVar(&o.reload, "reload", false, "measure only the cost of a reload, with 100, 1 000 and 10 000 clients")
	f.StringVar(&o.jsonPath, "json", "", "write the results of all runs to this `file`, updated after each class")
	f.StringVar(&o.floorPort, "floor", "", "run as the baseline server for the floor endpoint on this `port`, instead of measuring")
	f.IntVar(&o.relayPort, "relay", 0, "run as the relay of a distant master on this `port`, instead of measuring")
	f.IntVar(&o.relayTargetPort, "relay-to", 0, "the `port` to which -relay connects")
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
		return o, errors.New("-duration must be at least 10ms and -rounds at least 1")
	}
	self, err := os.Executable()
	if err != nil {
		return o, err
	}
	if o.classes, err = selectClasses(*classList); err != nil {
		return o, err
	}
	if o.distance > 0 && o.relayPort == 0 {
		if o.classes, err = atDistance(o.classes, o.distance); err != nil {
			return o, err
		}
	}
	o.endpoints, o.skipped, err = selectEndpoints(allEndpoints(*binary, *beforeBinary, self), *endpointList)
	var skippedClasses []string
	o.classes, skippedClasses = skipMissingBullMQ(o.classes)
	o.skipped = append(o.skipped, skippedClasses...)
	return o, err
}

// estimatedDuration estimates the total run time, including opening connections and settling.
func (o options) estimatedDuration() time.Duration {
	var sum time.Duration
	for _, c := range o.classes {
		for _, e := range o.endpoints {
			switch {
			case !e.supports(c):
			case c.idleConns > 0:
				sum += 2*o.window*5/4 + 4*time.Second + time.Duration(c.idleConns)*100*time.Microsecond
			case c.useBullMQ: // Node starts and warms up for each run
				sum += time.Duration(o.rounds) * (o.window*5/4 + 2*time.Second)
			default:
				sum += time.Duration(o.rounds) * (o.window*5/4 + 20*time.Millisecond)
			}
		}
	}
	return sum
}

// runBench runs the selected benchmarks and stops every process that it started.
func runBench(ctx context.Context, o options) error {
	if o.floorPort != "" {
		return serveFloor(o.floorPort)
	}
	if o.relayPort != 0 {
		return serveRelay(ctx, o.relayPort, o.relayTargetPort, o.distance)
	}
	for _, m := range o.skipped {
		fmt.Fprintln(os.Stderr, "bench:", m)
	}
	if err := tuneProcess(); err != nil {
		return err
	}
	if o.reload {
		bed, err := newTestbed(ctx, o.server, o.classes, o.distance)
		if err != nil {
			return err
		}
		defer bed.close()
		return measureReloads(ctx, bed, o, os.Stdout)
	}
	rep := newReport(o)
	rep.writeHeader(os.Stdout, o)
	for _, group := range groupByDistance(o.classes) {
		if err := rep.measureGroup(ctx, o, group); err != nil {
			return err
		}
	}
	if err := rep.targetTable().write(os.Stdout); err != nil {
		return err
	}
	if n := rep.errorCount(); n > 0 {
		return fmt.Errorf("%d errors: the results of the affected runs are unreliable", n)
	}
	return nil
}

// tuneProcess minimizes timer slack and raises the descriptor limit. Child processes inherit the
// limit; a pass-through proxy needs two descriptors per client.
func tuneProcess() error {
	// An open loop sleeps for microseconds, and the default timer slack adds up to 50 µs.
	if err := unix.Prctl(unix.PR_SET_TIMERSLACK, 1, 0, 0, 0); err != nil {
		return fmt.Errorf("timer slack: %w", err)
	}
	const wanted = 65536
	var limit unix.Rlimit
	if err := unix.Getrlimit(unix.RLIMIT_NOFILE, &limit); err != nil {
		return fmt.Errorf("descriptor limit: %w", err)
	}
	raised := unix.Rlimit{Cur: wanted, Max: max(wanted, limit.Max)}
	if unix.Setrlimit(unix.RLIMIT_NOFILE, &raised) == nil { // raising the hard limit needs privileges
		return nil
	}
	limit.Cur = min(wanted, limit.Max)
	if err := unix.Setrlimit(unix.RLIMIT_NOFILE, &limit); err != nil {
		return fmt.Errorf("descriptor limit: %w", err)
	}
	return nil
}

// measureGroup measures classes with the same distance on a testbed of their own, and prints their
// tables.
func (r *report) measureGroup(ctx context.Context, o options, group []class) error {
	bed, err := newTestbed(ctx, o.server, group, group[0].distance)
	if err != nil {
		return err
	}
	defer bed.close()
	instances, err := startEndpoints(ctx, bed, o.endpoints, group)
	if err != nil {
		return err
	}
	for _, c := range group {
		if err := r.measureClass(ctx, bed, c, o.rounds, o.window, instances); err != nil {
			return fmt.Errorf("%s: %w", c.name, err)
		}
		if err := r.classTable(c, o.endpoints).write(os.Stdout); err != nil {
			return err
		}
		if o.jsonPath == "" {
			continue
		}
		if err := r.save(o.jsonPath); err != nil {
			return err
		}
	}
	return nil
}

// startEndpoints starts every endpoint that supports a selected class, and verifies its replies.
func startEndpoints(ctx context.Context, bed *testbed, endpoints []endpoint, selected []class) ([]*instance, error) {
	var all []*instance
	for _, e := range endpoints {
		if !slices.ContainsFunc(selected, e.supports) {
			continue
		}
		i, err := bed.startEndpoint(ctx, e)
		if err != nil {
			return nil, err
		}
		if err := i.verifyReplies(selected); err != nil {
			return nil, err
		}
		all = append(all, i)
	}
	return all, nil
}

// measureClass runs all rounds of a class. Each round starts with a different endpoint, to reduce
// the effect of ordering.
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
			run, err := measureOnce(ctx, bed, c, i, round, window)
			if err != nil {
				return fmt.Errorf("%s: %w", i.name, err)
			}
			r.Runs = append(r.Runs, run)
		}
	}
	return nil
}

func measureOnce(ctx context.Context, bed *testbed, c class, i *instance, round int, window time.Duration) (runRecord, error) {
	if c.idleConns == 0 {
		res, err := bed.measureBusy(ctx, i, c, window)
		return newRunRecord(c, i.endpoint, round, res), err
	}
	cost, err := bed.measureIdle(ctx, i.endpoint, c, window)
	run := newRunRecord(c, i.endpoint, round, cost.busyResult)
	run.Idle = newIdleRecord(i.endpoint, cost)
	return run, err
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

// versionOf runs a program and returns the first line of its output.
func versionOf(program string, args ...string) string {
	out, err := exec.Command(program, args...).CombinedOutput()
	line, _, _ := strings.Cut(string(out), "\n")
	if line == "" && err != nil {
		return err.Error()
	}
	return line
}

// writeHeader prints the environment, the settings and a legend for the tables.
func (r *report) writeHeader(w io.Writer, o options) {
	fmt.Fprintf(w, "%s, Linux %s, %d cores; window %v s, %d rounds. Values are medians; ratios are computed within a round. Estimated run time: %v.\n",
		r.When.Format(time.DateTime), r.Kernel, r.Cores, r.Window, r.Rounds, o.estimatedDuration().Round(time.Second))
	fmt.Fprintf(w, "CPU time: from each process's CPU clock during the measurement window.\n"+
		"cores: CPU usage in that window. A generator near 1 is the bottleneck. foreign: processes outside the benchmark.\n")
	fmt.Fprintf(w, "redis: %s\n", r.Versions["redis"])
	for _, e := range o.endpoints {
		if v, ok := r.Versions[e.name]; ok {
			fmt.Fprintf(w, "%s: %s\n", e.name, v)
		}
	}
	fmt.Fprintln(w)
}
