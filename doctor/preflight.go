package doctor

import (
	"strings"

	"holdfast/sentinel"
)

// reportUnsafeFailover reports why the preflight of a switchover would fail. A replica that the Sentinels
// list has its own trouble, with a remedy, if the cause lasts.
func (s Snapshot) reportUnsafeFailover(l *troubleList, m sentinel.MasterStats, unsafe sentinel.Trouble) {
	if s.justFailedOver(m) {
		return
	}
	if !listsReplica(m.Replicas, unsafe.About) {
		l.add("failover-unsafe", m.View.Name, unsafe.About, "master %s: a failover could lose writes, so holdfast refuses a switchover: %s", m.View.Name, unsafe.Text)
		return
	}
	for i, t := range l.troubles {
		switch t.ID {
		case "replica-unlinked", "replica-lagging", "replica-syncing", "replica-down", "node-unreachable", "login-refused", "old-master-stays":
			if t.Master == m.View.Name && t.About == unsafe.About {
				l.troubles[i].addText("; holdfast refuses a switchover, because %s", strings.Replace(unsafe.Text, "replica "+t.About, "this node", 1))
				return
			}
		}
	}
}
