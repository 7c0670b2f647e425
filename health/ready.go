package health

import (
	"context"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"time"

	"holdfast/doctor"
)

// look returns what the lower packages know now.
func (s *Server) look() doctor.Snapshot {
	now, traffic := time.Now(), s.below.Proxy()
	unreplicated := make(map[string]uint64)
	for _, m := range traffic.Masters {
		unreplicated[m.Name] = s.chart.Lately(now, "unreplicated "+m.Name, m.Refused["unreplicated"])
	}
	return doctor.Snapshot{
		Now: now, Sentinel: s.below.Sentinel(), Proxy: traffic, Routers: s.below.Routers(), Nodes: s.below.nodes(),
		TurnedAway: s.chart.Lately(now, "turned away", traffic.TurnedAway), LostLines: s.chart.Lately(now, "lines", s.below.lostLines()),
		ReloadFault: s.below.reload().Fault, Unreplicated: unreplicated, Listeners: s.below.Listeners,
	}
}

// attendEvery is how often troubles are checked if nothing requests the status.
const attendEvery = time.Second

// Attend logs troubles, and records when each began, until ctx ends.
func (s *Server) Attend(ctx context.Context) {
	tick := time.NewTicker(attendEvery)
	defer tick.Stop()
	for {
		seen := s.look()
		s.chart.Log(seen.Now, s.chart.Date(seen.Now, seen.Troubles()), s.log)
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
		}
	}
}

// unserved returns why clients of this master should use another holdfast, one reason per line;
// "" stands for all masters.
func (st *Status) unserved(master string) (why []string) {
	for _, t := range st.Troubles {
		if t.Unready && t.Concerns(master) {
			why = append(why, t.Text)
		}
	}
	return why
}

// serves reports whether the clients of at least one master are served. If one master is gone,
// the clients of the others must not be turned away.
func (st *Status) serves() bool {
	return slices.ContainsFunc(st.Masters, func(m Master) bool { return len(st.unserved(m.Name)) == 0 })
}

// troubled reports whether an operator should look.
func (st *Status) troubled() bool {
	return slices.ContainsFunc(st.Troubles, func(t doctor.Trouble) bool { return t.Severity != doctor.Info })
}

// readyz answers 200 while clients can be served, with the exceptions; otherwise 503 with the
// reasons, one per line. ?master=NAME limits it to the clients of one master.
func (s *Server) readyz() http.HandlerFunc {
	now := &paced[*Status]{make: s.status}
	return func(w http.ResponseWriter, r *http.Request) {
		now.get().readiness(r.URL.Query().Get("master")).write(w)
	}
}

func (st *Status) readiness(master string) answer {
	if master != "" && !slices.ContainsFunc(st.Masters, func(m Master) bool { return m.Name == master }) {
		return text(http.StatusNotFound, fmt.Sprintf("no listener is for a master named %q", master))
	}
	why := st.unserved(master)
	if master != "" && len(why) > 0 || !st.serves() {
		return text(http.StatusServiceUnavailable, strings.Join(why, "\n"))
	}
	lines := "ready"
	for _, t := range st.Troubles {
		if t.Concerns(master) && (t.ID == "clients-unattached" || t.Unready) {
			lines += "\nbut " + t.Text
		}
	}
	return text(http.StatusOK, lines)
}
