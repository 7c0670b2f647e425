package machine

import (
	"slices"

	"holdfast/internal/nodeinfo"
)

// Stale says which observations in MasterStats are out of date, because their source no longer
// replies. Decisions keep using the last observation; the status shows it as unknown.
type Stale struct {
	Links    bool `json:"links"`    // the master does not report its role, so the replicas' links and lag are unknown
	Attached bool `json:"attached"` // the master does not reply to INFO, so attached_replicas is unknown and shown as 0
	List     bool `json:"list"`     // no reachable Sentinel lists the replicas; the list, priority and refused are the last ones known
}

// stale returns which observations are out of date.
func (m *Machine) stale() Stale {
	p := m.probes[m.addr]
	// The master is not probed while a failover has a candidate.
	recent := m.now.Sub(p.FinishedAt) <= m.opts.StallThreshold()
	isMaster := recent && p.Status == StatusMaster
	// If holdfast cannot log in, the links come from the Sentinels, unless it could earlier.
	fromSentinels := recent && p.Status == StatusAuthRequired && !m.hasMasterInfo()
	sources := m.listingSources()
	return Stale{Links: !isMaster && !fromSentinels, Attached: !isMaster || p.RunID == "", List: !slices.ContainsFunc(sources, m.isRecent)}
}

// Mask returns a copy of replicas without the observations that are out of date.
func (s Stale) Mask(replicas []Replica) []Replica {
	replicas = slices.Clone(replicas)
	for i := range replicas {
		r := &replicas[i]
		// A Sentinel keeps reporting the last INFO of a replica that no longer replies.
		staleInfo := s.List || IsDown(*r) || nodeinfo.ParseFlags(r.Flags).Disconnected
		fromMaster := r.Lag >= 0
		if s.Links || staleInfo && !fromMaster {
			r.LinkUnknown, r.LinkUp, r.Loading, r.Sync = true, false, false, ""
		}
		// The offset of a replica that is not connected comes from that INFO, if it named a master.
		if r.LinkUnknown || r.Loading || !r.LinkUp && r.Sync == "" && (staleInfo || r.Master == "" || r.Role == "master") {
			r.Lag, r.Behind = -1, 0
		}
		if staleInfo {
			r.Role, r.Master = "", ""
		}
		if s.List {
			r.Flags = ""
		}
	}
	return replicas
}
