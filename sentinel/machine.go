package sentinel

import (
	"cmp"
	"fmt"
	"maps"
	"strings"
	"sync/atomic"
	"time"

	"holdfast/config"
)

// options are the operator's settings, and the times that follow from them.
type options struct {
	release         config.Release
	fenceTimeout    time.Duration
	requireQuorum   bool
	demoteOldMaster bool // demote old masters, see demotion
	lineage         config.Lineage
	pollInterval    time.Duration
	timeout         time.Duration
}

// maxReportAge returns how old a Sentinel's last answer may be for it to count as in sight: one poll
// may fail.
func (r options) maxReportAge() time.Duration { return 2*r.pollInterval + r.timeout }

// overdueAfter returns the time after which a Sentinel's answer counts as overdue.
func (r options) overdueAfter() time.Duration { return r.timeout / overdueDivisor }

// majorityTimeout returns how long the machine waits for the first answers of a majority.
func (r options) majorityTimeout() time.Duration { return 2 * r.timeout }

// stateMachine decides who is master for one name. It has no socket, clock or goroutine, and the
// same input always gives the same output. It must be used by one goroutine.
//
// All inputs are methods in this file and take the time: tick, enlist, report, miss, hear,
// prove, doubt, need, obey, told. After each of them, the caller asks the machine for its outputs:
// view, poll, probe, demotion, notes, and next, the time of the next tick.
//
// The machine believes a configuration (an address with an epoch), and it has proofs (what
// nodes say about themselves). decide derives the state from both.
type stateMachine struct {
	name      string
	opts      options
	createdAt time.Time
	now       time.Time // the time of the current input

	stalledUntil time.Time // this process stood still until then, and has no newer information; zero: it has

	// Sources.
	sentinels     map[string]*sentinelState // by the address at which they are watched
	foreign       map[string]bool           // those that belong to another group
	groupIDs      map[string]bool           // ids of those that belong to this group
	groupReplaced bool                      // the group is a new one, whose epochs cannot be compared with the believed one
	fences        map[string]*fence         // by the id of the failover's leader
	fenceFailedAt time.Time                 // when a fence last came to nothing; zero: none did
	abandoned     Abandoned                 // failovers that were given up since the last successful one
	manualFence   manualFence               // an operator's fence; zero: none
	firstReportAt time.Time                 // when the first report came

	// Beliefs.
	addr            string // of the master; "" if none is believed yet
	epoch           uint64
	adoptReason     string               // why it is believed
	adoptedAt       time.Time            // since when it is believed
	masterChangedAt time.Time            // the same, unless it is the first: a failover may have begun before
	served          bool                 // it has been served since then
	lastRunID       string               // its run id when it was last served
	overtakenAt     time.Time            // since when another node may have been promoted; zero: no sign of that
	oldMasters      map[string]oldMaster // replaced masters
	outvotedConfig  masterConfig         // the last configuration that a majority has outvoted
	leader          failoverLeader       // the Sentinel that must still announce the master
	staleSentinels  []string             // Sentinels that may revert the promotion of the present master, see revocable
	conflict        string               // a contradiction between Sentinels; ""
	conflictEpoch   uint64               // the epoch of the last conflict

	// Proofs.
	probes           map[string]probeResult // the last one about the master and about each candidate
	lastReplyAt      time.Time              // when the master last answered a probe
	suspectedAt      time.Time              // since when evidence against the master is not refuted by a newer proof; zero: none
	verified         probeResult            // the last proof of role:master by a believed master
	offsetMarks      []offsetMark           // its earlier offsets, the oldest first
	lineage          Lineage
	probeRequestedAt time.Time     // a new connection waits for a probe that begins after this, see View.Verify
	replicas         replicaCounts // replicas by the master's own count

	view     View
	reason   string // the present reason; the View has the one with which it began
	outage   outage // the current period without service
	counts   counters
	history  []Failover
	wantPoll bool
	polledAt time.Time // when the machine last asked for a poll
	logQueue []logEntry
}

func newStateMachine(name string, r options, now time.Time) *stateMachine {
	return &stateMachine{
		name: name, opts: r, createdAt: now, now: now,
		sentinels:  make(map[string]*sentinelState),
		foreign:    make(map[string]bool),
		groupIDs:   make(map[string]bool),
		fences:     make(map[string]*fence),
		oldMasters: make(map[string]oldMaster),
		probes:     make(map[string]probeResult),
		counts:     counters{Events: make(map[string]uint64), RejectedReports: make(map[string]uint64)},
		view:       View{Name: name, Seq: 1, Reason: "no Sentinel has answered yet", Since: now, stats: new(atomic.Pointer[MasterStats])},
	}
}

// stallThreshold returns the time without any input after which this process, or its machine, must
// have stood still: while a master is served, every probe is an input.
func (r options) stallThreshold() time.Duration { return 2 * (probeInterval + r.timeout) }

// advanceClock sets the time of an input. After a long gap, all information is equally old.
func (m *stateMachine) advanceClock(now time.Time) {
	gap := now.Sub(m.now)
	m.now = now
	if m.view.State == Serving && gap > m.opts.stallThreshold() {
		m.stalledUntil = now
		m.wantPoll = true
		m.queueLog(levelWarn, "stall", "this process stood still for %v: the Sentinels and the master are asked before anything is served", gap.Round(time.Millisecond))
	}
}

// failoverPollInterval is the interval of polls during a failover, so that its outcome is noticed soon
// even if events are lost.
const failoverPollInterval = 100 * time.Millisecond

// isFailoverPending reports whether the outcome of a failover is still unknown.
func (m *stateMachine) isFailoverPending() bool { return m.activeFence() != nil || m.leader.id != "" }

// tick handles the passing of time. It is due at next, but may be called at any time.
func (m *stateMachine) tick(now time.Time) {
	m.advanceClock(now)
	m.updateGroup()
	m.expireFences()
	m.expireManualFence()
	m.evaluateConfigs()
	m.updateState()
	if m.isFailoverPending() && !now.Before(m.polledAt.Add(failoverPollInterval)) {
		m.wantPoll = true
	}
}

// setMembers updates the list of watched Sentinels.
func (m *stateMachine) setMembers(now time.Time, members []member) {
	m.advanceClock(now)
	removed := maps.Clone(m.sentinels)
	for _, s := range members {
		delete(removed, s.addr)
		w := m.sentinels[s.addr]
		if w == nil {
			w = &sentinelState{member: s}
			m.sentinels[s.addr] = w
		}
		w.id = cmp.Or(w.report.id, s.id)
	}
	for addr := range removed {
		delete(m.sentinels, addr)
	}
	m.updateGroup()
	m.updateState()
}

// handleReport handles a Sentinel's answer to a poll.
func (m *stateMachine) handleReport(now time.Time, r report) {
	m.advanceClock(now)
	w := m.sentinels[r.via]
	if w == nil || r.startedAt.Before(w.report.startedAt) {
		return
	}
	w.id, w.report, w.overdueSince = r.id, r, time.Time{}
	m.updateGroup()
	for _, twin := range m.clonesOf(w) {
		m.queueLog(levelWarn, "twins", "%s", cloneMessage(w, twin))
	}
	switch {
	case m.foreign[r.via]:
		m.counts.RejectedReports["another group"]++
	case !r.unknownMaster:
		m.recordDemotions(r)
		m.evaluateConfigs()
		m.syncFence(r)
		m.recordRejectedReport(r)
	}
	m.checkLeaderReset(r)
	m.updateState()
}

// handleMissedPoll records that a Sentinel has not answered a poll in time. That does not discredit it. But
// the others are polled, too, and if fewer than a quorum answer promptly, the master is watched
// closely.
func (m *stateMachine) handleMissedPoll(now time.Time, via string, startedAt time.Time) {
	m.advanceClock(now)
	w := m.sentinels[via]
	if w == nil || !w.report.startedAt.Before(startedAt) {
		return
	}
	if w.overdueSince.IsZero() {
		w.overdueSince = startedAt
		m.wantPoll = true
	}
	m.updateState()
}

// handleEvent handles an event.
func (m *stateMachine) handleEvent(now time.Time, e event) {
	m.advanceClock(now)
	m.countEvent(e.kind)
	w := m.sentinels[e.via]
	if w == nil || m.foreign[e.via] {
		return // no longer watched, or of another group
	}
	m.wantPoll = true
	if !e.receivedAt.Before(w.overdueSince) {
		w.overdueSince = time.Time{}
	}
	if e.isAbort() {
		w.failoverStartedAt, w.abortedAt = time.Time{}, e.receivedAt
		m.abandoned = Abandoned{Times: m.abandoned.Times + 1, Why: strings.TrimPrefix(e.kind, abortEventPrefix), Last: e.receivedAt}
	}
	switch {
	case e.kind == eventSubscribed:
		w.announcedEpoch, w.failoverEpoch = 0, 0 // earlier events may be lost
	case e.kind == "+new-epoch":
		w.announcedEpoch = e.epoch
	case e.kind == "+try-failover":
		// sentinelStartFailover sends +new-epoch just before: that is the epoch of the
		// configuration with which this failover will end.
		w.failoverEpoch, w.failoverStartedAt = w.announcedEpoch, m.now
	case isPromotionImminent(e.failoverState()):
		candidate := ""
		if e.instanceType == "slave" {
			candidate = e.node
		}
		m.raiseFence(e.id, e.receivedAt, w.failoverEpoch, candidate, fmt.Sprintf("%s leads a failover: %s", w, e.kind))
		m.recordPromotionStart(e.id, e.failoverState())
	case e.isSwitch():
		m.fenceOnSwitch(w, e)
	case e.isAbort() && e.id == m.leader.id:
		m.leader.failure = "says " + e.kind
	case e.isAbort():
		m.removeFence(e.id)
		m.manualFence = manualFence{} // the switchover has failed
	case e.needsProbe() && e.node == m.addr:
		m.suspectedAt = now
	}
	m.updateState()
}

// handleProbe handles the outcome of a probe.
func (m *stateMachine) handleProbe(now time.Time, p probeResult) {
	m.advanceClock(now)
	m.counts.Probes[p.status]++
	if p.startedAt.Before(m.probes[p.addr].startedAt) || p.addr != m.addr && !m.isCandidate(p.addr) {
		return
	}
	m.probes[p.addr] = p
	if p.addr == m.addr {
		if at := p.repliedAt(); !at.IsZero() {
			m.lastReplyAt = at
		}
		if p.startedAt.After(m.suspectedAt) {
			m.suspectedAt = time.Time{}
		}
		if p.status == statusMaster {
			m.recordVerifiedMaster(p)
			m.countReplicas(p)
		}
	}
	if f := m.activeFence(); f != nil && f.candidate == p.addr && p.status == statusMaster {
		m.handlePromotion(f)
	}
	awaited := m.view.State == Verifying && (p.status == statusTimeout || p.status == statusConnFailed)
	if p.addr == m.addr && (p.status == statusRoleUnknown || awaited) {
		m.queueLog(levelWarn, "mute", "%s", p.reason)
	}
	m.updateState()
}

// handleDoubt handles evidence from the data path against the View with this number: the node is soon
// asked for its role, but only once if ten thousand sessions report the same.
func (m *stateMachine) handleDoubt(now time.Time, seq uint64) {
	m.advanceClock(now)
	if seq == m.view.Seq && m.suspectedAt.IsZero() {
		m.suspectedAt = now
		m.counts.Doubts++
	}
}

// requestProbe handles the request for a new probe of the master.
func (m *stateMachine) requestProbe(now time.Time) {
	m.advanceClock(now)
	m.probeRequestedAt = now
	m.updateState()
}

// setManualFence sets the operator's order; a zero order removes it.
func (m *stateMachine) setManualFence(now time.Time, f manualFence) {
	m.advanceClock(now)
	m.manualFence = f
	m.updateState()
}

// handleDemotion handles the outcome of an attempt to demote an old master.
func (m *stateMachine) handleDemotion(now time.Time, out demotionResult) {
	m.advanceClock(now)
	retired, ok := m.oldMasters[out.oldMaster]
	if !ok {
		return
	}
	retired.attempts++
	retired.attemptedAt = now
	switch {
	case out.demoted:
		retired.demoted = true
		m.counts.Demotions++
		m.queueLog(levelWarn, "demote", "the old master %s still said role:master; holdfast has made it a replica of %s and closed its clients", out.oldMaster, out.announcedMaster)
	case out.skipReason != "":
		retired.skipReason = fmt.Sprintf("%s and %s both say role:master and hold different data: %s. holdfast changes neither; "+
			"Sentinel will make %[1]s a replica of the other one, and data that only %[1]s has is then lost", out.oldMaster, out.newMaster, out.skipReason)
		m.counts.FailedDemotions++
		m.queueLog(levelWarn, "demote", "%s", retired.skipReason)
	case out.err == nil:
		retired.demoted = true
		m.queueLog(levelInfo, "demote", "the old master %s is a replica already", out.oldMaster)
	default:
		m.counts.FailedDemotions++
		m.queueLog(levelWarn, "demote", "the old master %s could not be made a replica of %s: %v", out.oldMaster, out.announcedMaster, out.err)
	}
	m.oldMasters[out.oldMaster] = retired
}

// takePollRequest reports whether all Sentinels should be polled now.
func (m *stateMachine) takePollRequest() bool {
	want := m.wantPoll
	if want {
		m.wantPoll, m.polledAt = false, m.now
	}
	return want
}

// nextTick returns when the passing of time alone may change something; zero: never.
func (m *stateMachine) nextTick() time.Time {
	var first time.Time
	consider := func(t time.Time) {
		if t.After(m.now) && (first.IsZero() || t.Before(first)) {
			first = t
		}
	}
	for _, f := range m.fences {
		consider(f.deadline)
	}
	consider(m.manualFence.deadline)
	if !m.outage.active {
		consider(m.alertDeadline())
	}
	consider(m.shortAlertDeadline())
	if m.isFailoverPending() {
		consider(m.polledAt.Add(failoverPollInterval))
	}
	if d, at := m.nextDemotion(); d.oldMaster != "" {
		consider(at)
	}
	for _, w := range m.sentinels {
		consider(w.report.receivedAt.Add(m.opts.maxReportAge()))
	}
	if m.addr == "" && !m.firstReportAt.IsZero() {
		consider(m.firstReportAt.Add(m.opts.overdueAfter()))
		consider(m.firstReportAt.Add(m.opts.majorityTimeout()))
	}
	if !m.stalledUntil.IsZero() {
		consider(m.stalledUntil.Add(m.opts.majorityTimeout()))
	}
	return first
}

// nextProbe returns which node to ask for its role next, and when; "" for none.
func (m *stateMachine) nextProbe() (addr string, at time.Time) {
	interval := probeRetryInterval
	if f := m.activeFence(); f != nil && f.candidate != "" {
		if f.promotedAt.IsZero() || m.opts.release == config.Promoted {
			interval = promotionProbeInterval
		}
		return f.candidate, m.probes[f.candidate].startedAt.Add(interval)
	}
	if m.view.State == Serving || m.view.State == Fenced {
		interval = probeInterval
		switch t := m.tallySentinels(); {
		case len(t.reachable) < t.quorum:
			interval = noQuorumProbeInterval
		case t.responsive < t.quorum:
			interval = probeRetryInterval
		}
	}
	if !m.suspectedAt.IsZero() {
		interval = min(interval, minProbeInterval)
	}
	if m.probeRequestedAt.After(m.probes[m.addr].startedAt) {
		interval = promotionProbeInterval
	}
	return m.addr, m.probes[m.addr].startedAt.Add(interval)
}
