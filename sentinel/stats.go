package sentinel

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"time"

	"holdfast/durations"
)

// Stats is a snapshot of everything that a Group knows. The caller may change it.
type Stats struct {
	Sentinels []SentinelStats // by address
	Masters   []MasterStats   // by name
	Deputies  []*View         // the replicas that serve clients who are served by no master

	Certificates []Certificate // holdfast's own; none without TLS
}

// Certificate is what holdfast presents to Sentinels or nodes, and which authorities it trusts.
type Certificate struct {
	Key     string    `json:"key"`              // its section in the configuration: sentinel.tls or redis.tls
	Expires time.Time `json:"expires,omitzero"` // missing if there is none
	Fault   string    `json:"fault,omitempty"`  // why the present files cannot be used; the previous ones stay in use
}

// SentinelStats describes one Sentinel.
type SentinelStats struct {
	Address    string    `json:"address"`
	ID         string    `json:"id,omitempty"`
	Configured bool      `json:"configured"`            // false: discovered
	Connected  bool      `json:"connected"`             // the last poll was answered
	Subscribed bool      `json:"subscribed"`            // events arrive
	Since      time.Time `json:"since,omitzero"`        // when connected last changed
	LastHeard  time.Time `json:"last_heard,omitzero"`   // time of the last answer or event
	Tilt       bool      `json:"tilt"`                  // in TILT mode, in which it does not act
	Error      string    `json:"error,omitempty"`       // the present problem with polls
	EventError string    `json:"event_error,omitempty"` // why events do not arrive
	Polls      uint64    `json:"polls"`                 // answered
	ErrorCount uint64    `json:"errors"`                // failed polls and subscriptions
	Events     uint64    `json:"events"`
	Masters    []Report  `json:"says"` // what it says about each master, by name

	// Deprecated: use ErrorCount.
	Errors uint64 `json:"-"`
	// Deprecated: use Masters.
	Says []Report `json:"-"`
}

// Seen describes the state of the Sentinel in a few words.
func (s SentinelStats) Seen() string {
	switch {
	case s.Error != "":
		return s.Error
	case !s.Connected:
		return "no answer yet"
	case s.Tilt:
		return "TILT"
	case !s.Subscribed && s.EventError != "":
		return "polled, no events: " + s.EventError
	case !s.Subscribed:
		return "polled, no events"
	}
	return "ok"
}

// Names lists the masters that the Sentinel names, with their epochs.
func (s SentinelStats) Names() (list string) {
	for i, r := range s.reports() {
		if i > 0 {
			list += ", "
		}
		if !r.Known {
			list += "no " + r.Name
			continue
		}
		list += fmt.Sprintf("%s %s in epoch %d", r.Name, cmp.Or(r.Address, "-"), r.Epoch)
	}
	return cmp.Or(list, "-")
}

// Report is what a Sentinel last said about a master.
type Report struct {
	Name      string    `json:"name"`
	Known     bool      `json:"known"`   // false: it has no such master, and the other fields are empty
	Address   string    `json:"address"` // as a dialable address; "" if it cannot be resolved
	Announced string    `json:"-"`       // host:port as the Sentinel announces it
	Own       bool      `json:"-"`       // holdfast itself listens there; Address is then empty
	Epoch     uint64    `json:"epoch"`
	Flags     string    `json:"flags"`           // master,s_down,...
	Stage     string    `json:"stage,omitempty"` // failover-state, while the Sentinel leads a failover
	Quorum    int       `json:"quorum"`
	Alone     bool      `json:"-"` // it knows no other Sentinel
	Apart     []string  `json:"-"` // ids of Sentinels that this one cannot reach
	Replicas  []Replica `json:"-"`
}

// Abandoned counts failovers that Sentinels gave up: -failover-abort-*.
type Abandoned struct {
	Times int       // in a row
	Why   string    // reason for the last: no-good-slave, not-elected, slave-timeout
	Last  time.Time // when that was
}

// MasterStats describes one master.
type MasterStats struct {
	View    View
	Reason  string    // for the present state; View.Reason is the one with which it began
	takenAt time.Time // when this snapshot was made

	foreign map[string]bool // addresses of the Sentinels of another group
	lineage Lineage

	Refused      bool      // it is not served because of failover.lineage: require
	Unserved     time.Time // since when it is not served, in whatever state; zero: it is served
	Abandoned    Abandoned
	LoginRefused bool // the master refuses holdfast's own login

	DownAfter        time.Duration // the longest time that a Sentinel needs to consider the master down
	KnownSentinels   int           // including those that do not answer
	SightedSentinels int           // how many of them answer
	NeededSentinels  int           // needed to elect the leader of a failover
	CutOff           string        // why this may be the minority side of a partition, so that the master is not served; "": it is not
	Replicas         []Replica
	AttachedReplicas int    // by the master's own count
	Candidate        string // the replica selected by the current failover

	Offset    int64     // master_repl_offset at the last proof
	Keys      int64     // at the last proof; -1: unknown
	LastProof time.Time // when the master last said role:master
	Reached   time.Time // when it last answered a probe in any way
	Suspected time.Time // since when there is evidence against it that it has not refuted; zero: none
	Affirmed  time.Time // when the last probe began that confirmed its role, or that it still requires a login
	LastProbe string    // outcome of the last probe, as text

	Failovers     []Failover        // the last ten, oldest first, including unsuccessful ones
	Views         uint64            // published
	Moves         uint64            // failovers that ended with another master
	Moving        durations.Counts  // duration of these failovers
	Interruptions uint64            // failovers that ended with the same master
	Reboots       uint64            // changes of the run id without a failover
	Losses        uint64            // how many of these with an older or empty data set
	Severed       uint64            // new masters whose data did not continue that of the previous one
	LostBytes     uint64            // written by old masters and missing on new ones; a lower bound
	Troubles      []Trouble         // what an operator should look at now
	Demotions     uint64            // old masters demoted by holdfast (failover.demote_old_master)
	Undemoted     uint64            // failed attempts to do so
	Unheard       uint64            // times that the master was served on while messages of a Sentinel were not processed
	Doubts        uint64            // probes caused by evidence from the data path
	Probes        map[string]uint64 // by outcome: master, replica, loading, locked, mute, silent, gone
	Events        map[string]uint64 // by channel
	Disbelieved   map[string]uint64 // reports by reason
}

// counters holds the counters of MasterStats.
type counters struct {
	Views, Moves, Interruptions, Doubts uint64
	Demotions, FailedDemotions          uint64
	MoveDurations                       durations.Counts
	Probes                              [len(probeStatusNames)]uint64
	Events, RejectedReports             map[string]uint64
}

// maxEventKinds bounds the number of metric labels that a Sentinel can cause.
const maxEventKinds = 128

// countEvent counts an event by its channel.
func (m *stateMachine) countEvent(kind string) {
	if _, ok := m.counts.Events[kind]; !ok && len(m.counts.Events) >= maxEventKinds {
		kind = "other"
	}
	m.counts.Events[kind]++
}

// stats returns a copy of what the machine knows.
func (m *stateMachine) stats() *MasterStats {
	t := m.tallySentinels()
	s := &MasterStats{
		View: m.view, Reason: m.reason, takenAt: m.now, Abandoned: m.abandoned,
		foreign:        maps.Clone(m.foreign),
		lineage:        m.lineage,
		Refused:        m.lineage.Refused && m.addr != "",
		LoginRefused:   m.probes[m.addr].loginRefused,
		DownAfter:      m.downAfter(),
		KnownSentinels: t.known, SightedSentinels: len(t.reachable), NeededSentinels: t.quorum,
		CutOff:           m.partitionReason(t),
		AttachedReplicas: m.replicas.attached,
		LastProbe:        m.probes[m.addr].reason,
		Reached:          m.lastReplyAt,
		Suspected:        m.suspectedAt,
		Replicas:         m.currentReplicas(),
		Failovers:        slices.Clone(m.history),
		Views:            m.counts.Views, Moves: m.counts.Moves, Moving: m.counts.MoveDurations, Interruptions: m.counts.Interruptions,
		Reboots: m.lineage.Restarts, Losses: m.lineage.Losses, Doubts: m.counts.Doubts,
		Demotions: m.counts.Demotions, Undemoted: m.counts.FailedDemotions,
		Severed: m.lineage.Breaks, LostBytes: m.lineage.LostBytes, Troubles: m.troubles(),
		Probes:      make(map[string]uint64),
		Events:      maps.Clone(m.counts.Events),
		Disbelieved: maps.Clone(m.counts.RejectedReports),
	}
	if m.verified.addr == m.addr {
		s.Offset, s.Keys, s.LastProof = m.verified.offset, m.verified.keys, m.verified.finishedAt
	}
	if p := m.probes[m.addr]; p.status == statusMaster || p.status == statusAuthRequired {
		s.Affirmed = p.startedAt
	}
	if m.view.State != Serving {
		s.Unserved = m.createdAt
		if m.outage.active {
			s.Unserved = m.outage.Began
		}
	}
	if f := m.activeFence(); f != nil {
		s.Candidate = f.candidate
	}
	for v, n := range m.counts.Probes {
		if probeStatus(v) != statusUnprobed {
			s.Probes[probeStatus(v).String()] = n
		}
	}
	m.view.stats.Store(s)
	return s
}

// Trouble is a problem with the believed master that no other figure shows.
type Trouble struct {
	Kind  string // sentinel-stranger, sentinel-twins, old-master-diverged, lineage-broken
	About string // the address concerned
	Text  string
}

// downAfter returns how long it takes until every Sentinel has noticed that a master is dead.
func (m *stateMachine) downAfter() (longest time.Duration) {
	for addr, w := range m.sentinels {
		if !m.foreign[addr] {
			longest = max(longest, w.report.downAfter)
		}
	}
	return longest
}

// troubles returns the present problems. They are also logged.
func (m *stateMachine) troubles() (all []Trouble) {
	for _, addr := range slices.Sorted(maps.Keys(m.sentinels)) {
		w := m.sentinels[addr]
		if m.foreign[addr] && m.conflict == "" {
			all = append(all, Trouble{"sentinel-stranger", addr, m.foreignMessage(w)})
		} else if w.report.epoch > m.epoch && w.report.addr != m.addr && m.isRecent(w.report) && m.isEpochIgnored(w) {
			all = append(all, Trouble{"sentinel-stranger", addr, m.ignoredEpochMessage(w)})
		}
		for _, twin := range m.clonesOf(w) {
			if w.addr < twin.addr {
				all = append(all, Trouble{"sentinel-twins", addr, cloneMessage(w, twin)})
			}
		}
	}
	for _, old := range slices.Sorted(maps.Keys(m.oldMasters)) {
		if d := m.oldMasters[old]; d.skipReason != "" && !d.seenAsReplica {
			all = append(all, Trouble{"old-master-diverged", old, d.skipReason})
		}
	}
	if m.lineage.Broken != "" {
		all = append(all, Trouble{"lineage-broken", m.addr, m.lineage.Broken})
	}
	return all
}

// stats returns what the watcher's two goroutines have published.
func (w *watcher) stats() SentinelStats {
	a, h := w.pollState.Load(), w.subscription.Load()
	s := SentinelStats{
		Address: w.addr, ID: a.id, Configured: w.configured,
		Connected: a.connected, Subscribed: w.receivesEvents(), Since: a.since,
		LastHeard: a.repliedAt, Tilt: a.tilt, Error: a.err, EventError: h.err,
		ErrorCount: a.failures + h.failures, Polls: a.polls, Events: h.events,
		Masters: a.masters,
	}
	if h.lastEventAt.After(s.LastHeard) {
		s.LastHeard = h.lastEventAt
	}
	s.fillDeprecated()
	return s
}

// publicReport converts a report for Stats.
func publicReport(name string, r report) Report {
	return Report{
		Name: name, Known: !r.unknownMaster, Address: r.addr, Announced: r.announced, Own: r.isOwnListener, Epoch: r.epoch,
		Flags: r.flags, Stage: r.failoverState, Quorum: r.quorum,
		Alone: r.noPeers, Apart: r.downPeers, Replicas: r.replicas,
	}
}
