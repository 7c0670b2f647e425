package simnet

import (
	"slices"
	"strconv"
	"syscall"
	"time"
)

// Bits of Event.Events, as in epoll(7).
const (
	In      = 0x1
	Out     = 0x4
	Err     = 0x8
	Hup     = 0x10
	ReadHup = 0x2000
)

// Event has the fields of syscall.EpollEvent.
type Event struct {
	Events  uint32
	Fd, Pad int32
}

// Poller is an edge-triggered epoll instance.
type Poller struct {
	net     *Net
	process *Process
	rand    *Rand
	ready   []*watch
	events  []Event
	parked  bool
	resume  chan struct{}
	rounds  int // calls of Wait since the loop was last idle
	stall   stall
}

// stall is a delay that begins after a number of system calls, unless it has expired by then.
type stall struct {
	calls           int
	length, expires time.Duration
}

// watch is the registration of a descriptor with a poller.
type watch struct {
	poller          *Poller
	file            *file
	fd              int
	gen             uint32
	queued, removed bool
}

// NewPoller must be called within [Process.Own].
func NewPoller() *Poller {
	n := current
	n.mu.Lock()
	defer n.mu.Unlock()
	owner := n.creating
	p := &Poller{net: n, process: owner, rand: NewRand(owner.rand.Uint64(), strconv.Itoa(len(owner.pollers))), resume: make(chan struct{}, 1)}
	owner.pollers = append(owner.pollers, p)
	return p
}

func (w *watch) ready() {
	p := w.poller
	if !w.queued {
		w.queued, p.ready = true, append(p.ready, w)
	}
	if p.parked {
		p.parked = false
		p.net.After(p.rand.Between(time.Microsecond, 30*time.Microsecond), p.wake)
	}
}

func (p *Poller) wake() { p.net.wake(p.resume) }

func (w *watch) state() (events uint32) {
	s := w.file.socket
	if s == nil {
		if w.file.signalled {
			return In
		}
		return 0
	}
	if len(s.in) > 0 {
		events |= In
	}
	if s.eof || s.broken {
		events |= In | ReadHup
	}
	if s.broken || s.eof && s.shutdown {
		events |= Hup
	}
	if s.err != 0 {
		events |= Err
	}
	if s.writable() || s.shutdown {
		events |= Out
	} else {
		s.wantsRoom = true
	}
	return events
}

const (
	// A loop that stays busy lets time pass, and other goroutines run, after this many rounds.
	roundsPerYield = 16
	maxBusyRounds  = 100_000
	maxBatch       = 256
)

// Wait returns the events that are ready. If block is set, it waits for at least one. The loop may
// be descheduled before Wait returns, so the events may be out of date.
func (p *Poller) Wait(block bool) []Event {
	p.net.mu.Lock()
	defer p.net.mu.Unlock()
	switch p.rounds++; {
	case p.rounds == maxBusyRounds:
		p.net.misuse("a loop has not been idle for %d rounds", p.rounds)
	case p.rounds > maxBusyRounds:
		p.sleep(10 * time.Millisecond)
	case p.rounds%roundsPerYield == 0:
		p.sleep(10 * time.Microsecond)
	}
	for p.collect(); block && len(p.events) == 0; p.collect() {
		p.parked, p.rounds = true, 0
		p.net.park(p.resume)
	}
	p.maybeStall()
	return p.events
}

func (p *Poller) collect() {
	p.events = p.events[:0]
	taken := 0
	for ; taken < len(p.ready) && len(p.events) < maxBatch; taken++ {
		w := p.ready[taken]
		if w.queued = false; w.removed {
			continue
		}
		if events := w.state(); events != 0 {
			p.events = append(p.events, Event{events, int32(w.fd), int32(w.gen)})
		}
	}
	p.ready = slices.Delete(p.ready, 0, taken)
}

func (p *Poller) maybeStall() {
	switch {
	case p.stall.expires > p.net.Now() && p.stall.calls == 0:
		p.stall.expires = 0
		p.net.Logf(p.process.Host.Name, "a loop is descheduled for %v", p.stall.length)
		p.process.loopsUntil = p.net.Now() + p.stall.length
		p.sleep(p.stall.length)
	case p.stall.expires > p.net.Now():
		p.stall.calls--
	case p.rand.OneIn(p.net.opts.LateOneIn):
		p.sleep(p.rand.Between(0, p.net.opts.LateBy))
	}
}

func (p *Poller) sleep(d time.Duration) {
	p.net.After(d, p.wake)
	p.net.park(p.resume)
}

func (p *Poller) find(fd int) (*file, int) {
	f := p.net.file(fd)
	return f, slices.IndexFunc(f.watches, func(w *watch) bool { return w.poller == p && w.fd == fd })
}

// Add is EPOLL_CTL_ADD. Events carry gen in Pad.
func (p *Poller) Add(fd int, gen uint32) error {
	p.net.mu.Lock()
	defer p.net.mu.Unlock()
	f, i := p.find(fd)
	if i >= 0 {
		return syscall.EEXIST
	}
	if size := p.net.opts.LoopBuffer; size > 0 && f.socket != nil {
		f.socket.buffer, f.socket.peer.buffer = size, size
	}
	w := &watch{poller: p, file: f, fd: fd, gen: gen}
	f.watches = append(f.watches, w)
	if f.socket != nil && p.process.OnWatch != nil {
		p.process.OnWatch(f.socket)
	}
	w.ready()
	return nil
}

// Rearm is EPOLL_CTL_MOD, which reports the current state again.
func (p *Poller) Rearm(fd int, gen uint32) {
	p.net.mu.Lock()
	defer p.net.mu.Unlock()
	if f, i := p.find(fd); i >= 0 {
		f.watches[i].gen = gen
		f.watches[i].ready()
	}
}

// Remove is EPOLL_CTL_DEL.
func (p *Poller) Remove(fd int) {
	p.net.mu.Lock()
	defer p.net.mu.Unlock()
	if f, i := p.find(fd); i >= 0 {
		f.watches[i].removed = true
		f.watches = slices.Delete(f.watches, i, i+1)
	}
}

// NewEventFD is eventfd(2).
func NewEventFD() int {
	current.mu.Lock()
	defer current.mu.Unlock()
	return current.open(&file{})
}

// SetEventFD signals an eventfd or resets its counter.
func SetEventFD(fd int, signalled bool) {
	current.mu.Lock()
	defer current.mu.Unlock()
	f := current.file(fd)
	if f.signalled = signalled; signalled {
		f.ready()
	}
}
