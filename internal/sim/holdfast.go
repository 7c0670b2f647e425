//go:build sim

package sim

import (
	"context"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/rs/zerolog"

	"holdfast/config"
	"holdfast/internal/sim/simnet"
	"holdfast/proxy"
	"holdfast/sentinel"
)

// holdfast is a machine that runs holdfast.
type holdfast struct {
	holdfastHistory
	host      *simnet.Host
	current   *process   // accepts the clients
	processes []*process // all that have not exited; a killed one stays until the next starts
	started   int
	reloading bool
	retiring  int             // replaced processes that still have clients
	down      bool            // its process was killed, and the next one does not listen yet
	scripts   map[string]bool // bodies that have run through it
	announced *execution      // the last PUBLISH or blocking pop whose data it has delivered
	acked     newestWrites    // through its current process, and those that it replaced in reloads
}

// process is the real proxy and tracker, started as cmd/holdfast does.
type process struct {
	probeHistory
	w     *world
	owner *holdfast
	name  string
	sim   *simnet.Process
	cfg   *config.Config
	group *sentinel.Group
	proxy *proxy.Proxy

	ctx     context.Context // of the tracker, which outlives the drain
	cancel  context.CancelFunc
	drain   context.CancelFunc
	drained chan struct{}
	running sync.WaitGroup

	endOverlap func() // set while a predecessor has clients
	killed     bool
	switchover *switchover              // in progress, or nil
	sentAt     map[string]time.Duration // by server and request; see noteRequest

	views     []*sentinel.View // all that it has published
	startedAt time.Duration
	outage    outageTimes
	serving   bool
	changedAt time.Duration // when the View last changed

	loopsStartedAt time.Duration
	served         map[nodeTerm]bool // the masters that it or its predecessors have served
	firstMaster    string            // of its first serving View
}

func (w *world) newHoldfast(host *simnet.Host) *holdfast {
	h := &holdfast{host: host, scripts: map[string]bool{}, acked: newestWrites{}}
	w.startProcess(h)
	w.net.Sleep(ms)
	return h
}

// startProcess starts a process without a predecessor.
func (w *world) startProcess(h *holdfast) {
	p := w.newProcess(h, w.loops)
	h.current = p
	w.net.Go(func() {
		p.create()
		p.startTracker()
		p.startProxy()
	})
}

func (w *world) newProcess(h *holdfast, loops int) *process {
	var sentinels []string
	for _, s := range w.sentinels {
		sentinels = append(sentinels, s.Addr())
	}
	if w.sentinelService != "" {
		sentinels = []string{w.sentinelService}
	}
	text := w.yaml(h.host, sentinels, w.passwords[holdfastUser], loops)
	cfg, err := config.Parse([]byte(text), func(string) string { return "" })
	if err != nil {
		panic(fmt.Sprintf("%v in:\n%s", err, text))
	}
	if len(w.holdfasts) == 0 {
		for line := range strings.SplitSeq(text, "\n") {
			w.net.Logf("config", "%s", line)
		}
	}
	h.started++
	w.liveProcesses++
	p := &process{w: w, owner: h, name: fmt.Sprint(h.host.Name, ".", h.started), cfg: cfg, startedAt: w.net.Now(), drained: make(chan struct{})}
	if h.current != nil && !h.current.killed {
		p.outage.atMost = h.current.outage.atMost + sampleInterval
	}
	p.sim = h.host.NewProcess(p.name)
	p.sim.OnWrite = func(s *simnet.Socket, b []byte) { w.recordRequests(p, s, b) }
	p.lentPasswords = map[string]bool{}
	p.sentAt, p.served = map[string]time.Duration{}, map[nodeTerm]bool{}
	p.sim.OnConnWrite = func(s *simnet.Socket, b []byte) {
		if request := string(b); w.other == nil || !concernsSecondMaster(s, request) {
			w.onConnWrite(p, s, request)
		}
	}
	p.sim.OnWatch = func(s *simnet.Socket) {
		w.recordSocket(p, s)
	}
	p.ctx, p.cancel = context.WithCancel(context.Background())
	h.processes = append(h.processes, p)
	return p
}

// Write adds a line of the process's log to the trace.
func (p *process) Write(line []byte) (int, error) {
	if !p.killed {
		p.w.net.Logf(p.name, "%s", strings.TrimSpace(string(line)))
	}
	return len(line), nil
}

// The methods create, startTracker, startProxy and stop must be called by a goroutine.

func (p *process) create() {
	w, log := p.w, zerolog.Nop()
	if w.net.Tracing() {
		log = zerolog.New(zerolog.ConsoleWriter{Out: p, NoColor: true, PartsExclude: []string{zerolog.TimestampFieldName}, FieldsExclude: []string{"why", "master"}})
	}
	p.group = sentinel.NewSimulated(p.cfg, log, p.sim)
	p.sim.Own(func() {
		var err error
		if p.proxy, err = proxy.New(p.cfg, p.group, log); err != nil {
			panic(err)
		}
	})
	p.proxy.Observe(
		func(err error) { p.observe(func() { w.violate("loop-invariant", "%s: %v", p.name, err) }) },
		func(addr netip.AddrPort, reason string) {
			p.observe(func() { w.checkClose(w.clients[addr.String()], reason) })
		})
}

// observe lets a goroutine of p call f, unless p has been killed.
func (p *process) observe(f func()) {
	p.w.net.Do(func() {
		if !p.killed {
			f()
		}
	})
}

func (p *process) startTracker() {
	p.running.Go(func() { p.group.Run(p.ctx) })
	p.running.Go(func() {
		for p.ctx.Err() == nil {
			v := p.view()
			p.observe(func() {
				p.serving, p.changedAt, p.views = v.Serving(), p.w.net.Now(), append(p.views, v)
				if n := p.w.nodeAt(v.Master); p.serving && v.RunID == n.RunID() {
					p.served[nodeTerm{n, n.term}] = true
				}
				if p.serving && p.firstMaster == "" {
					p.firstMaster = v.Master
				}
				p.w.net.Logf(p.name, "View %d: %v %s", v.Seq, v.State, v.Master)
				p.w.checkView(p, v)
			})
			select {
			case <-v.Superseded():
			case <-p.ctx.Done():
			}
		}
	})
}

func (p *process) startProxy() {
	p.w.net.Do(func() { p.loopsStartedAt = p.w.net.Now() })
	var ctx context.Context
	ctx, p.drain = context.WithCancel(context.Background())
	p.running.Go(func() {
		p.proxy.Run(ctx)
		close(p.drained)
	})
}

// stop drains the proxy and waits until the process has exited.
func (p *process) stop() {
	p.drain()
	<-p.drained
	p.cancel()
	p.running.Wait()
	p.w.net.Do(func() { p.w.liveProcesses-- })
	p.observe(func() {
		p.owner.processes = slices.DeleteFunc(p.owner.processes, func(other *process) bool { return other == p })
	})
}

func (p *process) view() *sentinel.View { return p.group.Tracker(masterName).View() }

func (w *world) allServing() bool {
	return !slices.ContainsFunc(w.holdfasts, func(h *holdfast) bool { return !h.current.serving })
}

// lastChange returns when the View of one of h's processes last changed.
func (h *holdfast) lastChange() (at time.Duration) {
	for _, p := range h.processes {
		at = max(at, p.changedAt)
	}
	return at
}

func (h *holdfast) anyProcess(serving bool) bool {
	return slices.ContainsFunc(h.processes, func(p *process) bool { return p.serving == serving })
}

// shutDown stops all holdfasts, and checks that they leave nothing behind.
func (w *world) shutDown() {
	w.winding, w.shuttingDown = true, true
	w.net.Await(time.Minute, func() bool {
		return !slices.ContainsFunc(w.holdfasts, func(h *holdfast) bool { return h.reloading || h.down })
	})
	for _, h := range w.holdfasts {
		w.net.Go(h.current.stop)
	}
	if !w.net.Await(time.Minute, func() bool { return w.liveProcesses == 0 }) {
		w.violate("shutdown", "holdfast has not exited a minute after the signal")
		panic("holdfast does not exit") // its goroutines would keep the simulation running for ever
	}
	if n := w.net.OpenDescriptors(); n > 0 {
		w.violate("shutdown", "%d descriptors are still open", n)
	}
}
