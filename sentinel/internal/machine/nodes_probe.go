package machine

import (
	"slices"
	"time"

	"holdfast/internal/replicalimit"
)

// NodeProbe is the result of a ProbeNode job.
type NodeProbe struct {
	Probe
	Settings *Settings // nil unless the job has asked for them, and the node has replied
}

// Settings is what a node's INFO may lack, and CONFIG GET has.
type Settings struct {
	Priority    int // replica-priority, which a master's INFO does not show
	HasPriority bool
	Host        string // replica-announce-ip; "" if it is unset or unknown

	readAt time.Time
}

// A node is probed just after the master, so that their offsets can be compared.
const (
	minNodeProbeInterval = probeInterval * 9 / 10
	maxNodeProbeInterval = probeInterval * 3 / 2 // if the master does not reply
	settingsInterval     = 10 * time.Second
)

// nodeProbes returns the jobs that keep the table current, first for the nodes that the master lists.
func (m *Machine) nodeProbes() (jobs []Job) {
	for _, linked := range []bool{true, false} {
		for i := range m.otherNodes {
			n := &m.otherNodes[i]
			// Sentinels never forget a node, and its address may belong to another server by now.
			if n.isLinked() != linked || n.unresolved || !linked && n.isDownForAll() || len(jobs) == replicalimit.Examined {
				continue
			}
			jobs = append(jobs, Job{JobID: JobID{Kind: ProbeNode, Addr: n.Address}, DueAt: m.nextNodeProbe(n),
				NeedsSettings: !linked && m.now.Sub(n.settings.readAt) >= settingsInterval})
		}
	}
	return jobs
}

func (m *Machine) nextNodeProbe(n *Node) time.Time {
	last := n.probe.StartedAt
	switch {
	case (!m.view.Proven || m.probes[m.addr].LoginRefused) && n.probe.Status == StatusAuthRequired: // each refused login is an entry in its ACL LOG
		return last.Add(settingsInterval)
	case last.Before(n.changedAt), last.Before(m.usable.absences[n.Address].since), m.verified.FinishedAt.Sub(last) >= minNodeProbeInterval:
		return m.now
	}
	return last.Add(maxNodeProbeInterval)
}

// isProbed reports whether one of the jobs probes the node.
func (n *Node) isProbed(jobs []Job) bool {
	return slices.ContainsFunc(jobs, func(j Job) bool { return j.Addr == n.Address })
}

func (m *Machine) handleNodeProbe(p NodeProbe) {
	n := m.nodes[p.Addr]
	if n == nil {
		return
	}
	if s := p.Settings; s != nil {
		n.settings.Host, n.settings.readAt = s.Host, m.now
		if s.HasPriority {
			n.settings.Priority, n.settings.HasPriority = s.Priority, true
		}
	}
	if !p.StartedAt.Before(n.probe.StartedAt) {
		n.recordProbe(p.Probe)
	}
}

func (n *Node) recordProbe(p Probe) {
	n.probe = &p
	// A busy node answers only HELLO, which does not outdate its INFO.
	hasRole := p.Status == StatusMaster || p.Status == StatusReplica || p.Status == StatusLoading
	if hasRole && (p.Role != "" || p.Status != n.reply.Status || p.Version != n.reply.Version) {
		n.reply = &p
	}
	n.isServer = n.isServer || hasRole || p.Status == StatusAuthRequired
	if p.HasPriority {
		n.settings.Priority, n.settings.HasPriority = p.Priority, true
	}
	if p.Priority != 0 {
		n.promotableAt = p.FinishedAt
	}
}
