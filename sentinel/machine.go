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

// rules are the operator's settings, and the times that follow from them.
type rules struct {
	release       config.Release
	fenceTimeout  time.Duration
	requireQuorum bool
	demote        bool // demote old masters, see demotion
	lineage       config.Lineage
	pollInterval  time.Duration
	timeout       time.Duration
}

// sight returns how old a Sentinel's last answer may be for it to count as in sight: one poll
// may fail.
func (r rules) sight() time.Duration { return 2*r.pollInterval + r.timeout }

// overdue returns the time after which a Sentinel's answer counts as overdue.
func (r rules) overdue() time.Duration { return r.timeout / overdueShare }

// patience returns how long the machine waits for the first answers of a majority.
func (r rules) patience() time.Duration { return 2 * r.timeout }

// machine decides who is master for one name. It has no socket, clock or goroutine, and the
// same input always gives the same output. It must be used by one goroutine.
//
// All inputs are methods in this file and take the time: tick, enlist, report, miss, hear,
// prove, doubt, need, obey, told. After each of them, the caller asks the machine for its outputs:
// view, poll, probe, demotion, notes, and next, the time of the next tick.
//
// The machine believes a configuration (an address with an epoch), and it has proofs (what
// nodes say about themselves). decide derives the state from both.
type machine struct {
	name  string
	rules rules
	born  time.Time
	now   time.Time // the time of the current input

	stalled time.Time // this process stood still until then, and has no newer information; zero: it has

	// Sources.
	witnesses  map[string]*witness // by the address at which they are watched
	strangers  map[string]bool     // those that belong to another group
	familiar   map[string]bool     // ids of those that belong to this group
	replaced   bool                // the group is a new one, whose epochs cannot be compared with the believed one
	fences     map[string]*fence   // by the id of the failover's leader
	vain       time.Time           // when a fence last came to nothing; zero: none did
	abandoned  Abandoned           // failovers that were given up since the last successful one
	order      order               // an operator's fence; zero: none
	firstHeard time.Time           // when the first report came

	// Beliefs.
	addr      string // of the master; "" if none is believed yet
	epoch     uint64
	grounds   string               // why it is believed
	adopted   time.Time            // since when it is believed
	changed   time.Time            // the same, unless it is the first: a failover may have begun before
	served    bool                 // it has been served since then
	lastRun   string               // its run id when it was last served
	overtaken time.Time            // since when another node may have been promoted; zero: no sign of that
	left      map[string]departure // replaced masters
	overruled configuration        // the last configuration that a majority has outvoted
	herald    herald               // the Sentinel that must still announce the master
	mistook   []string             // Sentinels that may revert the promotion of the present master, see revocable
	conflict  string               // a contradiction between Sentinels; ""
	disputed  uint64               // the epoch of the last conflict

	// Proofs.
	proofs   map[string]proof // the last one about the master and about each candidate
	reached  time.Time        // when the master last answered a probe
	pressed  time.Time        // since when evidence against the master is not refuted by a newer proof; zero: none
	met      proof            // the last proof of role:master by a believed master
	marks    []mark           // its earlier offsets, the oldest first
	lineage  Lineage
	needed   time.Time // a new connection waits for a probe that begins after this, see View.Verify
	replicas roster    // replicas by the master's own count

	view     View
	reason   string  // the present reason; the View has the one with which it began
	episode  episode // the current period without service
	counts   counts
	history  []Failover
	wantPoll bool
	polled   time.Time // when the machine last asked for a poll
	notes    []note
}

func newMachine(name string, r rules, now time.Time) *machine {
	return &machine{
		name: name, rules: r, born: now, now: now,
		witnesses: make(map[string]*witness),
		strangers: make(map[string]bool),
		familiar:  make(map[string]bool),
		fences:    make(map[string]*fence),
		left:      make(map[string]departure),
		proofs:    make(map[string]proof),
		counts:    counts{Events: make(map[string]uint64), Disbelieved: make(map[string]uint64)},
		view:      View{Name: name, Seq: 1, Reason: "no Sentinel has answered yet", Since: now, known: new(atomic.Pointer[MasterStats])},
	}
}

// standstill returns the time without any input after which this process, or its machine, must
// have stood still: while a master is served, every probe is an input.
func (r rules) standstill() time.Duration { return 2 * (probeEvery + r.timeout) }

// at sets the time of an input. After a long gap, all information is equally old.
func (m *machine) at(now time.Time) {
	gap := now.Sub(m.now)
	m.now = now
	if m.view.State == Serving && gap > m.rules.standstill() {
		m.stalled = now
		m.wantPoll = true
		m.say(loud, "stall", "this process stood still for %v: the Sentinels and the master are asked before anything is served", gap.Round(time.Millisecond))
	}
}

// pollEager is the interval of polls during a failover, so that its outcome is noticed soon
// even if events are lost.
const pollEager = 100 * time.Millisecond

// open reports whether the outcome of a failover is still unknown.
func (m *machine) open() bool { return m.fence() != nil || m.herald.id != "" }

// tick handles the passing of time. It is due at next, but may be called at any time.
func (m *machine) tick(now time.Time) {
	m.at(now)
	m.regroup()
	m.expire()
	m.expireOrder()
	m.weigh()
	m.decide()
	if m.open() && !now.Before(m.polled.Add(pollEager)) {
		m.wantPoll = true
	}
}

// enlist updates the list of watched Sentinels.
func (m *machine) enlist(now time.Time, members []member) {
	m.at(now)
	gone := maps.Clone(m.witnesses)
	for _, s := range members {
		delete(gone, s.addr)
		w := m.witnesses[s.addr]
		if w == nil {
			w = &witness{member: s}
			m.witnesses[s.addr] = w
		}
		w.id = cmp.Or(w.report.id, s.id)
	}
	for addr := range gone {
		delete(m.witnesses, addr)
	}
	m.regroup()
	m.decide()
}

// report handles a Sentinel's answer to a poll.
func (m *machine) report(now time.Time, r report) {
	m.at(now)
	w := m.witnesses[r.via]
	if w == nil || r.asked.Before(w.report.asked) {
		return
	}
	w.id, w.report, w.owing = r.id, r, time.Time{}
	m.regroup()
	for _, twin := range m.twins(w) {
		m.say(loud, "twins", "%s", twinned(w, twin))
	}
	switch {
	case m.strangers[r.via]:
		m.counts.Disbelieved["another group"]++
	case !r.unknown:
		m.noteDemotions(r)
		m.weigh()
		m.follow(r)
		m.judge(r)
	}
	m.forsake(r)
	m.decide()
}

// miss records that a Sentinel has not answered a poll in time. That does not discredit it. But
// the others are polled, too, and if fewer than a quorum answer promptly, the master is watched
// closely.
func (m *machine) miss(now time.Time, via string, asked time.Time) {
	m.at(now)
	w := m.witnesses[via]
	if w == nil || !w.report.asked.Before(asked) {
		return
	}
	if w.owing.IsZero() {
		w.owing = asked
		m.wantPoll = true
	}
	m.decide()
}

// hear handles an event.
func (m *machine) hear(now time.Time, e event) {
	m.at(now)
	m.countEvent(e.kind)
	w := m.witnesses[e.via]
	if w == nil || m.strangers[e.via] {
		return // no longer watched, or of another group
	}
	m.wantPoll = true
	if !e.heard.Before(w.owing) {
		w.owing = time.Time{}
	}
	if e.aborts() {
		w.tried, w.aborted = time.Time{}, e.heard
		m.abandoned = Abandoned{Times: m.abandoned.Times + 1, Why: strings.TrimPrefix(e.kind, abort), Last: e.heard}
	}
	switch {
	case e.kind == subscribed:
		w.announced, w.trying = 0, 0 // earlier events may be lost
	case e.kind == "+new-epoch":
		w.announced = e.epoch
	case e.kind == "+try-failover":
		// sentinelStartFailover sends +new-epoch just before: that is the epoch of the
		// configuration with which this failover will end.
		w.trying, w.tried = w.announced, m.now
	case decisive(e.stage()):
		candidate := ""
		if e.about == "slave" {
			candidate = e.node
		}
		m.raise(e.id, e.heard, w.trying, candidate, fmt.Sprintf("%s leads a failover: %s", w, e.kind))
		m.promoting(e.id, e.stage())
	case e.switches():
		m.switching(w, e)
	case e.aborts() && e.id == m.herald.id:
		m.herald.failed = "says " + e.kind
	case e.aborts():
		m.dismiss(e.id)
		m.order = order{} // the switchover has failed
	case e.urgent() && e.node == m.addr:
		m.pressed = now
	}
	m.decide()
}

// prove handles the outcome of a probe.
func (m *machine) prove(now time.Time, p proof) {
	m.at(now)
	m.counts.Probes[p.verdict]++
	if p.asked.Before(m.proofs[p.addr].asked) || p.addr != m.addr && !m.isCandidate(p.addr) {
		return
	}
	m.proofs[p.addr] = p
	if p.addr == m.addr {
		if at := p.answered(); !at.IsZero() {
			m.reached = at
		}
		if p.asked.After(m.pressed) {
			m.pressed = time.Time{}
		}
		if p.verdict == isMaster {
			m.acquaint(p)
			m.countReplicas(p)
		}
	}
	if f := m.fence(); f != nil && f.candidate == p.addr && p.verdict == isMaster {
		m.promoted(f)
	}
	awaited := m.view.State == Verifying && (p.verdict == isSilent || p.verdict == isGone)
	if p.addr == m.addr && (p.verdict == isMute || awaited) {
		m.say(loud, "mute", "%s", p.why)
	}
	m.decide()
}

// doubt handles evidence from the data path against the View with this number: the node is soon
// asked for its role, but only once if ten thousand sessions report the same.
func (m *machine) doubt(now time.Time, seq uint64) {
	m.at(now)
	if seq == m.view.Seq && m.pressed.IsZero() {
		m.pressed = now
		m.counts.Doubts++
	}
}

// need handles the request for a new probe of the master.
func (m *machine) need(now time.Time) {
	m.at(now)
	m.needed = now
	m.decide()
}

// obey sets the operator's order; a zero order removes it.
func (m *machine) obey(now time.Time, o order) {
	m.at(now)
	m.order = o
	m.decide()
}

// told handles the outcome of an attempt to demote an old master.
func (m *machine) told(now time.Time, out demoted) {
	m.at(now)
	left, ok := m.left[out.old]
	if !ok {
		return
	}
	left.tries++
	left.tried = now
	switch {
	case out.told:
		left.told = true
		m.counts.Demotions++
		m.say(loud, "demote", "the old master %s still said role:master; holdfast has made it a replica of %s and closed its clients", out.old, out.of)
	case out.objection != "":
		left.objection = fmt.Sprintf("%s and %s both say role:master and hold different data: %s. holdfast changes neither; "+
			"Sentinel will make %[1]s a replica of the other one, and data that only %[1]s has is then lost", out.old, out.by, out.objection)
		m.counts.Undemoted++
		m.say(loud, "demote", "%s", left.objection)
	case out.err == nil:
		left.told = true
		m.say(quiet, "demote", "the old master %s is a replica already", out.old)
	default:
		m.counts.Undemoted++
		m.say(loud, "demote", "the old master %s could not be made a replica of %s: %v", out.old, out.of, out.err)
	}
	m.left[out.old] = left
}

// poll reports whether all Sentinels should be polled now.
func (m *machine) poll() bool {
	want := m.wantPoll
	if want {
		m.wantPoll, m.polled = false, m.now
	}
	return want
}

// next returns when the passing of time alone may change something; zero: never.
func (m *machine) next() time.Time {
	var first time.Time
	due := func(t time.Time) {
		if t.After(m.now) && (first.IsZero() || t.Before(first)) {
			first = t
		}
	}
	for _, f := range m.fences {
		due(f.ends)
	}
	due(m.order.ends)
	if !m.episode.active {
		due(m.alertEnds())
	}
	due(m.shortAlertEnds())
	if m.open() {
		due(m.polled.Add(pollEager))
	}
	if d, at := m.demotion(); d.old != "" {
		due(at)
	}
	for _, w := range m.witnesses {
		due(w.report.heard.Add(m.rules.sight()))
	}
	if m.addr == "" && !m.firstHeard.IsZero() {
		due(m.firstHeard.Add(m.rules.overdue()))
		due(m.firstHeard.Add(m.rules.patience()))
	}
	if !m.stalled.IsZero() {
		due(m.stalled.Add(m.rules.patience()))
	}
	return first
}

// probe returns which node to ask for its role next, and when; "" for none.
func (m *machine) probe() (addr string, at time.Time) {
	every := probeAgain
	if f := m.fence(); f != nil && f.candidate != "" {
		if f.promoted.IsZero() || m.rules.release == config.Promoted {
			every = probeEager
		}
		return f.candidate, m.proofs[f.candidate].asked.Add(every)
	}
	if m.view.State == Serving || m.view.State == Fenced {
		every = probeEvery
		switch b := m.tally(); {
		case len(b.sighted) < b.quorum:
			every = probeWary
		case b.prompt < b.quorum:
			every = probeAgain
		}
	}
	if !m.pressed.IsZero() {
		every = min(every, probeGap)
	}
	if m.needed.After(m.proofs[m.addr].asked) {
		every = probeEager
	}
	return m.addr, m.proofs[m.addr].asked.Add(every)
}
