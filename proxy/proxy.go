package proxy

import (
	"context"
	"fmt"
	"runtime"
	"sync"
	"sync/atomic"
	"time"

	"github.com/rs/zerolog"

	"holdfast/config"
	"holdfast/loglimit"
	"holdfast/node"
	"holdfast/proxy/command"
	"holdfast/sentinel"
)

// Proxy is the data path: listeners, loops and what they share.
type Proxy struct {
	log       zerolog.Logger
	masters   []*master
	listeners []*listener
	loops     []*loop

	nodes        node.Servers
	admission    *admission
	hold         config.Hold
	holds        []config.Hold // by listener index
	reissue      bool          // failover.reissue_blocking
	early        bool          // failover.release is promoted
	timeout      time.Duration // for one dial
	drainTime    time.Duration
	holdBytes    int // per loop
	unreadBytes  int // per loop: replies kept for clients that do not read
	clientBuffer int
	replayBytes  int
	maxClients   int64
	slow         slowlog
	files        fileCounts

	next       atomic.Uint64 // id of the last client
	events     atomic.Uint64 // number of the last event announced to clients
	draining   atomic.Bool
	clients    atomic.Int64
	relays     atomic.Int64
	via        viaProcess
	upstreams  atomic.Int64
	shared     atomic.Int64 // upstreams that many sessions share; also counted in upstreams
	accepted   atomic.Uint64
	turnedAway atomic.Uint64
	running    sync.WaitGroup

	entrances sync.WaitGroup  // counts goroutines that accept clients
	doors     context.Context // ends when no more clients are accepted
	shut      context.CancelFunc

	afterRound func(*loop) // called after each round; only tests set it, to check invariants
}

// guide says which node serves the clients of a master: its Tracker, or the Deputy of its
// replicas.
type guide interface {
	Name() string
	View() *sentinel.View
	Reason() string
	DownAfter() time.Duration
	Doubt(v *sentinel.View, why string)
	Affirmed(v *sentinel.View, after time.Time) bool
	HadStream(id, before uint64) bool
	CheckReplica(ctx context.Context, addr string, info map[string]string) error
	CatchUp()
	Alert() *sentinel.Alert
}

// master is one master name, with what all loops share about it. The replicas of a master, for
// listeners with role: replica, are another one.
type master struct {
	name     string
	index    int
	tracker  guide
	role     config.Role // of the node
	table    atomic.Pointer[command.Table]
	intro    introduction
	scripts  scripts
	cursors  cursors
	maxBulk  atomic.Int64 // the node's proto-max-bulk-len in bytes; 0 if unknown
	waiting  atomic.Int64
	carrying atomic.Bool // from the end of a serving View until no client waits any more; set by follow

	reserved atomic.Int64 // until then (Unix nanoseconds) the next place at a full node is kept for a shared upstream

	mu      sync.Mutex // guards what follows
	trouble trouble
	carried []Carried // the last ten, oldest first
	reads   map[string]*readCounts
}

// route returns what is known about a command.
func (m *master) route(cmd []byte) command.Route { return m.table.Load().Of(cmd) }

// isRead reports whether a command only reads.
func (m *master) isRead(cmd []byte) bool { return m.route(cmd).Reads }

// isLocal reports whether replicas get nothing from a command.
func (m *master) isLocal(cmd []byte) bool { return m.route(cmd).Local() }

// New creates the data path from a checked configuration. It opens no connection. It fails on
// systems without epoll, and if a TLS file has disappeared since the check.
func New(cfg *config.Config, group *sentinel.Group, log zerolog.Logger) (*Proxy, error) {
	p := &Proxy{
		via:          viaProcess{clients: map[int]int{}},
		log:          log,
		nodes:        group.Nodes(),
		admission:    newAdmission(),
		hold:         cfg.Hold,
		reissue:      cfg.Failover.ReissueBlocking,
		early:        cfg.Failover.Release == config.Promoted,
		timeout:      time.Duration(cfg.Sentinel.Timeout),
		drainTime:    time.Duration(cfg.Drain.Timeout),
		clientBuffer: int(cfg.Limits.ClientBuffer),
		replayBytes:  int(cfg.Limits.ReplayBytes),
		maxClients:   int64(cfg.Limits.MaxClients),
		slow:         slowlog{from: time.Duration(cfg.Log.Slow)},
	}
	p.doors, p.shut = context.WithCancel(context.Background())
	byName := map[string]*master{}
	for _, lc := range cfg.Listeners {
		var tracker guide = group.Tracker(lc.Master)
		if lc.Role == config.ByReplicas {
			tracker = group.Deputy(lc)
		}
		m := byName[tracker.Name()]
		if m == nil {
			m = &master{name: tracker.Name(), index: len(p.masters), tracker: tracker, role: lc.Role, reads: map[string]*readCounts{}}
			byName[m.name] = m
			p.masters = append(p.masters, m)
		}
		on := newListener(p, lc, cfg.LoginFor(lc), m)
		on.index, on.occupy = len(p.listeners), group.Occupy
		on.virtual = isVirtual(lc.Address, cfg.VIP)
		var err error
		if on.tls, err = newTLSAcceptor(lc.TLS, p.admission); err != nil {
			return nil, fmt.Errorf("listener %s: %w", lc.Address, err)
		}
		p.listeners, p.holds = append(p.listeners, on), append(p.holds, cfg.HoldFor(lc))
	}
	p.next.Store(firstID())
	p.events.Store(uint64(time.Now().UnixMicro()))
	loops := loopCount(cfg.Limits.Loops)
	p.files.plan(p, cfg, loops)
	p.holdBytes = int(cfg.Hold.MaxBytes) / loops
	p.unreadBytes = max(p.holdBytes, p.mostUnread())
	for range loops {
		l, err := newLoop(p)
		if err != nil {
			return nil, err
		}
		p.loops = append(p.loops, l)
	}
	return p, nil
}

// loopCount returns the number of loops. A second loop makes batches smaller and costs
// wake-ups, so there is one up to three cores, then one for every two cores, at most four.
func loopCount(configured int) int {
	if configured > 0 {
		return configured
	}
	n := runtime.GOMAXPROCS(0)
	if n <= 3 {
		return 1
	}
	return min(n/2, 4)
}

// Run serves until ctx ends, then drains: it waits up to drain.timeout for clients that are in the
// middle of something, stops accepting, and ends each client as soon as the client is at rest, at most
// a second after drain.timeout. It returns when everything that it started has ended.
func (p *Proxy) Run(ctx context.Context) {
	following, stop := context.WithCancel(context.Background())
	var helpers sync.WaitGroup
	for _, m := range p.masters {
		helpers.Go(func() { p.follow(following, m) })
		helpers.Go(func() { p.announce(following, m) })
	}
	for _, l := range p.loops {
		p.running.Go(l.run)
	}
	admitting, refuse := context.WithCancel(context.Background())
	var accepting sync.WaitGroup
	p.entrances.Add(len(p.listeners))
	for _, on := range p.listeners {
		on.followPasswords(following, &helpers)
		accepting.Go(func() { on.serve(p.doors, admitting) })
		if on.tls != nil {
			accepting.Go(func() { on.tls.keys.Follow(admitting, p.log) })
		}
	}
	<-ctx.Done()
	p.draining.Store(true)
	p.log.Info().Int64("clients", p.clients.Load()).Str("within", p.drainTime.String()).Msg("draining")
	deadline := time.Now().Add(p.drainTime)
	if p.doors.Err() == nil { // otherwise a successor accepts
		p.outwait(deadline)
	}
	p.shut()
	refuse()
	accepting.Wait()
	deadline = time.Now().Add(max(time.Until(deadline), min(p.drainTime, movingTime)))
	moving := p.movingPush()
	for _, l := range p.loops {
		l.post(func(l *loop) { l.drain(deadline, moving) })
	}
	p.running.Wait()
	stop()
	helpers.Wait()
	p.log.Info().Msg("drained")
}

// trouble records why clients cannot be attached to a master.
type trouble struct {
	why  string         // empty: they can
	view *sentinel.View // the View that the trouble belongs to
	all  time.Time      // since when every new client is affected, not just some; zero: not every client is

	talk  loglimit.Limit
	loose bool // the trouble was logged, but its end was not
}

// troubled records why an upstream could not be prepared, and logs a new reason at once, a
// known one seldom.
func (m *master) troubled(log zerolog.Logger, v *sentinel.View, why string, all bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	t := &m.trouble
	if t.why, t.view = why, v; all && t.all.IsZero() {
		t.all = time.Now()
	}
	if e := t.talk.Event(time.Now(), v.Master, why, log.Warn()); e != nil {
		t.loose = true
		e.Str("master", m.name).Str("node", v.Master).Str("reason", why).Str("why", why).Msg("cannot attach clients to the master; the clients wait")
	}
}

// atEase records that an upstream could be prepared again. all: one that would do for any
// client.
func (m *master) atEase(log zerolog.Logger, node string, all bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	t := &m.trouble
	if all {
		t.all = time.Time{}
	}
	if t.why = ""; t.loose {
		t.loose = false
		log.Info().Str("master", m.name).Str("node", node).Msg("clients are attached to the master again")
	}
}

// now returns the trouble with the master of this View, or "". Trouble with an earlier master
// no longer counts. all reports whether it has kept every new client from being served for
// longer than a moment.
func (t trouble) now(v *sentinel.View) (why string, all bool) {
	if t.why == "" || t.view != v {
		return "", false
	}
	return t.view.Master + ": " + t.why, !t.all.IsZero() && time.Since(t.all) > time.Second
}

// grievance is a log event that a client or a node can trigger as often as it likes.
type grievance string

const (
	spokeHTTP     grievance = "HTTP"
	notCarried    grievance = "not carried"
	strayReply    grievance = "stray reply"
	notConfirmed  grievance = "not confirmed"
	notSurveyed   grievance = "not surveyed"
	notRead       grievance = "not read"
	repeatedWrite grievance = "repeated write"
)

// seldom returns e if an event of this kind may be logged again; else nil.
func (l *loop) seldom(of grievance, e *zerolog.Event) *zerolog.Event {
	return l.talk.Event(l.now, string(of), "", e)
}

// sketch describes a reply for the log without showing the client's data.
func sketch(frame []byte) string { return fmt.Sprintf("%.1q of %d bytes", frame, len(frame)) }
