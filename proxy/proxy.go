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

	nodes              node.Servers
	tlsLimits          *tlsLimits
	hold               config.Hold
	listenerHolds      []config.Hold // by listener index
	reissueBlocking    bool          // failover.reissue_blocking
	releaseOnPromotion bool          // failover.release is promoted
	nodeTimeout        time.Duration // for one dial
	drainTimeout       time.Duration
	maxHeldBytes       int // per loop
	maxOutputBytes     int // per loop: replies kept for clients that do not read
	clientBuffer       int
	replayBytes        int
	maxClients         int64
	slowLog            slowLog
	fds                fdAccounting

	lastClientID    atomic.Uint64 // id of the last client
	lastEventID     atomic.Uint64 // number of the last event announced to clients
	draining        atomic.Bool
	clients         atomic.Int64
	relays          atomic.Int64
	relayedClients  relayedClientCounts
	upstreams       atomic.Int64
	sharedUpstreams atomic.Int64 // upstreams that many sessions share; also counted in upstreams
	accepted        atomic.Uint64
	rejected        atomic.Uint64
	running         sync.WaitGroup

	acceptors    sync.WaitGroup  // counts goroutines that accept clients
	acceptCtx    context.Context // ends when no more clients are accepted
	cancelAccept context.CancelFunc

	afterRound func(*loop) // called after each round; only tests set it, to check invariants
}

// viewSource says which node serves the clients of a master: its Tracker, or the Deputy of its
// replicas.
type viewSource interface {
	Name() string
	View() *sentinel.View
	Reason() string
	DownAfter() time.Duration
	Doubt(v *sentinel.View, reason string)
	Affirmed(v *sentinel.View, after time.Time) bool
	HadStream(id, before uint64) bool
	CheckReplica(ctx context.Context, addr string, info map[string]string) error
	CatchUp()
	Alert() *sentinel.Alert
}

// master is one master name, with what all loops share about it. The replicas of a master, for
// listeners with role: replica, are another one.
type master struct {
	name         string
	index        int
	tracker      viewSource
	role         config.Role // of the node
	commandTable atomic.Pointer[command.Table]
	serverInfo   serverInfoLoader
	scripts      scriptCache
	cursors      cursorTable
	maxBulk      atomic.Int64 // the node's proto-max-bulk-len in bytes; 0 if unknown
	waiting      atomic.Int64
	inFailover   atomic.Bool // from the end of a serving View until no client waits any more; set by follow

	slotReservedUntil atomic.Int64 // until then (Unix nanoseconds) the next place at a full node is kept for a shared upstream

	mu           sync.Mutex // guards what follows
	trouble      attachTrouble
	failovers    []FailoverReport // the last ten, oldest first
	replicaReads map[string]*replicaReadCounters
}

// route returns what is known about a command.
func (m *master) route(cmd []byte) command.Route { return m.commandTable.Load().Lookup(cmd) }

// isRead reports whether a command only reads.
func (m *master) isRead(cmd []byte) bool { return m.route(cmd).Reads }

// isNotReplicated reports whether replicas get nothing from a command.
func (m *master) isNotReplicated(cmd []byte) bool { return m.route(cmd).Local() }

// New creates the data path from a checked configuration. It opens no connection. It fails on
// systems without epoll, and if a TLS file has disappeared since the check.
func New(cfg *config.Config, group *sentinel.Group, log zerolog.Logger) (*Proxy, error) {
	p := &Proxy{
		relayedClients:     relayedClientCounts{byPID: map[int]int{}},
		log:                log,
		nodes:              group.Nodes(),
		tlsLimits:          newTLSLimits(),
		hold:               cfg.Hold,
		reissueBlocking:    cfg.Failover.ReissueBlocking,
		releaseOnPromotion: cfg.Failover.Release == config.Promoted,
		nodeTimeout:        time.Duration(cfg.Sentinel.Timeout),
		drainTimeout:       time.Duration(cfg.Drain.Timeout),
		clientBuffer:       int(cfg.Limits.ClientBuffer),
		replayBytes:        int(cfg.Limits.ReplayBytes),
		maxClients:         int64(cfg.Limits.MaxClients),
		slowLog:            slowLog{threshold: time.Duration(cfg.Log.Slow)},
	}
	p.acceptCtx, p.cancelAccept = context.WithCancel(context.Background())
	byName := map[string]*master{}
	for _, lc := range cfg.Listeners {
		var tracker viewSource = group.Tracker(lc.Master)
		if lc.Role == config.RoleReplica {
			tracker = group.ReplicaSelector(lc)
		}
		m := byName[tracker.Name()]
		if m == nil {
			m = &master{name: tracker.Name(), index: len(p.masters), tracker: tracker, role: lc.Role, replicaReads: map[string]*replicaReadCounters{}}
			byName[m.name] = m
			p.masters = append(p.masters, m)
		}
		lis := newListener(p, lc, cfg.LoginFor(lc), m)
		lis.index, lis.registerAddress = len(p.listeners), group.AddListenAddress
		lis.virtual = isVirtual(lc.Address, cfg.VIP)
		var err error
		if lis.tls, err = newTLSAcceptor(lc.TLS, p.tlsLimits); err != nil {
			return nil, fmt.Errorf("listener %s: %w", lc.Address, err)
		}
		p.listeners, p.listenerHolds = append(p.listeners, lis), append(p.listenerHolds, cfg.HoldFor(lc))
	}
	p.lastClientID.Store(firstClientID())
	p.lastEventID.Store(uint64(time.Now().UnixMicro()))
	loops := loopCount(cfg.Limits.Loops)
	p.fds.init(p, cfg, loops)
	p.maxHeldBytes = int(cfg.Hold.MaxBytes) / loops
	p.maxOutputBytes = max(p.maxHeldBytes, p.maxClientOutput())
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
	watchCtx, stop := context.WithCancel(context.Background())
	var helpers sync.WaitGroup
	for _, m := range p.masters {
		helpers.Go(func() { p.watchViews(watchCtx, m) })
		helpers.Go(func() { p.watchFailoverAlerts(watchCtx, m) })
	}
	for _, l := range p.loops {
		p.running.Go(l.run)
	}
	handshakeCtx, cancelHandshakes := context.WithCancel(context.Background())
	var accepting sync.WaitGroup
	p.acceptors.Add(len(p.listeners))
	for _, lis := range p.listeners {
		lis.watchPasswordFiles(watchCtx, &helpers)
		accepting.Go(func() { lis.serve(p.acceptCtx, handshakeCtx) })
		if lis.tls != nil {
			accepting.Go(func() { lis.tls.keys.Follow(handshakeCtx, p.log) })
		}
	}
	<-ctx.Done()
	p.draining.Store(true)
	p.log.Info().Int64("clients", p.clients.Load()).Str("within", p.drainTimeout.String()).Msg("draining")
	deadline := time.Now().Add(p.drainTimeout)
	if p.acceptCtx.Err() == nil { // otherwise a successor accepts
		p.drainBusyClients(deadline)
	}
	p.cancelAccept()
	cancelHandshakes()
	accepting.Wait()
	deadline = time.Now().Add(max(time.Until(deadline), min(p.drainTimeout, movingGracePeriod)))
	movingPush := p.movingPush()
	for _, l := range p.loops {
		l.post(func(l *loop) { l.drain(deadline, movingPush) })
	}
	p.running.Wait()
	stop()
	helpers.Wait()
	p.log.Info().Msg("drained")
}

// attachTrouble records why clients cannot be attached to a master.
type attachTrouble struct {
	reason           string         // empty: they can
	view             *sentinel.View // the View that the trouble belongs to
	allAffectedSince time.Time      // since when every new client is affected, not just some; zero: not every client is

	logLimit loglimit.Limit
	logged   bool // the trouble was logged, but its end was not
}

// setTrouble records why an upstream could not be prepared, and logs a new reason at once, a
// known one seldom.
func (m *master) setTrouble(log zerolog.Logger, v *sentinel.View, reason string, allAffected bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	t := &m.trouble
	if t.reason, t.view = reason, v; allAffected && t.allAffectedSince.IsZero() {
		t.allAffectedSince = time.Now()
	}
	if e := t.logLimit.Event(time.Now(), v.Master, reason, log.Warn()); e != nil {
		t.logged = true
		e.Str("master", m.name).Str("node", v.Master).Str("reason", reason).Str("why", reason).Msg("cannot attach clients to the master; the clients wait")
	}
}

// clearTrouble records that an upstream could be prepared again. all: one that would do for any
// client.
func (m *master) clearTrouble(log zerolog.Logger, node string, allAffected bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	t := &m.trouble
	if allAffected {
		t.allAffectedSince = time.Time{}
	}
	if t.reason = ""; t.logged {
		t.logged = false
		log.Info().Str("master", m.name).Str("node", node).Msg("clients are attached to the master again")
	}
}

// current returns the trouble with the master of this View, or "". Trouble with an earlier master
// no longer counts. all reports whether it has kept every new client from being served for
// longer than a moment.
func (t attachTrouble) current(v *sentinel.View) (reason string, allAffected bool) {
	if t.reason == "" || t.view != v {
		return "", false
	}
	return t.view.Master + ": " + t.reason, !t.allAffectedSince.IsZero() && time.Since(t.allAffectedSince) > time.Second
}

// logKey is a log event that a client or a node can trigger as often as it likes.
type logKey string

const (
	logKeyHTTPRequest       logKey = "HTTP"
	logKeyReplayFailed      logKey = "not carried"
	logKeyStrayReply        logKey = "stray reply"
	logKeyAckFailed         logKey = "not confirmed"
	logKeyOffsetUnknown     logKey = "not surveyed"
	logKeyReplicaDialFailed logKey = "not read"
	logKeyDuplicateWrite    logKey = "repeated write"
)

// rateLimited returns e if an event of this kind may be logged again; else nil.
func (l *loop) rateLimited(key logKey, e *zerolog.Event) *zerolog.Event {
	return l.logLimit.Event(l.now, string(key), "", e)
}

// describeReply describes a reply for the log without showing the client's data.
func describeReply(frame []byte) string { return fmt.Sprintf("%.1q of %d bytes", frame, len(frame)) }
