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

	"holdfast/internal/chaos"
	"holdfast/internal/redistest"
	"holdfast/internal/rig"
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
	s := demo{cluster: cluster, endpoint: endpoint, workload: load, out: out}
	for i, a := range scenarios {
		if err := s.runScenario(ctx, i+1, a); err != nil {
			return fmt.Errorf("%w\nlast lines of holdfast's log:\n%s", err, endpoint.Process.Tail())
		}
	}
	return s.finish(ctx)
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
func (s *demo) awaitRecovery(ctx context.Context) error {
	if !s.scenarioStart.IsZero() {
		fmt.Fprint(s.out, "\nWaiting for Sentinel to demote the old master, which still accepts direct writes ... ")
	}
	if err := s.cluster.AwaitReady(ctx); err != nil {
		return err
	}
	if !s.scenarioStart.IsZero() {
		fmt.Fprintf(s.out, "done, %.1f s after the failover started.\n", time.Since(s.scenarioStart).Seconds())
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
func (s *demo) runScenario(ctx context.Context, number int, a scenario) error {
	if err := s.awaitRecovery(ctx); err != nil {
		return err
	}
	old, err := s.cluster.AwaitMaster(ctx, nil)
	if err != nil {
		return err
	}
	if err := rig.Sleep(ctx, delayBeforeFault); err != nil {
		return err
	}
	fmt.Fprintf(s.out, "\n%d. %s\n", number, a.title)
	events := watchSentinels(ctx, s.cluster, s.out)
	s.scenarioStart = events.startedAt
	defer events.stop()
	earlier := s.workload.stats()
	s.workload.resetGap()
	if err := a.trigger(ctx, s.cluster, old); err != nil {
		return err
	}
	master, err := s.cluster.AwaitMaster(ctx, func(n *redistest.Node) bool { return n != old })
	if err != nil {
		return err
	}
	if err := s.workload.awaitProgress(ctx); err != nil {
		return err
	}
	if err := rig.Sleep(ctx, minScenarioDuration-time.Since(events.startedAt)); err != nil {
		return err
	}
	events.stop()
	return s.printResult(ctx, a, master, earlier)
}

// printResult prints what holdfast and the clients saw, and records a failure if a planned failover
// lost writes.
func (s *demo) printResult(ctx context.Context, a scenario, master *redistest.Node, earlier clientStats) error {
	found, err := s.workload.verifyWrites(ctx, master)
	if err != nil {
		return err
	}
	now := s.workload.stats()
	lost := found.missing - s.lost
	s.lost = found.missing
	if summary, err := s.lastFailoverSummary(ctx); err == nil && summary != "" {
		fmt.Fprintf(s.out, "   holdfast: %s\n", summary)
	}
	fmt.Fprintf(s.out, "   clients:  %d commands succeeded, %d errors; longest wait %d ms\n",
		now.replies-earlier.replies, now.errors-earlier.errors, now.maxGap.Milliseconds())
	if now.errors > earlier.errors {
		fmt.Fprintf(s.out, "             example error: %s\n", s.workload.lastError())
	}
	fmt.Fprintf(s.out, "             %d of %d connections stayed open; the subscriber received %d messages\n",
		now.connections-now.reconnects, now.connections, now.messages-earlier.messages)
	fmt.Fprintf(s.out, "   writes:   %d acknowledged so far, checked directly on the new master: %d missing, %d duplicated\n",
		found.acknowledged, lost, found.duplicates)
	switch {
	case lost > 0 && !a.lossy:
		s.failure = errors.Join(s.failure, fmt.Errorf("a planned failover lost %d acknowledged writes", lost))
	case lost > 0:
		fmt.Fprintln(s.out, "             (replication is asynchronous: the killed master had acknowledged these writes but not yet replicated them)")
	}
	return nil
}

// finish runs the final checks and prints the summary.
func (s *demo) finish(ctx context.Context) error {
	if err := s.workload.checkIdleClient(ctx); err != nil {
		s.failure = errors.Join(s.failure, err)
	}
	t := s.workload.stats()
	if t.reconnects > 0 {
		s.failure = errors.Join(s.failure, fmt.Errorf("%d of %d connections were dropped", t.reconnects, t.connections))
	}
	if s.failure != nil {
		return s.failure
	}
	fmt.Fprintf(s.out, "\nAll %d connections stayed open through both failovers. The idle client's connection still has its CLIENT SETNAME name.\n", t.connections)
	return nil
}

// lastFailoverSummary returns holdfast's own description of the last failover.
func (s *demo) lastFailoverSummary(ctx context.Context) (string, error) {
	st, err := s.endpoint.Status(ctx)
	if err != nil || len(st.Masters[0].Failovers) == 0 {
		return "", err
	}
	failovers := st.Masters[0].Failovers
	return failovers[len(failovers)-1].Timeline(), nil
}
