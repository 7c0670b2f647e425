package health

import (
	"fmt"
	"time"

	"holdfast/sentinel"
)

// describeCurrentRequest says what holdfast has asked the Sentinels during the current outage, or
// why it has not asked yet (failover.on_crash: request). It returns "" if neither applies.
func describeCurrentRequest(now time.Time, m sentinel.MasterStats) string {
	switch r := m.Request; {
	case r.Waiting != "":
		return fmt.Sprintf("A failover is needed, because %s. holdfast has not requested one yet, because %s.", r.Cause, r.Waiting)
	case !m.Unserved.IsZero() && !r.At.Before(m.Unserved):
		return fmt.Sprintf("holdfast asked Sentinel %s for a failover %s, because %s.", r.Sentinel, formatAgo(now, r.At), r.Cause)
	}
	return ""
}

// formatLastRequest describes the last failover that holdfast has requested. It returns "" if there
// is none, or if holdfast is waiting to request another.
func formatLastRequest(now time.Time, m Master) string {
	r := m.Request
	if r.At.IsZero() || r.Waiting != "" {
		return ""
	}
	return fmt.Sprintf("holdfast has requested %s, most recently from Sentinel %s %s (cause: %s).", formatCountOf(m.Requests, "failover"), r.Sentinel, formatAgo(now, r.At), r.Cause)
}
