// Package soak looks for the worst thing that a multiplexer can do: to give one
// client the reply of another. Many clients do all that clients do, good manners
// and bad, through a proxy in front of a real cluster whose master changes, and
// check every reply against what they alone can expect.
//
// Its invariants: whatever a client stores, asks to be echoed or calls its own
// carries its mark, so that a foreign byte is known wherever it turns up; what it
// expects is the whole frame, byte for byte, before the command is sent; a
// command is sent once, and after an outcome that nobody knows the client goes on
// with fresh keys, so that nothing late can be taken for a mistake.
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
	"holdfast/internal/pki"
	"holdfast/internal/redistest"
	"holdfast/proxy"
)

// Config says what to run.
type Config struct {
	Duration         time.Duration // how long the clients go on
	Clients          int
	Seed             uint64        // the same seed makes the same clients, if not the same order of events
	FaultInterval    time.Duration // between two faults; 0: none
	ReloadInterval   time.Duration // between two reloads, which are no fault and excuse nothing; 0: none
	Mode             config.Mode   // of holdfast's listener; "": shared
	Reads            config.Reads  // whom the clients read from; "": the master
	Loops            int           // of holdfast; 0: its own default
	Server           string        // as redistest.Find takes it
	TLS              bool          // the nodes and Sentinels speak nothing else; a quarter of the clients does so always
	ReplyTimeout     time.Duration // for one reply; 0: 45 s, more than holdfast may hold it
	ProgressInterval time.Duration // between two lines of progress; 0: 10 s
	Out              io.Writer     // progress, and what did not fit

	// On a slow machine the clients go on after Duration, for overtime at most, until
	// there have been this many.
	MinCommands, MinReloads uint64
}

const (
	defaultReplyTimeout     = 45 * time.Second
	defaultProgressInterval = 10 * time.Second
	maxOvertime             = 2 * time.Minute
	// maxMismatches are told in full; after that it is clear that something is
	// wrong, and the run ends.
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

// Report is what came of a run.
type Report struct {
	Commands                 uint64 // that were answered, and the answer judged
	Bytes                    uint64 // of answers
	ConnsOpened, ConnsClosed uint64 // connections of clients
	Disconnects              uint64 // of these, ended by the proxy while a fault was about
	Unknown                  uint64 // commands answered with UNCERTAIN or MASTERDOWN
	Lost                     uint64 // times that a client found, after a failover, that what was acknowledged before is missing
	Failovers                int
	Kills                    int // of all connections of the master
	Stalls                   int // of the master, for a moment
	Reloads                  int
	MaxHandoverPause         time.Duration     // that a client was not served at one of these; of proxies in this process
	CloseReasons             map[string]uint64 // why connections ended, by their own count
	Footprints               [2]string         // of the process that served, at the beginning and at the end; of holdfast as a program
	Mismatches               []string          // what did not fit, with what the client had done before
	Proxy                    proxy.Stats
}

// OK reports whether every reply was what its client alone could expect.
func (r *Report) OK() bool { return len(r.Mismatches) == 0 }

// runState is what all clients of one run share.
type runState struct {
	Config
	addr     string
	proxy    *inProcessProxy // nil: it is no holdfast that the clients are judged by
	stop     chan struct{}
	stopOnce sync.Once

	commands, bytes, connsOpened, connsClosed, disconnects, unknown, lost, reloads atomic.Uint64

	// faultEdges counts the beginnings and the ends of faults: odd while one is about.
	faultEdges atomic.Int64
	killEdges  atomic.Int64 // the same of those in which the master closes its connections

	mu            sync.Mutex // guards what follows
	mismatches    []string
	numMismatches int
}

func newRunState(cfg Config, addr string) *runState {
	return &runState{Config: cfg.withDefaults(), addr: addr, stop: make(chan struct{})}
}

// setUpCluster starts the cluster, and makes the certificates. leave ends it.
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
		// Sentinels that find a busy master down would make faults that excuse nothing.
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

// Run soaks holdfast, in this process, in front of a cluster of its own. An error
// means that there is no report.
func Run(ctx context.Context, cfg Config) (*Report, error) {
	cfg = cfg.withDefaults()
	c, ca, cleanup, err := setUpCluster(ctx, cfg)
	if err != nil {
		return nil, err
	}
	defer cleanup()
	before := countResources()
	f, err := startInProcessProxy(ctx, c, cfg, ca)
	if err != nil {
		return nil, err
	}
	defer f.stop()
	r := newRunState(cfg, f.addr)
	r.proxy = f
	rep := &Report{}
	r.runWithFaults(ctx, c, f.reload, rep, f.stats)
	rep.Proxy = f.stats()
	f.stop()
	f.addCounters(f.stats().Masters[0].Counters)
	rep.CloseReasons, rep.MaxHandoverPause = f.totals.Closed, f.maxHandoverPause
	if err := checkNoLeaks(before); err != nil {
		r.recordMismatch(err.Error())
	}
	if n := f.totals.Unexpected; n > 0 {
		r.recordMismatch(fmt.Sprintf("the proxy itself counts %d replies that nobody waited for", n))
	}
	r.fillReport(rep)
	return rep, nil
}

// runWithFaults has the clients at work, and makes faults and reloads meanwhile.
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

// runClients has all of them at work until the time is over, ctx ends, or enough has
// gone wrong; progress is told on the way.
func (r *runState) runClients(ctx context.Context, stats func() proxy.Stats) {
	var all sync.WaitGroup
	for i := range r.Clients {
		all.Go(func() { newClient(r, i).loop() })
	}
	end := time.After(r.Duration)
	tick := time.NewTicker(r.ProgressInterval)
	defer tick.Stop()
	for began := time.Now(); ; {
		select {
		case <-tick.C:
			r.printProgress(time.Since(began), stats())
			continue
		case <-end:
			if (r.commands.Load() < r.MinCommands || r.reloads.Load() < r.MinReloads) && time.Since(began) < r.Duration+maxOvertime {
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

// isStopped reports whether the clients are to end.
func (r *runState) isStopped() bool {
	select {
	case <-r.stop:
		return true
	default:
		return false
	}
}

// recordMismatch notes what did not fit.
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

// recordLoss notes an acknowledged write that is missing after a failover. It is no
// mismatch: every byte was the client's own. How much a failover may lose, and
// that a fenced one loses nothing on a machine that is not starved, is the chaos
// package's to judge.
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
