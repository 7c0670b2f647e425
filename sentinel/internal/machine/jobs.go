package machine

import (
	"time"

	"holdfast/config"
)

// JobKind says what a job does, and which input is its result.
type JobKind uint8

// The kinds of jobs.
const (
	ProbeMaster JobKind = iota // probe the master, or the replica that is about to replace it; results in a Probe
	ProbeNode                  // probe another node; results in a NodeProbe
	DemoteOld                  // demote an old master; results in a DemotionResult
)

// JobID identifies a job for as long as it is wanted.
type JobID struct {
	Kind     JobKind
	Addr     string
	Demotion Demotion // for DemoteOld
}

// Job is work that needs the network.
type Job struct {
	JobID
	DueAt time.Time // it must not start earlier, but may continue if it is running

	// For ProbeMaster.
	Baseline         RestartBaseline
	NeedsMinReplicas bool // also read min-replicas-to-write

	NeedsSettings bool // for ProbeNode
}

// scheduleJobs lists the wanted jobs in out, and moves its WakeAt to the first that is not due yet.
func (m *Machine) scheduleJobs(out *Output) {
	if d, at := m.nextDemotion(); d.OldMaster != "" {
		out.Jobs = append(out.Jobs, Job{JobID: JobID{DemoteOld, d.OldMaster, d}, DueAt: at})
	}
	if m.probes[m.addr].Status != StatusUnprobed {
		out.Jobs = append(out.Jobs, m.nodeProbes()...)
	}
	if addr, at := m.nextProbe(); addr != "" {
		out.Jobs = append(out.Jobs, Job{JobID: JobID{Kind: ProbeMaster, Addr: addr}, DueAt: at,
			Baseline: m.restartBaseline(addr), NeedsMinReplicas: m.view.ReplicaSet().BelowMinReplicas})
	}
	for _, j := range out.Jobs {
		if j.DueAt.After(m.now) && (out.WakeAt.IsZero() || j.DueAt.Before(out.WakeAt)) {
			out.WakeAt = j.DueAt
		}
	}
}

// nextProbe returns which node to probe next, and when. addr is "" if there is none.
func (m *Machine) nextProbe() (addr string, at time.Time) {
	interval := probeRetryInterval
	if f := m.activeFence(); f != nil && f.candidate != "" {
		if f.promotedAt.IsZero() || m.opts.Release == config.Promoted {
			interval = promotionProbeInterval
		}
		return f.candidate, m.probes[f.candidate].StartedAt.Add(interval)
	}
	if m.view.State == Serving || m.view.State == Fenced && !m.isCoordinating() {
		interval = m.replicaProbeInterval()
		switch t := m.tallySentinels(); {
		case len(t.Reachable) < t.Quorum:
			interval = min(interval, noQuorumProbeInterval)
		case t.Responsive < t.Quorum:
			interval = probeRetryInterval
		}
	}
	if !m.suspectedAt.IsZero() {
		interval = min(interval, MinProbeInterval)
	}
	if m.probeRequestedAt.After(m.probes[m.addr].StartedAt) {
		interval = promotionProbeInterval
	}
	return m.addr, m.probes[m.addr].StartedAt.Add(interval)
}
