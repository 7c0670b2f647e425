package health

import (
	"slices"

	"holdfast/sentinel"
)

// withoutStale returns a copy of stats in which no observation is presented as current after its
// source has stopped replying. The status and the metrics are built from it.
func withoutStale(stats sentinel.Stats) sentinel.Stats {
	stats.Sentinels, stats.Masters = slices.Clone(stats.Sentinels), slices.Clone(stats.Masters)
	connected := 0
	for i := range stats.Sentinels {
		if s := &stats.Sentinels[i]; s.Connected {
			connected++
		} else {
			s.Tilt = false
		}
	}
	for i := range stats.Masters {
		m := &stats.Masters[i]
		// The tracker tolerates a failed poll, but the count must agree with the list of Sentinels.
		m.SightedSentinels = min(m.SightedSentinels, connected)
		m.Stale.List = m.Stale.List || connected == 0
		m.Replicas = m.Stale.Mask(m.Replicas)
		m.View.Proven = m.View.Proven && !m.Silent
		if m.Stale.Attached {
			m.AttachedReplicas = 0
		}
	}
	return stats
}
