package machine

import (
	"cmp"
	"maps"
	"slices"
	"strings"
	"time"

	"holdfast/internal/nodeinfo"
	"holdfast/internal/replicalimit"
)

// The table of nodes has one row for each node of a master's group, by resolved address. A row keeps
// what three sources say, each with its time: the Sentinels, the master, and the node itself. A source
// that says nothing leaves its part unknown, and never removes what another one knows.

// Node is a row of the table.
type Node struct {
	Replica // all sources combined; see summarize

	// From the Sentinels.
	Listings  []Listing // of those that list it now
	Announced string    // host:port as they announce it; "" if none ever has
	listing   Listing   // the best informed of Listings, or else the last such one

	// From the master.
	link     connectedReplica // zero if the master does not list it
	linkName string           // host:port under which a master last listed it

	// From the node.
	probe    *Probe // the latest; never nil
	reply    *Probe // the latest that showed a role; never nil
	settings Settings
	isServer bool // it has shown a role or asked for a login, which a migration tool does not

	promotableAt time.Time // when it last showed a replica-priority other than 0

	Public     bool      // it is one of View.Replicas: neither hidden, nor known only from the past
	unresolved bool      // Address is a name that holdfast cannot dial
	changedAt  time.Time // when its link or process last changed, which outdates probe
	seenAt     time.Time // when a source last showed that it belongs to the group
}

// Listing is one Sentinel's record of a node.
type Listing struct {
	Replica
	Via   string // the Sentinel
	flags nodeinfo.Flags
	at    time.Time // of the Sentinel's reply
}

// hasInfo reports whether the Sentinel has read the node's INFO. Until then it lists defaults.
func (l Listing) hasInfo() bool { return l.RunID != "" }

var unprobed = new(Probe)

// nodeRetention is how long a row outlasts its sources. A Sentinel that was reset needs ten seconds to
// list the replicas again, and an old master twenty to become one.
const nodeRetention = 30 * time.Second

// node returns the row of an address, which it adds if needed.
func (m *Machine) node(addr string) *Node {
	n := m.nodes[addr]
	if n == nil {
		n = &Node{Replica: Replica{Address: addr}, probe: unprobed, reply: unprobed, seenAt: m.now}
		m.nodes[addr] = n
	}
	return n
}

// updateNodes brings the table up to date after an input.
func (m *Machine) updateNodes() {
	if m.addr == "" {
		return
	}
	m.node(m.addr).seenAt = m.now
	for addr, p := range m.probes {
		if n := m.nodes[addr]; n != nil && p.StartedAt.After(n.probe.StartedAt) {
			n.recordProbe(p)
		}
	}
	sources := m.listingSources()
	m.mergeListings(sources)
	m.mergeLinks()
	m.sentinelsHideNodes = slices.ContainsFunc(sources, func(r Report) bool { return r.NumReplicas > len(r.Replicas) })
	others := make([]Node, 0, len(m.nodes))
	for _, addr := range slices.Sorted(maps.Keys(m.nodes)) {
		n := m.nodes[addr]
		if len(n.Listings) > 0 || n.isLinked() || n.follows(m.addr) {
			n.seenAt = m.now
		}
		// The size matters if a Sentinel keeps listing new addresses.
		if unseen := m.now.Sub(n.seenAt); unseen > nodeRetention || unseen > 0 && len(m.nodes) > 2*replicalimit.Listed || n.unresolved && !n.isLinked() {
			delete(m.nodes, addr)
		} else if addr != m.addr {
			n.Replica, n.Public = m.summarize(n), m.isPublic(n, sources)
			others = append(others, *n)
		}
	}
	m.otherNodes = others
}

// listingSources returns the reports that list the replicas of the accepted master: those of the
// reachable Sentinels, or else that of the one that replied last.
func (m *Machine) listingSources() []Report {
	accepted := MasterConfig{m.addr, m.epoch}
	sources := slices.DeleteFunc(m.tallySentinels().Reachable, func(r Report) bool { return r.Addr != m.addr })
	if slices.ContainsFunc(sources, func(r Report) bool { return r.hasConfig(accepted) }) {
		return sources
	}
	sources = nil
	for _, via := range slices.Sorted(maps.Keys(m.sentinels)) {
		if r := m.sentinels[via].report; r.hasConfig(accepted) && !m.foreign[via] && (sources == nil || r.ReceivedAt.After(sources[0].ReceivedAt)) {
			sources = []Report{r}
		}
	}
	return sources
}

// mergeListings enters the Sentinels' lists of replicas.
func (m *Machine) mergeListings(sources []Report) {
	for _, n := range m.nodes {
		n.Listings = nil
	}
	for _, r := range sources {
		for i, replica := range r.Replicas {
			// A Sentinel may list a replica both by address and by name. The current entry comes first.
			if i == 0 || replica.Address != r.Replicas[i-1].Address {
				n := m.node(replica.Address)
				n.Listings = append(n.Listings, Listing{replica, r.Via, nodeinfo.ParseFlags(replica.Flags), r.ReceivedAt})
			}
		}
	}
	for _, n := range m.nodes {
		if len(n.Listings) == 0 {
			continue
		}
		best := slices.MinFunc(n.Listings, func(a, b Listing) int {
			return cmp.Or(TrueFirst(a.hasInfo(), b.hasInfo()), b.at.Add(-b.infoAge).Compare(a.at.Add(-a.infoAge)))
		})
		// After a reset, the defaults must not replace what was known.
		if best.hasInfo() || !n.listing.hasInfo() || n.listing.Master != m.addr {
			n.listing = best
		}
		n.Announced, n.unresolved = n.Listings[0].announced, false
	}
}

// mergeLinks enters the master's list of replicas.
func (m *Machine) mergeLinks() {
	links, names := make(map[*Node]connectedReplica), make(map[string]bool)
	if m.verified.Addr == m.addr {
		for _, c := range m.verified.replicas {
			c, _ = m.verified.findReplica(c.Name)
			n := m.nodeOfLink(c)
			if other, taken := links[n]; !taken || c.Lag < other.Lag {
				links[n] = c
			}
			names[c.Name] = true
		}
	}
	for _, n := range m.nodes {
		c := links[n]
		if c.Name != n.link.Name || c.State != n.link.State {
			n.changedAt = m.now
		}
		if n.link = c; n.isLinked() || names[n.linkName] { // a host name may have moved to another node
			n.linkName = c.Name
		}
	}
}

// nodeOfLink returns the row of a replica in the master's list. The master has the name that the
// replica announces, where Sentinels without announce-hostnames have one of its addresses.
func (m *Machine) nodeOfLink(c connectedReplica) *Node {
	for _, addr := range c.addrs {
		if n := m.nodes[addr]; n != nil && n.Announced != "" {
			return n
		}
	}
	for i := range m.otherNodes { // holdfast may resolve the name differently, or not at all
		n := m.node(m.otherNodes[i].Address)
		port := n.Announced[strings.LastIndex(n.Announced, ":")+1:]
		if nodeinfo.Name(n.settings.Host, port) == c.Name && n.isRunning() || n.Announced == c.Name && len(n.Listings) > 0 {
			return n
		}
	}
	if len(c.addrs) > 0 {
		n := m.node(c.addrs[0])
		return cmp.Or(m.listedAlias(n), n)
	}
	for _, n := range m.otherNodes {
		if n.linkName == c.Name && !n.unresolved {
			return m.node(n.Address)
		}
	}
	n := m.node(c.Name)
	n.unresolved = n.Announced == ""
	return n
}

// listedAlias returns the row under which the Sentinels list the process of an unlisted row, or nil.
func (m *Machine) listedAlias(n *Node) *Node {
	for i := range m.otherNodes {
		if other := m.nodes[m.otherNodes[i].Address]; other != nil && len(other.Listings) > 0 && other.probe.RunID != "" && other.probe.RunID == n.reply.RunID {
			return other
		}
	}
	return nil
}

// Name returns host:port as the node announces itself to its master.
func (n *Node) Name() string { return n.announced }

// isLinked reports whether the master lists the node, in any state.
func (n *Node) isLinked() bool { return n.link.Name != "" }

// isRunning reports whether the node has replied to its last probe.
func (n *Node) isRunning() bool { return !n.probe.RepliedAt().IsZero() }

// follows reports whether the node says that it is a replica of master, with or without a link.
func (n *Node) follows(master string) bool {
	return n.probe.Status == StatusReplica && n.probe.MasterAddr == master
}

// ListingOf returns the record that the Sentinel at via has of the node.
func (n *Node) ListingOf(via string) (l Listing, listed bool) {
	if i := slices.IndexFunc(n.Listings, func(l Listing) bool { return l.Via == via }); i >= 0 {
		return n.Listings[i], true
	}
	return Listing{}, false
}

// mostListings reports whether more than half of the Sentinels that list the node agree on something.
func (n *Node) mostListings(agrees func(Listing) bool) bool {
	votes := 0
	for _, l := range n.Listings {
		if agrees(l) {
			votes++
		}
	}
	return 2*votes > len(n.Listings)
}

// isDown reports whether the Sentinels consider the node down.
func (n *Node) isDown() bool { return n.mostListings(func(l Listing) bool { return l.flags.Down }) }

// isDownForAll reports whether no Sentinel that lists the node could promote it, because it is down.
func (n *Node) isDownForAll() bool {
	return len(n.Listings) > 0 && !slices.ContainsFunc(n.Listings, func(l Listing) bool { return !l.flags.Down })
}
