package sentinel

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
	noFailure      failureKind = iota
	masterCrashed              // it refuses connections
	masterOutdated             // it has restarted with less data than a replica
	masterDemoted              // it is a replica, although the Sentinels name it as master
)

// failureID identifies a failure for as long as it lasts.
type failureID struct {
	kind   failureKind
	master masterConfig
	outage uint64 // see View.Failover
}

// failure is a state of the master that Sentinel would repair late or not at all.
type failure struct {
	failureID
	cause string     // for an operator
	data  dataSample // the master's data when it was last served; zero if that is unknown

	restarted nodeinfo.History // with masterOutdated, the history of the new process
}

// minDemotedTime is how long the master must have been a replica to count as failed. A switchover
// through another holdfast undoes its demotion at about the time at which the fence ends.
const minDemotedTime = time.Second

// failure returns the failure for which a failover should be requested, or the zero value.
func (m *stateMachine) failure() failure {
	if !m.opts.requestFailover || m.view.State != Doubt && m.view.State != Verifying || m.conflict != "" {
		return failure{}
	}
	f := failure{failureID: failureID{master: masterConfig{m.addr, m.epoch}, outage: m.failoverNumber()}}
	if m.lineage.Accepted.isFromNode(m.addr, m.announcedMaster()) {
		f.data = m.lineage.Accepted
	}
	switch p := m.probes[m.addr]; {
	case p.connRefused:
		f.kind, f.cause = masterCrashed, fmt.Sprintf("the master %s refuses connections", m.addr)
	case m.outdatedReason() != "":
		f.kind, f.cause, f.restarted = masterOutdated, m.outdatedReason(), m.lineage.Last.history()
	case p.status == statusReplica && p.startedAt.Sub(m.view.Since) >= minDemotedTime:
		f.kind, f.cause = masterDemoted, "the master "+p.reason
	default:
		return failure{}
	}
	return f
}

// outdatedReason returns why a restarted master is not served with failover.on_crash: request, or
// "".
func (m *stateMachine) outdatedReason() string {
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
func (m *stateMachine) mayBeRequested() bool {
	if !m.opts.requestFailover || m.view.State != Doubt {
		return false
	}
	for _, s := range m.sentinels {
		if s.failoverStartedAt.After(m.masterChangedAt) && m.now.Sub(s.failoverStartedAt) < electionTime {
			return true
		}
	}
	return false
}

// restartWatch is what the state machine knows about a master that may restart, or just has.
type restartWatch struct {
	addr     string // "" if the master is not to be watched
	baseline restartBaseline
}

// restartWatch returns the master to watch. Unlike failure, it applies during a failover too: the
// selected replica can copy the master until it is promoted.
func (m *stateMachine) restartWatch(t sentinelTally) restartWatch {
	if !m.opts.requestFailover || !m.outage.active && m.outdatedReason() == "" ||
		slices.ContainsFunc(t.reachable, func(r report) bool { return r.downAfter < minDownAfterForPause }) {
		return restartWatch{}
	}
	p, baseline := m.probes[m.addr], m.restartBaseline(m.addr)
	restarting := (p.connRefused || p.status == statusLoading) && m.now.Sub(m.outage.Began) < maxRestartWatch
	if len(baseline.replicas) == 0 || !restarting && !baseline.outdated {
		return restartWatch{}
	}
	return restartWatch{m.addr, baseline}
}

const (
	maxRestartWatch = time.Minute // after that, only the tracker's probes notice a restart

	// restartPause is how long an outdated master is paused.
	restartPause = 3 * time.Second
	// minDownAfterForPause leaves time for the requested failover to be announced before the pause
	// makes a Sentinel start another.
	minDownAfterForPause = restartPause + announcementTime
)
