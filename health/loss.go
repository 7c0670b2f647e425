package health

import (
	"slices"

	"holdfast/internal/loss"
	"holdfast/proxy"
)

// addVerdicts adds the verdicts on lost writes to a master whose failovers are listed.
func (m *Master) addVerdicts(verdicts []loss.Verdict) {
	m.Verdicts = nonNil(verdicts)
	for i, f := range m.Failovers {
		if j := slices.IndexFunc(verdicts, func(v loss.Verdict) bool { return v.Failover == f.Number }); j >= 0 {
			m.Failovers[i].Verdict = &verdicts[j]
		}
	}
}

// Loss says whether writes were lost in the failover, or returns "" if nothing is known yet.
func (f Failover) Loss() string {
	switch {
	case f.Verdict != nil:
		return f.Verdict.String()
	case f.Lost > 0: // the status of an earlier release
		return "the new master lacks at least " + formatBytes(uint64(f.Lost)) + " of writes and Sentinel messages"
	}
	return ""
}

// maxListedRestarts is as many as the list of failovers has.
const maxListedRestarts = 10

// unlistedVerdicts returns the verdicts that belong to no failover, because the master came back between
// two probes. The most recent is first.
func unlistedVerdicts(m Master) (all []loss.Verdict) {
	for _, v := range slices.Backward(m.Verdicts) {
		if v.Failover == 0 && len(all) < maxListedRestarts {
			all = append(all, v)
		}
	}
	return all
}

func (out metricSink) verdicts(m proxy.MasterStats) {
	t := m.VerdictTotals
	out.counterVec("loss_verdicts_total", "Failovers, interruptions and restarts of the master, by what is known about lost writes: none, at_most or unknown.", "lost",
		map[string]uint64{string(loss.None): t.None, string(loss.AtMost): t.AtMost, string(loss.Unknown): t.Unknown}, "master", m.Name)
	out.counter("possibly_lost_writes_total", "Upper bound on the writes that this holdfast acknowledged and a new master lacks. Verdicts of unknown add nothing.", t.Writes, "master", m.Name)
}
