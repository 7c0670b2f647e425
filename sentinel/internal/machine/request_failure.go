package machine

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"holdfast/internal/nodeinfo"
)

// failureKind is a reason to request a failover.
type failureKind uint8

const (
	NoFailure      failureKind = iota
	masterCrashed              // it refuses connections
	masterOutdated             // it has restarted with less data than a replica
	masterDemoted              // it is a replica, although the Sentinels name it as master
)

// FailureID identifies a failure for as long as it lasts.
type FailureID struct {
	Kind   failureKind
	Master MasterConfig
	Outage uint64 // see View.Failover
}

// Failure is a state of the master that Sentinel would repair late or not at all.
type Failure struct {
	FailureID
	Cause string     // for an operator
	Data  dataSample // the master's data when it was last served; zero if that is unknown

	Restarted nodeinfo.History // with masterOutdated, the history of the new process

	restartedKeys int64 // and its number of keys
	wasOutdated   bool  // the master's last process had less data than a replica
}

// IsUrgent reports whether the request must not wait for other nodes, because the probed replica has
// data that it is about to discard.
func (f Failure) IsUrgent(p Probe) bool {
	return f.Kind == masterOutdated && !p.Loading && p.isAhead(f.Data, f.Restarted, f.restartedKeys)
}

// minDemotedTime is how long the master must have been a replica to count as failed. A switchover
// through another holdfast undoes its demotion at about the time at which the fence ends.
const minDemotedTime = time.Second

// failure returns the failure for which a failover should be requested, or the zero value.
func (m *Machine) failure() Failure {
	if !m.opts.RequestFailover || m.view.State != Doubt && m.view.State != Verifying || m.conflict != "" {
		return Failure{}
	}
	f := Failure{FailureID: FailureID{Master: MasterConfig{m.addr, m.epoch}, Outage: m.failoverNumber()}, wasOutdated: m.outdatedReason() != ""}
	if m.lineage.Accepted.isFromNode(m.addr, m.announcedMaster()) {
		f.Data = m.lineage.Accepted
	}
	switch p := m.probes[m.addr]; {
	case p.ConnRefused:
		f.Kind, f.Cause = masterCrashed, fmt.Sprintf("the master %s refuses connections", m.addr)
	case m.outdatedReason() != "":
		f.Kind, f.Cause, f.Restarted = masterOutdated, m.outdatedReason(), m.lineage.Last.history()
		f.restartedKeys = m.lineage.Last.Keys
	case p.Status == StatusReplica && p.StartedAt.Sub(m.view.Since) >= minDemotedTime:
		f.Kind, f.Cause = masterDemoted, "the master "+p.Reason
	default:
		return Failure{}
	}
	return f
}

// outdatedReason returns why a restarted master is not served with failover.on_crash: request, or
// "".
func (m *Machine) outdatedReason() string {
	if l := &m.lineage; len(l.Ahead) > 0 && l.Last.Address == m.addr {
		return fmt.Sprintf("the master %s restarted with less data than %s", m.addr, strings.Join(l.Ahead, " and "))
	}
	return ""
}

// electionTime is how long a requested failover may take from +try-failover to +elected-leader. It
// is a few ticks of the Sentinel's timer.
const electionTime = 500 * time.Millisecond

// mayBeRequested reports whether a failover may just have been requested. A master that returns at
// that moment has no replica in sync, so it must not be served until the fence is raised.
func (m *Machine) mayBeRequested() bool {
	if !m.opts.RequestFailover || m.view.State != Doubt {
		return false
	}
	for _, s := range m.sentinels {
		if s.failoverStartedAt.After(m.masterChangedAt) && m.now.Sub(s.failoverStartedAt) < electionTime {
			return true
		}
	}
	return false
}

// RestartWatch is what the state machine knows about a master that may restart, or just has.
type RestartWatch struct {
	Addr     string // "" if the master is not to be watched
	Baseline RestartBaseline
}

// restartWatch returns the master to watch. Unlike failure, it applies during a failover too: the
// selected replica can copy the master until it is promoted.
func (m *Machine) restartWatch(t Tally) RestartWatch {
	if !m.opts.RequestFailover || !m.outage.active && m.outdatedReason() == "" ||
		slices.ContainsFunc(t.Reachable, func(r Report) bool { return r.DownAfter < minDownAfterForPause }) {
		return RestartWatch{}
	}
	p, baseline := m.probes[m.addr], m.restartBaseline(m.addr)
	restarting := (p.ConnRefused || p.Status == StatusLoading) && m.now.Sub(m.outage.Began) < maxRestartWatch
	if len(baseline.Replicas) == 0 || !restarting && !baseline.Outdated {
		return RestartWatch{}
	}
	return RestartWatch{m.addr, baseline}
}

const (
	maxRestartWatch = time.Minute // after that, only the tracker's probes notice a restart

	// RestartPause is how long an outdated master is paused.
	RestartPause = 3 * time.Second
	// minDownAfterForPause leaves time for the requested failover to be announced before the pause
	// makes a Sentinel start another.
	minDownAfterForPause = RestartPause + announcementTime
)
