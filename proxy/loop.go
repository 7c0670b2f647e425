package proxy

import (
	"context"
	"iter"
	"sync"
	"sync/atomic"
	"time"

	"github.com/rs/zerolog"

	"holdfast/config"
	"holdfast/loglimit"
	"holdfast/sentinel"
)

const (
	readBufferSize  = 256 << 10 // one per loop; fits a second-level cache
	writeBufferSize = 128 << 10 // one per loop, for what goes to a shared upstream
	// maxBufferedCommand is the largest command that is kept to be sent whole. A larger one is
	// forwarded while it arrives.
	maxBufferedCommand = 64 << 10
	// maxBufferedReply is the largest part of a reply that is held back until the rest arrives, so
	// that a lost upstream leaves no half reply with the client.
	maxBufferedReply = 64 << 10
	// tickInterval is how often a loop checks what waits. It checks only while something does.
	tickInterval = 20 * time.Millisecond
)

// loop owns its sessions and upstreams: only run's goroutine touches what is reachable from
// here. Other goroutines post functions for it to run.
//
// The work is divided among the types below. Each has its own state that no other type touches.
type loop struct {
	requests  requestHandler // commands from clients
	local     localHandler   // commands that holdfast answers or rewrites
	placement placement      // which sessions share an upstream, which have their own, and why
	hold      holdManager    // sessions that wait, and the preparation of upstreams
	upstreams upstreamIO     // bytes to and from nodes
	replicas  replicaRouter  // commands that replicas answer
	replies   replyHandler   // what replies mean, and their way to the clients

	proxy    *Proxy
	log      zerolog.Logger
	poller   *poller
	wakeFD   int      // an eventfd that wakes the loop
	slots    []fdSlot // by file descriptor
	buf      []byte
	now      time.Time  // when this round began
	backends []*backend // by master index

	ready   []*session // sessions to be read in the next round without an event
	buffers bufferPool

	tlsBuf        []byte // buffer for TLS records; nil until needed
	retainedBytes int    // bytes of incomplete commands and of connection states
	outputBytes   int    // bytes of replies that are kept for clients
	logLimit      loglimit.Limit
	numSessions   int
	numRelays     int
	draining      bool
	drainDeadline time.Time   // of the drain
	toUnblock     []*session  // sessions that only wait in a blocking command, and are to be let go
	unblocking    bool        // masters are being asked to unblock some of them
	timer         *time.Timer // wakes the loop for the next beat
	tickScheduled bool
	nextTickAt    time.Time // when the next beat is, while armed

	usage   memoryUsage
	traffic []*trafficCounters // by listener index

	mu      sync.Mutex // guards what follows, and that the bell is still ours
	tasks   []func(*loop)
	stopped bool
}

// fdSlot is the owner of a file descriptor: a session, an upstream or a relay. gen distinguishes
// it from earlier owners of the same number.
type fdSlot struct {
	gen      uint32
	session  *session
	upstream *upstream
	relay    *relay
}

// backend is what one loop knows about one master.
type backend struct {
	master           *master
	view             *sentinel.View
	caughtUpAt       time.Time       // when the tracker last knew all that the Sentinels had said, see newest
	ctx              context.Context // ends with the View
	cancel           context.CancelFunc
	nextDialAt       time.Time          // no attempt to connect before this time
	backoff          time.Duration      // grows with each failed attempt under this View
	lastDialError    string             // why the last attempt failed
	busyReply        string             // the node's reply when the attempt failed because of a running script
	priority         *priorityReconnect // the sessions that are attached first under this View
	failoverNotice   *failoverNotice    // the last failover announced to clients; nil: none yet
	lastMaster       string             // the last master that served
	masterChangedAt  time.Time          // when served last changed; zero: never
	counters         backendCounters    // counts what became of this master's clients and commands
	latency          latencyStats       // how long these commands took
	publishedLatency atomic.Pointer[latencyStats]

	sharedPools        map[poolKey]*sharedPool         // the shared upstreams
	replicaPools       map[replicaPoolKey]*replicaPool // the connections to replicas
	fcalls             fcallCache
	replID             uint64 // id of the serving master's replication stream; 0: unknown
	authProbe          authProbe
	revokedLogins      map[poolKey]*revokedLogin // logins that the node no longer accepts
	lastReplyAt        time.Time                 // when the node last answered on any of the trunks
	silenceReportedFor time.Time                 // the value of heard when the node was last suspected of silence

	ackTrackers []*ackTracker // for the listeners that need it

	writesPaused      bool            // the node delays writes and answers other commands
	pinWritesUsers    map[string]bool // users whose writes need a connection of their own, because their WAIT cannot cover others
	usersWithoutTable map[string]bool // users to whom the node has not listed its commands
	spares            sparePool
}

func newLoop(p *Proxy) (*loop, error) {
	poller, err := newPoller()
	if err != nil {
		return nil, err
	}
	wakeFD, err := newEventFD()
	if err != nil {
		poller.close()
		return nil, err
	}
	l := &loop{proxy: p, log: p.log, poller: poller, wakeFD: wakeFD, buf: make([]byte, readBufferSize)}
	l.requests.loop, l.local.loop, l.placement.loop, l.hold.loop, l.replies.loop, l.replicas.loop = l, l, l, l, l, l
	l.upstreams = upstreamIO{loop: l, out: make([]byte, 0, writeBufferSize)}
	for _, m := range p.masters {
		ctx, cancel := context.WithCancel(context.Background())
		backend := &backend{master: m, view: m.tracker.View(), ctx: ctx, cancel: cancel, sharedPools: map[poolKey]*sharedPool{}, replicaPools: map[replicaPoolKey]*replicaPool{}, revokedLogins: map[poolKey]*revokedLogin{},
			usersWithoutTable: map[string]bool{}, priority: &priorityReconnect{}}
		backend.recordMaster(backend.view, time.Time{})
		l.replicas.onView(backend)
		l.backends = append(l.backends, backend)
	}
	for _, lis := range p.listeners {
		l.traffic = append(l.traffic, &trafficCounters{})
		if lis.cfg.Acknowledge != config.AckMaster || lis.cfg.MaxUnreplicated > 0 {
			backend := l.backends[lis.master.index]
			backend.ackTrackers = append(backend.ackTrackers, &ackTracker{listener: lis, backend: backend, replicationState: replicationState{view: backend.view, linkedReplicas: -1}})
		}
	}
	l.timer = time.AfterFunc(time.Hour, l.wake)
	l.timer.Stop()
	return l, poller.addEventFD(wakeFD)
}

// post hands the loop a function to run. It is safe for concurrent use. It returns false if the
// loop has ended; the function is then never called.
func (l *loop) post(task func(*loop)) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.stopped {
		return false
	}
	if l.tasks = append(l.tasks, task); len(l.tasks) == 1 {
		signalEventFD(l.wakeFD)
	}
	return true
}

// wake makes the loop check what is due.
func (l *loop) wake() {
	l.mu.Lock()
	defer l.mu.Unlock()
	if !l.stopped {
		signalEventFD(l.wakeFD)
	}
}

// scheduleTick makes the loop check what is due within this time.
func (l *loop) scheduleTick(d time.Duration) {
	if at := l.now.Add(d); !l.tickScheduled || at.Before(l.nextTickAt) {
		l.tickScheduled, l.nextTickAt = true, at
		l.timer.Reset(d)
	}
}

// run moves bytes until the loop is drained. Each round handles, in this order: ready
// descriptors and posted functions, sessions that were put off, what is due, and the writes
// that have gathered.
func (l *loop) run() {
	defer l.shutdown()
	for !l.draining || l.numSessions+l.numRelays > 0 || l.hold.activeDials > 0 {
		l.handleEvents(l.poller.wait(len(l.ready) == 0 && len(l.upstreams.readQueue) == 0 && len(l.replicas.readQueue) == 0))
		if len(l.upstreams.flushQueue)+len(l.replicas.flushQueue) > 0 {
			l.handleEvents(l.poller.wait(false)) // commands that arrived meanwhile join the same write
		}
		l.resumeDeferred()
		if l.tickScheduled && !l.now.Before(l.nextTickAt) {
			l.hold.tick()
			l.upstreams.enforceMemoryLimits()
		}
		l.replies.sendAckRequests()
		l.upstreams.flushScheduled()
		l.replicas.flush()
		if l.proxy.afterRound != nil {
			l.proxy.afterRound(l)
		}
	}
}

// handleEvents handles events. Upstreams come before clients, so that an upstream does not look slow
// because this loop was late to read it.
func (l *loop) handleEvents(events []event) {
	l.now = time.Now()
	for _, upstreamPass := range []bool{true, false} {
		for i := range events {
			if fd := int(events[i].Fd); (fd != l.wakeFD && l.slots[fd].upstream != nil) == upstreamPass {
				l.dispatch(fd, uint32(events[i].Pad), events[i].Events)
				l.upstreams.enforceMemoryLimits()
			}
		}
	}
}

// resumeDeferred continues what the previous round put off.
func (l *loop) resumeDeferred() {
	if len(l.ready) > 0 {
		batch := l.ready
		l.ready = nil
		for _, s := range batch {
			s.in.scheduled = false
			l.requests.resume(s)
			l.upstreams.enforceMemoryLimits()
		}
		if l.ready == nil {
			l.ready = batch[:0]
		}
	}
	l.upstreams.readQueued()
	l.replicas.readQueued()
}

// dispatch passes an event on to the owner of its descriptor.
func (l *loop) dispatch(fd int, gen uint32, ev uint32) {
	if fd == l.wakeFD {
		resetEventFD(l.wakeFD)
		l.now = time.Now() // the timer may have fired since this round began, and fires only once
		l.runTasks()
		return
	}
	slot := l.slots[fd]
	if slot.gen != gen {
		return
	}
	switch {
	case slot.session != nil:
		l.requests.onClientEvent(slot.session, ev)
	case slot.upstream != nil:
		l.upstreams.onUpstreamEvent(slot.upstream, ev)
	case slot.relay != nil:
		l.onRelayEvent(slot.relay, fd, ev)
	}
}

// runTasks runs what other goroutines have posted.
func (l *loop) runTasks() {
	l.mu.Lock()
	tasks := l.tasks
	l.tasks = nil
	l.mu.Unlock()
	for _, task := range tasks {
		task(l)
	}
}

// shutdown closes the connections to nodes after the last client has gone.
func (l *loop) shutdown() {
	l.timer.Stop()
	for _, backend := range l.backends {
		backend.cancel()
	}
	l.publishStats() // Stats cannot ask an ended loop for its last figures
	l.mu.Lock()
	tasks := l.tasks
	l.tasks, l.stopped = nil, true
	l.mu.Unlock()
	for _, task := range tasks {
		task(l) // so that a descriptor that arrives late is closed by the function that would have adopted it
	}
	for fd := range l.slots {
		if u := l.slots[fd].upstream; u != nil {
			if u.shared != nil {
				l.proxy.sharedUpstreams.Add(-1)
			}
			l.upstreams.closeUpstream(u)
		}
	}
	l.poller.close()
	closeFD(l.wakeFD)
}

// registerFD records the owner of a descriptor and watches it for events.
func (l *loop) registerFD(fd int, s *session, u *upstream) (gen uint32, err error) {
	if fd >= len(l.slots) {
		l.slots = append(l.slots, make([]fdSlot, fd+1-len(l.slots))...)
	}
	slot := &l.slots[fd]
	slot.gen++
	slot.session, slot.upstream = s, u
	return slot.gen, l.poller.add(fd, slot.gen)
}

// closeAndUnregisterFD closes a descriptor, which also removes it from the epoll instance.
func (l *loop) closeAndUnregisterFD(fd int) {
	l.slots[fd] = fdSlot{gen: l.slots[fd].gen + 1}
	closeFD(fd)
}

// unregisterFD gives up a descriptor that another process may already have. Closing it here would
// then not remove it from the epoll instance.
func (l *loop) unregisterFD(fd int) {
	l.slots[fd] = fdSlot{gen: l.slots[fd].gen + 1}
	l.poller.remove(fd)
}

// allSessions yields the sessions of this loop. A session that is added during the iteration may be
// missing.
func (l *loop) allSessions() iter.Seq[*session] {
	return func(yield func(*session) bool) {
		for fd := range l.slots {
			if s := l.slots[fd].session; s != nil && !yield(s) {
				return
			}
		}
	}
}

// sessionsOf yields the sessions of one master.
func (l *loop) sessionsOf(backend *backend) iter.Seq[*session] {
	return func(yield func(*session) bool) {
		for s := range l.allSessions() {
			if s.backend == backend && !yield(s) {
				return
			}
		}
	}
}

// maxSessionBy returns the session with the largest size.
func (l *loop) maxSessionBy(size func(*session) int) (largest *session) {
	for s := range l.allSessions() {
		if largest == nil || size(s) > size(largest) {
			largest = s
		}
	}
	return largest
}

// scheduleRead schedules a session to be read in the next round.
func (l *loop) scheduleRead(s *session) {
	if !s.in.scheduled {
		s.in.scheduled = true
		l.ready = append(l.ready, s)
	}
}
