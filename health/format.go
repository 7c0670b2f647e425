package health

import (
	"net"
	"strconv"
	"strings"
	"time"

	"holdfast/internal/plural"
	"holdfast/internal/units"
)

// formatSeconds formats a duration given in seconds: 0.15ms, 78ms, 1.1s, 3m12s, 4h5m, 12d4h.
func formatSeconds(seconds float64) string {
	d := time.Duration(seconds * float64(time.Second))
	switch {
	case 5*time.Microsecond <= d && d < 10*time.Millisecond:
		return strconv.FormatFloat(d.Round(10*time.Microsecond).Seconds()*1e3, 'g', 2, 64) + "ms"
	case d < time.Second:
		return strconv.FormatInt(d.Milliseconds(), 10) + "ms"
	case d < time.Minute:
		return strconv.FormatFloat(d.Seconds(), 'f', 1, 64) + "s"
	case d < time.Hour:
		return d.Round(time.Second).String()
	}
	const day = 24 * time.Hour
	hours := d.Truncate(time.Hour)
	if d < day {
		return strings.TrimSuffix(d.Truncate(time.Minute).String(), "0s")
	}
	return strconv.Itoa(int(d/day)) + "d" + strconv.Itoa(int(hours%day/time.Hour)) + "h"
}

// formatLatency formats one of the figures of l, or returns "-" if no command was timed.
func formatLatency(l Latency, seconds float64) string {
	if l.Commands == 0 {
		return "-"
	}
	return formatSeconds(seconds)
}

// formatAgo formats how long ago at was, or returns "never" for the zero time.
func formatAgo(now, at time.Time) string {
	if at.IsZero() {
		return "never"
	}
	return formatElapsed(now, at) + " ago"
}

// formatElapsed formats the duration between since and now.
func formatElapsed(now, since time.Time) string {
	return formatSeconds(max(now.Sub(since).Seconds(), 0))
}

func formatCount(n uint64) string { return units.Count(n) }

// formatClients formats a number of clients: "1 client", "2 clients".
func formatClients(n int) string { return formatCountOf(n, "client") }

// formatCountOf is formatCount followed by a noun.
func formatCountOf[N int | uint64](n N, noun string) string {
	return formatCount(uint64(n)) + " " + plural.Noun(n, noun)
}

// formatListener formats the address of a listener. A wildcard address is reported as configured in
// some places (0.0.0.0:6379, :6379) and as bound in others ([::]:6379), so all these forms are
// shown as *:6379.
func formatListener(address string) string {
	host, port, err := net.SplitHostPort(address)
	if err == nil && (host == "" || net.ParseIP(host).IsUnspecified()) {
		return "*:" + port
	}
	return address
}

func formatBytes(n uint64) string { return units.Bytes(n) }

// orDash returns s, or "-" if s is empty.
func orDash(s string) string {
	if s == "" {
		return "-"
	}
	return s
}

// Summary describes the status in a few words.
func (st *Status) Summary() string {
	switch {
	case st.Proxy.Draining:
		return "draining"
	case !st.Ready:
		return "not ready"
	case len(st.NotReady) > 0:
		return "partly serving"
	case st.hasSilentMaster():
		return "serving, but a master is not replying"
	case st.needsAttention():
		return "serving, with troubles"
	}
	return "serving"
}

// reasonUncertain is the refusal reason for commands that may or may not have been executed.
const reasonUncertain = "uncertain"

// countRefused returns the number of refused commands that were certainly not executed.
func countRefused(counts map[string]uint64) (sum uint64) {
	for reason, n := range counts {
		if reason != reasonUncertain {
			sum += n
		}
	}
	return sum
}
