package health

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"holdfast/sentinel"
)

// outlook says what holdfast and the Sentinels will do about a master that does not reply or needs a
// failover, and when. Otherwise it only warns of missing Sentinels. maxWait is how long commands are
// held, in seconds.
func outlook(now time.Time, m sentinel.MasterStats, maxWait float64) string {
	text := describeCurrentRequest(now, m)
	switch {
	case m.Silent:
		text = strings.TrimSpace(text + " " + sentinelOutlook(now, m, text != ""))
	case text != "":
	case m.View.Serving() && m.SightedSentinels < m.NeededSentinels:
		return "holdfast keeps serving the last master that the Sentinels named. " + describeMissingSentinels(m)
	default:
		return ""
	}
	if !m.View.Serving() && maxWait > 0 {
		text += fmt.Sprintf(" A command waits up to %v for a master (max_wait), then gets an error.", time.Duration(maxWait*float64(time.Second)))
	}
	return text
}

// sentinelOutlook is the Sentinels' part of outlook. If requesting is set, a request may end their
// wait early.
func sentinelOutlook(now time.Time, m sentinel.MasterStats, requesting bool) string {
	d := m.Detection
	switch {
	case m.Candidate != "":
		return fmt.Sprintf("The Sentinels are promoting %s.", m.Candidate)
	case m.SightedSentinels < m.NeededSentinels:
		return describeMissingSentinels(m)
	case d.Agreed && m.Abandoned.Times > 0 && m.Abandoned.Last.After(m.Reached):
		return fmt.Sprintf("The Sentinels consider the master down, but aborted a failover %s (%s). They try again after twice their failover-timeout.",
			formatAgo(now, m.Abandoned.Last), m.Abandoned.Why)
	case d.Agreed:
		return "The Sentinels consider the master down. Next " + afterDetection(m)
	case !d.DownAt.IsZero():
		wait := max(d.DownAt.Sub(now).Round(time.Second), time.Second)
		subject := "The Sentinels will"
		if requesting {
			subject = "On their own, the Sentinels would"
		}
		return fmt.Sprintf("%s wait about %v more before they consider the master down (down-after-milliseconds %d). Then %s",
			subject, wait, d.DownAfter.Milliseconds(), afterDetection(m))
	case d.Hearing > 0:
		return fmt.Sprintf("The master still replies to %d of %s, so no failover is expected. Check the network between holdfast and the master.",
			d.Hearing, formatCountOf(m.KnownSentinels, "Sentinel"))
	}
	return "Too few Sentinels report on this master to tell when they will consider it down."
}

// describeMissingSentinels allows for Sentinels that only holdfast cannot reach.
func describeMissingSentinels(m sentinel.MasterStats) string {
	return fmt.Sprintf("A failover needs %s, but holdfast reaches %d of %d. If the others are down, no failover is possible.",
		formatCountOf(m.NeededSentinels, "Sentinel"), m.SightedSentinels, m.KnownSentinels)
}

// afterDetection says what follows once the Sentinels consider the master down.
func afterDetection(m sentinel.MasterStats) string {
	if !slices.ContainsFunc(m.Replicas, func(r sentinel.Replica) bool { return r.Refused == "" && r.Priority != 0 }) {
		return "they look for a replica to promote, but none is eligible now."
	}
	return "they elect a leader, which promotes a replica, and holdfast sends commands there."
}
