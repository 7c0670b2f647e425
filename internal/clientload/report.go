package clientload

import (
	"slices"
	"time"
)

// Report is the response of /top.
type Report struct {
	Seconds float64          `json:"seconds"` // the time over which the rates are averaged
	Total   Rates            `json:"total"`
	By      map[string][]Row `json:"by"` // by the name of the Grouping; largest share first, and Other last
}

// Rates are Counts per second.
type Rates struct {
	Commands    float64 `json:"commands"`
	BytesIn     float64 `json:"bytes_in"`
	BytesOut    float64 `json:"bytes_out"`
	Errors      float64 `json:"errors"`
	Connections float64 `json:"connections"`
}

// shareOf returns r's share of all bytes or of all commands and connections, whichever is larger.
// Either kind of load can saturate a server.
func (r Rates) shareOf(total Rates) (share float64) {
	if all := total.BytesIn + total.BytesOut; all > 0 {
		share = (r.BytesIn + r.BytesOut) / all
	}
	if all := total.Commands + total.Connections; all > 0 {
		share = max(share, (r.Commands+r.Connections)/all)
	}
	return share
}

// Row is the load of the clients with one value, or of all others.
type Row struct {
	Value string  `json:"value"` // empty for clients that have none
	Other bool    `json:"other,omitempty"`
	Share float64 `json:"share"` // from 0 to 1; see shareOf
	Rates
}

// Report returns the rates, given that the table covers this much time. It reorders the table.
func (t *Table) Report(covered time.Duration) Report {
	seconds := max(covered, time.Millisecond).Seconds()
	report := Report{Seconds: covered.Seconds(), Total: t.total.per(seconds), By: map[string][]Row{}}
	for by, name := range GroupingNames {
		g := &t.groupings[by]
		g.keepLargest(t.total)
		rows := make([]Row, 0, len(g.list)+1)
		for _, group := range g.list {
			rows = append(rows, Row{Value: group.value, Share: group.share, Rates: group.per(seconds)})
		}
		if g.other != (Counts{}) {
			rows = append(rows, Row{Other: true, Share: g.other.per(seconds).shareOf(report.Total), Rates: g.other.per(seconds)})
		}
		report.By[name] = rows
	}
	return report
}

// largest returns at most n rows of a grouping, where n is positive. If it has more, the last is
// the sum of the others, unless that would be the only one.
func (r Report) largest(by string, n int) []Row {
	rows := r.By[by]
	if len(rows) <= n || n == 1 {
		return rows[:min(n, len(rows))]
	}
	other := Row{Other: true}
	for _, row := range rows[n-1:] {
		other.Commands += row.Commands
		other.BytesIn += row.BytesIn
		other.BytesOut += row.BytesOut
		other.Errors += row.Errors
		other.Connections += row.Connections
	}
	other.Share = other.shareOf(r.Total)
	return append(slices.Clone(rows[:n-1]), other)
}
