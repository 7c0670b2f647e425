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
	"holdfast/node"
)

// Tracker tracks which node is master for one master name. A single goroutine runs the state
// machine and its timer, keeps at most one probe in flight, and publishes the Views.
type Tracker struct {
	name   string
	log    zerolog.Logger
	probe  func(ctx context.Context, addr string) probeResult   // returns within a bounded time
	demote func(ctx context.Context, d demotion) demotionResult // returns within a bounded time
	poll   func()                                               // polls all Sentinels; does not block

	hasPendingEvents func() bool                                         // reports whether a Sentinel has sent data that run has not processed
	queryVersion     func(ctx context.Context, addr string) node.Version // returns within a bounded time; may be nil
	sentinelTLSError func() string                                       // see Group.sentinelTLSError; may be nil
	catchUpTimeouts  atomic.Uint64
	skipCatchUpUntil atomic.Int64 // CatchUp does not wait before this time, in Unix nanoseconds

	greeting     atomic.Pointer[Greeting]
	prober       prober     // for switchovers; probe and demote use it too
	switchoverMu sync.Mutex // locked during a switchover

	machine         *stateMachine
	reports         chan report
	events          chan event
	barrier         chan struct{} // run receives from it only after it has processed all earlier inputs
	memberUpdates   chan []member
	missedPolls     chan missedPoll
	probeResults    chan probeResult
	otherProbes     chan probeResult // of probes that run has not started
	doubts          chan doubtReport
	probeRequests   chan struct{}
	manualFences    chan manualFence
	done            chan struct{} // closed when run has returned
	probing         activeProbe
	demotionResults chan demotionResult
	demoting        activeDemotion
	versionResults  chan nodeVersion
	queryingVersion bool
	logLimit        loglimit.Limit
	current         atomic.Pointer[View]
	alert           atomic.Pointer[Alert]
	lastReply       atomic.Pointer[probeReply]
	snapshot        atomic.Pointer[MasterStats]
	servingSnapshot atomic.Pointer[MasterStats] // the last snapshot with a serving View
	streams         streamHistory
}

// doubtReport is evidence from the data path against the View numbered seq.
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
	addr   string // "" if there is none
	cancel context.CancelFunc
}

// activeDemotion is the demotion in progress.
type activeDemotion struct {
	demotion
	cancel context.CancelFunc // nil if there is none
}

func newTracker(name string, opts options, probe func(context.Context, string) probeResult, demote func(context.Context, demotion) demotionResult, poll func(), log zerolog.Logger) *Tracker {
	t := &Tracker{
		name: name, probe: probe, demote: demote, poll: poll,
		log:           log.With().Str("master", name).Logger(),
		machine:       newStateMachine(name, opts, time.Now()),
		reports:       make(chan report),
		events:        make(chan event),
		barrier:       make(chan struct{}),
		memberUpdates: make(chan []member),
		missedPolls:   make(chan missedPoll),
		probeResults:  make(chan probeResult, 1), // buffered, so that the probe in flight never blocks
		otherProbes:   make(chan probeResult),
		doubts:        make(chan doubtReport, 1),
		probeRequests: make(chan struct{}, 1),

		demotionResults: make(chan demotionResult, 1), // buffered for the same reason
		versionResults:  make(chan nodeVersion, 1),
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

// Name returns the name under which the Sentinels monitor the master.
func (t *Tracker) Name() string { return t.name }

// View returns the current View. It is never nil and costs an atomic load.
func (t *Tracker) View() *View { return t.current.Load() }

// Reason returns the reason for the current state. View.Reason is the one the View began with.
func (t *Tracker) Reason() string {
	reason := cmp.Or(t.snapshot.Load().Reason, t.View().Reason)
	if t.View().Master == "" && t.sentinelTLSError != nil {
		reason += t.sentinelTLSError()
	}
	return reason
}

// DownAfter returns how long the Sentinels take to notice that the master is down.
func (t *Tracker) DownAfter() time.Duration { return t.snapshot.Load().DownAfter }

// Doubt reports evidence from the data path against v: its master refused a connection, closed one,
// or replied as a replica. The master is then probed immediately, and nothing changes if the probe
// verifies its role. Doubt never blocks, and concurrent calls cause a single probe. It has no
// effect if v is superseded.
func (t *Tracker) Doubt(v *View, reason string) {
	if t.View() != v {
		return
	}
	select {
	case t.doubts <- doubtReport{v.Seq, reason}:
	default: // a report is already queued, and one probe covers both
	}
}

// VerifiedSince reports whether v is current and a probe that started after the given time has
// verified that its master is the same process and still has the role.
func (t *Tracker) VerifiedSince(v *View, after time.Time) bool {
	s := t.snapshot.Load()
	return t.View() == v && s.View.Seq == v.Seq && s.Affirmed.After(after)
}

// sendReport, sendEvent, sendProbe, sendMembers and sendMissedPoll pass an input to the tracker's
// goroutine. They block until it is received, which takes microseconds, or until ctx is done. When
// sendEvent or sendProbe returns, the View reflects the input.

func (t *Tracker) sendReport(ctx context.Context, r report) {
	select {
	case t.reports <- r:
	case <-ctx.Done():
	}
}

func (t *Tracker) sendEvent(ctx context.Context, e event) {
	select {
	case t.events <- e:
		t.awaitProcessed(ctx)
	case <-ctx.Done():
	}
}

func (t *Tracker) sendProbe(ctx context.Context, p probeResult) {
	select {
	case t.otherProbes <- p:
		t.awaitProcessed(ctx)
	case <-ctx.Done():
	}
}

func (t *Tracker) awaitProcessed(ctx context.Context) {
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

// run is the tracker's goroutine. It returns when ctx is done and the last probe has finished.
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
		case p := <-t.otherProbes:
			t.machine.handleProbe(time.Now(), p)
		case result := <-t.demotionResults:
			t.demoting.cancel()
			t.demoting = activeDemotion{}
			t.machine.handleDemotion(time.Now(), result)
		case v := <-t.versionResults:
			t.queryingVersion = false
			t.machine.handleVersion(v)
		case f := <-t.manualFences:
			t.machine.setManualFence(time.Now(), f)
		case d := <-t.doubts:
			t.log.Debug().Uint64("view", d.seq).Str("reason", d.reason).Msg("rechecking the master after a problem on a connection to it")
			t.machine.handleDoubt(time.Now(), d.seq)
		case <-t.probeRequests:
			t.machine.requestProbe(time.Now())
		case <-timer.C:
			t.machine.tick(time.Now())
		}
		t.applyOutputs(ctx, timer)
	}
}

// applyOutputs publishes the state machine's outputs, starts the work that is due, and sets the
// timer for the rest.
func (t *Tracker) applyOutputs(ctx context.Context, timer *time.Timer) {
	t.streams.update(t.machine)
	replicas := t.machine.currentReplicas()
	t.machine.updateReplicaSet(replicas)
	t.snapshot.Store(t.machine.stats()) // first, so that the stats include the new View by the time it is published
	if t.machine.view.Serving() {
		t.servingSnapshot.Store(t.snapshot.Load())
	}
	t.publish()
	t.publishReply() // after the View that results from the reply
	t.publishAlert()
	if t.machine.takePollRequest() {
		t.poll()
	}
	t.flushLogs()
	t.updateDemotion(ctx)
	if v := t.machine.nextVersionQuery(replicas); v.addr != "" && !t.queryingVersion && t.queryVersion != nil {
		t.queryingVersion = true
		go t.runVersionQuery(ctx, v)
	}
	wake := t.machine.nextTick()
	addr, at := t.machine.nextProbe()
	switch {
	case t.probing.addr == "" && addr != "" && !at.After(time.Now()):
		t.startProbe(ctx, addr)
	case t.probing.addr == "" && addr != "" && (wake.IsZero() || at.Before(wake)):
		wake = at
	case t.probing.addr != "" && t.probing.addr != addr:
		t.probing.cancel() // the other node is probed as soon as this probe returns
	}
	if wake.IsZero() {
		timer.Stop()
	} else {
		timer.Reset(time.Until(wake))
	}
}

// startProbe starts a probe. No other probe may be in flight.
func (t *Tracker) startProbe(ctx context.Context, addr string) {
	ctx, cancel := context.WithCancel(ctx)
	t.probing = activeProbe{addr: addr, cancel: cancel}
	go t.runProbe(ctx, addr, t.machine.restartBaseline(addr))
}

// updateDemotion starts a demotion that is due, or cancels one that is no longer wanted.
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

// runDemotion is the goroutine of one demotion. It returns when the node replies, the timeout
// expires or ctx is done.
func (t *Tracker) runDemotion(ctx context.Context, d demotion) { t.demotionResults <- t.demote(ctx, d) }

// runProbe is the goroutine of one probe. It returns when the node replies, the timeout expires or
// ctx is done.
func (t *Tracker) runProbe(ctx context.Context, addr string, baseline restartBaseline) {
	p := t.probeAndCompare(ctx, addr, baseline)
	if p.GoodReplicas > 0 && t.View().ReplicaSet().BelowMinReplicas {
		p.minReplicas = t.prober.queryMinReplicas(ctx, addr)
	}
	t.probeResults <- p
}

// probeAndCompare probes a node, and also its replicas if it is a master that has restarted.
func (t *Tracker) probeAndCompare(ctx context.Context, addr string, baseline restartBaseline) probeResult {
	p := t.probe(ctx, addr)
	t.recordGreeting(p)
	if p.status == statusMaster && baseline.needsReplicas(p) {
		p.restart = t.prober.queryAfterRestart(ctx, addr, baseline.replicas)
	}
	if ctx.Err() != nil {
		return probeResult{} // discard the result of a cancelled probe
	}
	return p
}

func (p *activeProbe) reset() {
	if p.cancel != nil {
		p.cancel()
	}
	*p = activeProbe{}
}

// cancelAndWait cancels the probe and the demotion in progress, and waits for them and for a
// version query.
func (t *Tracker) cancelAndWait() {
	if t.queryingVersion {
		<-t.versionResults
	}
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

// publish makes the state machine's View the current one, if it is new.
func (t *Tracker) publish() {
	old := t.current.Load()
	if t.machine.view.Seq == old.Seq {
		return
	}
	v := t.machine.view
	v.superseded = make(chan struct{})
	if t.machine.opts.lineage == config.LineageRequire || t.machine.opts.requestFailover {
		v.verifier = t
	}
	// Use the time of publication, not of the decision. On a busy host they can be milliseconds
	// apart, and the old View still applies in between.
	v.Since = time.Now()
	t.current.Store(&v)
	close(old.superseded) // after the store, so that woken goroutines load the new View
	t.logViewChange(old, &v)
}

// LastServing returns the statistics as they were when a master last served, or nil if none has. The
// caller must not modify them.
func (t *Tracker) LastServing() *MasterStats { return t.servingSnapshot.Load() }

func (t *Tracker) logViewChange(from, to *View) {
	e := t.log.Info()
	if to.State == Doubt || to.State == Fenced && !t.machine.isFencedBySwitchover() {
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
	switch to.State {
	case Unknown:
		e.Msg("master is not known yet")
	case Verifying:
		e.Msg("verifying the master's role")
	case Serving:
		e.Msg("master is available; forwarding commands")
	case Fenced:
		e.Msg("master is fenced; holding commands")
	case Doubt:
		e.Msg("master is down or cannot be trusted; holding commands")
	}
}

// failoverLogFields returns the log fields of a failover, including the milliseconds from its start
// to each step.
func failoverLogFields(f Failover) *zerolog.Event {
	d := zerolog.Dict().Uint64("number", f.Number).Str("from", f.From).Str("to", f.To).Str("reason", f.Why).Str("why", f.Why)
	for _, step := range f.Steps() {
		d = d.Int64(step.Name+"_ms", step.At.Sub(f.Began).Milliseconds())
	}
	return d
}

// flushLogs logs the messages that the state machine has queued.
func (t *Tracker) flushLogs() {
	for _, entry := range t.machine.logQueue {
		e := t.log.Info()
		if entry.warn {
			e = t.log.Warn()
		}
		if entry.durationKey != "" {
			e = e.Int64(entry.durationKey, entry.duration.Milliseconds())
		}
		t.logLimit.Event(t.machine.now, entry.kind, entry.String(), e).Msg(entry.text)
	}
	t.machine.logQueue = nil
}
