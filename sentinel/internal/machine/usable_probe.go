package machine

import (
	"maps"
	"slices"
	"time"

	"holdfast/internal/nodeinfo"
)

// A master's INFO lacks two things that the ReplicaSet needs: the versions of the replicas, and the
// value of min-replicas-to-write.

// nodeVersion is the result of asking a node for its version.
type nodeVersion struct {
	addr    string
	runID   string // as the Sentinels listed it then
	Version nodeinfo.Version
	askedAt time.Time // zero if the node has disconnected from its master since
}

// versionRetryInterval is how long to wait before asking a replica again that did not tell its version.
const versionRetryInterval = 10 * time.Second

// nextVersionQuery returns a replica whose version must be asked for: it has connected to the
// master, or restarted, since it was last asked. addr is "" if there is none.
func (m *Machine) nextVersionQuery(replicas []Replica) (next nodeVersion) {
	if m.usable.versions == nil {
		m.usable.versions = make(map[string]nodeVersion)
	}
	versions := m.usable.versions
	if len(versions) > 2*len(replicas)+maxStreams {
		maps.DeleteFunc(versions, func(addr string, _ nodeVersion) bool {
			return !slices.ContainsFunc(replicas, func(r Replica) bool { return r.Address == addr })
		})
	}
	if p := m.verified; p.Addr == m.addr && p.Version.Known() {
		versions[p.Addr] = nodeVersion{addr: p.Addr, Version: p.Version} // for when it becomes a replica
	}
	for _, r := range replicas {
		switch v := versions[r.Address]; {
		case !r.LinkUp && r.Sync == "":
			v.askedAt = time.Time{}
			versions[r.Address] = v
		case v.askedAt.IsZero(), v.runID != r.RunID, !v.Version.Known() && m.now.Sub(v.askedAt) >= versionRetryInterval:
			next = nodeVersion{addr: r.Address, runID: r.RunID, askedAt: m.now}
		}
	}
	for _, addr := range m.olderUnlistedNodes(replicas) { // it may have been upgraded
		if _, connected := m.verified.findReplica(addr); connected && m.now.Sub(versions[addr].askedAt) >= versionRetryInterval {
			next = nodeVersion{addr: addr, askedAt: m.now}
		}
	}
	return next
}

// olderUnlistedNodes returns the addresses of the nodes that are older than the master, and that the
// Sentinels do not list. A demoted master replicates for a while before they do.
func (m *Machine) olderUnlistedNodes(replicas []Replica) (addrs []string) {
	for addr, v := range m.usable.versions {
		if v.Version.Lacks(m.verified.Version) && !slices.ContainsFunc(replicas, func(r Replica) bool { return r.Address == addr }) {
			addrs = append(addrs, addr)
		}
	}
	slices.Sort(addrs)
	return addrs
}

// handleVersion records the result of a query that nextVersionQuery has asked for.
func (m *Machine) handleVersion(v nodeVersion) { m.usable.versions[v.addr] = v }
