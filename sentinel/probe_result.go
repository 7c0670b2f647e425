package sentinel

import (
	"cmp"
	"fmt"
	"time"

	"holdfast/config"
	"holdfast/internal/nodeinfo"
)

// probeStatus classifies the result of a role probe.
type probeStatus uint8

const (
	statusUnprobed     probeStatus = iota
	statusMaster                   // reports role:master
	statusReplica                  // reports another role
	statusLoading                  // reports role:master but is still loading its data set
	statusAuthRequired             // alive, but requires a login, and holdfast has none or its login is refused
	statusRoleUnknown              // accepts connections but reports no role: command refused, too many clients, or TLS failure
	statusTimeout                  // does not reply in time, or is unreachable
	statusConnFailed               // refuses or closes the connection
)

var probeStatusNames = [...]string{"unasked", "master", "replica", "loading", "locked", "mute", "silent", "gone"}

// String returns the status as a metric label.
func (s probeStatus) String() string { return probeStatusNames[s] }

// probeResult is the result of one role probe.
type probeResult struct {
	addr         string
	startedAt    time.Time // everything in the result is newer than this
	finishedAt   time.Time
	status       probeStatus
	loginRefused bool   // statusAuthRequired because holdfast's login was refused
	connRefused  bool   // statusConnFailed because nothing listens at the address
	reason       string // describes the node's reply, or the error
	announced    string // host:port as the node announces itself, if the caller has set it
	greeting     []byte // the reply to HELLO; nil if the node does not know it

	nodeinfo.Info // as far as the node allows INFO

	replicas    []connectedReplica
	ackedOffset int64 // highest offset that a replica has acknowledged
	attached    int   // replicas that are online and were heard from recently
	responsive  int   // attached replicas that acknowledged within about the last second
	minReplicas int   // min-replicas-to-write; 0 unless the probe has asked for it

	restart restartInfo // set if the master has restarted
}

// setInfo fills in p from a node's replies. role comes from HELLO, which every user may run, and
// info comes from INFO, which every version supports. If the two roles differ, the role changed
// between the replies.
func (p *probeResult) setInfo(role string, info nodeinfo.Info) {
	p.Info = info
	for _, l := range info.Links {
		p.replicas = append(p.replicas, connectedReplica{Link: l})
		p.ackedOffset = max(p.ackedOffset, l.Offset)
	}
	p.attached, p.responsive = countAttached(p.replicas, maxAttachedLag), countAttached(p.replicas, maxResponsiveLag)
	switch {
	case cmp.Or(role, "master") != "master" || cmp.Or(info.Role, "master") != "master":
		p.status, p.reason = statusReplica, fmt.Sprintf("%s reports role:%s", p.addr, cmp.Or(info.Role, role))
		if info.Master != "" {
			p.reason += " and replicates from " + info.Master // the Sentinels may monitor a replica by mistake
		}
	case info.Loading:
		p.status, p.reason = statusLoading, p.addr+" is loading its data set"
	default:
		p.status, p.reason = statusMaster, p.addr+" reports role:master"
	}
}

// repliedAt returns when the node replied, or zero if it did not.
func (p probeResult) repliedAt() time.Time {
	switch p.status {
	case statusUnprobed, statusTimeout, statusConnFailed:
		return time.Time{}
	}
	return p.finishedAt
}

// Probe intervals. Each probe uses a new connection, so it also verifies that the node accepts
// connections.
const (
	probeInterval          = time.Second            // while serving
	probeRetryInterval     = 100 * time.Millisecond // while waiting to start serving, or while too few Sentinels are responsive
	promotionProbeInterval = 5 * time.Millisecond   // while the selected replica may be promoted at any moment, or View.Verify is waiting
	noQuorumProbeInterval  = 250 * time.Millisecond // while too few Sentinels are reachable, to notice quickly if the replicas are lost too
	minProbeInterval       = 50 * time.Millisecond  // after evidence against the master, from the data path or a Sentinel event

	// maxProbeAge is how old a probe result may be for serving to start. The result may predate the
	// accepted configuration: it is no older than those used while serving.
	maxProbeAge = probeInterval
)

// handlePromotion handles a candidate that reports role:master. With release: promoted, holdfast
// switches to it immediately, using the epoch that the failover leader announced. If the leader
// dies before it informs the others, they never learn that epoch, and their majority switches
// holdfast back (see adoptMajorityConfig).
func (m *stateMachine) handlePromotion(f *fence) {
	f.markPromoted(m.now, m.opts.fenceTimeout)
	if m.opts.release == config.Promoted && len(f.staleSentinels) == 0 && !f.contested && f.epoch > m.epoch && !m.isBlockedOldMaster(f.candidate, f.epoch) {
		replaced := masterConfig{m.addr, m.epoch}
		m.adoptConfig(f.candidate, f.epoch, "promoted by the Sentinel that leads the failover")
		m.leader = failoverLeader{id: f.leaderID, replaced: replaced}
	}
}

// recordVerifiedMaster records a probe in which the accepted master reported role:master.
func (m *stateMachine) recordVerifiedMaster(p probeResult) {
	previous := m.verified
	newProcess := previous.addr != p.addr || previous.RunID != p.RunID
	if newProcess {
		previous = probeResult{}
	}
	p.markLoading(previous)
	m.recordOffset(p, newProcess)
	m.verified = p
	m.checkLineage(p)
}
