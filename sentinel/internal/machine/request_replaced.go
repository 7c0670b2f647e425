package machine

import (
	"slices"
	"time"
)

// A master that returns during or after a requested failover accepts the writes of clients that
// bypass holdfast, until Sentinel demotes it ten seconds later. Without the request it would have
// kept them. Its writes are therefore paused, and it is demoted at the announcement, whatever
// failover.demote_old_master says. Every holdfast does that, because the one that asked may die.

// replacement is a failed master that a requested failover may replace, or has replaced.
type replacement struct {
	Data  dataSample `json:"Data"`           // of the process that failed; Address follows its host name
	Epoch uint64     `json:"Epoch"`          // in which it was master
	Since time.Time  `json:"Since,omitzero"` // when the failover was first seen; zero until then
}

// ReplacedMaster is a node whose writes must be paused if it runs.
type ReplacedMaster struct {
	Addr  string // "" if there is none
	Named bool   // the Sentinels may still direct clients to it
}

// maxReplacedDemotions limits the attempts, because Sentinel cannot demote a paused node: its INFO
// waits behind its PUBLISH.
const maxReplacedDemotions = 3

// updateReplacement follows a failed master until it is served again or is a replica.
func (m *Machine) updateReplacement() {
	r := &m.lineage.Replaced
	if f := m.failure(); (f.Kind == masterCrashed || f.Kind == masterOutdated) && (r.Since.IsZero() || r.Epoch != m.epoch) {
		*r = replacement{Data: m.failedData(f), Epoch: m.epoch}
	}
	if r.Data.Address == "" || m.addr == "" {
		return
	}
	if r.Data.isFromNode(m.addr, m.announcedMaster()) {
		r.Data.Address = m.addr
	} else if i := slices.IndexFunc(m.otherNodes, func(n Node) bool { return n.Announced == r.Data.Name && len(n.Listings) > 0 }); i >= 0 {
		r.Data.Address = m.otherNodes[i].Address
	}
	t := m.tallySentinels()
	switch {
	case m.isReplacementOver(t):
		*r = replacement{}
	case r.Since.IsZero() && (m.isReplacing(t) || r.Data.Address != m.addr):
		r.Since = m.now
	}
}

// failedData describes the failed master, by its replicas if holdfast has started since.
func (m *Machine) failedData(f Failure) dataSample {
	data := dataSample{Address: m.addr, Name: m.announcedMaster(), ID: f.Data.ID}
	for _, n := range m.otherNodes {
		if data.ID == "" && n.follows(m.addr) {
			data.ID = n.probe.History.ID
		}
	}
	return data
}

func (m *Machine) isReplacing(t Tally) bool {
	return m.activeFence() != nil || m.mayBeRequested() || t.IsFailingOver()
}

func (m *Machine) isReplacementOver(t Tally) bool {
	r := &m.lineage.Replaced
	addr := r.Data.Address
	switch {
	case !m.opts.RequestFailover, m.groupReplaced, m.isCandidate(addr), !r.Since.IsZero() && m.now.Sub(r.Since) > maxRestartWatch:
		return true
	case addr == m.addr: // once the Sentinels consider it down, a failover is their own
		return m.view.Serving() || r.Since.IsZero() && m.downVotes(t) > 0
	}
	old, n := m.oldMasters[addr], m.nodes[addr]
	return m.epoch <= r.Epoch || old.demoted || old.skipReason != "" || old.attempts >= maxReplacedDemotions ||
		n != nil && n.probe.Status == StatusReplica
}

// replacedMaster returns the node to pause. It is left alone while neither a promotion nor its
// demotion is in sight, because the Sentinels may need it.
func (m *Machine) replacedMaster(t Tally) ReplacedMaster {
	r := &m.lineage.Replaced
	switch addr := r.Data.Address; {
	case r.Since.IsZero() || m.addr == "":
	case addr == m.addr:
		if m.isReplacing(t) {
			return ReplacedMaster{addr, true}
		}
	case m.now.Sub(m.adoptedAt) < m.opts.FenceTimeout:
		return ReplacedMaster{addr, t.AgreedMaster(&m.view) == ""}
	case m.isMasterAnnounced(t):
		return ReplacedMaster{addr, false}
	}
	return ReplacedMaster{}
}

// isMasterAnnounced reports whether a verified master is served, and a majority names it.
func (m *Machine) isMasterAnnounced(t Tally) bool {
	return m.view.Serving() && m.view.Proven && t.votesFor(m.addr, m.epoch) >= t.Majority()
}

// replacedDemotion returns the demotion of the replaced master, once that has returned. It need not
// wait for the leader to finish, because there is no request with a short down-after-milliseconds.
func (m *Machine) replacedDemotion() (d Demotion, at time.Time) {
	r := &m.lineage.Replaced
	n := m.nodes[r.Data.Address]
	if n == nil || n.Address == m.addr || n.probe.Status != StatusMaster || !n.probe.StartedAt.After(r.Since) || !m.isMasterAnnounced(m.tallySentinels()) {
		return Demotion{}, time.Time{}
	}
	d = Demotion{OldMaster: n.Address, NewMaster: m.addr, AnnouncedMaster: m.announcedMaster(), RunID: n.probe.RunID, FailedStream: r.Data.ID}
	return d, m.oldMasters[n.Address].attemptedAt.Add(demoteInterval)
}
