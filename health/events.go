package health

import (
	"fmt"
	"time"

	"holdfast/doctor"
	"holdfast/internal/eventlog"
	"holdfast/internal/recent"
	"holdfast/proxy"
	"holdfast/sentinel"
)

// events returns the history, newest first, including the failovers of the last second.
func (s *Server) events() []eventlog.Event {
	if !s.sources.awaitsPredecessor() {
		s.recordFailovers(s.sources.Sentinel(), s.sources.Proxy())
	}
	return s.sources.History.Events()
}

// recordEvents adds what has changed in snap to the history.
func (s *Server) recordEvents(snap doctor.Snapshot, troubles []doctor.Trouble) {
	if s.sources.awaitsPredecessor() {
		return
	}
	s.recordFailovers(snap.Sentinel, snap.Proxy)
	current := make([]eventlog.Event, len(troubles))
	for i, t := range troubles {
		current[i] = eventlog.Event{
			At: t.Since, Kind: eventlog.TroubleBegan, Master: t.Master, About: t.About, Text: t.Text, Trouble: string(t.ID), Severity: string(t.Severity),
		}
	}
	s.sources.History.ObserveTroubles(snap.Now, current)
}

// recordFailovers adds the failovers and restarts to the history, and the verdicts that have arrived
// since the last call.
func (s *Server) recordFailovers(stats sentinel.Stats, traffic proxy.Stats) {
	byName := make(map[string]proxy.MasterStats)
	for _, m := range traffic.Masters {
		byName[m.Name] = m
		for _, v := range m.Verdicts {
			if v.Restart {
				s.sources.History.Add(eventlog.Event{
					At: v.At, Kind: eventlog.Restart, Master: m.Name, About: v.To, Failover: v.Failover, Verdict: &v,
					Text: fmt.Sprintf("master %s: %s restarted", m.Name, v.To),
				})
			} else if v.Failover == 0 { // an earlier release has seen the outage begin, or there was none
				s.sources.History.Add(eventlog.Event{
					At: v.At, Kind: eventlog.Failover, Master: m.Name, From: v.From, To: v.To, Verdict: &v,
					Text: fmt.Sprintf("master %s: %s -> %s", m.Name, v.From, v.To),
				})
			}
		}
	}
	for _, m := range stats.Masters {
		for _, f := range m.Failovers {
			s.sources.History.Add(failoverEvent(m.View.Name, f, byName[m.View.Name]))
		}
	}
}

// failoverEvent describes f. The verdict on a restart is left to the event of that restart.
func failoverEvent(master string, f sentinel.Failover, traffic proxy.MasterStats) eventlog.Event {
	route := Failover{From: f.From, To: f.To, Epoch: f.Epoch}.Route()
	e := eventlog.Event{
		At: f.Began, Kind: eventlog.Failover, Master: master, Failover: f.Number, From: f.From, To: f.To, Held: f.Held().Seconds(),
		Text: fmt.Sprintf("master %s: %s, unavailable for %s: %s", master, route, formatSeconds(f.Held().Seconds()), f.Why),
	}
	if !f.Moved() {
		e.Kind = eventlog.Interruption
	}
	for _, v := range traffic.Verdicts {
		if v.Failover == f.Number && !v.Restart {
			e.Verdict = &v
		}
	}
	return e
}

// withListedSince gives troubles the start times that the history has, which may be older than this
// process.
func (s *Server) withListedSince(troubles []doctor.Trouble) []doctor.Trouble {
	for i, t := range troubles {
		if t.Since.IsZero() {
			troubles[i].Since = s.sources.History.TroubleSince(string(t.ID), t.Master, t.About)
		}
	}
	return troubles
}

func (src Sources) awaitsPredecessor() bool {
	return src.AwaitsPredecessor != nil && src.AwaitsPredecessor()
}

// maxPageEvents is how many events the page shows.
const maxPageEvents = 20

// LatestEvents returns the events that the page shows.
func (d pageData) LatestEvents() []eventlog.Event {
	return d.Events[:min(len(d.Events), maxPageEvents)]
}

// eventClass returns the CSS class for the kind of e.
func eventClass(e eventlog.Event) string {
	switch {
	case e.Kind == eventlog.TroubleEnded:
		return "good"
	case e.Kind == eventlog.ReloadFailed, e.Severity == string(doctor.Critical):
		return "bad"
	case e.Kind == eventlog.Start, e.Kind == eventlog.Reload, e.Severity == string(doctor.Info):
		return "dim"
	}
	return "odd"
}

// Past returns the up-to-date history, and the counts behind the troubles about past events, for a
// successor.
func (s *Server) Past() (eventlog.State, map[string]recent.Increase) {
	s.events()
	s.withRecentCounts(s.snapshot())
	return s.sources.History.Export(), s.recentCounts.Export(time.Now())
}

// InheritRecentCounts sets the counts in the Past of the predecessor.
func (s *Server) InheritRecentCounts(all map[string]recent.Increase) { s.recentCounts.Inherit(all) }
