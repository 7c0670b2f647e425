package machine

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"holdfast/durations"
	"holdfast/internal/recent"
)

// Abandoned counts failovers that Sentinels aborted (-failover-abort-* events).
type Abandoned struct {
	Times int       // consecutive aborts
	Why   string    // reason for the last abort: no-good-slave, not-elected or slave-timeout
	Last  time.Time // time of the last abort
}

// MasterStats describes one master.
type MasterStats struct {
	View   View
	Reason string // reason for the current state; View.Reason is the one the View began with

	Refused      bool      // the master is not served because of failover.lineage: require
	Unserved     time.Time // when the master stopped being served; zero while it is served
	Since        time.Time // View.Since while the master is served, and otherwise Unserved, but continued across reloads
	Abandoned    Abandoned
	LoginRefused bool // the master refuses holdfast's own login

	DownAfter        time.Duration // the largest down-after-milliseconds among the Sentinels
	KnownSentinels   int           // including unreachable ones
	SightedSentinels int           // Sentinels that replied recently
	NeededSentinels  int           // votes needed to elect a failover leader
	CutOff           string        // why the master is fenced as the possible minority side of a partition, or ""
	Replicas         []Replica
	ReplicaSet       *ReplicaSet // nil until the master has been served
	AttachedReplicas int         // as reported by the master, without those that are loading
	Candidate        string      // the replica selected by the current failover

	Silent    bool      // the last probe of the master got no reply
	Stale     Stale     // what is out of date in Replicas and AttachedReplicas
	Detection Detection // set while Silent

	Offset    int64     // master_repl_offset at LastProof
	Keys      int64     // number of keys at LastProof; -1 if unknown
	LastProof time.Time // when the master last reported role:master
	Reached   time.Time // when it last sent any reply to a probe
	Suspected time.Time // time of evidence against the master that no later probe has checked, or zero
	Affirmed  time.Time // start of the last probe, if it found role:master or a required login
	LastProbe string    // result of the last probe, as text

	Failovers     []Failover        // the last ten, oldest first, including those that kept the master
	Views         uint64            // Views published
	Moves         uint64            // failovers that ended with a different master
	Moving        durations.Counts  // durations of those failovers
	Interruptions uint64            // failovers that ended with the same master
	Reboots       uint64            // run id changes without a failover
	Losses        uint64            // reboots that left an older or empty data set
	Severed       uint64            // new masters whose data did not continue the previous master's
	LostBytes     uint64            // lower bound of the bytes written by old masters that new ones lack
	LastLoss      recent.Event      // the latest of Losses
	Troubles      []Trouble         // current problems that need an operator's attention
	Demotions     uint64            // old masters demoted by holdfast (failover.demote_old_master)
	Undemoted     uint64            // demotion attempts that failed or were skipped as unsafe
	Unheard       uint64            // times that CatchUp timed out and the master was served with Sentinel events unprocessed
	Doubts        uint64            // probes triggered by evidence from the data path
	Probes        map[string]uint64 // by result: master, replica, loading, locked, mute, silent, gone
	Events        map[string]uint64 // by channel
	Disbelieved   map[string]uint64 // rejected reports, by reason

	// With failover.on_crash: request. Only Group.Stats sets these.
	Request  FailoverRequest // the one that holdfast is waiting to send, or else the last one sent; zero if there is none
	Requests uint64          // failover requests sent
}

// FailoverRequest describes a failover that holdfast has requested, or is waiting to request.
type FailoverRequest struct {
	Cause    string    `json:"cause"`              // why a failover is needed
	Waiting  string    `json:"waiting,omitempty"`  // why it has not been requested yet; omitted once it has
	Sentinel string    `json:"sentinel,omitempty"` // the Sentinel that was asked
	At       time.Time `json:"at,omitzero"`        // when it was asked
}

// counters contains the counters that MasterStats exposes.
type counters struct {
	Views, Moves, Interruptions, Doubts uint64
	Demotions, FailedDemotions          uint64
	MoveDurations                       durations.Counts
	Probes                              [len(probeStatusNames)]uint64
	Events, RejectedReports             map[string]uint64
}

// maxEventKinds limits the number of metric label values that a Sentinel can create.
const maxEventKinds = 128

// countEvent counts an event by its channel.
func (m *Machine) countEvent(kind string) {
	if _, ok := m.counts.Events[kind]; !ok && len(m.counts.Events) >= maxEventKinds {
		kind = "other"
	}
	m.counts.Events[kind]++
}

func (m *Machine) stats(t Tally) MasterStats {
	s := MasterStats{
		View: m.view, Reason: m.reason, Abandoned: m.abandoned, Since: m.since(),
		Refused:        m.lineage.Refused && m.addr != "",
		LoginRefused:   m.probes[m.addr].LoginRefused,
		DownAfter:      m.downAfter(),
		KnownSentinels: t.Known, SightedSentinels: len(t.Reachable), NeededSentinels: t.Quorum,
		CutOff:           m.partitionReason(t),
		AttachedReplicas: m.replicas.attached - m.replicas.loading,
		LastProbe:        m.probes[m.addr].Reason,
		Reached:          m.lastReplyAt,
		Suspected:        m.suspectedAt,
		Replicas:         m.currentReplicas(),
		Silent:           m.isMasterSilent(),
		Stale:            m.stale(),
		Detection:        m.detection(t),
		Failovers:        slices.Clone(m.history),
		Views:            m.counts.Views, Moves: m.counts.Moves, Moving: m.counts.MoveDurations, Interruptions: m.counts.Interruptions,
		Reboots: m.lineage.Restarts, Losses: m.lineage.Losses, LastLoss: m.lineage.LastLoss, Doubts: m.counts.Doubts,
		Demotions: m.counts.Demotions, Undemoted: m.counts.FailedDemotions,
		Severed: m.lineage.Breaks, LostBytes: m.lineage.LostBytes, Troubles: m.troubles(),
		Probes:      make(map[string]uint64),
		Events:      maps.Clone(m.counts.Events),
		Disbelieved: maps.Clone(m.counts.RejectedReports),
	}
	if m.usable.view.Master == m.addr {
		s.ReplicaSet = m.usable.set
	}
	if m.verified.Addr == m.addr {
		s.Offset, s.Keys, s.LastProof = m.verified.Offset, m.verified.Keys, m.verified.FinishedAt
	}
	if p := m.probes[m.addr]; m.affirms(p) {
		s.Affirmed = p.StartedAt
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
	for status, n := range m.counts.Probes {
		if Status(status) != StatusUnprobed {
			s.Probes[Status(status).String()] = n
		}
	}
	return s
}

// Trouble is a problem with the master or its Sentinels that no other field of MasterStats shows.
type Trouble struct {
	Kind  string // sentinel-stranger, sentinel-twins, old-master-diverged, lineage-broken, master-unchecked; from Group.Stats also failover-unsafe
	About string // the affected address
	Text  string
}

// downAfter returns how long it takes until every Sentinel has noticed a dead master.
func (m *Machine) downAfter() (longest time.Duration) {
	for addr, s := range m.sentinels {
		if !m.foreign[addr] {
			longest = max(longest, s.report.DownAfter)
		}
	}
	return longest
}

// troubles returns the current problems.
func (m *Machine) troubles() (all []Trouble) {
	for _, addr := range slices.Sorted(maps.Keys(m.sentinels)) {
		s := m.sentinels[addr]
		if m.foreign[addr] && m.conflict == "" {
			all = append(all, Trouble{"sentinel-stranger", addr, m.foreignMessage(s)})
		} else if s.report.Epoch > m.epoch && s.report.Addr != m.addr && m.isRecent(s.report) && m.isEpochIgnored(s) {
			all = append(all, Trouble{"sentinel-stranger", addr, m.ignoredEpochMessage(s)})
		}
		for _, clone := range m.clonesOf(s) {
			if s.Addr < clone.Addr {
				all = append(all, Trouble{"sentinel-twins", addr, cloneMessage(s, clone)})
			}
		}
	}
	for _, addr := range slices.Sorted(maps.Keys(m.oldMasters)) {
		if old := m.oldMasters[addr]; old.skipReason != "" && !old.seenAsReplica {
			all = append(all, Trouble{"old-master-diverged", addr, old.skipReason})
		}
	}
	const unchecked = "the checks for a network partition and a restart do not work, because "
	switch p := m.probes[m.addr]; {
	case !m.view.Serving():
	case p.IsRefused():
		all = append(all, Trouble{"master-unchecked", m.addr, unchecked + "no connection or login of holdfast can read the master's INFO: " + p.Reason})
	case p.InfoRefused:
		all = append(all, Trouble{"master-unchecked", m.addr, unchecked + m.addr + " refuses INFO; grant +info to holdfast's Redis user (redis.admin or redis.username)"})
	}
	if l := &m.lineage; l.Broken != "" && (l.Refused || recent.Includes(m.now, l.LastBreak.At)) {
		all = append(all, Trouble{"lineage-broken", cmp.Or(l.LastBreak.Node, m.addr), l.Broken})
	}
	return all
}
