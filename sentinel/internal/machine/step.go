package machine

import (
	"maps"
	"time"
)

// Input is something that has happened: one of the types below, or a Report, Event, Probe,
// NodeProbe, DemotionResult or ManualFence. A predecessor's Lineage may be the first one.
type Input interface{ isInput() }

type (
	// Tick is the passing of time. It is due at Output.WakeAt, and harmless at any other time.
	Tick struct{}
	// Members replaces the list of watched Sentinels.
	Members []Member
	// MissedPoll is a poll of a Sentinel that is overdue or has failed.
	MissedPoll struct {
		Via       string
		StartedAt time.Time
	}
	// Suspicion is evidence from the data path against the View numbered Seq.
	Suspicion struct{ Seq uint64 }
	// ProbeRequest asks for a probe of the master that starts after now.
	ProbeRequest struct{}
)

func (Tick) isInput()           {}
func (Members) isInput()        {}
func (MissedPoll) isInput()     {}
func (Suspicion) isInput()      {}
func (ProbeRequest) isInput()   {}
func (Report) isInput()         {}
func (Event) isInput()          {}
func (Probe) isInput()          {}
func (NodeProbe) isInput()      {}
func (DemotionResult) isInput() {}
func (ManualFence) isInput()    {}
func (Lineage) isInput()        {}

// Output is what the caller of Step must publish and do.
type Output struct {
	*Snapshot
	Poll   bool // poll all Sentinels now
	Logs   []LogEntry
	Jobs   []Job     // all that should be running; the caller starts the new ones and cancels the others
	WakeAt time.Time // when the next Tick is due; zero if none is
}

// Snapshot is the state after a step. It is immutable.
type Snapshot struct {
	MasterStats

	TakenAt      time.Time
	Foreign      map[string]bool // addresses of Sentinels that belong to another group
	Lineage      Lineage
	Nodes        []Node // the table without the master, sorted by address
	Streams      StreamHistory
	Sentinels    Tally
	MasterProbe  Probe // the latest, whatever its result
	Failure      Failure
	RestartWatch RestartWatch
	Replaced     ReplacedMaster

	Alert, ShortAlert  bool // see sentinel.Alert
	FencedBySwitchover bool

	lastNumber uint64 // see FailoverRecord
	unfinished Failover
}

// Step handles one input. It is the only way to change or read a Machine.
func (m *Machine) Step(now time.Time, in Input) Output {
	m.advanceClock(now)
	switch in := in.(type) {
	case Tick:
		m.tick()
	case Members:
		m.setMembers(in)
	case Report:
		m.handleReport(in)
	case MissedPoll:
		m.handleMissedPoll(in.Via, in.StartedAt)
	case Event:
		m.handleEvent(in)
	case Probe:
		m.handleProbe(in)
	case NodeProbe:
		m.handleNodeProbe(in)
	case Suspicion:
		m.handleDoubt(in.Seq)
	case ProbeRequest:
		m.requestProbe()
	case ManualFence:
		m.setManualFence(in)
	case DemotionResult:
		m.handleDemotion(in)
	case Lineage:
		m.inheritLineage(in)
	case FailoverRecord:
		m.inheritFailovers(in)
	}
	m.updateStreams()
	m.updateNodes()
	m.updateReplicaSet()
	m.updateReplacement()

	out := Output{Snapshot: m.takeSnapshot(), Poll: m.wantPoll, Logs: m.logQueue}
	if m.logQueue = nil; m.wantPoll {
		m.wantPoll, m.polledAt = false, now
	}
	out.WakeAt = m.nextTick()
	m.scheduleJobs(&out)
	return out
}

// takeSnapshot returns the current state, and attaches it to the current View.
func (m *Machine) takeSnapshot() *Snapshot {
	t := m.tallySentinels()
	s := &Snapshot{
		MasterStats: m.stats(t), TakenAt: m.now, Foreign: maps.Clone(m.foreign), Lineage: m.lineage, Streams: m.streams, Sentinels: t,
		Nodes: m.otherNodes, MasterProbe: m.probes[m.addr], Failure: m.failure(), RestartWatch: m.restartWatch(t), Replaced: m.replacedMaster(t),
		Alert: !m.alertDeadline().IsZero(), ShortAlert: !m.shortAlertDeadline().IsZero(), FencedBySwitchover: m.isFencedBySwitchover(),
		lastNumber: m.lastNumber, unfinished: m.unfinishedFailover(),
	}
	m.view.stats.Store(&s.MasterStats)
	return s
}
