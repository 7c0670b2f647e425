package health

import (
	"cmp"
	_ "embed"
	"html/template"
	"net/http"
	"slices"
	"strings"
	"time"

	"holdfast/internal/clientload"
	"holdfast/internal/eventlog"
	"holdfast/legible"
	"holdfast/proxy"
)

//go:embed page.html
var pageSource string

var pageTemplate = template.Must(template.New("page").Funcs(template.FuncMap{
	"formatAgo": formatAgo, "formatElapsed": formatElapsed, "formatSeconds": formatSeconds, "formatCount": formatCount, "formatBytes": formatBytes, "orDash": orDash, "countRefused": countRefused,
	"listenerState": listenerState, "routerClass": routerClass, "formatAddresses": formatAddresses, "formatLease": formatLease, "formatPeer": formatPeer, "replicaState": replicaState, "formatLag": formatLag, "formatCounts": func(counts map[string]uint64) string { return orDash(legible.Counts(counts)) },
	"formatClients": formatClients, "formatListener": formatListener, "plural": formatCountOf[int], "formatReadCount": Master.formatReadCount,
	"replicaClass": replicaClass, "staleReplicasNote": Master.staleReplicasNote, "formatSilence": formatSilence,
	"formatLastRequest": formatLastRequest, "eventClass": eventClass, "unlistedVerdicts": unlistedVerdicts,
	"formatCommands": func(n uint64) string { return formatCountOf(n, "command") },
	"formatAmount":   formatAmount, "warnThreshold": func(b proxy.Bound) int64 { return b.Limit * 4 / 5 },
	"underscoresToSpaces": func(name string) string { return strings.ReplaceAll(name, "_", " ") },
	"plotWidth":           func() int { return maxSamples }, "plotHeight": func() int { return plotHeight },
	"latestFirst": func(f []Failover) []Failover {
		f = slices.Clone(f)
		slices.Reverse(f)
		return f
	},
	"formatTime":     func(t time.Time) string { return t.Format("15:04:05") },
	"formatDateTime": func(t time.Time) string { return t.Format("2006-01-02 15:04:05 MST") },
}).Parse(pageSource))

// pageData is the input of pageTemplate.
type pageData struct {
	*Status
	Plots  []Plot
	Load   clientload.Report
	Events []eventlog.Event // newest first
	Script template.JS
}

func (s *Server) pageData() pageData {
	return pageData{Status: s.status(), Plots: s.statsHistory.plots(), Load: s.recentLoad.report(), Events: s.events(), Script: liveScript}
}

// page renders the HTML status page, which shows whether holdfast is healthy and, if not, why. It
// loads no external resources.
func (s *Server) page() response {
	var body strings.Builder
	if err := pageTemplate.Execute(&body, s.pageData()); err != nil {
		return textResponse(http.StatusInternalServerError, err.Error())
	}
	return response{code: http.StatusOK, contentType: "text/html; charset=utf-8", body: []byte(body.String()),
		header: map[string]string{"Content-Security-Policy": contentSecurityPolicy}}
}

// CSSClass returns the class of the page's headline: "good", "odd" (a warning) or "bad".
func (st *Status) CSSClass() string {
	switch {
	case len(st.NotReady) > 0:
		return "bad"
	case st.needsAttention(), st.hasSilentMaster():
		return "odd"
	}
	return "good"
}

// CSSClass returns the class for the master's state: "good", "odd" (commands are forwarded, but it
// does not reply) or "bad".
func (m Master) CSSClass() string {
	switch {
	case !m.isServing():
		return "bad"
	case m.Silent:
		return "odd"
	}
	return "good"
}

// ClientGroup counts either the clients on shared connections or those pinned for one reason.
type ClientGroup struct {
	Why     string
	Clients int
}

// ClientGroups returns the master's client groups, largest first.
func (m Master) ClientGroups() []ClientGroup {
	pinned := 0
	var groups []ClientGroup
	for reason, n := range m.Traffic.Pinned {
		if pinned += n; n > 0 {
			groups = append(groups, ClientGroup{"pinned (" + reason + ")", n})
		}
	}
	if shared := m.Traffic.Clients - pinned; shared > 0 {
		groups = append(groups, ClientGroup{"shared", shared})
	}
	slices.SortFunc(groups, func(a, b ClientGroup) int { return cmp.Or(b.Clients-a.Clients, cmp.Compare(a.Why, b.Why)) })
	return groups
}

// maxPageCommands is how many command names the page shows for each master.
const maxPageCommands = 20

// TopCommands returns the statistics of the most frequent command names.
func (m Master) TopCommands() []proxy.CommandStats {
	return m.Traffic.Commands[:min(len(m.Traffic.Commands), maxPageCommands)]
}

// BarSegment is one step in the bar chart of a failover.
type BarSegment struct {
	What  string // the step that starts the segment
	Width float64
	Took  float64 // seconds
}

// Bar returns the segments of the failover's bar chart. Widths are percentages of longest, which is
// in seconds.
func (f Failover) Bar(longest float64) (segments []BarSegment) {
	for i, step := range f.Steps {
		end := f.Held
		if i+1 < len(f.Steps) {
			end = f.Steps[i+1].After
		}
		if took := end - step.After; took > 0 && longest > 0 {
			segments = append(segments, BarSegment{What: step.What, Width: 100 * took / longest, Took: took})
		}
	}
	return segments
}

// Longest returns the duration of the master's longest failover, in seconds.
func (m Master) Longest() (longest float64) {
	for _, f := range m.Failovers {
		longest = max(longest, f.Held)
	}
	return longest
}

// formatAmount formats the usage or limit of the named bound, as bytes or as a count.
func formatAmount(name string, n int64) string {
	if strings.HasSuffix(name, "bytes") {
		return formatBytes(uint64(n))
	}
	return formatCount(uint64(n))
}
