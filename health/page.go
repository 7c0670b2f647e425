package health

import (
	"cmp"
	_ "embed"
	"html/template"
	"net/http"
	"slices"
	"strings"
	"time"

	"holdfast/legible"
	"holdfast/proxy"
)

//go:embed page.html
var pageText string

var pageTemplate = template.Must(template.New("page").Funcs(template.FuncMap{
	"ago": ago, "lasting": lasting, "span": span, "many": many, "bytes": bytes, "dash": dash, "refused": refused,
	"listenerState": listenerState, "routerMood": routerMood, "addresses": addresses, "lease": lease, "peer": peer, "replicaState": replicaState, "behind": behind, "readsAt": Master.readsAt, "reasons": func(by map[string]uint64) string { return dash(legible.Counts(by)) },
	"amount": amount, "high": func(b proxy.Bound) int64 { return b.Limit * 4 / 5 },
	"plainly":   func(name string) string { return strings.ReplaceAll(name, "_", " ") },
	"plotWidth": func() int { return historyDepth }, "plotHeight": func() int { return plotHeight },
	"latestFirst": func(f []Failover) []Failover {
		f = slices.Clone(f)
		slices.Reverse(f)
		return f
	},
	"clock": func(t time.Time) string { return t.Format("15:04:05") },
	"day":   func(t time.Time) string { return t.Format("2006-01-02 15:04:05 MST") },
}).Parse(pageText))

// sight is the content of the page.
type sight struct {
	*Status
	Lines  []Line
	Script template.JS
}

func (s *Server) sight() sight {
	return sight{Status: s.status(), Lines: s.history.lines(), Script: script}
}

// page shows the status to a person: whether all is well, and if not, why. It loads nothing
// from elsewhere.
func (s *Server) page() answer {
	var body strings.Builder
	if err := pageTemplate.Execute(&body, s.sight()); err != nil {
		return text(http.StatusInternalServerError, err.Error())
	}
	return answer{code: http.StatusOK, kind: "text/html; charset=utf-8", body: []byte(body.String()),
		header: map[string]string{"Content-Security-Policy": onlyThis}}
}

// Mood returns the colour of the headline: good, odd or bad.
func (st *Status) Mood() string {
	switch {
	case len(st.NotReady) > 0:
		return "bad"
	case st.troubled():
		return "odd"
	}
	return "good"
}

// Mood returns the colour of the master's state: good or bad.
func (m Master) Mood() string {
	if m.serving() {
		return "good"
	}
	return "bad"
}

// Kind is a group of clients: those that share connections, or those with a connection of their
// own for the same reason.
type Kind struct {
	Why     string
	Clients int
}

// Kinds returns the groups of a master's clients, the largest first.
func (m Master) Kinds() []Kind {
	apart := 0
	var kinds []Kind
	for why, n := range m.Traffic.Pinned {
		if apart += n; n > 0 {
			kinds = append(kinds, Kind{"alone: " + why, n})
		}
	}
	if together := m.Traffic.Clients - apart; together > 0 {
		kinds = append(kinds, Kind{"with others", together})
	}
	slices.SortFunc(kinds, func(a, b Kind) int { return cmp.Or(b.Clients-a.Clients, cmp.Compare(a.Why, b.Why)) })
	return kinds
}

// Part is one step of a failover as a section of a bar.
type Part struct {
	What  string // the step with which it begins
	Width float64
	Took  float64 // seconds
}

// Bar draws a failover to scale; 100 is the longest one shown.
func (f Failover) Bar(longest float64) (parts []Part) {
	for i, step := range f.Steps {
		end := f.Held
		if i+1 < len(f.Steps) {
			end = f.Steps[i+1].After
		}
		if took := end - step.After; took > 0 && longest > 0 {
			parts = append(parts, Part{What: step.What, Width: 100 * took / longest, Took: took})
		}
	}
	return parts
}

// Longest returns the longest time in seconds that a failover left the master unserved.
func (m Master) Longest() (most float64) {
	for _, f := range m.Failovers {
		most = max(most, f.Held)
	}
	return most
}

// amount formats a quantity of what a bound limits.
func amount(name string, n int64) string {
	if strings.HasSuffix(name, "bytes") {
		return bytes(uint64(n))
	}
	return many(uint64(n))
}
