// Package simnet is the simulator's clock, scheduler and TCP network.
//
// Two kinds of code use it. Models (Redis, Sentinel, clients) are callbacks, which the scheduler
// runs one at a time; they use [Host] and [Socket] and never block. The real proxy and tracker are
// goroutines; they use [Process.Dial] and the descriptor functions, such as [Read]. A mutex
// separates the two: models always run with it held, and goroutines enter through [Net.Do].
package simnet

import (
	"container/heap"
	"fmt"
	"hash/fnv"
	"io"
	"math/rand/v2"
	"sync"
	"testing"
	"testing/synctest"
	"time"
)

// Options describes a network. The zero value is fast and delivers each write in one piece.
type Options struct {
	Seed       uint64
	Latency    time.Duration // the most that a segment takes in addition to minLatency
	SplitOneIn int           // how rarely only a part of the sent bytes arrives at once; 0 for never
	LoopBuffer int           // size of the socket buffers of connections that an event loop owns; 0 for the default
	LateOneIn  int           // how rarely a loop is descheduled at a system call; 0 for never
	LateBy     time.Duration // the most that a loop is then delayed
	Trace      io.Writer     // may be nil
}

// Net is a simulated network with its scheduler.
type Net struct {
	// OnMisuse is called when a goroutine uses a closed descriptor, or a loop never becomes idle.
	// If it is nil, that panics.
	OnMisuse func(text string)

	opts      Options
	start     time.Time
	hosts     map[string]*Host
	balancers map[string]func() string
	cut       map[[2]*Host]bool
	files     []*file // by descriptor

	mu       sync.Mutex
	timers   timerHeap
	sequence uint64
	woke     bool          // a goroutine was started or woken since the last synctest.Wait
	sleeping bool          // the scheduler waits for the next timer
	kick     chan struct{} // interrupts that wait
	alarm    *time.Timer
	creating *Process // the owner of new pollers
}

// current is the network of the descriptor functions, which have no receiver, like system calls.
var current *Net

// Run calls body with a new network, in simulated time. All goroutines must have exited when body
// returns. Only one network can run at a time.
func Run(t *testing.T, opts Options, body func(*Net)) {
	prepareRuntime(opts.Seed)
	synctest.Test(t, func(*testing.T) {
		n := &Net{opts: opts, start: time.Now(), hosts: map[string]*Host{}, cut: map[[2]*Host]bool{},
			files: make([]*file, firstDescriptor), kick: make(chan struct{}, 1), alarm: time.NewTimer(0)}
		current = n
		n.mu.Lock()
		defer n.mu.Unlock()
		body(n)
	})
}

// Now returns the simulated time since the start.
func (n *Net) Now() time.Duration { return time.Since(n.start) }

// TimeOf converts t to the simulated time since the start.
func (n *Net) TimeOf(t time.Time) time.Duration { return t.Sub(n.start) }

// Rand returns a generator that depends only on the seed and name. With one for each actor, a
// change in one actor does not shift the choices of the others.
func (n *Net) Rand(name string) *Rand { return NewRand(n.opts.Seed, name) }

// Rand is a seeded generator with the choices that simulations need.
type Rand struct{ *rand.Rand }

// NewRand returns the generator for a seed and a name.
func NewRand(seed uint64, name string) *Rand {
	h := fnv.New64a()
	h.Write([]byte(name))
	return &Rand{rand.New(rand.NewPCG(seed, h.Sum64()))}
}

// OneIn returns true with probability 1/n, and never if n is 0.
func (r *Rand) OneIn(n int) bool { return n > 0 && r.IntN(n) == 0 }

// Between returns a duration from low to high, inclusive.
func (r *Rand) Between(low, high time.Duration) time.Duration {
	return low + time.Duration(r.Int64N(int64(high-low)+1))
}

// Pick returns one of the values.
func Pick[T any](r *Rand, values ...T) T { return values[r.IntN(len(values))] }

// Tracing reports whether Logf writes anything.
func (n *Net) Tracing() bool { return n.opts.Trace != nil }

// Logf adds a line to the trace.
func (n *Net) Logf(actor, format string, args ...any) {
	if n.Tracing() {
		fmt.Fprintf(n.opts.Trace, "%10.6f %-10s %s\n", n.Now().Seconds(), actor, fmt.Sprintf(format, args...))
	}
}

// Timer is a scheduled callback.
type Timer struct {
	at       time.Duration
	sequence uint64
	f        func()
}

// Stop cancels the callback. It may be called on a nil Timer.
func (t *Timer) Stop() {
	if t != nil {
		t.f = nil
	}
}

// After calls f after d. Callbacks for the same instant run in the order of these calls.
func (n *Net) After(d time.Duration, f func()) *Timer {
	n.sequence++
	t := &Timer{n.Now() + max(d, 0), n.sequence, f}
	heap.Push(&n.timers, t)
	if n.sleeping && n.timers[0] == t {
		n.sleeping = false
		notify(n.kick)
	}
	return t
}

// Go starts a goroutine. Models use it for calls into the real code, which may block.
func (n *Net) Go(f func()) {
	n.woke = true
	go f()
}

// Do lets a goroutine call f, which may use the models.
func (n *Net) Do(f func()) {
	n.mu.Lock()
	defer n.mu.Unlock()
	f()
	if n.sleeping { // f may have made the condition of Await true
		n.sleeping = false
		notify(n.kick)
	}
}

// Sleep runs the simulation for d. Only the body of Run may call it.
func (n *Net) Sleep(d time.Duration) { n.Await(d, func() bool { return false }) }

// Await runs the simulation until done returns true, for at most limit, and reports whether it did.
// Only the body of Run may call it.
func (n *Net) Await(limit time.Duration, done func() bool) bool {
	expired := false
	defer n.After(limit, func() { expired = true }).Stop()
	for {
		if n.woke {
			n.woke = false
			n.mu.Unlock()
			synctest.Wait()
			n.mu.Lock()
			continue
		}
		if ok := done(); ok || expired {
			return ok
		}
		n.step()
	}
}

// step runs the next callback, or waits until it is due or a goroutine schedules an earlier one.
func (n *Net) step() {
	next := n.timers[0]
	if wait := next.at - n.Now(); next.f != nil && wait > 0 {
		n.sleeping = true
		n.alarm.Reset(wait)
		n.mu.Unlock()
		select {
		case <-n.alarm.C:
		case <-n.kick:
		}
		n.mu.Lock()
		n.woke = n.woke || !n.sleeping
		n.sleeping = false
		return
	}
	heap.Pop(&n.timers)
	if next.f != nil {
		next.f()
	}
}

// wake resumes the goroutine that waits on c.
func (n *Net) wake(c chan struct{}) {
	n.woke = true
	notify(c)
}

// park blocks the calling goroutine, which holds the mutex, until c is woken.
func (n *Net) park(c chan struct{}) {
	n.mu.Unlock()
	<-c
	n.mu.Lock()
}

func (n *Net) misuse(format string, args ...any) {
	if n.OnMisuse == nil {
		panic(fmt.Sprintf(format, args...))
	}
	n.OnMisuse(fmt.Sprintf(format, args...))
}

func notify(c chan struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}

type timerHeap []*Timer

func (h timerHeap) Len() int      { return len(h) }
func (h timerHeap) Swap(i, j int) { h[i], h[j] = h[j], h[i] }
func (h *timerHeap) Push(t any)   { *h = append(*h, t.(*Timer)) }

func (h timerHeap) Less(i, j int) bool {
	return h[i].at < h[j].at || h[i].at == h[j].at && h[i].sequence < h[j].sequence
}

func (h *timerHeap) Pop() any {
	last := (*h)[len(*h)-1]
	*h = (*h)[:len(*h)-1]
	return last
}
