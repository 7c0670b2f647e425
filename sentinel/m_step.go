package sentinel

import (
	"maps"
	"time"
)

// input is something that has happened: one of the types below, or a report, event, probeResult,
// nodeVersion, demotionResult or manualFence. A predecessor's Lineage may be the first one.
type input interface{ isInput() }

type (
	// tickInput is the passing of time. It is due at output.wakeAt, and harmless at any other time.
	tickInput struct{}
	// memberList replaces the list of watched Sentinels.
	memberList []member
	// missedPoll is a poll of a Sentinel that is overdue or has failed.
	missedPoll struct {
		via       string
		startedAt time.Time
	}
	// suspicion is evidence from the data path against the View numbered Seq.
	suspicion struct{ Seq uint64 }
	// probeRequest asks for a probe of the master that starts after now.
	probeRequest struct{}
)

func (tickInput) isInput()      {}
func (memberList) isInput()     {}
func (missedPoll) isInput()     {}
func (suspicion) isInput()      {}
func (probeRequest) isInput()   {}
func (report) isInput()         {}
func (event) isInput()          {}
func (probeResult) isInput()    {}
func (nodeVersion) isInput()    {}
func (demotionResult) isInput() {}
func (manualFence) isInput()    {}
func (Lineage) isInput()        {}

// output is what the caller of step must publish and do.
type output struct {
	*snapshot
	poll   bool // poll all Sentinels now
	logs   []logEntry
	jobs   []job     // all that should be running; the caller starts the new ones and cancels the others
	wakeAt time.Time // when the next tickInput is due; zero if none is
}

// snapshot is the state after a step. It is immutable.
type snapshot struct {
	MasterStats

	takenAt      time.Time
	foreign      map[string]bool // addresses of Sentinels that belong to another group
	lineage      Lineage
	streams      streamHistory
	sentinels    sentinelTally
	masterProbe  probeResult // the latest, whatever its result
	failure      failure
	restartWatch restartWatch

	alert, shortAlert  bool // see sentinel.Alert
	fencedBySwitchover bool
}

// step handles one input. It is the only way to change or read a stateMachine.
func (m *stateMachine) step(now time.Time, in input) output {
	m.advanceClock(now)
	switch in := in.(type) {
	case tickInput:
		m.tick()
	case memberList:
		m.setMembers(in)
	case report:
		m.handleReport(in)
	case missedPoll:
		m.handleMissedPoll(in.via, in.startedAt)
	case event:
		m.handleEvent(in)
	case probeResult:
		m.handleProbe(in)
	case nodeVersion:
		m.handleVersion(in)
	case suspicion:
		m.handleDoubt(in.Seq)
	case probeRequest:
		m.requestProbe()
	case manualFence:
		m.setManualFence(in)
	case demotionResult:
		m.handleDemotion(in)
	case Lineage:
		m.inheritLineage(in)
	}
	m.updateStreams()
	m.updateReplicaSet(m.currentReplicas())

	out := output{snapshot: m.takeSnapshot(), poll: m.wantPoll, logs: m.logQueue}
	if m.logQueue = nil; m.wantPoll {
		m.wantPoll, m.polledAt = false, now
	}
	out.wakeAt = m.nextTick()
	m.scheduleJobs(&out)
	return out
}

// takeSnapshot returns the current state, and attaches it to the current View.
func (m *stateMachine) takeSnapshot() *snapshot {
	t := m.tallySentinels()
	s := &snapshot{
		MasterStats: m.stats(t), takenAt: m.now, foreign: maps.Clone(m.foreign), lineage: m.lineage, streams: m.streams, sentinels: t,
		masterProbe: m.probes[m.addr], failure: m.failure(), restartWatch: m.restartWatch(t),
		alert: !m.alertDeadline().IsZero(), shortAlert: !m.shortAlertDeadline().IsZero(), fencedBySwitchover: m.isFencedBySwitchover(),
	}
	m.view.stats.Store(&s.MasterStats)
	return s
}
