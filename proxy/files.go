package proxy

import (
	"errors"
	"math"
	"sync/atomic"
	"time"

	"holdfast/config"
	"holdfast/proxy/command"
)

// The limit of open files is divided so that clients cannot take the descriptors that probes,
// Sentinels, HTTP and shared connections need. Redis does the same by lowering its maxclients.

const textMaxClients = "-ERR max number of clients reached\r\n"

// errNoFile is the result of an order for which no descriptor is left.
var errNoFile = errors.New("the limit of open files is reached")

const (
	// fileWait is how long a connected client waits for a descriptor. While other clients return
	// theirs, as in a burst of logins or transactions, it waits up to turnWait.
	fileWait  = time.Second
	turnWait  = 5 * time.Second
	fileRetry = 100 * time.Millisecond
)

// fileCounts counts the descriptors of the data path, and divides the limit.
type fileCounts struct {
	p       *Proxy
	reserve int64 // for everything except HTTP and the data path
	margin  int64 // for shared connections, and for those that a client needs briefly
	sharing bool  // a listener has mode shared

	preparing atomic.Int64 // connections to nodes that no loop owns yet
	attached  atomic.Int64 // clients of dedicated and tunnel listeners that have their connection
	thinned   atomic.Int64 // when spares were last closed, in Unix nanoseconds
	returned  atomic.Int64 // when a client last returned its own connection, in Unix nanoseconds
}

// plan sizes the reserve for a configuration.
func (f *fileCounts) plan(p *Proxy, cfg *config.Config, loops int) {
	const (
		process  = 32 // stdio, the runtime, DNS, files being read, a reload, copies of sockets in a handshake
		sentinel = 2  // one connection polls, one listens
		master   = 8  // probes, doctor, a switchover, CLIENT UNBLOCK
		listener = 4  // its socket, two copies, the client being accepted
		loop     = 2  // epoll and eventfd
		router   = 8  // adverts, netlink, a notify command
		handover = 20 // conversations with other nodes
	)
	f.p = p
	masters := len(p.masters)
	sentinels := max(len(cfg.Sentinel.Addresses), 7) // others may be discovered
	f.reserve = int64(process + sentinel*sentinels + master*masters + listener*len(cfg.Listeners) + loop*loops + router*len(cfg.VIP))
	if cfg.Handover.On() {
		f.reserve += handover
	}
	f.margin = int64(24 + 8*loops*masters)
	for _, on := range cfg.Listeners {
		f.sharing = f.sharing || on.Mode == config.Shared
	}
}

// HTTPFiles returns how many descriptors are reserved for HTTP connections.
func HTTPFiles() int { return int(httpFiles(fileLimit())) }

func httpFiles(limit int64) int64 { return min(max(limit/32, 24), 256) }

// fileLimit returns the limit of open files. It is read each time, because prlimit can change it.
func fileLimit() int64 {
	if limit := mostFiles(); limit > 0 {
		return min(limit, math.MaxInt32)
	}
	return math.MaxInt32
}

// budget says up to how many descriptors of the data path each use is allowed, in rising order.
type budget struct {
	clients int64 // new clients
	lasting int64 // own connections that a client may keep, such as those of subscribers
	brief   int64 // other own connections, those restored after a failover, and those that holdfast can do without
	all     int64 // shared connections, and those of dedicated and tunnel listeners
}

func (f *fileCounts) divide(limit int64) (b budget) {
	b.all = max(limit-f.reserve-httpFiles(limit), limit/4)
	margin := min(f.margin, b.all/4)
	b.brief, b.lasting = b.all-margin/2, b.all-margin
	if b.clients = b.lasting; f.sharing {
		b.clients -= min(b.lasting/16, 256)
	}
	return b
}

// budget returns the budget for the present limit.
func (f *fileCounts) budget() budget { return f.divide(fileLimit()) }

// open returns how many descriptors the data path has open.
func (f *fileCounts) open() int64 {
	return f.p.clients.Load() + 2*f.p.relays.Load() + f.p.upstreams.Load() + f.preparing.Load()
}

// taken adds those that are kept for clients of dedicated and tunnel listeners.
func (f *fileCounts) taken() int64 {
	return f.open() + max(0, f.unshared()-f.attached.Load())
}

// unshared returns the number of clients of dedicated and tunnel listeners.
func (f *fileCounts) unshared() (n int64) {
	for _, on := range f.p.listeners {
		if !on.shared {
			n += on.clients.Load() + on.arriving.Load()
		}
	}
	return n
}

// lastingPins are the reasons for which a client may keep its own connection for long.
var lastingPins = [command.PinCount]bool{command.PinWatch: true, command.PinBlocking: true, command.PinSubscribe: true,
	command.PinClient: true, command.PinModule: true, command.PinUnknown: true}

// needed returns how many descriptors the connected clients need for long. It does not fall
// during a failover, so new clients cannot take those that subscribers need afterwards.
func (f *fileCounts) needed() int64 {
	n := f.p.clients.Load() + f.unshared() + 2*f.p.relays.Load()
	for _, l := range f.p.loops {
		for _, site := range l.sites {
			for why, lasts := range lastingPins {
				if lasts {
					n += site.count.pinned[why].Load()
				}
			}
		}
	}
	return n
}

// clientsIn returns how many clients fit into so many descriptors.
func (f *fileCounts) clientsIn(descriptors int64) int64 {
	if f.sharing {
		return descriptors
	}
	return descriptors / 2
}

// room returns how many more clients the limit of open files allows.
func (f *fileCounts) room() int64 { return f.clientsIn(f.budget().clients - f.needed()) }

// clientBound returns the bound for clients: limits.max_clients, or what the limit of open files
// leaves of it.
func (f *fileCounts) clientBound() Bound {
	b := Bound{Name: "clients", Key: "limits.max_clients", Used: f.p.clients.Load(), Limit: f.p.maxClients}
	if most := f.clientsIn(f.budget().clients); most < b.Limit {
		b.Key, b.Limit = "LimitNOFILE", most
	}
	return b
}

// bound returns the bound for descriptors. The reserve counts as used.
func (f *fileCounts) bound() Bound {
	limit := fileLimit()
	return Bound{Name: "files", Key: "LimitNOFILE", Used: f.taken() + limit - f.divide(limit).lasting, Limit: mostFiles()}
}

// CanInherit reports whether clients of a predecessor with so many descriptors fit beside the
// present ones.
func (p *Proxy) CanInherit(descriptors int) bool {
	most := p.files.budget().brief - int64(descriptors)
	if p.files.taken() > most/2 {
		p.everyLoop(func(*loop) {}) // so that the clients of earlier batches are counted
	}
	return p.files.taken() <= most
}

// canRelay reports whether another TLS client can move to a successor. Its relay takes a second
// descriptor. going is the number of clients that are packed and still have theirs open.
func (f *fileCounts) canRelay(b budget, going int) bool {
	return f.taken()+2*int64(going+1) <= b.lasting && f.needed() < b.clients
}

// countAttached follows the phase of a client of a dedicated or tunnel listener.
func (f *fileCounts) countAttached(from, to phase) {
	has := func(p phase) bool { return p == phaseAttached || p == phasePaused }
	switch {
	case has(to) && !has(from):
		f.attached.Add(1)
	case has(from) && !has(to):
		f.attached.Add(-1)
	}
}

// claimFile counts the descriptor for an order, or returns false if none is left for it.
func (l *holding) claimFile(o order) bool {
	p, b := l.p, l.p.files.budget()
	p.files.preparing.Add(1)
	var fits bool
	switch s := o.s; {
	case o.side != nil, o.t != nil && !o.t.served(), s != nil && !s.on.shared:
		fits = p.files.open() <= b.all
	case s == nil || !lastingPins[s.pin.why] || s.state.Listens() || o.first != nil:
		fits = p.files.taken() <= b.brief
	default:
		fits = p.files.taken() <= b.lasting
	}
	if !fits {
		p.files.preparing.Add(-1)
		p.files.closeSpares(l.now)
	}
	return fits
}

// served reports whether the trunk has a connection that takes commands.
func (t *trunk) served() bool {
	for _, u := range t.ups {
		if u.usable() {
			return true
		}
	}
	return false
}

// closeSpares makes all loops close their unused connections, at most once per beat.
func (f *fileCounts) closeSpares(now time.Time) {
	if last := f.thinned.Load(); now.Sub(time.Unix(0, last)).Abs() < beat || !f.thinned.CompareAndSwap(last, now.UnixNano()) {
		return
	}
	for _, l := range f.p.loops {
		l.post(func(l *loop) {
			for _, site := range l.sites {
				for _, u := range site.spares.spares {
					u.idleSince = time.Time{}
				}
				l.places.thin(site, false)
			}
		})
	}
}

// outOfFiles handles an order that got no descriptor. Its clients try again, except for one that
// has waited too long: closing that one frees a descriptor for the others.
func (l *holding) outOfFiles(o order) {
	l.arm()
	waiting := []*session{o.s}
	if o.t != nil {
		waiting = o.t.waiting
	}
	var overdue *session
	for _, s := range waiting {
		if s.phase != phaseWaiting || s != o.s && s.wait.trunk != o.t {
			continue
		}
		s.wait.notBefore = l.now.Add(fileRetry)
		limit := fileWait
		if s.pin.why != command.PinSubscribe && l.now.Sub(time.Unix(0, l.p.files.returned.Load())) < fileWait {
			limit = turnWait
		}
		if l.now.Sub(s.wait.since) >= limit && l.now.Sub(o.view.Since) >= limit {
			overdue = s
		}
	}
	if s := overdue; s != nil {
		l.p.turnedAway.Add(1)
		l.seldom(noFile, l.log.Warn()).Str("master", o.site.m.name).Int64("open_files", fileLimit()).
			Msg("closed a client that needs another connection to the master, because the limit of open files is reached; raise it (LimitNOFILE=, ulimit -Hn)")
		s.wait.trunk = nil
		l.answers.give(s, textMaxClients)
		l.stopWaiting(s)
		l.requests.discard(s) // unread data would reset the connection
		l.finish(s, cutCrowded)
		l.answers.cutPending(s)
	}
}

const noFile grievance = "no file"
