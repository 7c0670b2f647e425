package proxy

import (
	"errors"
	"math"
	"slices"
	"sync/atomic"
	"time"

	"holdfast/config"
	"holdfast/proxy/command"
	"holdfast/proxy/internal/sys"
)

// The open file limit is divided up so that clients cannot use the descriptors needed for probes,
// Sentinels, HTTP and shared upstreams. Redis achieves the same by lowering its maxclients.

const textMaxClients = "-ERR max number of clients reached\r\n"

// errFDLimit is the result of a dial for which no descriptor is available.
var errFDLimit = errors.New("the open file limit is reached")

const (
	// fdWaitTimeout is how long a connected client waits for a descriptor. While other clients are
	// releasing theirs, as in a burst of logins or transactions, it waits up to fdBusyWaitTimeout.
	fdWaitTimeout     = time.Second
	fdBusyWaitTimeout = 5 * time.Second
	fdRetryInterval   = 100 * time.Millisecond
)

// fdAccounting counts the descriptors of the data path and divides up the open file limit.
type fdAccounting struct {
	proxy             *Proxy
	reserve           int64 // descriptors reserved for everything except HTTP and the data path
	margin            int64 // descriptors reserved for shared and short-lived upstreams
	hasSharedListener bool  // at least one listener is in shared mode

	dialing        atomic.Int64 // upstreams being dialed, which no loop owns yet
	attached       atomic.Int64 // clients of dedicated and tunnel listeners that have an upstream
	sparesClosedAt atomic.Int64 // when spares were last closed, as an instant
	lastReturnedAt atomic.Int64 // when a client last released an exclusive upstream, as an instant
}

// init computes the reserve and the margin for a configuration.
func (f *fdAccounting) init(p *Proxy, cfg *config.Config, loops int) {
	const (
		processFDs  = 32 // stdio, the runtime, DNS, files being read, a reload, sockets duplicated in a handshake
		sentinelFDs = 2  // one connection for polling, one for events
		masterFDs   = 8  // probes, doctor, a switchover, CLIENT UNBLOCK
		listenerFDs = 4  // the socket, two duplicates, the client being accepted
		loopFDs     = 2  // epoll and eventfd
		vrrpFDs     = 8  // adverts, netlink, a notify command
		handoverFDs = 20 // connections to other holdfast nodes
	)
	f.proxy = p
	masters := len(p.masters)
	sentinels := max(len(cfg.Sentinel.Addresses), 7) // more may be discovered
	f.reserve = int64(processFDs + sentinelFDs*sentinels + masterFDs*masters + listenerFDs*len(cfg.Listeners) + loopFDs*loops + vrrpFDs*len(cfg.VIP))
	if cfg.Handover.On() {
		f.reserve += handoverFDs
	}
	f.margin = int64(24 + 8*loops*masters)
	for _, lis := range cfg.Listeners {
		f.hasSharedListener = f.hasSharedListener || lis.Mode == config.Shared && lis.Role != config.RoleSentinel
	}
}

// HTTPFiles returns how many descriptors are reserved for HTTP connections.
func HTTPFiles() int { return int(httpFDReserve(fdLimit())) }

func httpFDReserve(limit int64) int64 { return min(max(limit/32, 24), 256) }

// fdLimit returns the open file limit. It is not cached, because prlimit can change it.
func fdLimit() int64 {
	if limit := sys.OpenFileLimit(); limit > 0 {
		return min(limit, math.MaxInt32)
	}
	return math.MaxInt32
}

// fdBudget contains thresholds for the total number of data path descriptors. Each field is the
// total above which one kind of connection is refused. The fields are in ascending order.
type fdBudget struct {
	clients    int64 // new clients
	longLived  int64 // exclusive upstreams that a client may keep for long, such as a subscriber's
	shortLived int64 // other exclusive upstreams, those restored after a failover, and optional connections
	total      int64 // shared upstreams, and upstreams of dedicated and tunnel listeners
}

func (f *fdAccounting) budgetFor(limit int64) (b fdBudget) {
	b.total = max(limit-f.reserve-httpFDReserve(limit), limit/4)
	margin := min(f.margin, b.total/4)
	b.shortLived, b.longLived = b.total-margin/2, b.total-margin
	if b.clients = b.longLived; f.hasSharedListener {
		b.clients -= min(b.longLived/16, 256)
	}
	return b
}

// budget returns the budget for the current limit.
func (f *fdAccounting) budget() fdBudget { return f.budgetFor(fdLimit()) }

// numOpen returns how many descriptors the data path has open.
func (f *fdAccounting) numOpen() int64 {
	return f.proxy.clients.Load() + 2*f.proxy.relays.Load() + f.proxy.upstreams.Load() + f.dialing.Load()
}

// numCommitted returns numOpen plus the descriptors reserved for clients of dedicated and tunnel
// listeners that have no upstream at the moment.
func (f *fdAccounting) numCommitted() int64 {
	return f.numOpen() + max(0, f.numUnsharedClients()-f.attached.Load())
}

// numUnsharedClients returns the number of clients of dedicated and tunnel listeners.
func (f *fdAccounting) numUnsharedClients() (n int64) {
	for _, lis := range f.proxy.listeners {
		if !lis.shared {
			n += lis.clients.Load() + lis.unassigned.Load()
		}
	}
	return n
}

// longLivedPins marks the pin reasons for which a client may keep an exclusive upstream for a long
// time.
var longLivedPins = [command.PinCount]bool{command.PinWatch: true, command.PinBlocking: true, command.PinSubscribe: true,
	command.PinClient: true, command.PinModule: true, command.PinUnknown: true}

// numLongLived returns how many descriptors the connected clients need in the long term. It does
// not drop during a failover, so new clients cannot take the descriptors that subscribers need
// afterwards.
func (f *fdAccounting) numLongLived() int64 {
	n := f.proxy.clients.Load() + f.numUnsharedClients() + 2*f.proxy.relays.Load()
	for _, l := range f.proxy.loops {
		for _, backend := range l.backends {
			for reason, longLived := range longLivedPins {
				if longLived {
					n += backend.counters.pinned[reason].Load()
				}
			}
		}
	}
	return n
}

// clientCapacity returns how many clients the given number of descriptors can serve.
func (f *fdAccounting) clientCapacity(descriptors int64) int64 {
	if f.hasSharedListener {
		return descriptors
	}
	return descriptors / 2
}

// freeClientSlots returns how many more clients the open file limit allows.
func (f *fdAccounting) freeClientSlots() int64 {
	return f.clientCapacity(f.budget().clients - f.numLongLived())
}

// clientBound returns the Bound for clients: limits.max_clients, or the number that the open file
// limit allows if that is lower.
func (f *fdAccounting) clientBound() Bound {
	b := Bound{Name: "clients", Key: "limits.max_clients", Used: f.proxy.clients.Load(), Limit: f.proxy.maxClients}
	if limit := f.clientCapacity(f.budget().clients); limit < b.Limit {
		b.Key, b.Limit = "LimitNOFILE", limit
	}
	return b
}

// fdBound returns the Bound for descriptors. The reserve counts as used.
func (f *fdAccounting) fdBound() Bound {
	limit := fdLimit()
	return Bound{Name: "files", Key: "LimitNOFILE", Used: f.numCommitted() + limit - f.budgetFor(limit).longLived, Limit: sys.OpenFileLimit()}
}

// CanInherit reports whether there is room for clients of the old process that need the given
// number of descriptors, in addition to the current clients.
func (p *Proxy) CanInherit(descriptors int) bool {
	limit := p.fds.budget().shortLived - int64(descriptors)
	if p.fds.numCommitted() > limit/2 {
		p.runOnAllLoops(func(*loop) {}) // wait until the clients of earlier batches are counted
	}
	return p.fds.numCommitted() <= limit
}

// canRelay reports whether another TLS client can be handed over. Its relay needs a second
// descriptor. numDetached is the number of detached clients whose descriptors are still open.
func (f *fdAccounting) canRelay(b fdBudget, numDetached int) bool {
	return f.numCommitted()+2*int64(numDetached+1) <= b.longLived && f.numLongLived() < b.clients
}

// countAttached updates f.attached when a client of a dedicated or tunnel listener changes phase.
func (f *fdAccounting) countAttached(from, to phase) {
	hasUpstream := func(p phase) bool { return p == phaseAttached || p == phaseRetryWait }
	switch {
	case hasUpstream(to) && !hasUpstream(from):
		f.attached.Add(1)
	case hasUpstream(from) && !hasUpstream(to):
		f.attached.Add(-1)
	}
}

// reserveFD reserves a descriptor for a dial. It returns false if the budget for that use is
// exhausted.
func (l *loop) reserveFD(req dialRequest) bool {
	p, b := l.proxy, l.proxy.fds.budget()
	p.fds.dialing.Add(1)
	var fits bool
	switch s := req.session; {
	case req.control != nil && req.control.essential, req.pool != nil && !slices.ContainsFunc(req.pool.upstreams, (*upstream).usable), s != nil && !s.listener.shared:
		fits = p.fds.numOpen() <= b.total
	case s == nil || !longLivedPins[s.pin.reason] || s.state.ReceivesPushes() || req.priority != nil:
		fits = p.fds.numCommitted() <= b.shortLived
	default:
		fits = p.fds.numCommitted() <= b.longLived
	}
	if !fits {
		p.fds.dialing.Add(-1)
		p.fds.closeSpares(l.now)
	}
	return fits
}

// closeSpares makes all loops close their spares, at most once per tick.
func (f *fdAccounting) closeSpares(now instant) {
	if last := f.sparesClosedAt.Load(); now.Sub(instant(last)).Abs() < tickInterval || !f.sparesClosedAt.CompareAndSwap(last, int64(now)) {
		return
	}
	for _, l := range f.proxy.loops {
		l.post(func(l *loop) {
			for _, backend := range l.backends {
				for _, u := range backend.spares {
					u.idleSince = 0
				}
				l.pruneSpares(backend, false)
			}
		})
	}
}

// onFDExhausted handles a dial that got no descriptor. Its clients retry later. If any have waited
// too long, one of them is closed, which frees a descriptor for the others.
func (l *loop) onFDExhausted(req dialRequest) {
	var overdue *session
	for _, s := range req.takeWaiters() {
		s.wait.retry.delay(l.now, fdRetryInterval)
		limit := fdWaitTimeout
		if s.pin.reason != command.PinSubscribe && l.now.Sub(instant(l.proxy.fds.lastReturnedAt.Load())) < fdWaitTimeout {
			limit = fdBusyWaitTimeout
		}
		if (s.isHolding() || !s.wait.woken) && l.now.Sub(s.wait.since) >= limit && l.now.Sub(instantOf(req.view.Since)) >= limit {
			overdue = s
		}
	}
	if s := overdue; s != nil {
		l.proxy.rejectedClients.Add(1)
		l.rateLimited("fd limit", l.log.Warn()).Str("master", req.backend.master.name).Int64("open_files", fdLimit()).
			Msg("closed a client that needed a connection to the master, because the open file limit is reached; raise the limit (LimitNOFILE=, ulimit -Hn)")
		l.sendLocalReply(s, textMaxClients)
		l.closeAfterFlush(s, closeMaxClients)
	}
}
