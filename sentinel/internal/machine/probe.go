package machine

import (
	"cmp"
	"fmt"
	"time"

	"holdfast/config"
	"holdfast/internal/loss"
	"holdfast/internal/nodeinfo"
	"holdfast/internal/replicalimit"
)

// Status classifies the result of a role probe.
type Status uint8

const (
	StatusUnprobed     Status = iota
	StatusMaster              // reports role:master
	StatusReplica             // reports another role
	StatusLoading             // reports role:master but is still loading its data set
	StatusAuthRequired        // alive, but requires a login, and holdfast has none or its login is refused
	StatusRoleUnknown         // accepts connections but reports no role: command refused, too many clients, or TLS failure
	StatusTimeout             // does not reply in time, or is unreachable
	StatusConnFailed          // refuses or closes the connection
)

var probeStatusNames = [...]string{"unasked", "master", "replica", "loading", "locked", "mute", "silent", "gone"}

// String returns the status as a metric label.
func (s Status) String() string { return probeStatusNames[s] }

// Probe is the result of one role probe.
type Probe struct {
	Addr          string
	StartedAt     time.Time // everything in the result is newer than this
	FinishedAt    time.Time
	Status        Status
	LoginRefused  bool   // holdfast's login was refused; StatusAuthRequired unless INFO was read in another way
	ConnRefused   bool   // StatusConnFailed because nothing listens at the address
	Busy          bool   // it has refused INFO because a script is running
	InfoRefused   bool   // it may not run INFO for the run id or the replicas
	Reason        string // describes the node's reply, or the error
	Announced     string // host:port as the node announces itself, if the caller has set it
	MasterAddr    string // the address to dial for Info.Master
	LinksFromRole bool   // INFO is refused, so Info.Links has only names and offsets
	Greeting      []byte // the reply to HELLO; nil if the node does not know it

	nodeinfo.Info // as far as the node allows INFO

	replicas    []connectedReplica
	ackedOffset int64 // highest offset that a replica has acknowledged
	Attached    int   // replicas that are online and were heard from recently
	responsive  int   // attached replicas that acknowledged within about the last second
	MinReplicas int   // min-replicas-to-write; 0 unless the probe has asked for it

	Restart RestartInfo // set if the master has restarted
	Writes  loss.Mark   // from before a probe of the master started
}

// SetInfo fills in p from a node's replies. role comes from HELLO, which every user may run, and
// info comes from INFO, which every version supports. If the two roles differ, the role changed
// between the replies.
func (p *Probe) SetInfo(role string, info nodeinfo.Info) {
	p.Info = info
	for _, l := range info.Links[:min(len(info.Links), replicalimit.Listed)] {
		p.replicas = append(p.replicas, connectedReplica{Link: l})
		p.ackedOffset = max(p.ackedOffset, l.Offset)
	}
	p.Attached, p.responsive = countAttached(p.replicas, maxAttachedLag), countAttached(p.replicas, maxResponsiveLag)
	switch {
	case cmp.Or(role, "master") != "master" || cmp.Or(info.Role, "master") != "master":
		p.Status, p.Reason = StatusReplica, fmt.Sprintf("%s reports role:%s", p.Addr, cmp.Or(info.Role, role))
		if info.Master != "" {
			p.Reason += " and replicates from " + info.Master // the Sentinels may monitor a replica by mistake
		}
	case info.Loading:
		p.Status, p.Reason = StatusLoading, p.Addr+" is loading its data set"
	default:
		p.Status, p.Reason = StatusMaster, p.Addr+" reports role:master"
	}
}

// IsRefused reports whether the node runs, but has refused the connection or holdfast's login, so that
// p shows nothing.
func (p Probe) IsRefused() bool {
	return p.Status == StatusRoleUnknown || p.Status == StatusAuthRequired && p.LoginRefused
}

// RepliedAt returns when the node replied, or zero if it did not.
func (p Probe) RepliedAt() time.Time {
	switch p.Status {
	case StatusUnprobed, StatusTimeout, StatusConnFailed:
		return time.Time{}
	}
	return p.FinishedAt
}

// Probe intervals. Each probe uses a new connection, so it also verifies that the node accepts
// connections.
const (
	probeInterval          = time.Second            // while serving
	probeRetryInterval     = 100 * time.Millisecond // while waiting to start serving, or while too few Sentinels are responsive
	promotionProbeInterval = 5 * time.Millisecond   // while the selected replica may be promoted at any moment, or View.Verify is waiting
	noQuorumProbeInterval  = 250 * time.Millisecond // while too few Sentinels are reachable, to notice quickly if the replicas are lost too
	MinProbeInterval       = 50 * time.Millisecond  // after evidence against the master, from the data path or a Sentinel event

	// maxProbeAge is how old a probe result may be for serving to start. The result may predate the
	// accepted configuration: it is no older than those used while serving.
	maxProbeAge = probeInterval
)

// handlePromotion handles a candidate that reports role:master. With release: promoted, holdfast
// switches to it immediately, using the epoch that the failover leader announced. If the leader
// dies before it informs the others, they never learn that epoch, and their majority switches
// holdfast back (see adoptMajorityConfig).
func (m *Machine) handlePromotion(f *fence) {
	f.markPromoted(m.now, m.opts.FenceTimeout)
	if m.opts.Release == config.Promoted && len(f.staleSentinels) == 0 && !f.contested && f.epoch > m.epoch && !m.isBlockedOldMaster(f.candidate, f.epoch) {
		replaced := MasterConfig{m.addr, m.epoch}
		m.adoptConfig(f.candidate, f.epoch, "promoted by the Sentinel that leads the failover")
		m.leader = failoverLeader{id: f.leaderID, replaced: replaced}
	}
}

// recordVerifiedMaster records a probe in which the accepted master reported role:master.
func (m *Machine) recordVerifiedMaster(p Probe) {
	previous := m.verified
	newProcess := previous.Addr != p.Addr || previous.RunID != p.RunID
	if newProcess {
		previous = Probe{}
	}
	p.markLoading(previous)
	m.recordOffset(p, newProcess)
	m.verified = p
	m.checkLineage(p)
}
