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
	name string
	log  zerolog.Logger
	ask  func(ctx context.Context, addr string) proof  // takes a bounded time
	tell func(ctx context.Context, d demotion) demoted // takes a bounded time
	poll func()                                        // polls all Sentinels; does not block

	unheard func() bool   // reports whether a Sentinel has sent something that run has not processed
	vain    atomic.Uint64 // times that CatchUp waited for that in vain
	hasty   atomic.Int64  // until then CatchUp does not wait, in Unix nanoseconds

	prober    prober     // for switchovers; ask and tell use it, too
	switching sync.Mutex // held during a switchover

	machine  *machine
	reports  chan report
	events   chan event
	abreast  chan struct{} // received by run when everything before is processed
	rosters  chan []member
	misses   chan missed
	proofs   chan proof
	doubts   chan doubting
	needs    chan struct{} // requests for a new probe
	orders   chan order
	ended    chan struct{} // closed when run has returned
	inquiry  inquiry
	outcomes chan demoted
	telling  telling
	talk     loglimit.Limit
	current  atomic.Pointer[View]
	alert    atomic.Pointer[Alert]
	answer   atomic.Pointer[lastAnswer]
	snapshot atomic.Pointer[MasterStats]
	streams  streams
}

// doubting is evidence from the data path against the View with this number.
type doubting struct {
	seq uint64
	why string
}

// missed is a poll of a Sentinel that is overdue or has failed.
type missed struct {
	via   string
	asked time.Time
}

// inquiry is the probe in flight.
type inquiry struct {
	addr   string // "": none
	cancel context.CancelFunc
}

// telling is the demotion in progress.
type telling struct {
	demotion
	cancel context.CancelFunc // nil: none
}

func newTracker(name string, r rules, ask func(context.Context, string) proof, tell func(context.Context, demotion) demoted, poll func(), log zerolog.Logger) *Tracker {
	t := &Tracker{
		name: name, ask: ask, tell: tell, poll: poll,
		log:     log.With().Str("master", name).Logger(),
		machine: newMachine(name, r, time.Now()),
		reports: make(chan report),
		events:  make(chan event),
		abreast: make(chan struct{}),
		rosters: make(chan []member),
		misses:  make(chan missed),
		proofs:  make(chan proof, 1), // so that the one in flight can always be delivered
		doubts:  make(chan doubting, 1),
		needs:   make(chan struct{}, 1),

		outcomes: make(chan demoted, 1), // the same
		orders:   make(chan order),
		ended:    make(chan struct{}),
	}
	first := t.machine.view
	first.superseded = make(chan struct{})
	t.current.Store(&first)
	t.alert.Store(&Alert{superseded: make(chan struct{})})
	t.answer.Store(&lastAnswer{superseded: make(chan struct{})})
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
func (t *Tracker) Doubt(v *View, why string) {
	if t.View() != v {
		return
	}
	select {
	case t.doubts <- doubting{v.Seq, why}:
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

func (t *Tracker) take(ctx context.Context, r report) {
	select {
	case t.reports <- r:
	case <-ctx.Done():
	}
}

func (t *Tracker) hear(ctx context.Context, e event) {
	select {
	case t.events <- e:
	case <-ctx.Done():
		return
	}
	select {
	case t.abreast <- struct{}{}:
	case <-ctx.Done():
	}
}

func (t *Tracker) enlist(ctx context.Context, members []member) {
	select {
	case t.rosters <- members:
	case <-ctx.Done():
	}
}

func (t *Tracker) miss(ctx context.Context, via string, asked time.Time) {
	select {
	case t.misses <- missed{via, asked}:
	case <-ctx.Done():
	}
}

// run is the tracker's goroutine. It ends with ctx, after the last probe.
func (t *Tracker) run(ctx context.Context) {
	timer := time.NewTimer(0)
	defer timer.Stop()
	defer close(t.ended)
	for {
		select {
		case <-ctx.Done():
			t.hangUp()
			return
		case r := <-t.reports:
			t.machine.report(time.Now(), r)
		case e := <-t.events:
			t.machine.hear(time.Now(), e)
		case <-t.abreast:
			continue
		case members := <-t.rosters:
			t.machine.enlist(time.Now(), members)
		case miss := <-t.misses:
			t.machine.miss(time.Now(), miss.via, miss.asked)
		case p := <-t.proofs:
			wanted := t.inquiry.cancel != nil && t.inquiry.addr == p.addr
			t.inquiry.end()
			if wanted {
				t.machine.prove(time.Now(), p)
			}
		case out := <-t.outcomes:
			t.telling.cancel()
			t.telling = telling{}
			t.machine.told(time.Now(), out)
		case o := <-t.orders:
			t.machine.obey(time.Now(), o)
		case d := <-t.doubts:
			t.log.Debug().Uint64("view", d.seq).Msg("evidence against the master: " + d.why)
			t.machine.doubt(time.Now(), d.seq)
		case <-t.needs:
			t.machine.need(time.Now())
		case <-timer.C:
			t.machine.tick(time.Now())
		}
		t.act(ctx, timer)
	}
}

// act does what the machine wants now, and sets the timer for what it wants later.
func (t *Tracker) act(ctx context.Context, timer *time.Timer) {
	t.streams.note(t.machine)
	t.snapshot.Store(t.machine.stats()) // first, so that the new View is already counted when it is published
	t.publish()
	t.publishAnswer() // after the View that follows from it
	t.publishAlert()
	if t.machine.poll() {
		t.poll()
	}
	t.tellNotes()
	t.demote(ctx)
	wake := t.machine.next()
	addr, at := t.machine.probe()
	switch {
	case t.inquiry.addr == "" && addr != "" && !at.After(time.Now()):
		t.inquire(ctx, addr)
	case t.inquiry.addr == "" && addr != "" && (wake.IsZero() || at.Before(wake)):
		wake = at
	case t.inquiry.addr != "" && t.inquiry.addr != addr:
		t.inquiry.cancel() // another node will be probed as soon as this probe has returned
	}
	if wake.IsZero() {
		timer.Stop()
	} else {
		timer.Reset(time.Until(wake))
	}
}

// inquire starts a probe. None may be in flight.
func (t *Tracker) inquire(ctx context.Context, addr string) {
	ctx, cancel := context.WithCancel(ctx)
	t.inquiry = inquiry{addr: addr, cancel: cancel}
	go t.inquirer(ctx, addr, t.machine.expected(addr))
}

// demote starts the demotion of an old master, or cancels one.
func (t *Tracker) demote(ctx context.Context) {
	d, at := t.machine.demotion()
	switch {
	case t.telling.cancel != nil && t.telling.demotion != d:
		t.telling.cancel()
	case t.telling.cancel == nil && d.old != "" && !at.After(time.Now()):
		ctx, cancel := context.WithCancel(ctx)
		t.telling = telling{demotion: d, cancel: cancel}
		go t.teller(ctx, d)
	}
}

// teller is the goroutine of one demotion. It ends with the node's answer, its time limit or
// ctx.
func (t *Tracker) teller(ctx context.Context, d demotion) { t.outcomes <- t.tell(ctx, d) }

// inquirer is the goroutine of one probe. It ends with the node's answer, its time limit or
// ctx.
func (t *Tracker) inquirer(ctx context.Context, addr string, e expectation) {
	p := t.ask(ctx, addr)
	if p.verdict == isMaster && p.runID != e.runID && p.runID != "" && e.runID != "" {
		p.survey = t.prober.surveyRestart(ctx, addr, e.replicas)
	}
	if ctx.Err() != nil {
		p = proof{} // cancelled: the result is void
	}
	t.proofs <- p
}

func (q *inquiry) end() {
	if q.cancel != nil {
		q.cancel()
	}
	*q = inquiry{}
}

// hangUp cancels the probe and the demotion in progress, and waits for them.
func (t *Tracker) hangUp() {
	if t.telling.cancel != nil {
		t.telling.cancel()
		<-t.outcomes
	}
	if t.inquiry.addr != "" {
		t.inquiry.cancel()
		<-t.proofs
		t.inquiry.end()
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
	if t.machine.rules.lineage == config.LineageRequire {
		v.verifier = t
	}
	// The time of publication, not that of the decision: on a busy machine there can be
	// milliseconds between them, in which the old View still applies.
	v.Since = time.Now()
	t.current.Store(&v)
	close(old.superseded) // goroutines that this wakes find the new View
	t.tellView(old, &v)
}

// tellView logs a change of the View.
func (t *Tracker) tellView(from, to *View) {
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
			e = e.Dict("failover", phases(f))
		}
	}
	e.Msg("master " + to.State.String())
}

// phases returns the milliseconds from the beginning of a failover to each of its steps.
func phases(f Failover) *zerolog.Event {
	d := zerolog.Dict().Uint64("number", f.Number).Str("from", f.From).Str("to", f.To).Str("reason", f.Why).Str("why", f.Why)
	for _, step := range f.Steps() {
		d = d.Int64(step.Name+"_ms", step.At.Sub(f.Began).Milliseconds())
	}
	return d
}

// tellNotes logs the machine's notes.
func (t *Tracker) tellNotes() {
	for _, n := range t.machine.notes {
		e := t.log.Info()
		if n.loud {
			e = t.log.Warn()
		}
		t.talk.Event(t.machine.now, n.kind, n.text, e).Msg(n.text)
	}
	t.machine.notes = nil
}
