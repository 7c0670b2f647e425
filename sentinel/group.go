package sentinel

import (
	"context"
	"maps"
	"net"
	"net/netip"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/rs/zerolog"

	"holdfast/config"
	"holdfast/internal/borrowed"
	"holdfast/internal/loss"
	"holdfast/node"
	"holdfast/sentinel/internal/machine"
	"holdfast/sentinel/internal/resolve"
)

// Group monitors one set of Sentinels and tracks all configured masters.
type Group struct {
	conf       config.Sentinel
	log        zerolog.Logger
	sentinels  node.Servers
	nodes      node.Servers
	resolver   *resolve.Resolver
	names      []string
	trackers   map[string]*Tracker
	requesters map[string]*requester       // by master name; empty unless failover.on_crash is request
	selectors  map[string]*ReplicaSelector // by master name, for listeners with role: replica
	tlsKeys    map[string]*config.Keys     // holdfast's certificates for Sentinels and nodes, by configuration section

	peerUpdates    chan peerUpdate
	reviewRequests chan struct{}              // a Sentinel failed to reply, or the addresses of a name changed
	watchers       atomic.Pointer[[]*watcher] // replaced only by Run's goroutine

	serverCertificates atomic.Pointer[[]ServerCertificates] // replaced by InspectCertificates
}

// New returns a Group. masters maps the name of each master to track to the login for its nodes,
// and nodes is the TLS configuration for those nodes. The Group does nothing until Run is called.
func New(s config.Sentinel, f config.Failover, masters map[string]config.Login, nodes config.ClientTLS, log zerolog.Logger) *Group {
	return newGroup(s, f, masters, nodes, log, (&net.Dialer{KeepAlive: -1}).DialContext)
}

// dialer opens all connections. Tests replace it.
type dialer = func(ctx context.Context, network, address string) (net.Conn, error)

func newGroup(s config.Sentinel, f config.Failover, masters map[string]config.Login, nodes config.ClientTLS, log zerolog.Logger, dial dialer) *Group {
	resolver := resolve.New(s.AddressMap, resolve.SystemLookup)
	find := func(ctx context.Context, host string) ([]netip.Addr, error) {
		return resolver.LookupHost(ctx, host, true)
	}
	onDialFailure := func(addr string) { resolver.Refresh(addr) }
	g := &Group{
		conf: s, log: log,
		sentinels:      node.Servers{TLS: s.TLS.WithAliases(resolver.Aliases), Key: "sentinel.tls", Dial: dial, Find: find, OnUnreachable: onDialFailure},
		nodes:          node.Servers{TLS: nodes.WithAliases(resolver.Aliases), Key: "redis.tls", Dial: dial, OnUnreachable: onDialFailure},
		resolver:       resolver,
		names:          slices.Sorted(maps.Keys(masters)),
		trackers:       make(map[string]*Tracker),
		requesters:     make(map[string]*requester),
		selectors:      make(map[string]*ReplicaSelector),
		tlsKeys:        make(map[string]*config.Keys),
		peerUpdates:    make(chan peerUpdate),
		reviewRequests: make(chan struct{}, 1),
	}
	resolver.OnChange = func() {
		g.pollNow() // reports contain resolved addresses
		g.requestReview()
	}
	g.watchers.Store(new([]*watcher))
	for key, tlsConf := range map[string]config.ClientTLS{"sentinel.tls": s.TLS, "redis.tls": nodes} {
		if keys := tlsConf.Keys(); keys != nil {
			g.tlsKeys[key] = keys
		}
	}
	opts := machine.Options{
		Release: f.Release, FenceTimeout: time.Duration(f.FenceTimeout), RequireQuorum: f.RequireQuorum, DemoteOldMaster: f.DemoteOldMaster, Lineage: f.Lineage,
		RequestFailover: f.OnCrash == config.OnCrashRequest, PollInterval: time.Duration(s.PollInterval), Timeout: time.Duration(s.Timeout),
	}
	for name, login := range masters {
		p := prober{nodes: g.nodes, login: login, timeout: opts.Timeout, borrowed: new(borrowed.Access)}
		resolved := func(ctx context.Context, result machine.Probe) machine.Probe {
			addr := result.Addr
			g.trackers[name].reconfigurations.record(result)
			result.MasterAddr = resolver.CachedAddr(result.Master)
			lookupCtx, cancel := context.WithTimeout(ctx, resolve.RefreshWait) // shared by all names; late results appear in the next probe
			defer cancel()
			result.ResolveLinks(func(name string) []string { return resolver.All(lookupCtx, name) })
			// If a replica replies at the master's address, the address may now belong to another
			// node.
			if status := result.Status; status == machine.StatusTimeout || status == machine.StatusConnFailed || status == machine.StatusRoleUnknown || status == machine.StatusReplica && addr == g.trackers[name].View().Master {
				resolver.Refresh(addr)
			}
			return result
		}
		probe := func(ctx context.Context, addr string) machine.Probe {
			return resolved(ctx, p.borrowIfRefused(ctx, g.trackers[name].unanswered.probe(ctx, p, addr)))
		}
		demote := func(ctx context.Context, d machine.Demotion) machine.DemotionResult {
			result := p.demote(ctx, d)
			warnUnsaved(result, g.trackers[name].log)
			return result
		}
		g.trackers[name] = newTracker(name, opts, probe, demote, g.pollNow, log)
		g.trackers[name].prober = p
		g.trackers[name].probeNode = func(ctx context.Context, addr string) machine.Probe {
			return resolved(ctx, g.trackers[name].unanswered.probe(ctx, p, addr))
		}
		g.trackers[name].hasPendingEvents = g.hasPendingEvents
		g.trackers[name].sentinelTLSError = g.sentinelTLSError
		if opts.RequestFailover {
			g.requesters[name] = &requester{g: g, t: g.trackers[name]}
		}
	}
	return g
}

// Nodes returns the settings for connecting to the node addresses in Views and Stats. Certificates
// are verified against the announced names, and a name is resolved again if dialling its address
// fails.
func (g *Group) Nodes() node.Servers { return g.nodes }

// Sentinels is like Nodes, for connections to Sentinels.
func (g *Group) Sentinels() node.Servers { return g.sentinels }

// Tracker returns the Tracker of the named master, or nil if that master is not configured. The
// Tracker may be used at any time; its View is Unknown until Run has received reports.
func (g *Group) Tracker(name string) *Tracker { return g.trackers[name] }

// ReplicaSelector returns the ReplicaSelector for the listener's master, creating it on first use.
// If several listeners share a master, the first one determines which replicas are eligible. It
// must be called before Run.
func (g *Group) ReplicaSelector(l config.Listener) *ReplicaSelector {
	selector := g.selectors[l.Master]
	if selector == nil {
		selector = newReplicaSelector(g.trackers[l.Master], l, g.log)
		g.selectors[l.Master] = selector
	}
	return selector
}

// AddListenAddress records an address that this process listens on. The address is never dialled,
// even if a Sentinel announces it as a node.
func (g *Group) AddListenAddress(address string) { g.resolver.AddListenAddr(address) }

// pollNow requests a poll of every Sentinel. It does not block.
func (g *Group) pollNow() {
	for _, w := range *g.watchers.Load() {
		w.pollNow()
	}
}

// requestReview asks Run's goroutine to review the list of Sentinels. It does not block.
func (g *Group) requestReview() {
	select {
	case g.reviewRequests <- struct{}{}:
	default:
	}
}

// sendPeerUpdate passes update to Run's goroutine. It blocks until update is received or ctx is
// done.
func (g *Group) sendPeerUpdate(ctx context.Context, update peerUpdate) {
	select {
	case g.peerUpdates <- update:
	case <-ctx.Done():
	}
}

// Run monitors the Sentinels until ctx is done. It returns after all its goroutines have exited,
// which takes at most sentinel.timeout.
func (g *Group) Run(ctx context.Context) {
	g.resolver.LookupCtx = ctx
	defer g.resolver.Close()
	var running sync.WaitGroup
	defer running.Wait()
	for _, t := range g.trackers {
		running.Go(func() { t.run(ctx) })
		running.Go(func() { t.sampleFencedMasters(ctx) })
	}
	for _, r := range g.requesters {
		running.Go(func() { r.run(ctx) })
		running.Go(func() { r.pauseOutdatedMasters(ctx) })
		running.Go(func() { r.pauseReplacedMasters(ctx) })
	}
	for _, selector := range g.selectors {
		running.Go(func() { selector.run(ctx) })
	}
	running.Go(func() { config.FollowPassword(ctx, g.log, g.conf.Password, g.conf.PasswordFile) })
	for key, keys := range g.tlsKeys {
		running.Go(func() { keys.Follow(ctx, g.log.With().Str("key", key).Logger()) })
	}
	r := &registry{g: g, ctx: ctx, running: &running, startedAt: time.Now(), entries: make(map[string]*registryEntry)}
	for _, addr := range g.conf.Addresses {
		r.add(machine.Member{Addr: addr}, true)
	}
	for {
		var retry <-chan time.Time
		if r.refreshNames() {
			retry = time.After(resolve.FastRetryInterval / 2)
		}
		r.publish()
		select {
		case <-retry:
		case <-g.reviewRequests:
		case <-ctx.Done():
			return
		case update := <-g.peerUpdates:
			r.applyPeerUpdate(update)
		}
	}
}

// Stats returns a snapshot, which the caller must treat as read-only. It is safe for concurrent
// use.
func (g *Group) Stats() Stats {
	var s Stats
	for _, w := range distinctWatchers(*g.watchers.Load()) {
		s.Sentinels = append(s.Sentinels, w.stats())
	}
	for _, name := range g.names {
		st := g.trackers[name].snapshot.Load()
		m := st.MasterStats
		m.Troubles = slices.Concat(m.Troubles, st.UnsafeFailover())
		m.Unheard = g.trackers[name].catchUpTimeouts.Load()
		if r := g.requesters[name]; r != nil {
			r.fillStats(&m)
		}
		s.Masters = append(s.Masters, m)
	}
	for _, name := range slices.Sorted(maps.Keys(g.selectors)) {
		s.Deputies = append(s.Deputies, g.selectors[name].View())
	}
	for _, key := range slices.Sorted(maps.Keys(g.tlsKeys)) {
		loaded := g.tlsKeys[key].Current()
		s.Certificates = append(s.Certificates, Certificate{Key: key, Expires: loaded.Expires(), Fault: loaded.Fault, Files: loaded.Files})
	}
	if servers := g.serverCertificates.Load(); servers != nil {
		s.Servers = *servers
	}
	return s
}

// Lineages returns the Lineage of each master, by name.
func (g *Group) Lineages() map[string]Lineage {
	all := make(map[string]Lineage)
	for name, t := range g.trackers {
		all[name] = t.snapshot.Load().Lineage
	}
	return all
}

// InheritLineages restores the Lineages of a predecessor. It must be called before Run, and after the
// ledgers have inherited their state.
func (g *Group) InheritLineages(all map[string]Lineage) {
	for name, l := range all {
		if t := g.trackers[name]; t != nil {
			t.snapshot.Store(t.machine.Step(time.Now(), l).Snapshot)
			// Release 6eed6d8 has no ledger to pass on.
			last := l.Accepted
			t.ledger.Inherit(loss.State{Master: loss.Master{Address: last.Address, RunID: last.RunID, PrevID: last.PrevID, Keys: last.Keys}})
		}
	}
}
