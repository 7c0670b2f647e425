package proxy

import (
	"context"
	"iter"
	"slices"
	"sync"
	"syscall"
	"time"

	"github.com/rs/zerolog"

	"holdfast/config"
	"holdfast/internal/keysample"
	"holdfast/loglimit"
	"holdfast/proxy/internal/sys"
	"holdfast/proxy/internal/tlsio"
)

const (
	readBufferSize  = 256 << 10 // one buffer per loop; fits in an L2 cache
	writeBufferSize = 128 << 10 // one buffer per loop, for writes to shared upstreams
	// maxBufferedCommand is the size of the largest command that is buffered until it is complete.
	// Larger commands are streamed.
	maxBufferedCommand = 64 << 10
	// maxBufferedReply is how much of an incomplete reply is buffered until the rest arrives, so
	// that losing the upstream does not leave the client with a partial reply.
	maxBufferedReply = 64 << 10
)

// loop is an event loop. It owns its sessions and upstreams: only the goroutine that calls run may
// access them. Other goroutines use post to run a function in the loop.
type loop struct {
	proxy    *Proxy
	log      zerolog.Logger
	poller   *sys.Poller
	wakeFD   int        // an eventfd that wakes the loop
	slots    []fdSlot   // indexed by file descriptor
	buf      []byte     // for one read
	writeBuf []byte     // for one write to a shared upstream
	now      instant    // when the current round began
	backends []*backend // by master index

	ready        []*session // woken sessions, to be advanced even without an event
	timed        []*session // sessions that have a deadline, or recently had one
	nextDeadline instant    // no session in timed has an earlier one
	buffers      bufferPool

	readQueue  []*upstream // may have more to read
	flushQueue []*upstream // to be written, or retired, at the end of this round
	watched    []*upstream // checked for stalls, because they expect replies or recently did
	stalled    bool        // one of them was stalled at the last tick

	freeBatches  []*readBatch // finished, for reuse
	scratchBatch readBatch    // for canServeWithoutMaster
	args         [][]byte     // for splitArgs

	queuedDials dialQueue
	activeDials int // number of running runDial goroutines
	earlyDials  []earlyDial

	heldBytes     int // bytes buffered for waiting sessions; limited by hold.max_bytes
	tlsBuf        tlsio.Buffer
	retainedBytes int // bytes of incomplete commands and of connection state
	deepBytes     int // bytes of deep pipelines in flight; see mayDeepen
	outputBytes   int // bytes of replies buffered for clients
	logLimit      loglimit.Limit
	numSessions   int
	relays        map[int]*relay // by each of their two descriptors
	draining      bool
	drainDeadline instant     // when the drain closes all remaining sessions
	toUnblock     []*session  // blocked sessions that need a CLIENT UNBLOCK
	unblocking    bool        // a batch of CLIENT UNBLOCK commands is in flight
	timer         *time.Timer // wakes the loop for the next tick
	nextTickAt    instant     // zero if the timer is not running
	pollTimer     *time.Timer // wakes the loop for resumeDeferredBatches

	usage   memoryUsage
	traffic []*trafficCounters // by listener index
	meters  meters

	failingFast []bool // by listener index

	keys *keysample.Sampler // nil unless keys are being sampled

	mu      sync.Mutex // guards the fields below, and keeps wakeFD from being signalled after it is closed
	tasks   []func(*loop)
	stopped bool
}

// fdSlot records the owner of a file descriptor: a session, an upstream, or neither for a relay. gen
// distinguishes it from earlier owners of the same number.
type fdSlot struct {
	gen      uint32
	session  *session
	upstream *upstream
}

func newLoop(p *Proxy) (*loop, error) {
	poller, err := sys.NewPoller()
	if err != nil {
		return nil, err
	}
	wakeFD, err := sys.NewEventFD()
	if err != nil {
		poller.Close()
		return nil, err
	}
	l := &loop{relays: map[int]*relay{}, proxy: p, log: p.log, poller: poller, wakeFD: wakeFD, buf: make([]byte, readBufferSize), writeBuf: make([]byte, 0, writeBufferSize)}
	for _, m := range p.masters {
		ctx, cancel := context.WithCancel(context.Background())
		backend := &backend{master: m, view: m.tracker.View(), ctx: ctx, cancel: cancel, sharedPools: map[poolKey]*sharedPool{}, replicaPools: map[replicaPoolKey]*replicaPool{}, revokedLogins: map[poolKey]*revokedLogin{},
			usersWithoutTable: map[string]bool{}, pinWritesUsers: map[string]bool{}, lastEntryDenied: map[string]instant{}, priority: &priorityReconnect{}}
		backend.loop = l
		backend.silence.anyAskedAt = &m.askedAt
		backend.writes = m.ledger.NewCounter(instant(0).Time())
		backend.cutWrites(backend.view)
		backend.recordMaster(backend.view, 0)
		backend.applyViewToReplicas()
		backend.offsetQuery = offsetQuery{backend: backend, control: controlConn{owner: &backend.offsetQuery}, requested: true}
		l.backends = append(l.backends, backend)
	}
	l.failingFast = make([]bool, len(p.listeners))
	for _, lis := range p.listeners {
		l.traffic = append(l.traffic, &trafficCounters{})
		if lis.cfg.Acknowledge != config.AckMaster || lis.cfg.MaxUnreplicated > 0 {
			backend := l.backends[lis.master.index]
			acks := &ackTracker{listener: lis, backend: backend, view: backend.view}
			acks.control = controlConn{owner: acks, essential: true}
			acks.joinClock()
			backend.ackTrackers = append(backend.ackTrackers, acks)
		}
	}
	l.timer = time.AfterFunc(time.Hour, l.signal)
	l.timer.Stop()
	l.pollTimer = time.AfterFunc(time.Hour, l.signal)
	l.pollTimer.Stop()
	return l, poller.AddEventFD(wakeFD)
}

// post queues a function to run in the loop. It is safe for concurrent use. If the loop has
// stopped, it returns false and the function is never called.
func (l *loop) post(task func(*loop)) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.stopped {
		return false
	}
	if l.tasks = append(l.tasks, task); len(l.tasks) == 1 {
		sys.SignalEventFD(l.wakeFD)
	}
	return true
}

// run runs the loop until it has drained. Each round handles, in order: ready descriptors and
// posted tasks, deferred reads, the tick if it is due, and the writes queued during the round.
func (l *loop) run() {
	defer l.shutdown()
	l.signal() // the first round starts the offset queries
	for !l.draining || l.numSessions+len(l.relays) > 0 || l.activeDials+len(l.earlyDials) > 0 {
		l.handleEvents(l.poller.Wait(len(l.ready) == 0 && len(l.readQueue) == 0))
		if len(l.flushQueue) > 0 {
			l.handleEvents(l.poller.Wait(false)) // batch commands that arrived in the meantime into the same write
		}
		l.resumeDeferred()
		if l.nextTickAt != 0 && l.now >= l.nextTickAt {
			l.tick()
		}
		l.sendAckRequests()
		l.resumeDeferredBatches()
		l.sendOffsetQueries()
		l.flushQueued()
		l.resetTimer()
		if l.proxy.afterRound != nil {
			l.proxy.afterRound(l)
		}
	}
}

// handleEvents dispatches events, upstreams first, so that an upstream does not appear slow merely
// because the loop read it late.
func (l *loop) handleEvents(events []sys.Event) {
	l.now = readClock()
	for _, upstreamPass := range []bool{true, false} {
		for i := range events {
			if fd := int(events[i].Fd); (fd != l.wakeFD && l.slots[fd].upstream != nil) == upstreamPass {
				l.dispatch(fd, uint32(events[i].Pad), events[i].Events)
				l.enforceMemoryLimits()
			}
		}
	}
}

// resumeDeferred advances the woken sessions, and continues the reads from the previous round.
func (l *loop) resumeDeferred() {
	if len(l.ready) > 0 {
		batch := l.ready
		l.ready = nil
		for _, s := range batch {
			s.wait.woken = false
			l.advance(s)
			l.enforceMemoryLimits()
		}
		if l.ready == nil {
			l.ready = batch[:0]
		}
	}
	l.readQueued()
}

// dispatch passes an event to the owner of its descriptor.
func (l *loop) dispatch(fd int, gen uint32, ev uint32) {
	if fd == l.wakeFD {
		sys.ResetEventFD(l.wakeFD)
		l.now = readClock() // the timer may have fired since this round began, and fires only once
		l.runTasks()
		return
	}
	slot := l.slots[fd]
	if slot.gen != gen {
		return
	}
	switch {
	case slot.session != nil:
		l.onClientEvent(slot.session, ev)
	case slot.upstream != nil:
		l.onUpstreamEvent(slot.upstream, ev)
	case l.relays[fd] != nil:
		l.onRelayEvent(l.relays[fd], fd, ev)
	}
}

// runTasks runs the posted tasks.
func (l *loop) runTasks() {
	l.mu.Lock()
	tasks := l.tasks
	l.tasks = nil
	l.mu.Unlock()
	for _, task := range tasks {
		task(l)
	}
}

// shutdown stops the loop and closes its upstreams, after the last client has gone.
func (l *loop) shutdown() {
	l.timer.Stop()
	l.pollTimer.Stop()
	l.keys = nil
	for _, backend := range l.backends {
		backend.cancel()
	}
	l.publishStats() // Stats cannot query a stopped loop
	l.mu.Lock()
	tasks := l.tasks
	l.tasks, l.stopped = nil, true
	l.mu.Unlock()
	for _, task := range tasks {
		task(l) // a late task may carry a descriptor, which it must close
	}
	for fd := range l.slots {
		if u := l.slots[fd].upstream; u != nil {
			if u.isShared() {
				l.proxy.sharedUpstreams.Add(-1)
			}
			l.closeUpstream(u)
		}
	}
	l.poller.Close()
	sys.Close(l.wakeFD)
}

// registerFD records the owner of a descriptor and watches it for events.
func (l *loop) registerFD(fd int, s *session, u *upstream) (gen uint32, err error) {
	if fd >= cap(l.slots) {
		l.slots = slices.Grow(l.slots, 2*fd+1) // in large steps, which leave less garbage
	}
	l.slots = l.slots[:max(len(l.slots), fd+1)]
	slot := &l.slots[fd]
	slot.gen++
	slot.session, slot.upstream = s, u
	return slot.gen, l.poller.Add(fd, slot.gen)
}

// closeAndUnregisterFD closes a descriptor, which also removes it from the epoll instance.
func (l *loop) closeAndUnregisterFD(fd int) {
	l.slots[fd] = fdSlot{gen: l.slots[fd].gen + 1}
	sys.Close(fd)
}

// unregisterFD removes a descriptor from the epoll instance without closing it. Closing would not
// remove it if another process already has a duplicate.
func (l *loop) unregisterFD(fd int) {
	l.slots[fd] = fdSlot{gen: l.slots[fd].gen + 1}
	l.poller.Remove(fd)
}

// allSessions yields the loop's sessions. It may skip sessions that are added during the iteration.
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

// readFrom reads from a peer, decrypting if it uses TLS. full reports that more data may be
// available for which no event will arrive. At EOF, both n and errno are 0.
func (l *loop) readFrom(fd int, t *tlsio.Conn, buf []byte) (n int, full bool, errno syscall.Errno) {
	if t == nil {
		n, errno = sys.Read(fd, buf)
		return n, n == len(buf), errno
	}
	return t.Read(fd, buf, &l.tlsBuf)
}
