package doctor

import (
	"slices"
	"strings"

	"holdfast/config"
	"holdfast/internal/nodeinfo"
)

// evictionByUse returns the maxmemory-policy in INFO memory if the node evicts keys by how recently
// or how often they were used, and otherwise "". Without maxmemory, no policy evicts anything.
func evictionByUse(r nodeinfo.Resources) string {
	policy := r.EvictionPolicy
	if r.MaxMemory > 0 && (strings.HasSuffix(policy, "-lru") || strings.HasSuffix(policy, "-lfu")) {
		return policy
	}
	return ""
}

// checkEviction reports a master that evicts keys by their use, but does not see the reads. Only
// the master evicts, and reads are not replicated. checkDifferences covers the replicas' policies.
func (s Snapshot) checkEviction(l *troubleList, name string, master Node) {
	i := slices.IndexFunc(s.Listeners, func(listener config.Listener) bool {
		return listener.Master == name && (listener.Reads == config.FromReplicas || listener.Role == config.RoleReplica)
	})
	if i < 0 || master.EvictsByUse == "" {
		return
	}
	setting := "reads: replicas"
	if s.Listeners[i].Role == config.RoleReplica {
		setting = "role: replica"
	}
	l.add("eviction-misses-reads", name, master.Address, "master %s: %s has maxmemory-policy %s but does not see the reads of listener %s (%s), so it evicts keys that are read often as if they were unused; read from the master, or choose a policy that does not depend on reads, such as volatile-ttl",
		name, master.Address, master.EvictsByUse, s.Listeners[i].Address, setting)
}
