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
	"holdfast/node"
)

// Group follows one set of Sentinels for all masters.
type Group struct {
	conf     config.Sentinel
	log      zerolog.Logger
	peers    node.Servers // the Sentinels
	nodes    node.Servers
	book     *book
	names    []string
	trackers map[string]*Tracker
	deputies map[string]*Deputy      // by master name, for listeners with role: replica
	own      map[string]*config.Keys // holdfast's certificates for Sentinels and nodes, by configuration section

	sightings chan sighting
	reviews   chan struct{}              // a Sentinel has failed to answer, or a name has changed
	watchers  atomic.Pointer[[]*watcher] // replaced only by Run's goroutine
}

// New creates a Group. masters maps the names to follow to the logins for their nodes; nodes is
// the TLS configuration for these. Nothing happens before Run.
func New(s config.Sentinel, f config.Failover, masters map[string]config.Login, nodes config.ClientTLS, log zerolog.Logger) *Group {
	return newGroup(s, f, masters, nodes, log, (&net.Dialer{KeepAlive: -1}).DialContext)
}

// dialer is used for all connections, so that tests can replace it.
type dialer = func(ctx context.Context, network, address string) (net.Conn, error)

func newGroup(s config.Sentinel, f config.Failover, masters map[string]config.Login, nodes config.ClientTLS, log zerolog.Logger, dial dialer) *Group {
	book := newBook(s.AddressMap, systemLookup)
	find := func(ctx context.Context, host string) ([]netip.Addr, error) { return book.find(ctx, host, true) }
	unreached := func(addr string) { book.recheck(addr) }
	g := &Group{
		conf: s, log: log,
		peers:     node.Servers{TLS: s.TLS.WithAliases(book.aliases), Key: "sentinel.tls", Dial: dial, Find: find, Unreached: unreached},
		nodes:     node.Servers{TLS: nodes.WithAliases(book.aliases), Key: "redis.tls", Dial: dial, Unreached: unreached},
		book:      book,
		names:     slices.Sorted(maps.Keys(masters)),
		trackers:  make(map[string]*Tracker),
		deputies:  make(map[string]*Deputy),
		own:       make(map[string]*config.Keys),
		sightings: make(chan sighting),
		reviews:   make(chan struct{}, 1),
	}
	book.changed = func() {
		g.pollNow() // reports contain resolved addresses
		g.reviewNow()
	}
	g.watchers.Store(new([]*watcher))
	for key, side := range map[string]config.ClientTLS{"sentinel.tls": s.TLS, "redis.tls": nodes} {
		if keys := side.Keys(); keys != nil {
			g.own[key] = keys
		}
	}
	r := rules{
		release: f.Release, fenceTimeout: time.Duration(f.FenceTimeout), requireQuorum: f.RequireQuorum, demote: f.DemoteOldMaster, lineage: f.Lineage,
		pollInterval: time.Duration(s.PollInterval), timeout: time.Duration(s.Timeout),
	}
	for name, login := range masters {
		p := prober{nodes: g.nodes, login: login, timeout: r.timeout}
		ask := func(ctx context.Context, addr string) proof {
			out := p.ask(ctx, addr)
			// If the master's address answers as a replica, it may belong to another node by now.
			if v := out.verdict; v == isSilent || v == isGone || v == isMute || v == isReplica && addr == g.trackers[name].View().Master {
				book.recheck(addr)
			}
			return out
		}
		tell := func(ctx context.Context, d demotion) demoted {
			out := p.demote(ctx, d)
			out.warnUnsaved(g.trackers[name].log)
			return out
		}
		g.trackers[name] = newTracker(name, r, ask, tell, g.pollNow, log)
		g.trackers[name].prober = p
		g.trackers[name].unheard = g.unheard
	}
	return g
}

// Nodes returns how to connect to the nodes at the addresses in Views and Stats. Their certificates
// are checked against the announced names, and a name is looked up again if its address fails.
func (g *Group) Nodes() node.Servers { return g.nodes }

// Sentinels is Nodes for the Sentinels.
func (g *Group) Sentinels() node.Servers { return g.peers }

// Tracker returns the Tracker of a master; nil if it is not configured. It may be used at any
// time; its View is Unknown until Run has received something.
func (g *Group) Tracker(name string) *Tracker { return g.trackers[name] }

// Deputy returns the one for the replicas of this listener's master. If there are several such
// listeners, the first one determines which replicas may serve. Call it before Run.
func (g *Group) Deputy(l config.Listener) *Deputy {
	d := g.deputies[l.Master]
	if d == nil {
		d = newDeputy(g.trackers[l.Master], l, g.log)
		g.deputies[l.Master] = d
	}
	return d
}

// Occupy records an address on which this process listens. If a Sentinel announces it as a
// node, it is not dialled.
func (g *Group) Occupy(address string) { g.book.occupy(address) }

// pollNow requests a poll of every Sentinel. It does not block.
func (g *Group) pollNow() {
	for _, w := range *g.watchers.Load() {
		w.pollNow()
	}
}

// reviewNow makes Run's goroutine review the list of Sentinels. It does not block.
func (g *Group) reviewNow() {
	select {
	case g.reviews <- struct{}{}:
	default:
	}
}

// sight hands a sighting to Run's goroutine. It waits for that, or for ctx.
func (g *Group) sight(ctx context.Context, s sighting) {
	select {
	case g.sightings <- s:
	case <-ctx.Done():
	}
}

// Run follows the Sentinels until ctx ends. It returns when everything that it
// started has ended, which takes no longer than the timeout.
func (g *Group) Run(ctx context.Context) {
	g.book.life = ctx
	defer g.book.close()
	var running sync.WaitGroup
	defer running.Wait()
	for _, t := range g.trackers {
		running.Go(func() { t.run(ctx) })
	}
	for _, d := range g.deputies {
		running.Go(func() { d.run(ctx) })
	}
	running.Go(func() { config.FollowPassword(ctx, g.log, g.conf.Password, g.conf.PasswordFile) })
	for key, keys := range g.own {
		running.Go(func() { keys.Follow(ctx, g.log.With().Str("key", key).Logger()) })
	}
	r := &registry{g: g, ctx: ctx, running: &running, began: time.Now(), entries: make(map[string]*entry)}
	for _, addr := range g.conf.Addresses {
		r.add(member{addr: addr}, true)
	}
	for {
		var again <-chan time.Time
		if r.followNames() {
			again = time.After(retryFast / 2)
		}
		r.publish()
		select {
		case <-again:
		case <-g.reviews:
		case <-ctx.Done():
			return
		case s := <-g.sightings:
			r.take(s)
		}
	}
}

// Stats returns a snapshot. It is safe for concurrent use.
func (g *Group) Stats() Stats {
	var s Stats
	for _, w := range distinct(*g.watchers.Load()) {
		s.Sentinels = append(s.Sentinels, w.stats())
	}
	for _, name := range g.names {
		m := *g.trackers[name].snapshot.Load()
		m.Unheard = g.trackers[name].vain.Load()
		s.Masters = append(s.Masters, m)
	}
	for _, name := range slices.Sorted(maps.Keys(g.deputies)) {
		s.Deputies = append(s.Deputies, g.deputies[name].View())
	}
	for _, key := range slices.Sorted(maps.Keys(g.own)) {
		held := g.own[key].Now()
		s.Certificates = append(s.Certificates, Certificate{Key: key, Expires: held.Expires(), Fault: held.Fault})
	}
	return s
}
