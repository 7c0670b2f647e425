// Package chaos tests holdfast's failover guarantees. It runs many kinds of clients through an
// endpoint in front of a real cluster, injects a fault, and compares the replies that the clients
// received with the cluster's final data.
//
// Invariants:
//   - A client sends each command once and never hides a broken connection, so its history is
//     complete.
//   - The checks do not trust the endpoint. They read the final data directly from the node that
//     the Sentinels agree on.
//   - An endpoint is only an address, so any proxy can be tested. Proxies that are known to be
//     unsafe must fail.
package chaos

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"sync/atomic"
	"time"

	"holdfast/internal/testkit/redistest"
	"holdfast/internal/testkit/rig"
)

// Config describes a run.
type Config struct {
	Variant
	Fault        Fault
	Run          int    // counts the runs of this fault from 1
	Slowdown     int    // divides the rate of every client; 0 means 1
	Server       string // passed to redistest.Find
	Endpoint     Endpoint
	Clients      int           // minimum number of clients; 0 means DefaultClients
	Duration     time.Duration // how long the clients keep running after the fault; 0 means until the cluster has recovered
	ReplyTimeout time.Duration // wait for one reply; 0 means 40 s, longer than an endpoint may hold a command
	Log          io.Writer     // receives the endpoint's output, then the timeline and the tail of each node's log; must be safe for concurrent use; nil discards

	Progress func(format string, args ...any) // is told of each round of the fault "failovers"; may be nil
}

// Variant modifies a fault. The zero value changes nothing.
type Variant struct {
	Nodes        int    `json:"nodes,omitempty"`         // number of data nodes; 0 means 3
	Switchovers  int    `json:"switchovers,omitempty"`   // length of a series of switchovers; 0 means DefaultSwitchovers
	Failovers    int    `json:"failovers,omitempty"`     // rounds of the fault "failovers"; 0 means DefaultFailovers
	LateDemotion bool   `json:"late_demotion,omitempty"` // run holdfast switchover with --late-demotion
	OnCrash      string `json:"on_crash,omitempty"`      // holdfast's failover.on_crash; "" means the fault's own
}

// The defaults of Variant.Switchovers and Variant.Failovers.
const DefaultSwitchovers, DefaultFailovers = 5, 300

const (
	defaultReplyTimeout = 40 * time.Second
	recoveryTimeout     = 90 * time.Second // Sentinel takes 11 s to demote an old master, and failover-timeout to reconfigure a replica of the wrong master
	steadyPeriod        = time.Second      // minimum time that the clients run before the fault and after recovery
	sentinelPeriod      = time.Second      // period of most Sentinel timers, which are in phase because the Sentinels start together
)

// ClusterOptions returns the options of the cluster that the fault needs.
func (f Fault) ClusterOptions() redistest.Options {
	o := redistest.Options{Replicas: 2, Sentinels: 3, Namespaces: f.NeedsNamespaces, SentinelConf: f.sentinelConf,
		DownAfter: f.downAfter, Args: f.serverArgs}
	if f.lag != nil {
		o.Lags = []time.Duration{f.lag(), f.lag(), f.lag()}
	}
	if f.UsesVIP {
		o.Endpoints = vipNodes + 1
	}
	return o
}

func (cfg Config) clusterOptions() redistest.Options {
	o := cfg.Fault.ClusterOptions()
	o.Server = cfg.Server
	if cfg.Nodes != 0 {
		o.Replicas = cfg.Nodes - 1
		o.Lags = o.Lags[:min(len(o.Lags), cfg.Nodes)]
	}
	return o
}

// Run starts a cluster and an endpoint, injects the fault and checks the outcome. An error means
// that the run produced no report.
func Run(ctx context.Context, cfg Config) (*Report, error) {
	c, err := redistest.Start(ctx, cfg.clusterOptions())
	if err != nil {
		return nil, err
	}
	defer c.Stop()
	return RunOn(ctx, c, cfg)
}

// RunOn is like Run but uses an existing, healthy cluster. It first deletes all data, and may leave
// the cluster broken.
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
	state := cfg.newRunState(env.clientHost(), endpoint)
	if cfg.Fault.HasRounds() {
		return cfg.executeRounds(ctx, env, endpoint, state)
	}
	return cfg.execute(ctx, env, endpoint, state)
}

// setUp prepares the environment for the fault and starts the endpoint in it. Env.tearDown undoes
// both.
func (cfg Config) setUp(ctx context.Context, c *redistest.Cluster) (env *Env, endpoint *RunningEndpoint, err error) {
	env = newEnv(c)
	env.holdfast = cfg.Fault.holdfast
	env.holdfast.onCrash, env.holdfast.lateDemotion = cmp.Or(cfg.OnCrash, env.holdfast.onCrash), cfg.LateDemotion
	if cfg.Fault.lag != nil {
		env.sentinelKeys = ", address_map: " + c.AddressMap()
	}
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

func (cfg Config) withDefaults() Config {
	if cfg.Clients == 0 {
		cfg.Clients = DefaultClients
	}
	cfg.Slowdown = max(1, cfg.Slowdown)
	cfg.Switchovers = cmp.Or(cfg.Switchovers, DefaultSwitchovers)
	cfg.Failovers = cmp.Or(cfg.Failovers, DefaultFailovers)
	if cfg.Progress == nil {
		cfg.Progress = func(string, ...any) {}
	}
	if cfg.ReplyTimeout == 0 {
		cfg.ReplyTimeout = defaultReplyTimeout
	}
	if cfg.Log == nil {
		cfg.Log = io.Discard
	}
	return cfg
}

// newRunState returns the shared state for clients that dial the endpoint from the given host. If
// it has several instances, the connections go to each in turn.
func (cfg Config) newRunState(from *redistest.Host, endpoint *RunningEndpoint) *runState {
	instances := endpoint.instances()
	var dials atomic.Uint32
	return &runState{
		dial: func(ctx context.Context) (net.Conn, error) {
			return from.DialContext(ctx, "tcp", instances[int(dials.Add(1))%len(instances)].Addr)
		},
		startedAt:    time.Now(),
		replyTimeout: cfg.ReplyTimeout,
		slowdown:     cfg.Slowdown,
		stop:         make(chan struct{}),
		drain:        make(chan struct{}),
	}
}

// newWorkload returns the clients that the fault asks for.
func (cfg Config) newWorkload(env *Env, endpoint *RunningEndpoint, state *runState) *workload {
	switch {
	case cfg.Fault.addClients != nil:
		load := newWorkload(state, 0)
		cfg.Fault.addClients(load)
		return load
	case cfg.Fault.writersOnly:
		return newWorkload(state, 1) // the writers are the first group
	case cfg.Fault.writersOnEach:
		load := newWorkload(state, 0)
		for _, e := range endpoint.instances() {
			load.addWritersOfEachKind(func(ctx context.Context) (net.Conn, error) { return env.clientHost().DialContext(ctx, "tcp", e.Addr) })
		}
		return load
	}
	return newWorkload(state, cfg.Clients)
}

// execute runs the workload and the fault, then evaluates the clients' histories.
func (cfg Config) execute(ctx context.Context, env *Env, endpoint *RunningEndpoint, state *runState) (*Report, error) {
	load := cfg.newWorkload(env, endpoint, state)
	if cfg.Fault.expiringKeys {
		load.add(newExpiryClient(load.newClient("expiry")))
	}
	if cfg.Fault.directWriter {
		load.add(newDirectWriter(load.newClient("direct"), env))
	}
	observer := observeRoles(ctx, env.Nodes, state.elapsed, cfg.Slowdown)
	load.start()
	t := new(timeline)
	inj := &injector{Env: env, endpoint: endpoint, elapsed: state.elapsed, switchovers: cfg.Switchovers, run: cfg.Run}
	err := cfg.runFault(ctx, inj, load, t)
	t.end = state.elapsed()
	load.stopAndWait()
	t.promotions, t.events, t.healedAt, t.fencedAt = observer.finish(), inj.events, inj.healedAt, inj.fenceDeadline
	t.measurements = inj.measurements
	for _, s := range env.Sentinels {
		t.countFailovers(s.Log())
	}
	if err == nil && cfg.Fault.MinoritySide {
		err = t.recordFence(ctx, endpoint, state.startedAt)
	}
	cfg.writeLog(env.Cluster, t, state.startedAt)
	if err != nil {
		return nil, err
	}
	final, err := inj.awaitVerifiedMaster(ctx)
	if err != nil {
		return nil, err
	}
	d, err := openFinalData(ctx, final)
	if err != nil {
		return nil, err
	}
	defer d.close()
	rep, err := evaluate(cfg.Fault, load.clients(), t, d)
	if err == nil {
		rep.Misrouted, err = env.countForeignKeys(ctx)
	}
	return rep, err
}

// runFault waits for the clients to warm up, injects the fault, and waits until it is over.
func (cfg Config) runFault(ctx context.Context, inj *injector, load *workload, t *timeline) error {
	if err := load.awaitWarmUp(ctx); err != nil {
		return err
	}
	t.start = inj.elapsed()
	if err := rig.Sleep(ctx, steadyPeriod+rand.N(sentinelPeriod)); err != nil {
		return err
	}
	if err := cfg.Fault.inject(ctx, inj); err != nil {
		return fmt.Errorf("%s: %w", cfg.Fault.Name, err)
	}
	if cfg.Duration != 0 {
		return rig.Sleep(ctx, cfg.Duration)
	}
	if _, err := inj.awaitRecovery(ctx); err != nil {
		return fmt.Errorf("%s: cluster did not recover: %w", cfg.Fault.Name, err)
	}
	inj.recordEvent("the cluster has recovered")
	return rig.Sleep(ctx, steadyPeriod)
}

// logTailLines is how many lines of each node's log writeLog includes.
const logTailLines = 200

// writeLog writes the timeline and the tail of each node's log. Events carry the time of day so
// that they can be matched with the logs.
func (cfg Config) writeLog(c *redistest.Cluster, t *timeline, start time.Time) {
	for _, e := range t.allEvents() {
		fmt.Fprintf(cfg.Log, "%s  %7.3f s  %s\n", start.Add(e.At).Format("15:04:05.000"), e.At.Seconds(), e.Description)
	}
	fmt.Fprint(cfg.Log, c.Logs(logTailLines))
}
