package sentinel

import (
	"time"

	"holdfast/config"
)

// probeStatus is the result of a probe of a node's role.
type probeStatus uint8

const (
	statusUnprobed     probeStatus = iota // not probed yet
	statusMaster                          // it says role:master
	statusReplica                         // it says another role
	statusLoading                         // it says role:master but is still loading its data set
	statusAuthRequired                    // it requires a login that holdfast does not have, so only its being alive is known
	statusRoleUnknown                     // it answers, but does not tell its role: it refuses holdfast's login, has too many clients, or no TLS can be agreed on
	statusTimeout                         // it does not answer in time, or is unreachable
	statusConnFailed                      // it refuses or closes the connection
)

var probeStatusNames = [...]string{"unasked", "master", "replica", "loading", "locked", "mute", "silent", "gone"}

// String returns the verdict as a metric label.
func (v probeStatus) String() string { return probeStatusNames[v] }

// probeResult is the outcome of one probe.
type probeResult struct {
	addr         string
	startedAt    time.Time // when the probe began; its findings are newer
	finishedAt   time.Time
	status       probeStatus
	loginRefused bool   // the verdict is statusAuthRequired although holdfast has a login
	reason       string // the node's answer, or why there is none
	masterAddr   string // for a replica: its master, as host:port
	data         dataset

	// For a master, if known; see Redis' INFO.
	runID       string
	offset      int64 // master_repl_offset
	history     replHistory
	replicas    []connectedReplica
	ackedOffset int64 // the highest offset that a replica has acknowledged
	keys        int64 // in all databases
	attached    int   // replicas that are online and have acknowledged recently
	responsive  int   // how many of these have acknowledged within the last second or so

	restart restartInfo // for a master that was restarted
}

// repliedAt returns when the node answered; zero if it did not.
func (p probeResult) repliedAt() time.Time {
	switch p.status {
	case statusUnprobed, statusTimeout, statusConnFailed:
		return time.Time{}
	}
	return p.finishedAt
}

// Intervals between probes. Each probe uses a new connection, which also proves that the node
// accepts one.
const (
	probeInterval          = time.Second            // while serving
	probeRetryInterval     = 100 * time.Millisecond // while the answer is needed to begin serving, or too few Sentinels answer promptly
	promotionProbeInterval = 5 * time.Millisecond   // while the selected replica may be promoted at any moment
	noQuorumProbeInterval  = 250 * time.Millisecond // while too few Sentinels are in sight, to notice soon when the replicas are lost, too
	minProbeInterval       = 50 * time.Millisecond  // minimum between two probes requested by evidence from the data path

	// maxProbeAge is how old a proof may be to begin serving. A proof that is older than the
	// belief it supports is as good as those on which serving relies.
	maxProbeAge = probeInterval
)

// handlePromotion handles a selected replica that says role:master. With release: promoted that is
// enough to move, under the epoch that the failover's leader has announced. If the leader dies
// before it tells the others, they will not know that epoch, and their majority moves holdfast
// back (see outvoted).
func (m *stateMachine) handlePromotion(f *fence) {
	f.markPromoted(m.now, m.opts.fenceTimeout)
	if m.opts.release == config.Promoted && len(f.staleSentinels) == 0 && f.epoch > m.epoch && !m.isBarred(f.candidate, f.epoch) {
		m.adoptConfig(f.candidate, f.epoch, "selected by the leader of a failover")
		m.leader = failoverLeader{id: f.leaderID}
	}
}

// recordVerifiedMaster records that the believed master has proved its role.
func (m *stateMachine) recordVerifiedMaster(p probeResult) {
	m.recordOffset(p, m.verified.addr != p.addr || m.verified.runID != p.runID)
	m.verified = p
	m.checkLineage(p)
}
