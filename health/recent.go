package health

import (
	"slices"
	"time"

	"holdfast/doctor"
	"holdfast/internal/recent"
)

// withRecentCounts returns a copy of snap in which each counter that causes a trouble has only its
// recent increase. The names of the counters are part of the handover format.
func (s *Server) withRecentCounts(snap doctor.Snapshot) doctor.Snapshot {
	now, counters := snap.Now, &s.recentCounts
	snap.TurnedAway = counters.Observe(now, "turned away", snap.Proxy.TurnedAway, "").Count
	snap.LostLines = counters.Observe(now, "lines", s.sources.lostLines(), "").Count
	snap.Unreplicated = make(map[string]uint64)
	snap.Proxy.Masters, snap.Routers = slices.Clone(snap.Proxy.Masters), slices.Clone(snap.Routers)
	for i := range snap.Proxy.Masters {
		m := &snap.Proxy.Masters[i]
		snap.Unreplicated[m.Name] = counters.Observe(now, "unreplicated "+m.Name, m.Refused["unreplicated"], "").Count
		unexpected := counters.Observe(now, "unexpected "+m.Name, m.Unexpected, m.UnexpectedFrom)
		m.Unexpected, m.UnexpectedFrom = unexpected.Count, unexpected.Node
	}
	for i := range snap.Routers {
		r := &snap.Routers[i]
		r.Rejected = recentByKey(counters, now, "vip rejected "+r.Name, r.Rejected)
		r.Alarms = recentByKey(counters, now, "vip alarms "+r.Name, r.Alarms)
		r.Failures = recentByKey(counters, now, "vip failures "+r.Name, r.Failures)
	}
	return snap
}

func recentByKey[N int | uint64](counters *recent.Counters, now time.Time, name string, totals map[string]N) map[string]N {
	increases := make(map[string]N, len(totals))
	for key, total := range totals {
		increases[key] = N(counters.Observe(now, name+" "+key, uint64(total), "").Count)
	}
	return increases
}
