package doctor

import (
	"strings"

	"holdfast/node"
	"holdfast/sentinel"
)

var redis5 = node.Version{Major: 5}

// oldServerLimits says what does not work before each version.
var oldServerLimits = []struct {
	since node.Version
	text  string
}{
	{node.Version{Major: 4}, "it has no replication ids, so reads: replicas uses only the master, holdfast cannot compare the nodes' data, failover.on_crash: request and failover.demote_old_master do nothing, and every failover needs full copies"},
	{redis5, "it has no CLIENT UNBLOCK, so blocked clients cannot migrate to another machine"},
	{node.Version{Major: 6}, "it has no users, TLS or RESP3, so clients get no failover notifications, and a failover rounds the timeout of a blocking pop up to whole seconds"},
	{node.Version{Major: 6, Minor: 2}, "it has no RESET or CLIENT LIST ID, so holdfast notices a new requirepass up to a second late, and a write that CLIENT PAUSE delays during a failover gets -UNCERTAIN"},
}

// oldestNode returns the node of a master that has the lowest known version, or the zero value.
func (s Snapshot) oldestNode(master string) (oldest Node) {
	for _, n := range s.Nodes {
		if n.Master == master && n.Version.Known() && (!oldest.Version.Known() || n.Version.Lacks(oldest.Version)) {
			oldest = n
		}
	}
	return oldest
}

// checkOldServers names what the oldest node cannot do. Any node can become the master.
func (s Snapshot) checkOldServers(l *troubleList, master string) {
	n := s.oldestNode(master)
	var limits []string
	for _, limit := range oldServerLimits {
		if n.Version.Lacks(limit.since) {
			limits = append(limits, limit.text)
		}
	}
	if limits != nil {
		l.add("server-old", master, "", "master %s: %s runs %s: %s; upgrade to Redis 6.2 or later, or to Valkey", master, n.Address, n.Version, strings.Join(limits, "; "))
	}
}

var oldNames = strings.NewReplacer("REPLICA", "SLAVE", "replica", "slave")

// nameFor returns the name of a command or setting that all servers of m accept. The Sentinels are
// assumed to be no older than the nodes.
func (s Snapshot) nameFor(m sentinel.MasterStats, name string) string {
	if s.oldestNode(m.View.Name).Version.Lacks(redis5) {
		return oldNames.Replace(name)
	}
	return name
}
