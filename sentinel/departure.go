package sentinel

import "time"

// oldMaster is a master that was replaced.
type oldMaster struct {
	epoch         uint64 // epoch of the new master
	seenAsReplica bool   // a Sentinel with that configuration has since seen it as a replica
	replacedAt    time.Time

	superseded  bool   // the new master has a newer epoch of the same Sentinels; only then is this one out of date
	runID       string // its run id when it last proved its role
	ackedOffset int64  // the highest offset that a replica had acknowledged then
	skipReason  string // why it is not demoted, although it is still master

	demoted     bool      // it was demoted, or found to be a replica
	attempts    int       // attempts to demote it
	attemptedAt time.Time // when the last attempt was
}

// maxOldMasters is how many are remembered; the oldest is forgotten first.
const maxOldMasters = 64

// retireMaster records that the present master is replaced by one with this epoch.
func (m *stateMachine) retireMaster(epoch uint64) {
	if len(m.oldMasters) >= maxOldMasters {
		oldest := ""
		for addr, d := range m.oldMasters {
			if oldest == "" || d.replacedAt.Before(m.oldMasters[oldest].replacedAt) {
				oldest = addr
			}
		}
		delete(m.oldMasters, oldest)
	}
	d := oldMaster{epoch: epoch, replacedAt: m.now, superseded: epoch > m.epoch && !m.groupReplaced}
	if m.verified.addr == m.addr {
		d.runID, d.ackedOffset = m.verified.runID, m.verified.ackedOffset
	}
	m.oldMasters[m.addr] = d
}

// isBarred reports whether a replaced master may not yet return. For some ten seconds after a
// failover it still says role:master, and a Sentinel could even select it in that state. To
// return it must have been seen as a replica and be named under a newer epoch, or a majority
// must name it.
func (m *stateMachine) isBarred(addr string, epoch uint64) bool {
	d, ok := m.oldMasters[addr]
	if !ok || d.seenAsReplica && epoch > d.epoch {
		return false
	}
	t := m.tallySentinels()
	return t.votesFor(addr, epoch) < t.majority()
}

// recordDemotions looks for replaced masters in a Sentinel's list of replicas. The Sentinel lists
// them at once, but demotes them only ten seconds later. Only the master that a node reports to
// follow shows that it was really demoted.
func (m *stateMachine) recordDemotions(r report) {
	for _, s := range r.replicas {
		d, ok := m.oldMasters[s.Address]
		if ok && !d.seenAsReplica && r.epoch >= d.epoch && s.Role == "slave" && s.Master == r.addr {
			d.seenAsReplica = true
			m.oldMasters[s.Address] = d
		}
	}
}
