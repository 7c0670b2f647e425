package machine

import "time"

// A switchover sends the other holdfasts a notice, on which they fence the master. Sentinel's events
// are the only messages that all of them receive, and a Sentinel refuses PUBLISH. But it publishes
// each SENTINEL SET as +set, and stores nothing for a command that is renamed to itself.

const (
	// NoticeSetting is what follows the master in that command and in its event. Other releases
	// depend on it, and on NoticePeriod.
	NoticeSetting = "rename-command holdfast-switchover holdfast-switchover"
	// NoticePeriod is how long one notice fences the master. Its sender may have died.
	NoticePeriod = time.Second
)

// handleNotice fences the master for the switchover of another process. The sender has its own
// fence, which ends as soon as the switchover fails.
func (m *Machine) handleNotice(e Event) {
	if e.Node == m.addr && m.manualFence.Addr != m.addr && !m.isUnknownToPeers(e.ID) {
		m.noticeFence = ManualFence{Addr: m.addr, Deadline: e.ReceivedAt.Add(NoticePeriod)}
	}
}
