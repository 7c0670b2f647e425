package health

import (
	"context"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"holdfast/config"
	"holdfast/internal/localaddr"
	"holdfast/proxy"
	"holdfast/sentinel"
	"holdfast/vip"
)

// Fitness reports to the virtual routers how well this node can serve clients, and whether the
// Redis master runs on this machine. All evaluation happens in Run's goroutine.
type Fitness struct {
	group         *sentinel.Group
	proxyStats    func() proxy.Stats
	checkLoops    func(context.Context) error
	notify        func(name string, f vip.Fitness)
	probeRequests <-chan struct{}
	loopErr       atomic.Pointer[error] // set by watchLoops; nil while the event loops respond

	evaluators       []*evaluator
	localAddrs       localaddr.List // addresses of this machine
	localAddrsReadAt time.Time
	viewChanged      chan struct{} // signaled when a View changes
}

// Polling intervals for conditions that raise no event.
const (
	evaluateInterval   = 100 * time.Millisecond
	localAddrsInterval = time.Second
	loopCheckInterval  = time.Second
	// loopCheckTimeout limits one iteration of an event loop, which normally takes milliseconds. It
	// equals the lifetime of an unrenewed address lease: overload that delays a loop for that long
	// also delays the lease renewal.
	loopCheckTimeout = 3 * time.Second
)

// NewFitness creates a Fitness for the routers of the given VRRP instances.
//
// Given the Sentinels' down-after time, grace returns how long clients are held before their
// commands are refused. checkLoops returns an error if the proxy's event loops do not respond. The
// routers signal probeRequests to have all masters probed. Run's goroutine calls notify on every
// change, so notify must not block.
func NewFitness(instances []config.VIP, grace func(downAfter time.Duration) time.Duration, group *sentinel.Group, proxyStats func() proxy.Stats,
	checkLoops func(context.Context) error, probeRequests <-chan struct{}, notify func(name string, f vip.Fitness)) *Fitness {
	f := &Fitness{group: group, proxyStats: proxyStats, checkLoops: checkLoops, probeRequests: probeRequests, notify: notify, viewChanged: make(chan struct{}, 1)}
	for _, v := range instances {
		f.evaluators = append(f.evaluators, &evaluator{vip: v.Name, addresses: v.Addresses, grace: grace})
	}
	return f
}

// Run evaluates fitness every 100 ms and whenever a View changes, until ctx is done.
func (f *Fitness) Run(ctx context.Context) {
	var wg sync.WaitGroup
	defer wg.Wait()
	for _, m := range f.group.Stats().Masters {
		wg.Go(func() { f.watchViews(ctx, f.group.Tracker(m.View.Name)) })
	}
	wg.Go(func() { f.watchLoops(ctx) })
	ticker := time.NewTicker(evaluateInterval)
	defer ticker.Stop()
	for {
		f.evaluateAll(time.Now())
		select {
		case <-ctx.Done():
			return
		case <-f.viewChanged:
		case <-f.probeRequests:
			f.probeMasters()
		case <-ticker.C:
		}
	}
}

// watchViews wakes Run for each new View of one master, until ctx is done.
func (f *Fitness) watchViews(ctx context.Context, t *sentinel.Tracker) {
	for {
		v := t.View()
		select {
		case f.viewChanged <- struct{}{}:
		default: // a wakeup is already pending
		}
		select {
		case <-v.Superseded():
		case <-ctx.Done():
			return
		}
	}
}

// watchLoops periodically checks that the event loops respond, until ctx is done.
func (f *Fitness) watchLoops(ctx context.Context) {
	ticker := time.NewTicker(loopCheckInterval)
	defer ticker.Stop()
	for {
		checkCtx, cancel := context.WithTimeout(ctx, loopCheckTimeout)
		err := f.checkLoops(checkCtx)
		cancel()
		switch {
		case ctx.Err() != nil:
			return // cancellation does not mean that a loop is stuck
		case err != nil:
			f.loopErr.Store(&err)
		default:
			f.loopErr.Store(nil)
		}
		select {
		case <-ticker.C:
		case <-ctx.Done():
			return
		}
	}
}

// probeMasters requests a probe of every master. It is called when the node that owns the addresses
// cannot serve, so that this node can take over if it reaches the masters.
func (f *Fitness) probeMasters() {
	for _, m := range f.group.Stats().Masters {
		t := f.group.Tracker(m.View.Name)
		t.Doubt(t.View(), "the owner of a virtual address cannot reach the Redis master")
	}
}

func (f *Fitness) evaluateAll(now time.Time) {
	if now.Sub(f.localAddrsReadAt) >= localAddrsInterval {
		f.localAddrs, f.localAddrsReadAt = localaddr.Read(), now
	}
	stats, proxyStats := f.group.Stats(), f.proxyStats()
	for _, e := range f.evaluators {
		fitness, ok := e.evaluate(now, f.loopErr.Load(), stats, proxyStats, f.localAddrs)
		if fitness = withDeprecatedFit(fitness, e.lastNotified); ok && fitness != e.lastNotified {
			e.lastNotified = fitness
			f.notify(e.vip, fitness)
		}
	}
}

// startupGrace is how long a new process has to become fit before it is reported as unfit. It
// avoids an alarm on every start, and covers a reload in which the old process still has a port.
const startupGrace = 5 * time.Second

// partitionGrace is how long a node that was serving keeps its addresses despite signs that it is
// on the minority side of a partition. A slow machine can cause the same signs. Waiting is safe
// because no writes are forwarded meanwhile, whereas releasing the addresses would disconnect every
// client.
const partitionGrace = time.Second

// evaluator decides how well this node serves clients that connect to the addresses of one VRRP
// instance. It considers only the listeners on those addresses and their masters. It has no clock
// or goroutine of its own.
//
// During a failover no node reaches a master. Moving the addresses then would disconnect every
// client, which is exactly what holdfast is meant to prevent. The routers handle this: a node that
// cannot reach the master gives up the addresses only to a node that has shown it can.
type evaluator struct {
	vip       string
	addresses []netip.Addr
	grace     func(downAfter time.Duration) time.Duration

	startedAt     time.Time             // time of the first evaluation; zero before it
	hasResult     bool                  // evaluate has returned a result
	helplessSince time.Time             // when clients stopped being served; zero while they are served
	masterIsLocal bool                  // all masters were local the last time they were all served
	losses        map[string]masterLoss // by master
	lastNotified  vip.Fitness
}

// evaluate returns the current fitness. ok is false while the process is starting up and has not
// been fit yet.
func (e *evaluator) evaluate(now time.Time, loopErr *error, stats sentinel.Stats, proxyStats proxy.Stats, localAddrs localaddr.List) (f vip.Fitness, ok bool) {
	if e.startedAt.IsZero() {
		e.startedAt = now
	}
	listeners := slices.DeleteFunc(slices.Clone(proxyStats.Listeners), func(l proxy.ListenerStats) bool { return !e.listensOnVIP(l) })
	masters := slices.DeleteFunc(slices.Clone(stats.Masters), func(m sentinel.MasterStats) bool {
		return !slices.ContainsFunc(listeners, func(l proxy.ListenerStats) bool { return l.Master == m.View.Name })
	})
	forStanding, forTakeover := e.withoutLost(now, masters, stats.Sentinels)
	// The Sentinels of one master may have been stopped with it. Those of another show that this is no minority.
	hasQuorum := slices.ContainsFunc(masters, func(m sentinel.MasterStats) bool { return m.CutOff == "" && m.SightedSentinels >= m.NeededSentinels })
	mayBeCutOff := func(m sentinel.MasterStats) bool {
		return !hasQuorum && (m.CutOff != "" || !e.losses[m.View.Name].unmonitored)
	}
	f.Standing, f.Why = computeStanding(now, loopErr, forStanding, mayBeCutOff, listeners, proxyStats.Masters)
	switch {
	case f.Standing > vip.Helpless:
		e.helplessSince = time.Time{}
		if !slices.ContainsFunc(forTakeover, func(m sentinel.MasterStats) bool { return !m.View.Serving() }) {
			f.Proved, e.masterIsLocal = oldestReplyAt(forTakeover), allMastersAt(localAddrs, forTakeover)
		}
	case e.helplessSince.IsZero():
		e.helplessSince = now
	}
	if f.Standing == vip.Barred && e.helplessSince.After(e.startedAt) && now.Sub(e.helplessSince) < partitionGrace {
		f.Standing = vip.Helpless
	}
	// The other program is usually the local Redis, which may be a replica. Having no owner is better
	// than sending clients there, so no grace period applies.
	if i := slices.IndexFunc(listeners, isPortInUse); i >= 0 {
		f.Standing = vip.Barred
		f.Why = fmt.Sprintf("another program listens on the port of listener %s, and clients could reach it instead of holdfast; free the port", listeners[i].Address)
	}
	f.Waits = f.Standing == vip.Helpless && now.Sub(e.helplessSince) < e.grace(maxDownAfter(masters))
	f.LocalMaster = e.masterIsLocal && f.Standing >= vip.Helpless
	e.hasResult = e.hasResult || f.Standing > vip.Helpless || now.Sub(e.startedAt) >= startupGrace
	return f, e.hasResult
}

// listensOnVIP reports whether l accepts clients on the instance's addresses.
func (e *evaluator) listensOnVIP(l proxy.ListenerStats) bool {
	addr, err := netip.ParseAddrPort(l.Address)
	return err != nil || addr.Addr().IsUnspecified() || slices.Contains(e.addresses, addr.Addr().Unmap())
}

// isPortInUse reports whether l is not bound because another socket has its port.
func isPortInUse(l proxy.ListenerStats) bool {
	return !l.Bound && strings.HasSuffix(l.Error, syscall.EADDRINUSE.Error())
}

// computeStanding returns how well this node serves clients and, if it is degraded, the reason.
func computeStanding(now time.Time, loopErr *error, masters []sentinel.MasterStats, mayBeCutOff func(sentinel.MasterStats) bool, listeners []proxy.ListenerStats, traffic []proxy.MasterStats) (s vip.Standing, reason string) {
	s = vip.Able
	degrade := func(to vip.Standing, format string, args ...any) {
		if to < s {
			s, reason = to, fmt.Sprintf(format, args...)
		}
	}
	if loopErr != nil {
		degrade(vip.Closed, "%v", *loopErr)
	}
	for _, l := range listeners {
		if !l.Bound {
			degrade(vip.Closed, "cannot listen on %s: %s", l.Address, orDash(l.Error))
		}
	}
	for _, m := range masters {
		name, tooFewSentinels := m.View.Name, m.SightedSentinels < m.NeededSentinels
		sentinelSummary := fmt.Sprintf("too few Sentinels are reachable (%d of %d, need %d)", m.SightedSentinels, m.KnownSentinels, m.NeededSentinels)
		if m.KnownSentinels == 0 {
			sentinelSummary = "no reachable Sentinel monitors it"
		}
		switch {
		case m.CutOff != "" && mayBeCutOff(m):
			degrade(vip.Barred, "Redis master %s: %s", name, m.CutOff)
		case !m.View.Serving() && tooFewSentinels && mayBeCutOff(m):
			degrade(vip.Barred, "Redis master %s is unavailable (state %s) and %s; the other side of a network partition may have a new master", name, m.View.State, sentinelSummary)
		case !m.View.Serving():
			degrade(vip.Helpless, "Redis master %s is unavailable (state %s): %s", name, m.View.State, m.Reason)
		case now.Sub(m.Reached) > maxProbeAge, !m.Suspected.IsZero() && now.Sub(m.Suspected) > probeReplyTimeout:
			degrade(vip.Helpless, "Redis master %s is unreachable from this node: %s", name, m.LastProbe)
		case tooFewSentinels:
			degrade(vip.Lesser, "Redis master %s: %s", name, sentinelSummary)
		case m.LoginRefused: // some clients may depend on holdfast's login
			degrade(vip.Lesser, "Redis master %s: %s", name, m.LastProbe)
		}
		if i := slices.IndexFunc(traffic, func(c proxy.MasterStats) bool { return c.Name == name && c.Barred }); i >= 0 {
			degrade(vip.Helpless, "cannot connect clients to Redis master %s: %s", name, traffic[i].Trouble)
		}
	}
	return s, reason
}

// A master is probed every second, and immediately when clients get no replies from it. In both
// cases it must reply within probeReplyTimeout.
const (
	probeReplyTimeout = 300 * time.Millisecond
	maxProbeAge       = time.Second + probeReplyTimeout
)

// oldestReplyAt returns the oldest of the masters' last reply times.
func oldestReplyAt(masters []sentinel.MasterStats) (oldest time.Time) {
	for _, m := range masters {
		if oldest.IsZero() || m.Reached.Before(oldest) {
			oldest = m.Reached
		}
	}
	return oldest
}

// maxDownAfter returns the longest time that the Sentinels need to detect the failure of any of the
// masters.
func maxDownAfter(masters []sentinel.MasterStats) (longest time.Duration) {
	for _, m := range masters {
		longest = max(longest, m.DownAfter)
	}
	return longest
}

// allMastersAt reports whether there is at least one master and all of them are at localAddrs.
func allMastersAt(localAddrs localaddr.List, masters []sentinel.MasterStats) bool {
	for _, m := range masters {
		addr, err := netip.ParseAddrPort(m.View.Master)
		if err != nil || !localAddrs.Assigned(addr.Addr()) {
			return false
		}
	}
	return len(masters) > 0
}
