package sentinel

import (
	"time"

	"holdfast/config"
)

// jobKind says what a job does, and which input is its result.
type jobKind uint8

// The kinds of jobs.
const (
	probeMaster jobKind = iota // probe the master, or the replica that is about to replace it; results in a probeResult
	probeNode                  // probe another node; results in a nodeVersion
	demoteOld                  // demote an old master; results in a demotionResult
)

// jobID identifies a job for as long as it is wanted.
type jobID struct {
	kind     jobKind
	addr     string
	demotion demotion // for demoteOld
}

// job is work that needs the network.
type job struct {
	jobID
	dueAt time.Time // it must not start earlier, but may continue if it is running

	// For probeMaster.
	baseline         restartBaseline
	needsMinReplicas bool // also read min-replicas-to-write

	version nodeVersion // for probeNode
}

// scheduleJobs lists the wanted jobs in out, and moves its wakeAt to the first that is not due yet.
func (m *stateMachine) scheduleJobs(out *output) {
	if d, at := m.nextDemotion(); d.oldMaster != "" {
		out.jobs = append(out.jobs, job{jobID: jobID{demoteOld, d.oldMaster, d}, dueAt: at})
	}
	if v := m.nextVersionQuery(out.Replicas); v.addr != "" {
		out.jobs = append(out.jobs, job{jobID: jobID{kind: probeNode, addr: v.addr}, version: v})
	}
	if addr, at := m.nextProbe(); addr != "" {
		out.jobs = append(out.jobs, job{jobID: jobID{kind: probeMaster, addr: addr}, dueAt: at,
			baseline: m.restartBaseline(addr), needsMinReplicas: m.view.ReplicaSet().BelowMinReplicas})
	}
	for _, j := range out.jobs {
		if j.dueAt.After(m.now) && (out.wakeAt.IsZero() || j.dueAt.Before(out.wakeAt)) {
			out.wakeAt = j.dueAt
		}
	}
}

// nextProbe returns which node to probe next, and when. addr is "" if there is none.
func (m *stateMachine) nextProbe() (addr string, at time.Time) {
	interval := probeRetryInterval
	if f := m.activeFence(); f != nil && f.candidate != "" {
		if f.promotedAt.IsZero() || m.opts.release == config.Promoted {
			interval = promotionProbeInterval
		}
		return f.candidate, m.probes[f.candidate].startedAt.Add(interval)
	}
	if m.view.State == Serving || m.view.State == Fenced {
		interval = m.replicaProbeInterval()
		switch t := m.tallySentinels(); {
		case len(t.reachable) < t.quorum:
			interval = min(interval, noQuorumProbeInterval)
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
