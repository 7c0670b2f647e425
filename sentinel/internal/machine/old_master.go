package machine

import "time"

// oldMaster is a master that has been replaced.
type oldMaster struct {
	epoch         uint64 // epoch of the master that replaced it
	seenAsReplica bool   // a Sentinel with that epoch or a newer one has seen it as a replica
	replacedAt    time.Time

	superseded  bool   // replaced in a newer epoch of the same Sentinel group, so it really is out of date
	runID       string // at its last verification
	ackedOffset int64  // highest offset that a replica had acknowledged then
	skipReason  string // why it is not demoted although it is still master

	demoted     bool      // holdfast demoted it, or found that it was a replica
	attempts    int       // demotion attempts
	attemptedAt time.Time // time of the last attempt
}

// maxOldMasters is the number of old masters to remember. The oldest is evicted first.
const maxOldMasters = 64

// retireMaster records that the current master is being replaced by one with the given epoch.
func (m *Machine) retireMaster(epoch uint64) {
	if len(m.oldMasters) >= maxOldMasters {
		oldest := ""
		for addr, old := range m.oldMasters {
			if oldest == "" || old.replacedAt.Before(m.oldMasters[oldest].replacedAt) {
				oldest = addr
			}
		}
		delete(m.oldMasters, oldest)
	}
	old := oldMaster{epoch: epoch, replacedAt: m.now, superseded: epoch > m.epoch && !m.groupReplaced}
	if m.verified.Addr == m.addr {
		old.runID, old.ackedOffset = m.verified.RunID, m.verified.ackedOffset
	}
	m.oldMasters[m.addr] = old
}

// isBlockedOldMaster reports whether addr is an old master that may not be served again yet. For
// about ten seconds after a failover it still reports role:master, and a Sentinel could even select
// it in that state. It may return once it has been seen as a replica and is reported in a newer
// epoch, or once a majority reports it.
func (m *Machine) isBlockedOldMaster(addr string, epoch uint64) bool {
	old, ok := m.oldMasters[addr]
	if !ok || old.seenAsReplica && epoch > old.epoch {
		return false
	}
	t := m.tallySentinels()
	return t.votesFor(addr, epoch) < t.Majority()
}

// recordDemotions looks for old masters in a Sentinel's list of replicas. Sentinel lists an old
// master immediately but demotes it only ten seconds later, so a node counts as demoted only when
// it reports that it replicates from the new master.
func (m *Machine) recordDemotions(r Report) {
	for _, replica := range r.Replicas {
		old, ok := m.oldMasters[replica.Address]
		if ok && !old.seenAsReplica && r.Epoch >= old.epoch && replica.Role == "slave" && replica.Master == r.Addr {
			old.seenAsReplica = true
			m.oldMasters[replica.Address] = old
		}
	}
}
