package doctor

import (
	"slices"

	"holdfast/internal/loss"
	"holdfast/internal/recent"
	"holdfast/proxy"
)

// checkLostWrites reports, for each former master, the latest recent verdict that does not rule out a loss.
func (s Snapshot) checkLostWrites(l *troubleList, traffic proxy.MasterStats) {
	reported := map[string]bool{}
	for _, v := range slices.Backward(traffic.Verdicts) {
		if v.Lost != loss.None && recent.Includes(s.Now, v.At) && !reported[v.From] {
			l.add("writes-maybe-lost", traffic.Name, v.From, "master %s, %s at %s: %s", traffic.Name, v.Event(), v.At.Format("15:04:05 MST"), v)
			reported[v.From] = true
		}
	}
}
