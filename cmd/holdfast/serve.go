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

const aboutRun = `Runs the proxy until it receives SIGTERM or SIGINT. The first signal starts a drain:
virtual addresses move to another node, and busy clients get drain.timeout to finish.
Then the listeners close, and each client is closed as soon as it has no command in
flight. A second signal stops holdfast immediately.

SIGHUP reloads: holdfast starts the installed binary, which reads the configuration
again and takes over all clients without disconnecting them.

Signals:
  TERM, INT  drain and exit; a second one exits immediately
  HUP, USR2  reload
  USR1       ignored; "holdfast status" shows the state
  QUIT       print all goroutine stacks and exit with 2, without a drain`

const examplesRun = `holdfast run -c /etc/holdfast/holdfast.yaml
# Without a configuration file:
holdfast run --sentinel 10.0.0.1,10.0.0.2,10.0.0.3 --master mymaster --listen 127.0.0.1:6379
# Also serve clients that are configured for Sentinel:
holdfast run -c /etc/holdfast/holdfast.yaml --sentinel-listen 127.0.0.1:26380`

// runCommand implements "holdfast run".
func runCommand(flags *flag.FlagSet) action {
	return configAction(flags, serve)
}

// serve runs the proxy with the given configuration.
func serve(ctx context.Context, in configInput, out streams) int {
	prev, err := receiveInheritedState()
	if err != nil {
		fmt.Fprintln(out.err, "holdfast: cannot take over from the old process:", err)
		return exitFailure
	}
	cfg, err := in.load(out)
	if err != nil {
		prev.reportFailure(fmt.Errorf("cannot load the configuration from %s: %w", in.source(), err))
		return exitUsage
	}
	log, queue := newLog(cfg.Log, out.err)
	defer queue.close()
	signals := make(chan os.Signal, 4)
	// signal.Stop is never called: a late signal would then kill the process and change its exit
	// code.
	signal.Notify(signals, syscall.SIGTERM, syscall.SIGINT, syscall.SIGHUP, sigDrain, sigExit)
	// Go exits on a write to a broken stderr pipe. The proxy must survive its log collector.
	signal.Ignore(syscall.SIGPIPE)

	b := buildInfo()
	log.Info().Int("pid", os.Getpid()).Str("version", b.Version).Str("commit", b.Commit).Str("configuration", in.source()).Msg("holdfast is starting")
	for _, warning := range cfg.Warnings() {
		log.Warn().Str("reason", warning).Msg("possible mistake in the configuration")
	}
	group := sentinel.New(cfg.Sentinel, cfg.Failover, cfg.Masters(), cfg.Redis.TLS, log)
	p, err := proxy.New(cfg, group, log)
	if err != nil {
		log.Error().Err(err).Msg("cannot start the proxy")
		prev.reportFailure(err)
		return exitFailure
	}
	bounds := p.Stats().Bounds
	memory := newMemoryLimit(bounds, os.DirFS("/"), os.Getenv("GOMEMLIMIT"))
	memory.apply()
	logLimits(log, bounds, memory)
	routers, err := vip.New(cfg.VIP, func(removed []netip.Addr) { p.CloseClientsAt(removed) }, log)
	if err != nil {
		for problem := range strings.SplitSeq(err.Error(), "\n") {
			log.Error().Str("reason", problem).Msg("cannot manage virtual addresses")
		}
		prev.reportFailure(fmt.Errorf("cannot manage virtual addresses: %w", err))
		return exitFailure
	}
	mig := &migrator{cfg: cfg.Handover, vips: cfg.VIP, proxy: p, routers: routers, log: log}
	if cfg.Handover.On() {
		mig.preemptRequests = routers.EnableYieldRequests()
	}
	lastReload := &reloadStatus{}
	nodeChecks := doctor.NewNodePoller(func() []sentinel.MasterStats { return group.Stats().Masters }, cfg).UseDialerOf(group)
	healthServer := health.New(cfg.Health.Address, b, health.Sources{
		Sentinel: group.Stats, Proxy: p.Stats, Routers: routers.Stats, Alive: p.Alive, Switchover: newSwitchoverFunc(group, p),
		Reload: lastReload.get, Nodes: nodeChecks.Nodes, LostLines: queue.totalDropped.Load, Listeners: cfg.Listeners, Config: cfg,
		Yield: mig.yield, Moves: mig.stats, Handover: cfg.Handover.Keys(),
		Clients: p.Clients, Slow: p.SlowCommands, Kill: p.Kill,
		Occupant: func(ctx context.Context) int {
			st, _ := findRunningHoldfast(ctx, cfg)
			return st.PID
		},
	}, log)
	if prev == nil {
		applyActivatedSockets(p, healthServer, cfg, log)
	}
	if err := prev.applyState(ctx, group, p, healthServer, cfg.Health.Address); err != nil {
		log.Error().Err(err).Msg("cannot listen; free the address or change listeners[].address")
		prev.reportFailure(fmt.Errorf("cannot listen: %w", err))
		return exitFailure
	}
	fitness := health.NewFitness(cfg.VIP, fitnessGracePeriod(cfg), group, p.Stats, p.Alive, routers.FitnessRequests(), routers.SetFitness)
	srv := server{
		cfg: cfg, log: log, group: group, proxy: p, routers: routers, migrator: mig,
		fitness: fitness, health: healthServer, nodeChecks: nodeChecks, memory: memory,
		predecessor: prev, monitor: newProcessMonitor(prev == nil), lastReload: lastReload, adoptionDone: make(chan struct{}), adoptionMu: &sync.Mutex{},
	}
	srv.takenOver, srv.markTakenOver = context.WithCancel(context.Background())
	return srv.run(ctx, signals)
}

// logLimits logs the limits in effect.
func logLimits(log zerolog.Logger, bounds []proxy.Bound, memory memoryLimit) {
	for _, b := range bounds {
		if b.Name == "clients" {
			log.Info().Int64("max_clients", b.Limit).Str("max_clients_from", b.Key).
				Int64("memory_limit", debug.SetMemoryLimit(-1)).Str("memory_limit_from", memory.source).Msg("limits in effect")
			if b.Key == "LimitNOFILE" {
				log.Warn().Int64("max_clients", b.Limit).Msg("the open file limit allows fewer clients than limits.max_clients; raise it (LimitNOFILE=, ulimit -Hn)")
			}
		}
	}
}

// fitnessGracePeriod returns how long a node may keep its virtual addresses without a serving
// master. This is at least as long as clients are held, which covers a failover.
func fitnessGracePeriod(cfg *config.Config) func(time.Duration) time.Duration {
	return func(downAfter time.Duration) time.Duration {
		return max(cfg.Hold.Wait(downAfter), time.Duration(cfg.Failover.FenceTimeout))
	}
}

// server groups the components of a running holdfast.
type server struct {
	cfg        *config.Config
	group      *sentinel.Group
	proxy      *proxy.Proxy
	routers    *vip.Routers
	migrator   *migrator
	fitness    *health.Fitness
	health     *health.Server
	nodeChecks *doctor.NodePoller
	memory     memoryLimit
	log        zerolog.Logger

	predecessor  *predecessor // nil unless this process was started by a reload
	monitor      *processMonitor
	lastReload   *reloadStatus
	adoptionDone chan struct{} // closed when the predecessor has no more clients to hand over
	adoptionMu   *sync.Mutex   // locked while clients from the predecessor are accepted but not committed

	takenOver     context.Context // done once no predecessor can roll back the takeover
	markTakenOver context.CancelFunc
}

// releaseTimeout is how long the drain waits for the routers to release their addresses. The
// routers need a fifth of this time, but the notify commands that they run may take longer.
const releaseTimeout = time.Second

// lifecycle is the state of a process from startup to exit. It is owned by server.run.
type lifecycle struct {
	reloader
	background sync.WaitGroup // all goroutines except runProxy

	vipCtx       context.Context    // done when the virtual addresses must be released
	releaseVIPs  context.CancelFunc // cancels vipCtx
	startDrain   context.CancelFunc // makes the proxy drain
	stopServices context.CancelFunc // stops what only the serving process runs: health, sd_notify, the migrator
	stopAll      context.CancelFunc // stops everything else

	vipsReleased, drained chan struct{}
	successorExited       <-chan struct{}  // closed when the serving successor has exited
	releaseDeadline       <-chan time.Time // fires when the drain stops waiting for the routers
}

// run starts all components and returns the exit code. It returns once the virtual addresses are
// released, the proxy has drained and everything else has stopped, or immediately after a second
// stop signal. The first process also waits for its successors.
func (srv server) run(ctx context.Context, signals <-chan os.Signal) int {
	lc := &lifecycle{reloader: reloader{server: srv, handoverDone: make(chan struct{}), startResults: make(chan startResult, 1)}}
	// The Sentinel group and the health server outlive the drain: a failover may happen during it,
	// and /readyz must report it.
	var backgroundCtx context.Context
	backgroundCtx, lc.stopAll = context.WithCancel(context.WithoutCancel(ctx))
	defer lc.stopAll()
	lc.vipCtx, lc.releaseVIPs = context.WithCancel(ctx)
	defer lc.releaseVIPs()
	if err := lc.start(backgroundCtx); err != nil {
		srv.log.Error().Err(err).Msg("takeover failed; the old process is still serving")
		return exitFailure
	}
	for {
		select {
		// Release the addresses before draining, so that new clients connect to another node and
		// existing clients learn immediately that this one is shutting down.
		case <-lc.vipsReleased:
			lc.vipsReleased = nil
			lc.drainAfterHandover()
		case <-lc.releaseDeadline:
			lc.drainAfterHandover()
		case <-lc.handoverDone:
			lc.handoverDone = nil
			lc.releaseVIPs()
		case <-lc.successorExited:
			lc.successorExited = nil
			srv.log.Error().Int("pid", os.Getpid()).Msg("the new process has exited; stopping the old process too")
			lc.releaseVIPs()
		case result := <-lc.startResults:
			lc.handleStartResult(result)
			if lc.reloadPending {
				lc.reloadPending = false
				lc.reloader.startReload(lc.vipCtx)
			}
		case <-lc.drained:
			lc.stopAll()
			lc.background.Wait()
			if lc.replaced {
				srv.log.Info().Int("pid", os.Getpid()).Msg("the old process has finished serving after a reload")
			} else {
				srv.log.Info().Int("pid", os.Getpid()).Msg("holdfast has stopped")
			}
			return lc.finish(signals, exitOK)
		case s := <-signals:
			if s = lc.interpretSignal(s); s != nil && lc.handleSignal(s) {
				return lc.finish(signals, exitFailure)
			}
		}
	}
}

// start starts all components. A successor first waits until its predecessor allows it to serve.
func (lc *lifecycle) start(backgroundCtx context.Context) error {
	sentinelCtx, stopSentinels := context.WithCancel(backgroundCtx)
	lc.stopSentinels = stopSentinels
	lc.background.Go(func() { lc.group.Run(sentinelCtx) })
	lc.background.Go(func() { lc.nodeChecks.Run(sentinelCtx) })
	lc.background.Go(func() { lc.memory.run(backgroundCtx) })
	if lc.predecessor != nil {
		if err := lc.awaitTakeover(lc.vipCtx); err != nil {
			return err
		}
	}
	servicesCtx, stopServices := context.WithCancel(backgroundCtx)
	lc.stopServices = stopServices
	startService := func(service func(context.Context)) {
		lc.background.Go(func() {
			select {
			case <-lc.takenOver.Done():
				service(servicesCtx)
			case <-servicesCtx.Done():
			}
		})
	}
	startService(lc.health.LogTroubles)
	startService(lc.notifySupervisor)
	if lc.cfg.Health.Address != "" {
		startService(lc.health.Run)
	}
	if lc.cfg.Handover.On() {
		startService(lc.migrator.run)
	}

	lc.vipsReleased, lc.drained = make(chan struct{}), make(chan struct{})
	released := lc.vipsReleased
	lc.background.Go(func() { lc.runRouters(lc.vipCtx, released) })
	proxyCtx, startDrain := context.WithCancel(backgroundCtx)
	lc.startDrain = startDrain
	go lc.runProxy(proxyCtx, lc.drained)
	if lc.predecessor != nil {
		lc.background.Go(func() { lc.adoptClients(backgroundCtx, lc.vipCtx) })
	} else {
		lc.markTakenOver()
		close(lc.adoptionDone)
	}
	return nil
}

// drainAfterHandover starts the drain once no client is being handed over to or from this process.
// Otherwise the proxy could stop while a client is in transit.
func (lc *lifecycle) drainAfterHandover() {
	handoverDone := lc.handoverDone
	if !lc.replaced {
		handoverDone = nil
	}
	lc.background.Go(func() {
		if handoverDone != nil {
			<-handoverDone
		}
		lc.adoptionMu.Lock()
		defer lc.adoptionMu.Unlock()
		lc.startDrain()
	})
}

// handleStartResult applies the result of starting a successor. If the successor is serving, it
// starts handing over the clients.
func (lc *lifecycle) handleStartResult(result startResult) {
	if lc.reloader.recordStartResult(result) {
		lc.stopServices()
		lc.successorExited = lc.monitor.servingExited
		lc.background.Go(func() { lc.handOverClients(lc.vipCtx, result.successor, result.handedOver) })
	}
}

// handleSignal handles a signal and reports whether the process must exit immediately.
func (lc *lifecycle) handleSignal(s os.Signal) (exitNow bool) {
	if s == syscall.SIGHUP {
		lc.reloader.startReload(lc.vipCtx)
		return false
	}
	if lc.cancelStart != nil {
		lc.reloadPending = false
		lc.cancelStart()
		lc.handleStartResult(<-lc.startResults)
	}
	if lc.monitor.forwardSignal(s) == sigExit {
		lc.log.Warn().Int("pid", os.Getpid()).Stringer("signal", s).Msg("second signal received; stopping immediately")
		return true
	}
	if lc.vipCtx.Err() != nil {
		return false
	}
	lc.log.Info().Int("pid", os.Getpid()).Stringer("signal", s).Msg("shutting down; a second signal stops holdfast immediately")
	sdNotify("STOPPING=1")
	lc.releaseDeadline = time.After(releaseTimeout)
	if lc.cfg.Handover.On() && !lc.replaced {
		lc.releaseDeadline = time.After(migrationTimeout + releaseTimeout)
		lc.background.Go(func() { lc.migrator.migrateAll(lc.vipCtx); lc.releaseVIPs() })
	} else {
		lc.releaseVIPs()
	}
	return false
}

// finish returns the exit code. The first process waits for its successors and returns the exit
// code of the last one.
func (lc *lifecycle) finish(signals <-chan os.Signal, code int) int {
	if lc.replaced {
		debug.FreeOSMemory() // the first process stays alive, in the same cgroup as its successor
		return lc.monitor.waitForSuccessors(signals, lc.interpretSignal)
	}
	if !lc.monitor.isFirst { // the parent may reap this process and exit before it reports the code
		lc.monitor.report(os.Getpid(), code)
	}
	return code
}

// runRouters runs the virtual routers. It returns when their addresses are released and the notify
// commands have finished.
func (srv server) runRouters(ctx context.Context, released chan<- struct{}) {
	defer close(released)
	var wg sync.WaitGroup
	if len(srv.cfg.VIP) > 0 {
		wg.Go(func() { srv.fitness.Run(ctx) })
	}
	srv.routers.Run(ctx)
	wg.Wait()
}

// runProxy runs the proxy until it has drained.
func (srv server) runProxy(ctx context.Context, drained chan<- struct{}) {
	defer close(drained)
	srv.proxy.Run(ctx)
}
