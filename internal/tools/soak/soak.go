// Package soak looks for the worst bug that a multiplexer can have: sending one client's reply to
// another. Many clients, well-behaved and not, send random commands through a proxy in front of a
// real cluster whose master changes. Each checks every reply against the one it expects.
//
// Invariants:
//   - Everything that a client stores, echoes or names contains its marker, so another client's
//     data is recognized wherever it appears.
//   - The expected reply is known byte for byte before the command is sent.
//   - Each command is sent once. After an unknown outcome the client switches to fresh keys, so a
//     late write cannot cause a false mismatch.
package soak

import (
	"context"
	"fmt"
	"io"
	"os"
	"sync"
	"sync/atomic"
	"time"

	"holdfast/config"
	"holdfast/internal/testkit/pki"
	"holdfast/internal/testkit/redistest"
	"holdfast/proxy"
)

// Config describes a run.
type Config struct {
	Duration         time.Duration // how long the clients run
	Clients          int
	Seed             uint64        // the same seed gives the same client behavior, but not the same interleaving
	FaultInterval    time.Duration // 0 disables faults
	ReloadInterval   time.Duration // 0 disables reloads; a reload is not a fault, so no errors are tolerated during one
	Mode             config.Mode   // holdfast's listener mode; "" means shared
	Reads            config.Reads  // where reads go; "" means the master
	Loops            int           // number of event loops; 0 means holdfast's default
	Server           string        // passed to redistest.Find
	TLS              bool          // nodes and Sentinels accept only TLS; a quarter of the clients use TLS regardless
	ReplyTimeout     time.Duration // 0 means 45 s, longer than holdfast may hold a command
	ProgressInterval time.Duration // 0 means 10 s
	Out              io.Writer     // receives progress and mismatches

	// On a slow machine the clients keep running after Duration, for at most maxOvertime, until
	// these minimums are reached.
	MinCommands, MinReloads uint64
}

const (
	defaultReplyTimeout     = 45 * time.Second
	defaultProgressInterval = 10 * time.Second
	maxOvertime             = 2 * time.Minute
	// maxMismatches is the number of mismatches after which the run stops. Only that many are
	// printed.
	maxMismatches = 10
)

func (cfg Config) withDefaults() Config {
	if cfg.Mode == "" {
		cfg.Mode = config.Shared
	}
	if cfg.Reads == "" {
		cfg.Reads = config.FromMaster
	}
	if cfg.ReplyTimeout == 0 {
		cfg.ReplyTimeout = defaultReplyTimeout
	}
	if cfg.ProgressInterval == 0 {
		cfg.ProgressInterval = defaultProgressInterval
	}
	if cfg.Out == nil {
		cfg.Out = io.Discard
	}
	return cfg
}

// Report is the outcome of a run.
type Report struct {
	Commands                 uint64 // commands whose reply was checked
	Bytes                    uint64 // bytes of replies
	ConnsOpened, ConnsClosed uint64 // client connections
	Disconnects              uint64 // connections that the proxy closed during a fault
	Unknown                  uint64 // commands that returned UNCERTAIN, MASTERDOWN or EXECABORT during a fault
	Lost                     uint64 // times that a client found an acknowledged write missing after a failover
	Failovers                int
	Kills                    int // times that the master closed all connections
	Stalls                   int // times that the master was briefly frozen or paused
	Reloads                  int
	MaxHandoverPause         time.Duration     // longest time that a client was not served during a reload; set by Run only
	CloseReasons             map[string]uint64 // closed connections by reason, as counted by the proxy
	Footprints               [2]string         // resource usage of the serving process at the start and at the end; set by RunBinary only
	Mismatches               []string          // each mismatch, with the client's recent history
	Proxy                    proxy.Stats
}

// OK reports whether the run found no mismatch.
func (r *Report) OK() bool { return len(r.Mismatches) == 0 }

// runState is shared by all clients of a run.
type runState struct {
	Config
	addr     string
	proxy    *inProcessProxy // nil if the clients do not connect to holdfast; RunBinary sets only its TLS fields
	stop     chan struct{}
	stopOnce sync.Once

	commands, bytes, connsOpened, connsClosed, disconnects, unknown, lost, reloads atomic.Uint64

	// faultEdges is incremented when a fault starts and when it ends, so it is odd during a fault.
	faultEdges atomic.Int64
	killEdges  atomic.Int64 // likewise, for faults in which the master closes its connections

	mu            sync.Mutex // guards the fields below
	mismatches    []string
	numMismatches int
}

func newRunState(cfg Config, addr string) *runState {
	return &runState{Config: cfg.withDefaults(), addr: addr, stop: make(chan struct{})}
}

// setUpCluster creates the certificates and starts the cluster. cleanup removes both.
func setUpCluster(ctx context.Context, cfg Config) (c *redistest.Cluster, ca *pki.Authority, cleanup func(), err error) {
	dir, err := os.MkdirTemp("", "holdfast-soak-")
	if err != nil {
		return nil, nil, nil, err
	}
	cleanup = func() {
		redistest.TLS = nil
		if c != nil {
			c.Stop()
		}
		os.RemoveAll(dir)
	}
	if ca, err = pki.New(dir, "ca"); err == nil {
		err = ca.Issue("server")
	}
	if cfg.TLS {
		redistest.TLS = ca
	}
	if err == nil {
		// Use a long DownAfter: if the Sentinels marked a busy master as down, the clients would
		// report the unplanned failover as mismatches.
		c, err = redistest.Start(ctx, redistest.Options{Server: cfg.Server, Replicas: 2, Sentinels: 3, DownAfter: 10 * time.Second})
	}
	if err == nil {
		err = createUsers(ctx, c)
	}
	if err != nil {
		cleanup()
	}
	return c, ca, cleanup, err
}

// Run starts a cluster and soak-tests an in-process holdfast in front of it. An error means that
// there is no report.
func Run(ctx context.Context, cfg Config) (*Report, error) {
	cfg = cfg.withDefaults()
	c, ca, cleanup, err := setUpCluster(ctx, cfg)
	if err != nil {
		return nil, err
	}
	defer cleanup()
	before := countResources()
	p, err := startInProcessProxy(ctx, c, cfg, ca)
	if err != nil {
		return nil, err
	}
	defer p.stop()
	r := newRunState(cfg, p.addr)
	r.proxy = p
	rep := &Report{}
	r.runWithFaults(ctx, c, p.reload, rep, p.stats)
	rep.Proxy = p.stats()
	p.stop()
	p.addCounters(p.stats().Masters[0].Counters)
	rep.CloseReasons, rep.MaxHandoverPause = p.totals.Closed, p.maxHandoverPause
	if err := checkNoLeaks(before); err != nil {
		r.recordMismatch(err.Error())
	}
	if n := p.totals.Unexpected; n > 0 {
		r.recordMismatch(fmt.Sprintf("the proxy counted %d unexpected replies", n))
	}
	r.fillReport(rep)
	return rep, nil
}

// runWithFaults runs the clients while injecting faults and reloading.
func (r *runState) runWithFaults(ctx context.Context, c *redistest.Cluster, reload func(context.Context) error, rep *Report, stats func() proxy.Stats) {
	var faults sync.WaitGroup
	faultCtx, stopFaults := context.WithCancel(ctx)
	if r.FaultInterval > 0 {
		faults.Go(func() { r.injectFaults(faultCtx, c, rep) })
	}
	if r.ReloadInterval > 0 {
		faults.Go(func() { r.reloadLoop(faultCtx, reload) })
	}
	r.runClients(ctx, stats)
	stopFaults()
	faults.Wait()
	rep.Reloads = int(r.reloads.Load())
}

// runClients runs all clients until the time is up, ctx is done, or maxMismatches is reached. It
// prints progress periodically.
func (r *runState) runClients(ctx context.Context, stats func() proxy.Stats) {
	var all sync.WaitGroup
	for i := range r.Clients {
		all.Go(func() { newClient(r, i).loop() })
	}
	end := time.After(r.Duration)
	tick := time.NewTicker(r.ProgressInterval)
	defer tick.Stop()
	for start := time.Now(); ; {
		select {
		case <-tick.C:
			r.printProgress(time.Since(start), stats())
			continue
		case <-end:
			if (r.commands.Load() < r.MinCommands || r.reloads.Load() < r.MinReloads) && time.Since(start) < r.Duration+maxOvertime {
				end = time.After(100 * time.Millisecond)
				continue
			}
			r.requestStop()
		case <-ctx.Done():
			r.requestStop()
		case <-r.stop:
		}
		break
	}
	all.Wait()
}

func (r *runState) requestStop() { r.stopOnce.Do(func() { close(r.stop) }) }

// isStopped reports whether the clients should stop.
func (r *runState) isStopped() bool {
	select {
	case <-r.stop:
		return true
	default:
		return false
	}
}

// recordMismatch records and prints a mismatch, and stops the run at maxMismatches.
func (r *runState) recordMismatch(msg string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.numMismatches++; r.numMismatches <= maxMismatches {
		r.mismatches = append(r.mismatches, msg)
		fmt.Fprintf(r.Out, "MISMATCH %s\n", msg)
	}
	if r.numMismatches >= maxMismatches {
		r.requestStop()
	}
}

// recordLoss records an acknowledged write that is missing after a failover. This is not a
// mismatch, because the client saw only its own data. Package chaos checks how much a failover may
// lose, and that a fenced failover loses nothing unless the machine is overloaded.
func (r *runState) recordLoss(msg string) {
	if r.lost.Add(1) <= maxMismatches {
		fmt.Fprintf(r.Out, "LOST %s\n", msg)
	}
}

func (r *runState) mismatchCount() int {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.numMismatches
}

func (r *runState) fillReport(rep *Report) {
	rep.Commands, rep.Bytes, rep.ConnsOpened, rep.ConnsClosed = r.commands.Load(), r.bytes.Load(), r.connsOpened.Load(), r.connsClosed.Load()
	rep.Disconnects, rep.Unknown, rep.Lost = r.disconnects.Load(), r.unknown.Load(), r.lost.Load()
	r.mu.Lock()
	defer r.mu.Unlock()
	rep.Mismatches = r.mismatches
}
