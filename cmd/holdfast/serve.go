package main

import (
	"context"
	"flag"
	"fmt"
	"net/netip"
	"os"
	"os/signal"
	"runtime/debug"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/rs/zerolog"

	"holdfast/config"
	"holdfast/doctor"
	"holdfast/health"
	"holdfast/proxy"
	"holdfast/sentinel"
	"holdfast/vip"
)

const aboutRun = `Serves until TERM or INT. The first signal drains: virtual addresses move to another
node, and clients in the middle of something have drain.timeout to finish it. Then the
listeners close, and each client is closed as soon as nothing of it is in flight. A second
signal stops at once.

HUP starts the program on disk with the present configuration. It takes over all
clients, which notice nothing.`

// serve is the command run.
func serve(set *flag.FlagSet) action {
	file := set.String("c", "", fileFlag)
	return func(ctx context.Context, _ string, out streams) int { return serveWith(ctx, *file, out) }
}

// serveWith serves with the configuration in file, or in the environment.
func serveWith(ctx context.Context, file string, out streams) int {
	before, err := inherit()
	if err != nil {
		fmt.Fprintln(out.err, "holdfast: cannot take over from the previous process:", err)
		return failed
	}
	cfg, err := load(file, out)
	if err != nil {
		before.giveUp(fmt.Errorf("%s cannot be used: %w", source(file), err))
		return misusage
	}
	log, lines := newLog(cfg.Log, out.err)
	defer lines.close()
	signals := make(chan os.Signal, 4)
	// Never stopped: a signal in the last moment would then kill the process and replace its exit code.
	signal.Notify(signals, syscall.SIGTERM, syscall.SIGINT, syscall.SIGHUP, toDrain, toEnd)
	// Without this, the proxy would end with its log collector: Go ends a program whose stderr
	// is a broken pipe.
	signal.Ignore(syscall.SIGPIPE)

	b := build()
	log.Info().Str("version", b.Version).Str("commit", b.Commit).Str("configuration", source(file)).Msg("holdfast starts")
	for _, warning := range cfg.Warnings() {
		log.Warn().Str("reason", warning).Msg("the configuration may not mean what was intended")
	}
	group := sentinel.New(cfg.Sentinel, cfg.Failover, cfg.Masters(), cfg.Redis.TLS, log)
	p, err := proxy.New(cfg, group, log)
	if err != nil {
		log.Error().Err(err).Msg("cannot serve")
		before.giveUp(err)
		return failed
	}
	bounds := p.Stats().Bounds
	memory := newMemoryLimit(bounds, os.DirFS("/"), os.Getenv("GOMEMLIMIT"))
	memory.apply()
	logLimits(log, bounds, memory)
	routers, err := vip.New(cfg.VIP, func(gone []netip.Addr) { p.Leave(gone) }, log)
	if err != nil {
		for fault := range strings.SplitSeq(err.Error(), "\n") {
			log.Error().Msg("cannot own virtual addresses: " + fault)
		}
		before.giveUp(fmt.Errorf("cannot own virtual addresses: %w", err))
		return failed
	}
	others := &nodes{cfg: cfg.Handover, vips: cfg.VIP, proxy: p, routers: routers, log: log}
	if cfg.Handover.On() {
		others.wanted = routers.Courteous()
	}
	last := &lastReload{}
	rounds := doctor.NewRounds(func() []sentinel.MasterStats { return group.Stats().Masters }, cfg).Through(group)
	server := health.New(cfg.Health.Address, b, health.Below{
		Sentinel: group.Stats, Proxy: p.Stats, Routers: routers.Stats, Alive: p.Alive, Switchover: switcher(group, p),
		Reload: last.now, Nodes: rounds.Nodes, LostLines: lines.lost.Load, Listeners: cfg.Listeners,
		Yield: others.yield, Moves: others.stats,
		Clients: p.Clients, Slow: p.Slow, Kill: p.Kill,
		Occupant: func(ctx context.Context) int { return occupant(ctx, cfg) },
	}, log)
	if before == nil {
		passed(p, server, cfg, log)
	}
	if err := before.furnish(ctx, group, p, server, cfg.Health.Address); err != nil {
		log.Error().Err(err).Msg("cannot listen; choose another listeners[].address or free this one")
		before.giveUp(fmt.Errorf("cannot listen: %w", err))
		return failed
	}
	fitness := health.NewFitness(cfg.VIP, grace(cfg), group, p.Stats, p.Alive, routers.Asked(), routers.SetFitness)
	h := house{
		cfg: cfg, log: log, group: group, proxy: p, routers: routers, nodes: others,
		fitness: fitness, health: server, rounds: rounds, memory: memory,
		legacy: before, shepherd: newShepherd(before == nil), last: last, adopted: make(chan struct{}), arriving: &sync.Mutex{},
	}
	h.alone, h.leftAlone = context.WithCancel(context.Background())
	return h.run(ctx, signals)
}

// logLimits logs the limits in effect.
func logLimits(log zerolog.Logger, bounds []proxy.Bound, memory memoryLimit) {
	for _, b := range bounds {
		if b.Name == "clients" {
			log.Info().Int64("max_clients", b.Limit).Str("max_clients_from", b.Key).
				Int64("memory_limit", debug.SetMemoryLimit(-1)).Str("memory_limit_from", memory.from).Msg("limits in effect")
			if b.Key == "LimitNOFILE" {
				log.Warn().Int64("max_clients", b.Limit).Msg("the limit of open files allows fewer clients than limits.max_clients; raise it (LimitNOFILE=, ulimit -Hn)")
			}
		}
	}
}

// grace returns how long a node may own addresses while it has no master that serves: as long
// as clients wait for one, which covers a failover.
func grace(cfg *config.Config) func(time.Duration) time.Duration {
	return func(downAfter time.Duration) time.Duration {
		return max(cfg.Hold.Wait(downAfter), time.Duration(cfg.Failover.FenceTimeout))
	}
}

// house holds everything that runs.
type house struct {
	cfg     *config.Config
	group   *sentinel.Group
	proxy   *proxy.Proxy
	routers *vip.Routers
	nodes   *nodes
	fitness *health.Fitness
	health  *health.Server
	rounds  *doctor.Rounds
	memory  memoryLimit
	log     zerolog.Logger

	legacy   *legacy // from the predecessor; nil: there was none
	shepherd *shepherd
	last     *lastReload
	adopted  chan struct{} // closed when the predecessor has no more clients to hand over
	arriving *sync.Mutex   // held while clients of the predecessor are accepted and not confirmed

	alone     context.Context // ends when no predecessor would go on in place of this process
	leftAlone context.CancelFunc
}

// yieldTime is how long the drain waits for the routers to release their addresses. They need a
// fifth of it; notify commands may take longer.
const yieldTime = time.Second

// course is the state of a process between its start and its end. It belongs to run.
type course struct {
	reload
	others sync.WaitGroup // all goroutines except that of the data path

	owning context.Context    // ends when virtual addresses must be released
	yield  context.CancelFunc // ends owning
	drain  context.CancelFunc // starts the drain of the proxy
	hide   context.CancelFunc // ends what only the serving process shows: health, notifications
	stop   context.CancelFunc // ends everything else

	yielded, drained chan struct{}
	fallen           <-chan struct{}  // closed when a successor that served has ended
	overdue          <-chan time.Time // when the drain no longer waits for the routers
}

// run starts everything and returns the exit code when the routers have released their
// addresses, the proxy has drained and everything else has ended, or at once after a second
// signal. The first process also waits for its successors.
func (h house) run(ctx context.Context, signals <-chan os.Signal) int {
	c := &course{reload: reload{house: h, given: make(chan struct{}), outcome: make(chan outcome, 1)}}
	// Sentinels and health outlive the drain: its clients may have to go through a failover,
	// and /readyz must report the drain.
	var lasting context.Context
	lasting, c.stop = context.WithCancel(context.WithoutCancel(ctx))
	defer c.stop()
	c.owning, c.yield = context.WithCancel(ctx)
	defer c.yield()
	if err := c.begin(lasting); err != nil {
		h.log.Error().Err(err).Msg("the previous process continues to serve")
		return failed
	}
	for {
		select {
		// Addresses are released first, so that new clients connect to another node, and
		// present ones learn at once that this one is ending.
		case <-c.yielded:
			c.yielded = nil
			c.drainLast()
		case <-c.overdue:
			c.drainLast()
		case <-c.given:
			c.given = nil
			c.yield()
		case <-c.fallen:
			c.fallen = nil
			h.log.Error().Msg("the serving process has ended, so this process ends, too")
			c.yield()
		case o := <-c.outcome:
			c.settle(o)
			if c.again {
				c.again = false
				c.reload.begin(c.owning)
			}
		case <-c.drained:
			c.stop()
			c.others.Wait()
			h.log.Info().Msg("holdfast ends")
			return c.end(signals, fine)
		case s := <-signals:
			if c.obey(s) {
				return c.end(signals, failed)
			}
		}
	}
}

// begin starts everything. If another process is serving, begin first waits for its turn.
func (c *course) begin(lasting context.Context) error {
	watching, unwatch := context.WithCancel(lasting)
	c.unwatch = unwatch
	c.others.Go(func() { c.group.Run(watching) })
	c.others.Go(func() { c.rounds.Run(watching) })
	c.others.Go(func() { c.memory.follow(lasting) })
	if c.legacy != nil {
		if err := c.awaitTurn(c.owning); err != nil {
			return err
		}
	}
	visible, hide := context.WithCancel(lasting)
	c.hide = hide
	show := func(what func(context.Context)) {
		c.others.Go(func() {
			select {
			case <-c.alone.Done():
				what(visible)
			case <-visible.Done():
			}
		})
	}
	show(c.health.Attend)
	show(c.attend)
	if c.cfg.Health.Address != "" {
		show(c.health.Run)
	}
	if c.cfg.Handover.On() {
		show(c.nodes.run)
	}

	c.yielded, c.drained = make(chan struct{}), make(chan struct{})
	yielded := c.yielded
	c.others.Go(func() { c.own(c.owning, yielded) })
	serving, drain := context.WithCancel(lasting)
	c.drain = drain
	go c.carry(serving, c.drained)
	if c.legacy != nil {
		c.others.Go(func() { c.adopt(lasting, c.owning) })
	} else {
		c.leftAlone()
		close(c.adopted)
	}
	return nil
}

// drainLast starts the drain when no client is on its way to or from this process: the proxy
// would end without it.
func (c *course) drainLast() {
	given := c.given
	if !c.succeeded {
		given = nil
	}
	c.others.Go(func() {
		if given != nil {
			<-given
		}
		c.arriving.Lock()
		defer c.arriving.Unlock()
		c.drain()
	})
}

// settle applies the outcome of starting a successor. If that serves, clients move to it.
func (c *course) settle(o outcome) {
	if c.reload.settle(o) {
		c.hide()
		c.fallen = c.shepherd.fallen
		c.others.Go(func() { c.giveAway(c.owning, o.successor, o.gone) })
	}
}

// obey handles a signal, and reports whether the process must end at once.
func (c *course) obey(s os.Signal) (atOnce bool) {
	if s == syscall.SIGHUP {
		c.reload.begin(c.owning)
		return false
	}
	if c.callOff != nil {
		c.again = false
		c.callOff()
		c.settle(<-c.outcome)
	}
	if c.shepherd.pass(s) == toEnd {
		c.log.Warn().Stringer("signal", s).Msg("holdfast ends at once, at the second signal")
		return true
	}
	if c.owning.Err() != nil {
		return false
	}
	c.log.Info().Stringer("signal", s).Msg("holdfast drains; a second signal ends it at once")
	notify("STOPPING=1")
	c.overdue = time.After(yieldTime)
	if c.cfg.Handover.On() && !c.succeeded {
		c.overdue = time.After(leaveTime + yieldTime)
		c.others.Go(func() { c.nodes.leaveAll(c.owning); c.yield() })
	} else {
		c.yield()
	}
	return false
}

// end returns the exit code. The first process waits for its successors and returns the code of
// the last one.
func (c *course) end(signals <-chan os.Signal, code int) int {
	if c.succeeded {
		debug.FreeOSMemory() // the first process stays, in the same cgroup as its successor
		return c.shepherd.end(signals)
	}
	if !c.shepherd.first { // its parent may learn the code and end before it can report it
		c.shepherd.report(os.Getpid(), code)
	}
	return code
}

// own runs the virtual routers. It ends when their addresses are released and the notify
// commands have ended.
func (h house) own(ctx context.Context, yielded chan<- struct{}) {
	defer close(yielded)
	var judging sync.WaitGroup
	if len(h.cfg.VIP) > 0 {
		judging.Go(func() { h.fitness.Run(ctx) })
	}
	h.routers.Run(ctx)
	judging.Wait()
}

// carry runs the proxy. It ends when the proxy has drained.
func (h house) carry(ctx context.Context, drained chan<- struct{}) {
	defer close(drained)
	h.proxy.Run(ctx)
}
