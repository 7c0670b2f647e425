// Command demo shows a failover from both sides: what the Sentinels did and what
// the clients of a holdfast saw of it.
//
// It runs a cluster of its own, on loopback and free ports, with a holdfast in
// front: a master, two replicas, three Sentinels. Clients work through the
// endpoint all the time, while the demo asks for a planned failover and then kills
// the master. It ends with 1 if a client's connection was cut, if the planned
// failover lost an acknowledged write, or if something did not come about within
// a minute. Nothing of it is left behind.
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

// demoTimeout bounds the whole demo.
const demoTimeout = time.Minute

func main() {
	binary := flag.String("holdfast", "bin/holdfast", "the holdfast `binary` to show")
	release := flag.String("release", "confirmed", "its failover.release: confirmed or promoted")
	server := flag.String("server", "", redistest.ServerUsage)
	flag.Parse()
	logging.Disable() // of the clients: what they say is not for this audience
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

// scenario is one failover of the show.
type scenario struct {
	title   string
	trigger func(context.Context, *redistest.Cluster, *redistest.Node) error
	lossy   bool // asynchronous replication may lose what the master had not passed on
}

var scenarios = []scenario{
	{
		title: "A planned failover: SENTINEL FAILOVER",
		trigger: func(ctx context.Context, c *redistest.Cluster, _ *redistest.Node) error {
			return c.Failover(ctx)
		},
	},
	{
		title: "The master is killed: kill -9",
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
	fmt.Fprintf(out, "Clients connect to %s and are told nothing of what follows.\n", endpoint.Addr)

	load, err := startWorkload(ctx, endpoint.Addr)
	if err != nil {
		return fmt.Errorf("%w\nthe end of holdfast's log:\n%s", err, endpoint.Process.Tail())
	}
	defer load.stop()
	s := demo{cluster: cluster, endpoint: endpoint, workload: load, out: out}
	for i, a := range scenarios {
		if err := s.runScenario(ctx, i+1, a); err != nil {
			return fmt.Errorf("%w\nthe end of holdfast's log:\n%s", err, endpoint.Process.Tail())
		}
	}
	return s.finish(ctx)
}

// demo is everything that the acts share.
type demo struct {
	cluster       *redistest.Cluster
	endpoint      *chaos.Front
	workload      *workload
	out           io.Writer
	scenarioStart time.Time // of the last act
	lost          int       // acknowledged writes that are missing
	failure       error
}

// awaitRecovery waits until the old master of the act before is a replica again.
func (s *demo) awaitRecovery(ctx context.Context) error {
	if !s.scenarioStart.IsZero() {
		fmt.Fprint(s.out, "\nSentinel leaves the old master as it is for a while, to be written to by anybody else ... ")
	}
	if err := s.cluster.AwaitReady(ctx); err != nil {
		return err
	}
	if !s.scenarioStart.IsZero() {
		fmt.Fprintf(s.out, "it is a replica now, after %.1f s.\n", time.Since(s.scenarioStart).Seconds())
	}
	return nil
}

// What an act leaves time for: quiet before the fault, and the leader's own
// news of the switch, which it gives a second after the others.
const (
	delayBeforeFault    = time.Second
	minScenarioDuration = 3 * time.Second
)

// runScenario is one act: the fault, what the Sentinels said of it as they said it, and
// then what came of it.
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

// printResult says what an act came to.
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
	fmt.Fprintf(s.out, "   clients:  %d commands answered, %d errors; longest wait %d ms\n",
		now.replies-earlier.replies, now.errors-earlier.errors, now.maxGap.Milliseconds())
	if now.errors > earlier.errors {
		fmt.Fprintf(s.out, "             such as: %s\n", s.workload.lastError())
	}
	fmt.Fprintf(s.out, "             %d of %d connections kept; the subscriber got %d messages\n",
		now.connections-now.reconnects, now.connections, now.messages-earlier.messages)
	fmt.Fprintf(s.out, "   writes:   %d acknowledged so far, looked up on the new master itself: %d missing, %d there twice\n",
		found.acknowledged, lost, found.duplicates)
	switch {
	case lost > 0 && !a.lossy:
		s.failure = errors.Join(s.failure, fmt.Errorf("a planned failover lost %d acknowledged writes", lost))
	case lost > 0:
		fmt.Fprintln(s.out, "             (acknowledged by the killed master before it had passed them on: replication is asynchronous)")
	}
	return nil
}

// finish is the last word.
func (s *demo) finish(ctx context.Context) error {
	if err := s.workload.checkIdleClient(ctx); err != nil {
		s.failure = errors.Join(s.failure, err)
	}
	t := s.workload.stats()
	if t.reconnects > 0 {
		s.failure = errors.Join(s.failure, fmt.Errorf("%d of %d connections were cut", t.reconnects, t.connections))
	}
	if s.failure != nil {
		return s.failure
	}
	fmt.Fprintf(s.out, "\nTwo failovers, %d connections, none cut. The client that was idle all the time still answers to its name.\n", t.connections)
	return nil
}

// lastFailoverSummary is the last failover as holdfast tells it.
func (s *demo) lastFailoverSummary(ctx context.Context) (string, error) {
	st, err := s.endpoint.Status(ctx)
	if err != nil || len(st.Masters[0].Failovers) == 0 {
		return "", err
	}
	failovers := st.Masters[0].Failovers
	return failovers[len(failovers)-1].Story(), nil
}
