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

// snapshot collects the current state from s.sources.
func (s *Server) snapshot() doctor.Snapshot {
	return doctor.Snapshot{
		Now: time.Now(), Proxy: s.sources.Proxy(), Sentinel: s.sources.Sentinel(), Routers: s.sources.Routers(), Nodes: s.sources.nodes(),
		ReloadFault: s.sources.reload().Fault, Listeners: s.sources.Listeners, Config: s.sources.Config,
		Handover: s.sources.handover(),
	}
}

// troubles returns the troubles of snap, and records when they began and which masters are served.
func (s *Server) troubles(snap doctor.Snapshot) []doctor.Trouble {
	troubles := s.troubleHistory.SetSince(snap.Now, s.withListedSince(s.withRecentCounts(snap).Troubles()))
	s.services.record(snap, troubles)
	return troubles
}

// troubleCheckInterval is how often LogTroubles checks for troubles.
const troubleCheckInterval = time.Second

// LogTroubles logs troubles, and adds them and the failovers to the history, until ctx is done.
func (s *Server) LogTroubles(ctx context.Context) {
	ticker := time.NewTicker(troubleCheckInterval)
	defer ticker.Stop()
	for {
		snap := s.snapshot()
		troubles := s.troubles(snap)
		s.troubleHistory.Log(snap.Now, troubles, s.log)
		s.recordEvents(snap, troubles)
		select {
		case <-ctx.Done():
			return
		case <-ticker.C:
		}
	}
}

// notReadyReasons returns the reasons why clients of master should use another holdfast. An empty
// name means all masters.
func (st *Status) notReadyReasons(master string) (reasons []string) {
	for _, t := range st.Troubles {
		if t.Unready && t.Concerns(master) {
			reasons = append(reasons, t.Text)
		}
	}
	return reasons
}

// servesAnyMaster reports whether clients of at least one master are served. One unavailable master
// must not divert the clients of the others. Replicas stand for their master only if it has no
// listener of its own, because they cannot serve that listener's clients.
func (st *Status) servesAnyMaster() bool {
	return slices.ContainsFunc(st.Masters, func(m Master) bool {
		if master, isReplicas := strings.CutSuffix(m.Name, replicasSuffix); isReplicas && st.hasMaster(master) {
			return false
		}
		return len(st.notReadyReasons(m.Name)) == 0
	})
}

// replicasSuffix follows a master's name in the entry for its listeners with role: replica.
const replicasSuffix = "/replicas"

func (st *Status) hasMaster(name string) bool {
	return slices.ContainsFunc(st.Masters, func(m Master) bool { return m.Name == name })
}

// needsAttention reports whether any trouble is a warning or critical.
func (st *Status) needsAttention() bool {
	return slices.ContainsFunc(st.Troubles, func(t doctor.Trouble) bool { return t.Severity != doctor.Info })
}

// readyzHandler responds with 200 while clients can be served, followed by any exceptions.
// Otherwise it responds with 503 and the reasons, one per line. ?master=NAME restricts the check to
// one master. ?allow=waiting also accepts an outage that clients should wait for.
func (s *Server) readyzHandler() http.HandlerFunc {
	status := &throttled[*Status]{compute: s.status}
	statusAllowingWaits := &throttled[*Status]{compute: s.statusAllowingWaits}
	return func(w http.ResponseWriter, r *http.Request) {
		switch query := r.URL.Query(); query.Get("allow") {
		case "":
			status.get().readiness(query.Get("master")).write(w)
		case "waiting":
			statusAllowingWaits.get().readiness(query.Get("master")).write(w)
		default:
			textResponse(http.StatusBadRequest, fmt.Sprintf("allow=%q is invalid; write allow=waiting", query.Get("allow"))).write(w)
		}
	}
}

func (st *Status) readiness(master string) response {
	if master != "" && !st.hasMaster(master) {
		text := fmt.Sprintf("no listener serves a master named %q", master)
		if st.hasMaster(master + replicasSuffix) {
			text += "; for its listeners with role: replica, use ?master=" + master + replicasSuffix
		}
		return textResponse(http.StatusNotFound, text)
	}
	reasons := st.notReadyReasons(master)
	if master != "" && len(reasons) > 0 || master == "" && !st.servesAnyMaster() {
		return textResponse(http.StatusServiceUnavailable, strings.Join(reasons, "\n"))
	}
	body := "ready"
	for _, t := range st.Troubles {
		if t.Concerns(master) && (t.ID == "clients-unattached" || t.Unready || makesCommandsWait(t)) {
			body += "\nbut " + t.Text
		}
	}
	return textResponse(http.StatusOK, body)
}
