// Command demo shows a failover from both sides: what the Sentinels do and what holdfast's clients
// see.
//
// It starts a master, two replicas and three Sentinels on free loopback ports, with holdfast in
// front. While clients keep sending commands, it requests a planned failover and then kills the
// master. It exits with status 1 if a client is disconnected, if the planned failover loses an
// acknowledged write, or if the demo takes more than a minute. It cleans up everything that it
// started.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"os/signal"
	"syscall"
	"time"

	"github.com/redis/go-redis/v9/logging"

	"holdfast/internal/testkit/redistest"
	"holdfast/internal/testkit/rig"
	"holdfast/internal/tools/chaos"
)

const demoTimeout = time.Minute

func main() {
	binary := flag.String("holdfast", "bin/holdfast", "path of the holdfast `binary`")
	release := flag.String("release", "confirmed", "holdfast's failover.release: confirmed or promoted")
	server := flag.String("server", "", redistest.ServerUsage)
	flag.Parse()
	logging.Disable() // keep go-redis log messages out of the demo's output
	signalCtx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	ctx, cancel := context.WithTimeout(signalCtx, demoTimeout)
	defer cancel()
	err := run(ctx, *server, *binary, *release, os.Stdout)
	if signalCtx.Err() != nil {
		err = errors.New("interrupted")
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, "demo:", err)
		os.Exit(1)
	}
}

// scenario is one failover of the demo.
type scenario struct {
	title   string
	trigger func(context.Context, *redistest.Cluster, *redistest.Node) error
	lossy   bool // writes that the master had not yet replicated may be lost
}

var scenarios = []scenario{
	{
		title: "Planned failover (SENTINEL FAILOVER)",
		trigger: func(ctx context.Context, c *redistest.Cluster, _ *redistest.Node) error {
			return c.Failover(ctx)
		},
	},
	{
		title: "Master crash (kill -9)",
		trigger: func(_ context.Context, _ *redistest.Cluster, master *redistest.Node) error {
			master.Kill()
			return nil
		},
		lossy: true,
	},
}

func run(ctx context.Context, server, binary, release string, out io.Writer) error {
	fmt.Fprintln(out, "Starting a master, two replicas, three Sentinels, and holdfast in front of them ...")
	cluster, err := redistest.Start(ctx, redistest.Options{Server: server, Replicas: 2, Sentinels: 3})
	if err != nil {
		return err
	}
	defer cluster.Stop()
	endpoint, err := chaos.Holdfast(binary, release, "").Start(ctx, cluster, nil)
	if err != nil {
		return err
	}
	defer endpoint.Stop()
	fmt.Fprintf(out, "Clients connect to holdfast at %s. They know nothing about Sentinel and never retry.\n", endpoint.Addr)

	load, err := startWorkload(ctx, endpoint.Addr)
	if err != nil {
		return fmt.Errorf("%w\nlast lines of holdfast's log:\n%s", err, endpoint.Process.Tail())
	}
	defer load.stop()
	d := demo{cluster: cluster, endpoint: endpoint, workload: load, out: out}
	for i, sc := range scenarios {
		if err := d.runScenario(ctx, i+1, sc); err != nil {
			return fmt.Errorf("%w\nlast lines of holdfast's log:\n%s", err, endpoint.Process.Tail())
		}
	}
	return d.finish(ctx)
}

// demo is the state shared by all scenarios.
type demo struct {
	cluster       *redistest.Cluster
	endpoint      *chaos.RunningEndpoint
	workload      *workload
	out           io.Writer
	scenarioStart time.Time // start of the most recent scenario
	lost          int       // acknowledged writes found missing so far
	failure       error
}

// awaitRecovery waits until the previous scenario's old master has become a replica.
func (d *demo) awaitRecovery(ctx context.Context) error {
	if !d.scenarioStart.IsZero() {
		fmt.Fprint(d.out, "\nWaiting for Sentinel to demote the old master, which still accepts direct writes ... ")
	}
	if err := d.cluster.AwaitReady(ctx); err != nil {
		return err
	}
	if !d.scenarioStart.IsZero() {
		fmt.Fprintf(d.out, "done, %.1f s after the failover started.\n", time.Since(d.scenarioStart).Seconds())
	}
	return nil
}

// Each scenario runs undisturbed for delayBeforeFault. It then lasts at least minScenarioDuration,
// to include the leader's +switch-master event, which comes a second after those of the other
// Sentinels.
const (
	delayBeforeFault    = time.Second
	minScenarioDuration = 3 * time.Second
)

// runScenario triggers the failover, prints the Sentinels' events as they arrive, and then prints
// the result.
func (d *demo) runScenario(ctx context.Context, number int, sc scenario) error {
	if err := d.awaitRecovery(ctx); err != nil {
		return err
	}
	old, err := d.cluster.AwaitMaster(ctx, nil)
	if err != nil {
		return err
	}
	if err := rig.Sleep(ctx, delayBeforeFault); err != nil {
		return err
	}
	fmt.Fprintf(d.out, "\n%d. %s\n", number, sc.title)
	events := watchSentinels(ctx, d.cluster, d.out)
	d.scenarioStart = events.startedAt
	defer events.stop()
	earlier := d.workload.stats()
	d.workload.resetGap()
	if err := sc.trigger(ctx, d.cluster, old); err != nil {
		return err
	}
	master, err := d.cluster.AwaitMaster(ctx, func(n *redistest.Node) bool { return n != old })
	if err != nil {
		return err
	}
	if err := d.workload.awaitProgress(ctx); err != nil {
		return err
	}
	if err := rig.Sleep(ctx, minScenarioDuration-time.Since(events.startedAt)); err != nil {
		return err
	}
	events.stop()
	return d.printResult(ctx, sc, master, earlier)
}

// printResult prints what holdfast and the clients saw, and records a failure if a planned failover
// lost writes.
func (d *demo) printResult(ctx context.Context, sc scenario, master *redistest.Node, earlier clientStats) error {
	found, err := d.workload.verifyWrites(ctx, master)
	if err != nil {
		return err
	}
	current := d.workload.stats()
	lost := found.missing - d.lost
	d.lost = found.missing
	if summary, err := d.lastFailoverSummary(ctx); err == nil && summary != "" {
		fmt.Fprintf(d.out, "   holdfast: %s\n", summary)
	}
	fmt.Fprintf(d.out, "   clients:  %d commands succeeded, %d errors; longest wait %d ms\n",
		current.replies-earlier.replies, current.errors-earlier.errors, current.maxGap.Milliseconds())
	if current.errors > earlier.errors {
		fmt.Fprintf(d.out, "             example error: %s\n", d.workload.lastError())
	}
	fmt.Fprintf(d.out, "             %d of %d connections stayed open; the subscriber received %d messages\n",
		current.connections-current.reconnects, current.connections, current.messages-earlier.messages)
	fmt.Fprintf(d.out, "   writes:   %d acknowledged so far, checked directly on the new master: %d missing, %d duplicated\n",
		found.acknowledged, lost, found.duplicates)
	switch {
	case lost > 0 && !sc.lossy:
		d.failure = errors.Join(d.failure, fmt.Errorf("a planned failover lost %d acknowledged writes", lost))
	case lost > 0:
		fmt.Fprintln(d.out, "             (replication is asynchronous: the killed master had acknowledged these writes but not yet replicated them)")
	}
	return nil
}

// finish runs the final checks and prints the summary.
func (d *demo) finish(ctx context.Context) error {
	if err := d.workload.checkIdleClient(ctx); err != nil {
		d.failure = errors.Join(d.failure, err)
	}
	stats := d.workload.stats()
	if stats.reconnects > 0 {
		d.failure = errors.Join(d.failure, fmt.Errorf("%d of %d connections were dropped", stats.reconnects, stats.connections))
	}
	if d.failure != nil {
		return d.failure
	}
	fmt.Fprintf(d.out, "\nAll %d connections stayed open through both failovers. The idle client's connection still has its CLIENT SETNAME name.\n", stats.connections)
	return nil
}

// lastFailoverSummary returns holdfast's own description of the last failover.
func (d *demo) lastFailoverSummary(ctx context.Context) (string, error) {
	st, err := d.endpoint.Status(ctx)
	if err != nil || len(st.Masters[0].Failovers) == 0 {
		return "", err
	}
	failovers := st.Masters[0].Failovers
	return failovers[len(failovers)-1].Timeline(), nil
}
