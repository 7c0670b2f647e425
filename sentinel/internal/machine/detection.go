package machine

import (
	"math"
	"slices"
	"strconv"
	"time"
)

// Detection describes how far the Sentinels are in detecting that the master is down. It is for
// the status and readiness; no decision of the Machine depends on it.
type Detection struct {
	Agreed    bool          // a quorum of Sentinels considers the master down
	Hearing   int           // Sentinels that still get replies from the master
	DownAt    time.Time     // when a quorum is expected to consider it down; zero if that is not expected
	DownAfter time.Duration // down-after-milliseconds of the Sentinel that completes the quorum
}

// pingTimes is what a Sentinel reports about its PINGs to the master.
type pingTimes struct {
	reported  bool
	sinceOK   time.Duration // since the last valid reply
	pending   time.Duration // since the oldest PING without a valid reply; 0 if there is none
	downAfter time.Duration // unlike report.DownAfter, not limited to an hour
}

// parsePingTimes parses the reply to SENTINEL MASTER.
func parsePingTimes(fields map[string]string) pingTimes {
	p := pingTimes{
		sinceOK: parseMillis(fields["last-ok-ping-reply"]), pending: parseMillis(fields["last-ping-sent"]),
		downAfter: parseMillis(fields["down-after-milliseconds"]),
	}
	p.reported = fields["last-ok-ping-reply"] != "" && p.downAfter > 0
	return p
}

// parseMillis parses a duration in milliseconds. It returns 0 if text is not a number.
func parseMillis(text string) time.Duration {
	ms, _ := strconv.ParseInt(text, 10, 64)
	return time.Duration(min(ms, math.MaxInt64/int64(time.Millisecond))) * time.Millisecond
}

// maxPingGap is the longest time between two replies of a healthy master. Sentinel sends a PING a
// second after the last reply.
const maxPingGap = 2 * time.Second

// expectedDownAt returns when the Sentinel will consider the master down if it gets no further
// reply. Like sentinelCheckSubjectivelyDown, it counts from the pending PING if there is one.
func (r Report) expectedDownAt() time.Time {
	elapsed := r.Pings.sinceOK
	if r.Pings.pending > 0 {
		elapsed = r.Pings.pending
	}
	return r.ReceivedAt.Add(r.Pings.downAfter - elapsed)
}

// hearsMaster reports whether the Sentinel gets replies from the master although holdfast does not.
// A reply from before holdfast's first failed probe does not show that.
func (m *Machine) hearsMaster(r Report) bool {
	return r.Pings.sinceOK < maxPingGap && r.ReceivedAt.Add(-r.Pings.sinceOK).After(m.lastReplyAt.Add(maxPingGap))
}

// isMasterSilent reports whether the last probe of the master got no reply.
func (m *Machine) isMasterSilent() bool {
	status := m.probes[m.addr].Status
	return status == StatusTimeout || status == StatusConnFailed
}

// detection returns the Sentinels' progress while the master is silent, and otherwise the zero
// value.
func (m *Machine) detection(t Tally) (d Detection) {
	if !m.isMasterSilent() {
		return d
	}
	down, quorum := 0, t.Known
	var waiting []Report
	for _, r := range t.Reachable {
		if r.Addr != m.addr || r.Tilt {
			continue
		}
		quorum = min(quorum, max(r.Quorum, 1))
		switch {
		case r.seesMasterDown():
			down++
		case !r.Pings.reported:
		case m.hearsMaster(r):
			d.Hearing++
		default:
			waiting = append(waiting, r)
		}
	}
	d.Agreed = down > 0 && down >= quorum
	if missing := quorum - down; 0 < missing && missing <= len(waiting) {
		slices.SortFunc(waiting, func(a, b Report) int { return a.expectedDownAt().Compare(b.expectedDownAt()) })
		last := waiting[missing-1]
		d.DownAt, d.DownAfter = last.expectedDownAt(), last.Pings.downAfter
	}
	return d
}
