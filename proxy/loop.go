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
	readBuffer  = 256 << 10 // one per loop; fits a second-level cache
	writeBuffer = 128 << 10 // one per loop, for what goes to a shared upstream
	// keepCommand is the largest command that is kept to be sent whole. A larger one is
	// forwarded while it arrives.
	keepCommand = 64 << 10
	// keepReply is the largest part of a reply that is held back until the rest arrives, so
	// that a lost upstream leaves no half reply with the client.
	keepReply = 64 << 10
	// beat is how often a loop checks what waits. It checks only while something does.
	beat = 20 * time.Millisecond
)

// loop owns its sessions and upstreams: only run's goroutine touches what is reachable from
// here. Other goroutines post functions for it to run.
//
// The work is divided among the types below. Each has its own state that no other type touches.
type loop struct {
	requests requests // commands from clients
	local    local    // commands that holdfast answers or rewrites
	places   places   // which sessions share an upstream, which have their own, and why
	hold     holding  // sessions that wait, and the preparation of upstreams
	links    links    // bytes to and from nodes
	reads    reads    // commands that replicas answer
	answers  answers  // what replies mean, and their way to the clients

	p     *Proxy
	log   zerolog.Logger
	poll  *poller
	bell  int    // an eventfd that wakes the loop
	slots []slot // by file descriptor
	buf   []byte
	now   time.Time // when this round began
	sites []*site   // by master index

	ready []*session // sessions to be read in the next round without an event
	spare spare

	sealed    []byte // buffer for TLS records; nil until needed
	kept      int    // bytes of incomplete commands and of connection states
	unread    int    // bytes of replies that are kept for clients
	talk      loglimit.Limit
	sessions  int
	relays    int
	draining  bool
	deadline  time.Time   // of the drain
	idlers    []*session  // sessions that only wait in a blocking command, and are to be let go
	releasing bool        // masters are being asked to unblock some of them
	timer     *time.Timer // wakes the loop for the next beat
	armed     bool
	due       time.Time // when the next beat is, while armed

	level   level
	traffic []*traffic // by listener index

	mu    sync.Mutex // guards what follows, and that the bell is still ours
	mail  []func(*loop)
	ended bool
}

// slot is the owner of a file descriptor: a session, an upstream or a relay. gen distinguishes
// it from earlier owners of the same number.
type slot struct {
	gen uint32
	s   *session
	u   *upstream
	r   *relay
}

// site is what one loop knows about one master.
type site struct {
	m        *master
	view     *sentinel.View
	abreast  time.Time       // when the tracker last knew all that the Sentinels had said, see newest
	ctx      context.Context // ends with the View
	cancel   context.CancelFunc
	gate     time.Time     // no attempt to connect before this time
	backoff  time.Duration // grows with each failed attempt under this View
	trouble  string        // why the last attempt failed
	busy     string        // the node's reply when the attempt failed because of a running script
	vanguard *vanguard     // the sessions that are attached first under this View
	failover *failover     // the last failover announced to clients; nil: none yet
	served   string        // the last master that served
	moved    time.Time     // when served last changed; zero: never
	count    counts        // counts what became of this master's clients and commands
	times    times         // how long these commands took
	told     atomic.Pointer[times]

	trunks   map[key]*trunk    // the shared upstreams
	crews    map[crewKey]*crew // the connections to replicas
	calls    calls
	stream   uint64 // id of the serving master's replication stream; 0: unknown
	door     door
	remnants map[key]*remnant // logins that the node no longer accepts
	heard    time.Time        // when the node last answered on any of the trunks
	asked    time.Time        // the value of heard when the node was last suspected of silence

	confirming []*confirming // for the listeners that need it

	writesHeld bool            // the node delays writes and answers other commands
	closely    map[string]bool // users whose writes need a connection of their own, because their WAIT cannot cover others
	unlisted   map[string]bool // users to whom the node has not listed its commands
	spares     pool
}

func newLoop(p *Proxy) (*loop, error) {
	poll, err := newPoller()
	if err != nil {
		return nil, err
	}
	bell, err := newBell()
	if err != nil {
		poll.close()
		return nil, err
	}
	l := &loop{p: p, log: p.log, poll: poll, bell: bell, buf: make([]byte, readBuffer)}
	l.requests.loop, l.local.loop, l.places.loop, l.hold.loop, l.answers.loop, l.reads.loop = l, l, l, l, l, l
	l.links = links{loop: l, out: make([]byte, 0, writeBuffer)}
	for _, m := range p.masters {
		ctx, cancel := context.WithCancel(context.Background())
		site := &site{m: m, view: m.tracker.View(), ctx: ctx, cancel: cancel, trunks: map[key]*trunk{}, crews: map[crewKey]*crew{}, remnants: map[key]*remnant{},
			unlisted: map[string]bool{}, vanguard: &vanguard{}}
		site.serves(site.view, time.Time{})
		l.reads.onView(site)
		l.sites = append(l.sites, site)
	}
	for _, on := range p.listeners {
		l.traffic = append(l.traffic, &traffic{})
		if on.cfg.Acknowledge != config.ByMaster || on.cfg.MaxUnreplicated > 0 {
			site := l.sites[on.master.index]
			site.confirming = append(site.confirming, &confirming{on: on, site: site, replication: replication{view: site.view, linked: -1}})
		}
	}
	l.timer = time.AfterFunc(time.Hour, l.wake)
	l.timer.Stop()
	return l, poll.addBell(bell)
}

// post hands the loop a function to run. It is safe for concurrent use. It returns false if the
// loop has ended; the function is then never called.
func (l *loop) post(letter func(*loop)) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.ended {
		return false
	}
	if l.mail = append(l.mail, letter); len(l.mail) == 1 {
		ring(l.bell)
	}
	return true
}

// wake makes the loop check what is due.
func (l *loop) wake() {
	l.mu.Lock()
	defer l.mu.Unlock()
	if !l.ended {
		ring(l.bell)
	}
}

// armWithin makes the loop check what is due within this time.
func (l *loop) armWithin(d time.Duration) {
	if due := l.now.Add(d); !l.armed || due.Before(l.due) {
		l.armed, l.due = true, due
		l.timer.Reset(d)
	}
}

// run moves bytes until the loop is drained. Each round handles, in this order: ready
// descriptors and posted functions, sessions that were put off, what is due, and the writes
// that have gathered.
func (l *loop) run() {
	defer l.end()
	for !l.draining || l.sessions+l.relays > 0 || l.hold.preparing > 0 {
		l.takeIn(l.poll.wait(len(l.ready) == 0 && len(l.links.late) == 0 && len(l.reads.late) == 0))
		if len(l.links.dirty)+len(l.reads.dirty) > 0 {
			l.takeIn(l.poll.wait(false)) // commands that arrived meanwhile join the same write
		}
		l.goOn()
		if l.armed && !l.now.Before(l.due) {
			l.hold.tick()
			l.links.relieve()
		}
		l.answers.askReplicas()
		l.links.tendAll()
		l.reads.flush()
		if l.p.afterRound != nil {
			l.p.afterRound(l)
		}
	}
}

// takeIn handles events. Upstreams come before clients, so that an upstream does not look slow
// because this loop was late to read it.
func (l *loop) takeIn(events []event) {
	l.now = time.Now()
	for _, upstreams := range []bool{true, false} {
		for i := range events {
			if fd := int(events[i].Fd); (fd != l.bell && l.slots[fd].u != nil) == upstreams {
				l.dispatch(fd, uint32(events[i].Pad), events[i].Events)
				l.links.relieve()
			}
		}
	}
}

// goOn continues what the previous round put off.
func (l *loop) goOn() {
	if len(l.ready) > 0 {
		batch := l.ready
		l.ready = nil
		for _, s := range batch {
			s.in.listed = false
			l.requests.resume(s)
			l.links.relieve()
		}
		if l.ready == nil {
			l.ready = batch[:0]
		}
	}
	l.links.readLate()
	l.reads.readLate()
}

// dispatch passes an event on to the owner of its descriptor.
func (l *loop) dispatch(fd int, gen uint32, ev uint32) {
	if fd == l.bell {
		hush(l.bell)
		l.now = time.Now() // the timer may have fired since this round began, and fires only once
		l.readMail()
		return
	}
	c := l.slots[fd]
	if c.gen != gen {
		return
	}
	switch {
	case c.s != nil:
		l.requests.clientEvent(c.s, ev)
	case c.u != nil:
		l.links.upstreamEvent(c.u, ev)
	case c.r != nil:
		l.relayEvent(c.r, fd, ev)
	}
}

// readMail runs what other goroutines have posted.
func (l *loop) readMail() {
	l.mu.Lock()
	letters := l.mail
	l.mail = nil
	l.mu.Unlock()
	for _, letter := range letters {
		letter(l)
	}
}

// end closes the connections to nodes after the last client has gone.
func (l *loop) end() {
	l.timer.Stop()
	for _, site := range l.sites {
		site.cancel()
	}
	l.note() // Stats cannot ask an ended loop for its last figures
	l.mu.Lock()
	letters := l.mail
	l.mail, l.ended = nil, true
	l.mu.Unlock()
	for _, letter := range letters {
		letter(l) // so that a descriptor that arrives late is closed by the function that would have adopted it
	}
	for fd := range l.slots {
		if u := l.slots[fd].u; u != nil {
			if u.share != nil {
				l.p.shared.Add(-1)
			}
			l.links.dropUpstream(u)
		}
	}
	l.poll.close()
	closeFD(l.bell)
}

// adopt records the owner of a descriptor and watches it for events.
func (l *loop) adopt(fd int, s *session, u *upstream) (gen uint32, err error) {
	if fd >= len(l.slots) {
		l.slots = append(l.slots, make([]slot, fd+1-len(l.slots))...)
	}
	c := &l.slots[fd]
	c.gen++
	c.s, c.u = s, u
	return c.gen, l.poll.add(fd, c.gen)
}

// drop closes a descriptor, which also removes it from the epoll instance.
func (l *loop) drop(fd int) {
	l.slots[fd] = slot{gen: l.slots[fd].gen + 1}
	closeFD(fd)
}

// forget gives up a descriptor that another process may already have. Closing it here would
// then not remove it from the epoll instance.
func (l *loop) forget(fd int) {
	l.slots[fd] = slot{gen: l.slots[fd].gen + 1}
	l.poll.remove(fd)
}

// clients yields the sessions of this loop. A session that is added during the iteration may be
// missing.
func (l *loop) clients() iter.Seq[*session] {
	return func(yield func(*session) bool) {
		for fd := range l.slots {
			if s := l.slots[fd].s; s != nil && !yield(s) {
				return
			}
		}
	}
}

// clientsOf yields the sessions of one master.
func (l *loop) clientsOf(site *site) iter.Seq[*session] {
	return func(yield func(*session) bool) {
		for s := range l.clients() {
			if s.site == site && !yield(s) {
				return
			}
		}
	}
}

// greatest returns the session with the largest size.
func (l *loop) greatest(size func(*session) int) (most *session) {
	for s := range l.clients() {
		if most == nil || size(s) > size(most) {
			most = s
		}
	}
	return most
}

// again schedules a session to be read in the next round.
func (l *loop) again(s *session) {
	if !s.in.listed {
		s.in.listed = true
		l.ready = append(l.ready, s)
	}
}
