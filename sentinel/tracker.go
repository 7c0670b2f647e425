package sentinel

import (
	"cmp"
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/rs/zerolog"

	"holdfast/config"
	"holdfast/loglimit"
)

// Tracker knows who is master for one name. Its goroutine alone runs the machine and its timer,
// has at most one probe in flight, and publishes the Views.
type Tracker struct {
	name   string
	log    zerolog.Logger
	probe  func(ctx context.Context, addr string) probeResult   // takes a bounded time
	demote func(ctx context.Context, d demotion) demotionResult // takes a bounded time
	poll   func()                                               // polls all Sentinels; does not block

	hasPendingEvents func() bool   // reports whether a Sentinel has sent something that run has not processed
	catchUpTimeouts  atomic.Uint64 // times that CatchUp waited for that in vain
	skipCatchUpUntil atomic.Int64  // until then CatchUp does not wait, in Unix nanoseconds

	prober       prober     // for switchovers; ask and tell use it, too
	switchoverMu sync.Mutex // held during a switchover

	machine         *stateMachine
	reports         chan report
	events          chan event
	barrier         chan struct{} // received by run when everything before is processed
	memberUpdates   chan []member
	missedPolls     chan missedPoll
	probeResults    chan probeResult
	doubts          chan doubtReport
	probeRequests   chan struct{} // requests for a new probe
	manualFences    chan manualFence
	done            chan struct{} // closed when run has returned
	probing         activeProbe
	demotionResults chan demotionResult
	demoting        activeDemotion
	logLimit        loglimit.Limit
	current         atomic.Pointer[View]
	alert           atomic.Pointer[Alert]
	lastReply       atomic.Pointer[probeReply]
	snapshot        atomic.Pointer[MasterStats]
	streams         streamHistory
}

// doubtReport is evidence from the data path against the View with this number.
type doubtReport struct {
	seq    uint64
	reason string
}

// missedPoll is a poll of a Sentinel that is overdue or has failed.
type missedPoll struct {
	via       string
	startedAt time.Time
}

// activeProbe is the probe in flight.
type activeProbe struct {
	addr   string // "": none
	cancel context.CancelFunc
}

// activeDemotion is the demotion in progress.
type activeDemotion struct {
	demotion
	cancel context.CancelFunc // nil: none
}

func newTracker(name string, r options, probe func(context.Context, string) probeResult, demote func(context.Context, demotion) demotionResult, poll func(), log zerolog.Logger) *Tracker {
	t := &Tracker{
		name: name, probe: probe, demote: demote, poll: poll,
		log:           log.With().Str("master", name).Logger(),
		machine:       newStateMachine(name, r, time.Now()),
		reports:       make(chan report),
		events:        make(chan event),
		barrier:       make(chan struct{}),
		memberUpdates: make(chan []member),
		missedPolls:   make(chan missedPoll),
		probeResults:  make(chan probeResult, 1), // so that the one in flight can always be delivered
		doubts:        make(chan doubtReport, 1),
		probeRequests: make(chan struct{}, 1),

		demotionResults: make(chan demotionResult, 1), // the same
		manualFences:    make(chan manualFence),
		done:            make(chan struct{}),
	}
	first := t.machine.view
	first.superseded = make(chan struct{})
	t.current.Store(&first)
	t.alert.Store(&Alert{superseded: make(chan struct{})})
	t.lastReply.Store(&probeReply{superseded: make(chan struct{})})
	t.snapshot.Store(t.machine.stats())
	return t
}

// Name returns the master's name at the Sentinels.
func (t *Tracker) Name() string { return t.name }

// View returns the current View. It is never nil and costs an atomic load.
func (t *Tracker) View() *View { return t.current.Load() }

// Reason returns the reason for the present state; View.Reason is the one with which it began.
func (t *Tracker) Reason() string { return cmp.Or(t.snapshot.Load().Reason, t.View().Reason) }

// DownAfter returns how long the Sentinels need to notice that the master has died.
func (t *Tracker) DownAfter() time.Duration { return t.snapshot.Load().DownAfter }

// Doubt reports evidence from the data path against a View: its master refused a connection,
// closed one, or denied its role. The master is then probed at once; if it proves its role,
// nothing changes. Doubt never blocks, and concurrent calls cause a single probe. It has no
// effect on a superseded View.
func (t *Tracker) Doubt(v *View, reason string) {
	if t.View() != v {
		return
	}
	select {
	case t.doubts <- doubtReport{v.Seq, reason}:
	default: // another call is waiting, and one probe is enough for both
	}
}

// Affirmed reports whether the master of the View, asked after this moment, has confirmed its
// role and is still the same process.
func (t *Tracker) Affirmed(v *View, after time.Time) bool {
	s := t.snapshot.Load()
	return t.View() == v && s.View.Seq == v.Seq && s.Affirmed.After(after)
}

// take, hear, enlist and miss hand an input to the tracker's goroutine. They wait until it
// receives the input, which takes microseconds, or until ctx ends. When hear returns, the View
// reflects the event.

func (t *Tracker) sendReport(ctx context.Context, r report) {
	select {
	case t.reports <- r:
	case <-ctx.Done():
	}
}

func (t *Tracker) sendEvent(ctx context.Context, e event) {
	select {
	case t.events <- e:
	case <-ctx.Done():
		return
	}
	select {
	case t.barrier <- struct{}{}:
	case <-ctx.Done():
	}
}

func (t *Tracker) sendMembers(ctx context.Context, members []member) {
	select {
	case t.memberUpdates <- members:
	case <-ctx.Done():
	}
}

func (t *Tracker) sendMissedPoll(ctx context.Context, via string, startedAt time.Time) {
	select {
	case t.missedPolls <- missedPoll{via, startedAt}:
	case <-ctx.Done():
	}
}

// run is the tracker's goroutine. It ends with ctx, after the last probe.
func (t *Tracker) run(ctx context.Context) {
	timer := time.NewTimer(0)
	defer timer.Stop()
	defer close(t.done)
	for {
		select {
		case <-ctx.Done():
			t.cancelAndWait()
			return
		case r := <-t.reports:
			t.machine.handleReport(time.Now(), r)
		case e := <-t.events:
			t.machine.handleEvent(time.Now(), e)
		case <-t.barrier:
			continue
		case members := <-t.memberUpdates:
			t.machine.setMembers(time.Now(), members)
		case miss := <-t.missedPolls:
			t.machine.handleMissedPoll(time.Now(), miss.via, miss.startedAt)
		case p := <-t.probeResults:
			wanted := t.probing.cancel != nil && t.probing.addr == p.addr
			t.probing.reset()
			if wanted {
				t.machine.handleProbe(time.Now(), p)
			}
		case out := <-t.demotionResults:
			t.demoting.cancel()
			t.demoting = activeDemotion{}
			t.machine.handleDemotion(time.Now(), out)
		case o := <-t.manualFences:
			t.machine.setManualFence(time.Now(), o)
		case d := <-t.doubts:
			t.log.Debug().Uint64("view", d.seq).Msg("evidence against the master: " + d.reason)
			t.machine.handleDoubt(time.Now(), d.seq)
		case <-t.probeRequests:
			t.machine.requestProbe(time.Now())
		case <-timer.C:
			t.machine.tick(time.Now())
		}
		t.applyOutputs(ctx, timer)
	}
}

// applyOutputs does what the machine wants now, and sets the timer for what it wants later.
func (t *Tracker) applyOutputs(ctx context.Context, timer *time.Timer) {
	t.streams.update(t.machine)
	t.snapshot.Store(t.machine.stats()) // first, so that the new View is already counted when it is published
	t.publish()
	t.publishReply() // after the View that follows from it
	t.publishAlert()
	if t.machine.takePollRequest() {
		t.poll()
	}
	t.flushLogs()
	t.updateDemotion(ctx)
	wake := t.machine.nextTick()
	addr, at := t.machine.nextProbe()
	switch {
	case t.probing.addr == "" && addr != "" && !at.After(time.Now()):
		t.startProbe(ctx, addr)
	case t.probing.addr == "" && addr != "" && (wake.IsZero() || at.Before(wake)):
		wake = at
	case t.probing.addr != "" && t.probing.addr != addr:
		t.probing.cancel() // another node will be probed as soon as this probe has returned
	}
	if wake.IsZero() {
		timer.Stop()
	} else {
		timer.Reset(time.Until(wake))
	}
}

// startProbe starts a probe. None may be in flight.
func (t *Tracker) startProbe(ctx context.Context, addr string) {
	ctx, cancel := context.WithCancel(ctx)
	t.probing = activeProbe{addr: addr, cancel: cancel}
	go t.runProbe(ctx, addr, t.machine.restartBaseline(addr))
}

// updateDemotion starts the demotion of an old master, or cancels one.
func (t *Tracker) updateDemotion(ctx context.Context) {
	d, at := t.machine.nextDemotion()
	switch {
	case t.demoting.cancel != nil && t.demoting.demotion != d:
		t.demoting.cancel()
	case t.demoting.cancel == nil && d.oldMaster != "" && !at.After(time.Now()):
		ctx, cancel := context.WithCancel(ctx)
		t.demoting = activeDemotion{demotion: d, cancel: cancel}
		go t.runDemotion(ctx, d)
	}
}

// runDemotion is the goroutine of one demotion. It ends with the node's answer, its time limit or
// ctx.
func (t *Tracker) runDemotion(ctx context.Context, d demotion) { t.demotionResults <- t.demote(ctx, d) }

// runProbe is the goroutine of one probe. It ends with the node's answer, its time limit or
// ctx.
func (t *Tracker) runProbe(ctx context.Context, addr string, e restartBaseline) {
	p := t.probe(ctx, addr)
	if p.status == statusMaster && p.runID != e.runID && p.runID != "" && e.runID != "" {
		p.restart = t.prober.queryAfterRestart(ctx, addr, e.replicas)
	}
	if ctx.Err() != nil {
		p = probeResult{} // cancelled: the result is void
	}
	t.probeResults <- p
}

func (q *activeProbe) reset() {
	if q.cancel != nil {
		q.cancel()
	}
	*q = activeProbe{}
}

// cancelAndWait cancels the probe and the demotion in progress, and waits for them.
func (t *Tracker) cancelAndWait() {
	if t.demoting.cancel != nil {
		t.demoting.cancel()
		<-t.demotionResults
	}
	if t.probing.addr != "" {
		t.probing.cancel()
		<-t.probeResults
		t.probing.reset()
	}
}

// publish makes the machine's View the current one, if it is new.
func (t *Tracker) publish() {
	old := t.current.Load()
	if t.machine.view.Seq == old.Seq {
		return
	}
	v := t.machine.view
	v.superseded = make(chan struct{})
	if t.machine.opts.lineage == config.LineageRequire {
		v.verifier = t
	}
	// The time of publication, not that of the decision: on a busy machine there can be
	// milliseconds between them, in which the old View still applies.
	v.Since = time.Now()
	t.current.Store(&v)
	close(old.superseded) // goroutines that this wakes find the new View
	t.logViewChange(old, &v)
}

// logViewChange logs a change of the View.
func (t *Tracker) logViewChange(from, to *View) {
	e := t.log.Info()
	if to.State == Fenced || to.State == Doubt {
		e = t.log.Warn()
	}
	e = e.Stringer("from", from.State).Stringer("to", to.State).
		Str("address", to.Master).Uint64("epoch", to.Epoch).Uint64("view", to.Seq).
		Dur("after_ms", to.Since.Sub(from.Since)).Str("reason", to.Reason)
	if from.Master != to.Master && from.Master != "" {
		e = e.Str("before", from.Master).Uint64("epoch_before", from.Epoch)
	}
	if to.Serving() {
		e = e.Bool("proven", to.Proven).Str("run_id", to.RunID)
		if f, ok := t.machine.lastFailover(); ok && f.Served.Equal(t.machine.view.Since) {
			e = e.Dict("failover", failoverLogFields(f))
		}
	}
	e.Msg("master " + to.State.String())
}

// failoverLogFields returns the milliseconds from the beginning of a failover to each of its steps.
func failoverLogFields(f Failover) *zerolog.Event {
	d := zerolog.Dict().Uint64("number", f.Number).Str("from", f.From).Str("to", f.To).Str("reason", f.Why).Str("why", f.Why)
	for _, step := range f.Steps() {
		d = d.Int64(step.Name+"_ms", step.At.Sub(f.Began).Milliseconds())
	}
	return d
}

// flushLogs logs the machine's notes.
func (t *Tracker) flushLogs() {
	for _, n := range t.machine.logQueue {
		e := t.log.Info()
		if n.warn {
			e = t.log.Warn()
		}
		t.logLimit.Event(t.machine.now, n.kind, n.text, e).Msg(n.text)
	}
	t.machine.logQueue = nil
}
