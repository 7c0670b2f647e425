package health

import (
	"fmt"
	"slices"
	"sync"
	"time"

	"holdfast/config"
	"holdfast/doctor"
	"holdfast/proxy"
	"holdfast/sentinel"
)

// A failover affects every holdfast at once. If all of them left their load balancer, new clients
// would be refused instead of held. So /readyz?allow=waiting passes during an outage, until it has
// lasted too long or is known to affect only this holdfast.

// service is the recent history of one master's clients.
type service struct {
	servedAt  time.Time // when nothing made the master unready; zero if this process has never served it
	repliedAt time.Time // when replies last increased
	replies   uint64    // sampled replies from nodes to clients
}

// services has the service of each master.
type services struct {
	mu       sync.Mutex // guards byMaster
	byMaster map[string]service
}

func (s *services) record(snap doctor.Snapshot, troubles []doctor.Trouble) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.byMaster == nil {
		s.byMaster = make(map[string]service)
	}
	for _, m := range snap.Proxy.Masters {
		last := s.byMaster[m.Name]
		if !slices.ContainsFunc(troubles, func(t doctor.Trouble) bool { return t.Unready && t.Concerns(m.Name) }) {
			last.servedAt = snap.Now
		}
		if m.Node.Count > last.replies {
			last.repliedAt, last.replies = snap.Now, m.Node.Count
		}
		s.byMaster[m.Name] = last
	}
}

func (s *services) get(master string) service {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.byMaster[master]
}

// makesCommandsWait reports whether t is an outage during which commands are held.
func makesCommandsWait(t doctor.Trouble) bool {
	return t.ID == "master-unserved" || t.ID == "replicas-unserved" || t.ID == "clients-barred"
}

// statusAllowingWaits returns a Status whose troubles are Unready only if clients should not wait
// for them to end. It is only for Status.readiness.
func (s *Server) statusAllowingWaits() *Status {
	st, downAfter := s.status(), make(map[string]time.Duration)
	var cutOff []doctor.Trouble
	for _, m := range s.sources.Sentinel().Masters {
		name := m.View.Name
		downAfter[name], downAfter[name+replicasSuffix] = m.DownAfter, m.DownAfter
		if isCutOff(m, st.Now.Sub(s.services.get(name).repliedAt)) {
			cutOff = append(cutOff, doctor.Trouble{Master: name, Unready: true, Text: fmt.Sprintf(
				"master %s replies to %s, but not to this holdfast; check the network between holdfast and %s", name, formatCountOf(m.Detection.Hearing, "Sentinel"), m.View.Master)})
		}
	}
	for i, t := range st.Troubles {
		if makesCommandsWait(t) && st.Now.Sub(s.services.get(t.Master).servedAt) < allowedOutage(t.Master, downAfter[t.Master], st.Listeners) {
			st.Troubles[i].Unready = false
		}
	}
	st.Troubles = append(st.Troubles, cutOff...)
	return st
}

// maxReplyAge is how long a reply to a client shows that open connections work.
const maxReplyAge = 2 * troubleCheckInterval

// isCutOff reports whether m replies to most Sentinels, but not to this holdfast. Silent Sentinels
// prove nothing: they may be restarting together with the master. Nor do failed probes while clients
// get replies, because probes need new connections.
func isCutOff(m sentinel.MasterStats, sinceReply time.Duration) bool {
	return m.Detection.Hearing >= max(m.NeededSentinels, 1) && (!m.View.Serving() || sinceReply > maxReplyAge)
}

// allowedOutage returns the longest max_wait of master's listeners, but at least the time that a
// failover needs. Listeners that fail commands sooner still answer clients, and read from replicas.
func allowedOutage(master string, downAfter time.Duration, listeners []proxy.ListenerStats) time.Duration {
	longest := config.Hold{MaxWait: config.Auto}.Wait(downAfter)
	for _, l := range listeners {
		if l.Master == master {
			longest = max(longest, time.Duration(l.MaxWait*float64(time.Second)))
		}
	}
	return longest
}
