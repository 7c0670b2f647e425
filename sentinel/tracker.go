package sentinel

import (
	"cmp"
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/rs/zerolog"

	"holdfast/internal/loss"
	"holdfast/loglimit"
	"holdfast/sentinel/internal/machine"
)

// Tracker tracks which node is master for one master name. A single goroutine runs the state
// machine and its timer, starts its jobs, and publishes the Views.
type Tracker struct {
	name   string
	opts   machine.Options
	log    zerolog.Logger
	probe  func(ctx context.Context, addr string) machine.Probe                 // returns within a bounded time
	demote func(ctx context.Context, d machine.Demotion) machine.DemotionResult // returns within a bounded time
	poll   func()                                                               // polls all Sentinels; does not block

	// probeNode is probe without borrowing. The table of nodes must show where holdfast's own login works.
	probeNode func(ctx context.Context, addr string) machine.Probe

	reconfigurations reconfigurations
	ledger           loss.Ledger

	hasPendingEvents func() bool   // reports whether a Sentinel has sent data that run has not processed
	sentinelTLSError func() string // see Group.sentinelTLSError; may be nil
	catchUpTimeouts  atomic.Uint64
	skipCatchUpUntil atomic.Int64 // CatchUp does not wait before this time, in Unix nanoseconds

	selector     atomic.Pointer[ReplicaSelector] // nil without a listener with role: replica
	greeting     atomic.Pointer[Greeting]
	prober       prober // for switchovers; probe and demote use it too
	unanswered   unansweredProbes
	switchoverMu sync.Mutex // locked during a switchover

	inputs        chan machine.Input
	barrier       chan struct{}    // run receives from it only after it has processed all earlier inputs
	doubts        chan doubtReport // buffered, like probeRequests, because the data path must not block
	probeRequests chan struct{}
	finishedJobs  chan *runningJob
	done          chan struct{} // closed when run has returned

	// Only run uses these fields.
	machine  *machine.Machine
	jobs     []*runningJob
	logLimit loglimit.Limit

	current         atomic.Pointer[View]
	alert           atomic.Pointer[Alert]
	lastReply       atomic.Pointer[probeReply]
	snapshot        atomic.Pointer[machine.Snapshot]
	servingSnapshot atomic.Pointer[MasterStats] // the last snapshot with a serving View
}

// doubtReport is evidence from the data path against the View numbered seq.
type doubtReport struct {
	seq    uint64
	reason string
}

func newTracker(name string, opts machine.Options, probe func(context.Context, string) machine.Probe, demote func(context.Context, machine.Demotion) machine.DemotionResult, poll func(), log zerolog.Logger) *Tracker {
	t := &Tracker{
		name: name, opts: opts, probe: probe, probeNode: probe, demote: demote, poll: poll,
		log:           log.With().Str("master", name).Logger(),
		machine:       machine.New(name, opts, time.Now()),
		unanswered:    unansweredProbes{byAddr: map[string]probeStarts{}},
		inputs:        make(chan machine.Input),
		barrier:       make(chan struct{}),
		doubts:        make(chan doubtReport, 1),
		probeRequests: make(chan struct{}, 1),
		finishedJobs:  make(chan *runningJob),
		done:          make(chan struct{}),
	}
	first := t.machine.Step(time.Now(), machine.Tick{}).Snapshot
	machine.PublishView(&t.current, first.View, nil)
	t.alert.Store(&Alert{superseded: make(chan struct{})})
	t.lastReply.Store(&probeReply{superseded: make(chan struct{})})
	t.snapshot.Store(first)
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

// LastServing returns the statistics as they were when a master last served, or nil if none has. The
// caller must not modify them.
func (t *Tracker) LastServing() *MasterStats { return t.servingSnapshot.Load() }

// Recheck probes the master and polls the Sentinels now, because a replica that the ReplicaSet
// requires is gone. It does not block.
func (t *Tracker) Recheck() {
	select {
	case t.probeRequests <- struct{}{}:
	default:
	}
	t.poll()
}

// send passes an input to the tracker's goroutine. It blocks until that is received, which takes
// microseconds, and returns false if ctx is done or the tracker stops first.
func (t *Tracker) send(ctx context.Context, in machine.Input) bool {
	select {
	case t.inputs <- in:
		return true
	case <-ctx.Done():
	case <-t.done:
	}
	return false
}

// sendAndWait is like send, but returns only when the View reflects the input.
func (t *Tracker) sendAndWait(ctx context.Context, in machine.Input) {
	if t.send(ctx, in) {
		select {
		case t.barrier <- struct{}{}:
		case <-ctx.Done():
		}
	}
}

// run is the tracker's goroutine. It returns when ctx is done and the last job has finished.
func (t *Tracker) run(ctx context.Context) {
	timer := time.NewTimer(0)
	defer timer.Stop()
	defer close(t.done)
	for {
		var in machine.Input
		select {
		case <-ctx.Done():
			for len(t.jobs) > 0 {
				t.finishJob(<-t.finishedJobs)
			}
			return
		case <-t.barrier:
			continue
		case in = <-t.inputs:
		case r := <-t.finishedJobs:
			in = t.finishJob(r)
		case d := <-t.doubts:
			t.log.Debug().Uint64("view", d.seq).Str("reason", d.reason).Msg("rechecking the master after a problem on a connection to it")
			in = machine.Suspicion{Seq: d.seq}
		case <-t.probeRequests:
			in = machine.ProbeRequest{}
		case <-timer.C:
			in = machine.Tick{}
		}
		out := t.machine.Step(time.Now(), in)
		t.publish(out.Snapshot)
		if out.Poll {
			t.poll()
		}
		t.flushLogs(out.Logs, out.TakenAt)
		t.syncJobs(ctx, out.Jobs, out.TakenAt)
		if timer.Stop(); !out.WakeAt.IsZero() {
			timer.Reset(time.Until(out.WakeAt))
		}
	}
}

// publish makes a snapshot, and its View if that is new, visible to other goroutines.
func (t *Tracker) publish(s *machine.Snapshot) {
	t.updateLedger(s)
	t.snapshot.Store(s) // first, so that the stats include the new View by the time it is published
	if s.View.Serving() {
		t.servingSnapshot.Store(&s.MasterStats)
	}
	if selector := t.selector.Load(); selector != nil {
		selector.dropIfOlder()
	}
	if old, v := t.View(), s.View; v.Seq != old.Seq {
		// Use the time of publication, not of the decision. On a busy host they can be milliseconds
		// apart, and the old View still applies in between.
		v.Since = time.Now()
		machine.PublishView(&t.current, v, restartCheck{t})
		t.logViewChange(old, &v, s)
	}
	t.publishReply(s.MasterProbe) // after the View that results from the reply
	t.publishAlert(s.Alert, s.ShortAlert)
}
