package health

import (
	"slices"
	"time"

	"holdfast/internal/nodeinfo"
	"holdfast/sentinel"
)

// A master is lost if the Sentinels say that it is down, or that they do not monitor it. That is the
// same on every machine, so it must not decide which of them serves the other masters.

// lossSettleTime is how long the machines may disagree on whether a master is lost. For that long
// after each change, a machine neither asks for a takeover because of that master, nor offers one
// without it. Otherwise the address would move to the machine that was the first, or the last, to know.
const lossSettleTime = 10 * time.Second

// masterLoss is the recent history of one master.
type masterLoss struct {
	since        time.Time // zero unless it is lost
	ignoredUntil time.Time
	unmonitored  bool
}

// isUnmonitored reports whether most Sentinels answer that they do not know m, and at most one, which
// is silent, may still monitor it. That stays so if they stop answering.
func (l masterLoss) isUnmonitored(m sentinel.MasterStats, sentinels []sentinel.SentinelStats) bool {
	return m.SightedSentinels == 0 && m.KnownSentinels <= 1 &&
		(l.unmonitored || 2*countReports(m, sentinels, func(r sentinel.Report) bool { return !r.Known }) > len(sentinels))
}

// isDead reports whether enough Sentinels for a failover consider m down.
func isDead(m sentinel.MasterStats, sentinels []sentinel.SentinelStats) bool {
	return !m.View.Serving() && max(m.NeededSentinels, 1) <=
		countReports(m, sentinels, func(r sentinel.Report) bool { return r.Address == m.View.Master && nodeinfo.ParseFlags(r.Flags).Down })
}

// countReports returns how many connected Sentinels have a matching report on m.
func countReports(m sentinel.MasterStats, sentinels []sentinel.SentinelStats, match func(sentinel.Report) bool) (n int) {
	for _, s := range sentinels {
		if s.Connected && slices.ContainsFunc(s.Masters, func(r sentinel.Report) bool { return r.Name == m.View.Name && match(r) }) {
			n++
		}
	}
	return n
}

// withoutLost returns the masters that decide this node's standing, and those that it must reach
// to take the addresses from another. If all are lost, none is left out.
func (e *evaluator) withoutLost(now time.Time, masters []sentinel.MasterStats, sentinels []sentinel.SentinelStats) (forStanding, forTakeover []sentinel.MasterStats) {
	if e.losses == nil {
		e.losses = make(map[string]masterLoss)
	}
	for _, m := range masters {
		l := e.losses[m.View.Name]
		l.unmonitored = l.isUnmonitored(m, sentinels)
		lost := l.unmonitored || isDead(m, sentinels)
		switch {
		case !lost:
			l.since = time.Time{}
		case l.since.IsZero():
			l.since = now
		case now.Sub(l.since) >= lossSettleTime/2: // before any other machine offers a takeover
			l.ignoredUntil = now.Add(lossSettleTime)
		}
		e.losses[m.View.Name] = l
		if !lost && !now.Before(l.ignoredUntil) {
			forStanding = append(forStanding, m)
		}
		if !lost || now.Sub(l.since) < lossSettleTime {
			forTakeover = append(forTakeover, m)
		}
	}
	if len(forStanding) == 0 {
		return masters, masters
	}
	return forStanding, forTakeover
}
