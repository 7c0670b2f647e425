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

// options are the configured settings of the state machine. Its methods derive timeouts from them.
type options struct {
	release         config.Release
	fenceTimeout    time.Duration
	requireQuorum   bool
	demoteOldMaster bool // see demotion
	requestFailover bool // see requester
	lineage         config.Lineage
	pollInterval    time.Duration
	timeout         time.Duration
}

// maxReportAge returns how old a Sentinel's latest report may be for it to count as reachable. It
// allows for one failed poll.
func (o options) maxReportAge() time.Duration { return 2*o.pollInterval + o.timeout }

// overdueAfter returns how long a Sentinel's reply may take before it counts as overdue.
func (o options) overdueAfter() time.Duration { return o.timeout / overdueDivisor }

// majorityTimeout returns how long to wait for reports from a majority, at startup or after a
// stall.
func (o options) majorityTimeout() time.Duration { return 2 * o.timeout }

// stateMachine decides which node is master for one master name. It has no sockets, clock or
// goroutines, and it is deterministic. It is not safe for concurrent use.
//
// The state machine keeps an accepted configuration (an address and an epoch) and the latest probe
// results (what nodes report about themselves). updateState derives the state from both.
type stateMachine struct {
	name      string
	opts      options
	createdAt time.Time
	now       time.Time // time of the current input

	stallEndedAt time.Time // end of a stall of this process; zero once the information is fresh again

	// Sentinels and their failovers.
	sentinels     map[string]*sentinelState // by watched address
	foreign       map[string]bool           // addresses of Sentinels that belong to another group
	groupIDs      map[string]bool           // ids of the Sentinels in this group
	groupReplaced bool                      // the group is new, so its epochs are not comparable with the accepted one
	fences        map[string]*fence         // by leader id
	fenceFailedAt time.Time                 // when a fence last ended without a new master, or zero
	abandoned     Abandoned                 // failovers aborted since the last successful one
	manualFence   manualFence               // set by a switchover; otherwise zero
	firstReportAt time.Time

	// The accepted configuration.
	addr            string // master address; "" until one is accepted
	epoch           uint64
	adoptReason     string               // why it was accepted
	adoptedAt       time.Time            // when it was accepted
	masterChangedAt time.Time            // when the result of a failover was last accepted; zero for the first master, whose failover may have begun earlier
	served          bool                 // this master has been served since it was accepted
	lastRunID       string               // run id of the master when it was last served
	overtakenAt     time.Time            // earliest time at which another node may have been promoted, or zero
	oldMasters      map[string]oldMaster // by address
	outvotedConfig  masterConfig         // last configuration that a majority outvoted
	leader          failoverLeader       // the Sentinel that has yet to announce the master
	staleSentinels  []string             // Sentinels that may revert the master's promotion; see revertRiskReason
	conflict        string               // describes a disagreement between Sentinels, or ""
	conflictEpoch   uint64               // epoch of the last conflict

	// Probe results.
	probes           map[string]probeResult // latest result for the master and for each candidate
	lastReplyAt      time.Time              // when the master last replied to a probe
	suspectedAt      time.Time              // time of evidence against the master that no later probe has checked, or zero
	verified         probeResult            // latest probe in which an accepted master reported role:master
	offsetMarks      []offsetMark           // the master's earlier offsets, oldest first
	lineage          Lineage
	probeRequestedAt time.Time     // a new connection is waiting for a probe that starts after this; see View.Verify
	replicas         replicaCounts // as reported by the master
	usable           replicaHistory
	streams          streamHistory

	view     View
	reason   string // current reason; view.Reason is the one the View began with
	outage   outage
	counts   counters
	history  []Failover
	wantPoll bool
	polledAt time.Time // when a poll was last requested
	logQueue []logEntry
}

func newStateMachine(name string, opts options, now time.Time) *stateMachine {
	return &stateMachine{
		name: name, opts: opts, createdAt: now, now: now,
		sentinels:  make(map[string]*sentinelState),
		foreign:    make(map[string]bool),
		groupIDs:   make(map[string]bool),
		fences:     make(map[string]*fence),
		oldMasters: make(map[string]oldMaster),
		probes:     make(map[string]probeResult),
		counts:     counters{Events: make(map[string]uint64), RejectedReports: make(map[string]uint64)},
		view:       View{Name: name, Seq: 1, Reason: reasonNoReport, Since: now, stats: new(atomic.Pointer[MasterStats])},
	}
}

// stallThreshold returns the gap between inputs that indicates a stall of this process or its host.
// While a master is served, probes provide regular inputs.
func (o options) stallThreshold() time.Duration { return 2 * (probeInterval + o.timeout) }

// advanceClock sets the time of the current input. After a long gap it marks all information as
// stale.
func (m *stateMachine) advanceClock(now time.Time) {
	gap := now.Sub(m.now)
	m.now = now
	if m.view.State == Serving && gap > m.opts.stallThreshold() {
		m.stallEndedAt = now
		m.wantPoll = true
		m.queueLog(levelWarn, "stall", "holdfast was stalled or suspended; checking the Sentinels and the master before forwarding more commands").setDuration("stalled_ms", gap)
	}
}

// failoverPollInterval is the poll interval during a failover. It is short so that the outcome is
// noticed quickly even if events are lost.
const failoverPollInterval = 100 * time.Millisecond

// isFailoverPending reports whether the outcome of a failover is still unknown.
func (m *stateMachine) isFailoverPending() bool { return m.activeFence() != nil || m.leader.id != "" }

// tick handles timeouts.
func (m *stateMachine) tick() {
	m.updateGroup()
	m.expireFences()
	m.expireManualFence()
	m.evaluateConfigs()
	m.updateState()
	if m.isFailoverPending() && !m.now.Before(m.polledAt.Add(failoverPollInterval)) {
		m.wantPoll = true
	}
}

// setMembers replaces the list of watched Sentinels.
func (m *stateMachine) setMembers(members []member) {
	removed := maps.Clone(m.sentinels)
	for _, listed := range members {
		delete(removed, listed.addr)
		s := m.sentinels[listed.addr]
		if s == nil {
			s = &sentinelState{member: listed}
			m.sentinels[listed.addr] = s
		}
		s.id = cmp.Or(s.report.id, listed.id)
	}
	if len(removed) > 0 && m.partitionReason(m.tallySentinels()) != "" {
		m.replicas.droppedSentinel = true
	}
	for addr := range removed {
		delete(m.sentinels, addr)
	}
	m.updateGroup()
	m.updateState()
}

// handleReport handles a Sentinel's reply to a poll.
func (m *stateMachine) handleReport(r report) {
	s := m.sentinels[r.via]
	if s == nil || r.startedAt.Before(s.report.startedAt) {
		return
	}
	s.id, s.report, s.overdueSince = r.id, r, time.Time{}
	m.updateGroup()
	for _, clone := range m.clonesOf(s) {
		m.queueLog(levelWarn, "duplicate id", "%s", cloneMessage(s, clone))
	}
	m.checkLeaderReset(r)
	switch {
	case m.foreign[r.via]:
		m.counts.RejectedReports["another group"]++
	case !r.unknownMaster:
		m.recordDemotions(r)
		m.evaluateConfigs()
		m.syncFence(r)
		m.recordRejectedReport(r)
	}
	m.updateState()
}

// handleMissedPoll records that a Sentinel did not reply to a poll in time. Its last report stays
// valid, but the other Sentinels are polled, and the master is probed more often while fewer than a
// quorum are responsive.
func (m *stateMachine) handleMissedPoll(via string, startedAt time.Time) {
	s := m.sentinels[via]
	if s == nil || !s.report.startedAt.Before(startedAt) {
		return
	}
	if s.overdueSince.IsZero() {
		s.overdueSince = startedAt
		m.wantPoll = true
	}
	m.updateState()
}

// handleEvent handles an event published by a Sentinel.
func (m *stateMachine) handleEvent(e event) {
	m.countEvent(e.kind)
	s := m.sentinels[e.via]
	if s == nil || m.foreign[e.via] {
		return // no longer watched, or in another group
	}
	m.wantPoll = true
	if !e.receivedAt.Before(s.overdueSince) {
		s.overdueSince = time.Time{}
	}
	if e.isAbort() {
		s.failoverStartedAt, s.abortedAt = time.Time{}, e.receivedAt
		m.abandoned = Abandoned{Times: m.abandoned.Times + 1, Why: strings.TrimPrefix(e.kind, abortEventPrefix), Last: e.receivedAt}
	}
	switch {
	case e.kind == eventSubscribed:
		s.announcedEpoch, s.failoverEpoch = 0, 0 // earlier events may have been missed
	case e.kind == "+new-epoch":
		s.announcedEpoch = e.epoch
	case e.kind == "+try-failover":
		// sentinelStartFailover sends +new-epoch just before this event. That epoch will be the
		// epoch of the configuration that results from the failover.
		s.failoverEpoch, s.failoverStartedAt = s.announcedEpoch, m.now
	case isPromotionImminent(e.failoverState()):
		candidate := ""
		if e.instanceType == "slave" {
			candidate = e.node
		}
		m.raiseFence(e.id, e.receivedAt, s.failoverEpoch, candidate, fmt.Sprintf("%s is leading a failover (%s)", s, e.kind))
		m.recordPromotionStart(e.id, e.failoverState())
	case e.isSwitch():
		m.fenceOnSwitch(s, e)
	case e.isAbort() && e.id == m.leader.id:
		m.leader.failure = "sent " + e.kind
	case e.isAbort():
		m.removeFence(e.id)
		m.manualFence = manualFence{} // the switchover has failed
	case e.needsProbe() && e.node == m.addr:
		m.suspectedAt = m.now
	}
	m.updateState()
}

// handleProbe handles the result of a probe.
func (m *stateMachine) handleProbe(p probeResult) {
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
	verifyFailed := m.view.State == Verifying && (p.status == statusTimeout || p.status == statusConnFailed)
	if p.addr == m.addr && (p.status == statusRoleUnknown || verifyFailed) {
		m.queueLog(levelWarn, "unverified", "%s", p.reason)
	}
	m.updateState()
}

// handleDoubt handles evidence from the data path against the View numbered seq. It schedules one
// probe of the master, however many sessions report the same evidence.
func (m *stateMachine) handleDoubt(seq uint64) {
	if seq == m.view.Seq && m.suspectedAt.IsZero() {
		m.suspectedAt = m.now
		m.counts.Doubts++
	}
}

// requestProbe schedules a new probe of the master.
func (m *stateMachine) requestProbe() {
	m.probeRequestedAt = m.now
	m.updateState()
}

// setManualFence sets the switchover's fence. The zero value removes it.
func (m *stateMachine) setManualFence(f manualFence) {
	m.manualFence = f
	m.updateState()
}

// nextTick returns the next time at which a timeout may change the state, or zero if there is none.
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
	for _, s := range m.sentinels {
		consider(s.report.receivedAt.Add(m.opts.maxReportAge()))
	}
	if m.addr == "" && !m.firstReportAt.IsZero() {
		consider(m.firstReportAt.Add(m.opts.overdueAfter()))
		consider(m.firstReportAt.Add(m.opts.majorityTimeout()))
	}
	if !m.stallEndedAt.IsZero() {
		consider(m.stallEndedAt.Add(m.opts.majorityTimeout()))
	}
	return first
}

// overdueDivisor divides the timeout to give the time after which a Sentinel's reply is overdue. A
// reply normally takes a millisecond or two.
const overdueDivisor = 4
