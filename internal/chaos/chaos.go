// Package chaos proves what is promised about failovers: it runs clients of every kind
// through an endpoint in front of a real cluster, breaks something, and compares
// what the clients were told with what the cluster holds in the end.
//
// Its invariants: a client sends a command once and never hides a broken
// connection, so whatever happened is in its evidence; the judge believes no
// endpoint, but reads the final data from the node that the Sentinels agree on,
// past the endpoint; an endpoint is an address, so any can be judged, and those
// that are known to fail must.
package chaos

import (
	"context"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"time"

	"holdfast/internal/redistest"
	"holdfast/internal/rig"
)

// Config says what to run.
type Config struct {
	Fault        Fault
	Server       string // as redistest.Find takes it
	Endpoint     Endpoint
	Clients      int           // at least; 0: one Troupe
	Duration     time.Duration // how long the clients go on after the fault; 0: until the cluster is whole again
	ReplyTimeout time.Duration // for one reply, then it counts as hung; 0: 40 s, more than an endpoint may hold
	Log          io.Writer     // what the endpoint's program prints, and then what happened and the end of all nodes' logs; a file, or something as safe for two writers; nil: discarded
}

const (
	defaultReplyTimeout = 40 * time.Second
	recoveryTimeout     = 90 * time.Second // Sentinel leaves an old master alone for 11 s, a replica at a wrong one for failover-timeout
	steadyPeriod        = time.Second      // how long the clients run before the fault, and at least after the cluster is whole again
	sentinelPeriod      = time.Second      // a Sentinel does most things once in this time, all of them at the same moment after their common start
)

// ClusterOptions is the cluster that a fault is tried on.
func (f Fault) ClusterOptions() redistest.Options {
	o := redistest.Options{Replicas: 2, Sentinels: 3, Namespaces: f.NeedsNamespaces, SentinelConf: f.sentinelConf}
	if f.UsesVIP {
		o.Endpoints = vipNodes + 1
	}
	return o
}

// Run starts a cluster and an endpoint for one run, and judges it. An error means
// that there is no verdict.
func Run(ctx context.Context, cfg Config) (*Report, error) {
	o := cfg.Fault.ClusterOptions()
	o.Server = cfg.Server
	c, err := redistest.Start(ctx, o)
	if err != nil {
		return nil, err
	}
	defer c.Stop()
	return RunOn(ctx, c, cfg)
}

// RunOn is Run on a cluster that is whole. It deletes all data in it first, and
// may leave it broken.
func RunOn(ctx context.Context, c *redistest.Cluster, cfg Config) (*Report, error) {
	cfg = cfg.withDefaults()
	master, err := c.Master(ctx)
	if err != nil {
		return nil, err
	}
	if _, err := master.Do(ctx, "FLUSHALL"); err != nil {
		return nil, err
	}
	env, endpoint, err := cfg.setUp(ctx, c)
	if err != nil {
		return nil, err
	}
	defer env.tearDown()
	return cfg.execute(ctx, env, endpoint, cfg.newRunState(env.clientHost(), endpoint.Addr))
}

// setUp makes the stage as the fault wants it, and starts the endpoint there. Strike ends
// both.
func (cfg Config) setUp(ctx context.Context, c *redistest.Cluster) (env *Env, endpoint *Front, err error) {
	env = newEnv(c)
	if cfg.Fault.setUp != nil {
		err = cfg.Fault.setUp(ctx, env)
	}
	if err == nil {
		endpoint, err = cfg.Endpoint.start(ctx, env, cfg.Log)
	}
	if err != nil {
		env.tearDown()
		return nil, nil, err
	}
	env.cleanups = append(env.cleanups, endpoint.Stop)
	return env, endpoint, nil
}

// withDefaults fills what was left out.
func (cfg Config) withDefaults() Config {
	if cfg.Clients == 0 {
		cfg.Clients = DefaultClients
	}
	if cfg.ReplyTimeout == 0 {
		cfg.ReplyTimeout = defaultReplyTimeout
	}
	if cfg.Log == nil {
		cfg.Log = io.Discard
	}
	return cfg
}

// newRunState is the place where clients reach the endpoint.
func (cfg Config) newRunState(from *redistest.Host, addr string) *runState {
	return &runState{
		dial: func(ctx context.Context) (net.Conn, error) {
			return from.DialContext(ctx, "tcp", addr)
		},
		startedAt:    time.Now(),
		replyTimeout: cfg.ReplyTimeout,
		stop:         make(chan struct{}),
		drain:        make(chan struct{}),
	}
}

// execute is the run itself.
func (cfg Config) execute(ctx context.Context, env *Env, endpoint *Front, a *runState) (*Report, error) {
	load := newWorkload(a, cfg.Clients)
	observer := observeRoles(ctx, env.Nodes, a.elapsed)
	load.start()
	t := new(timeline)
	s := &injector{Env: env, endpoint: endpoint, elapsed: a.elapsed}
	err := cfg.runFault(ctx, s, load, t)
	t.end = a.elapsed()
	load.stopAndWait()
	t.promotions, t.events, t.healedAt, t.fencedAt = observer.finish(), s.events, s.healedAt, s.fenceDeadline
	if err == nil && cfg.Fault.MinoritySide {
		err = t.recordFence(ctx, endpoint, a.startedAt)
	}
	cfg.writeLog(env.Cluster, t, a.startedAt)
	if err != nil {
		return nil, err
	}
	final, err := s.awaitVerifiedMaster(ctx)
	if err != nil {
		return nil, err
	}
	d, err := openFinalData(ctx, final)
	if err != nil {
		return nil, err
	}
	defer d.close()
	v, err := evaluate(cfg.Fault, load.clients(), t, d)
	if err == nil {
		v.Misrouted, err = env.countForeignKeys(ctx)
	}
	return v, err
}

// runFault waits for the clients, injects the fault, and waits until it is over.
func (cfg Config) runFault(ctx context.Context, s *injector, load *workload, t *timeline) error {
	if err := load.awaitWarmUp(ctx); err != nil {
		return err
	}
	t.start = s.elapsed()
	if err := rig.Sleep(ctx, steadyPeriod+rand.N(sentinelPeriod)); err != nil {
		return err
	}
	if err := cfg.Fault.inject(ctx, s); err != nil {
		return fmt.Errorf("%s: %w", cfg.Fault.Name, err)
	}
	if cfg.Duration != 0 {
		return rig.Sleep(ctx, cfg.Duration)
	}
	if _, err := s.awaitRecovery(ctx); err != nil {
		return fmt.Errorf("%s: the cluster does not settle: %w", cfg.Fault.Name, err)
	}
	s.recordEvent("the cluster is whole again")
	return rig.Sleep(ctx, steadyPeriod)
}

// logTailLines is how many lines of each node's log are of interest.
const logTailLines = 200

// writeLog writes what happened, with the time of day as it stands in the logs,
// and the end of each node's own log.
func (cfg Config) writeLog(c *redistest.Cluster, t *timeline, start time.Time) {
	for _, e := range t.allEvents() {
		fmt.Fprintf(cfg.Log, "%s  %7.3f s  %s\n", start.Add(e.At).Format("15:04:05.000"), e.At.Seconds(), e.Description)
	}
	fmt.Fprint(cfg.Log, c.Logs(logTailLines))
}
