package redistest

import "slices"

// Endpoint returns a separate host for the caller's processes, connections and listeners. It
// reaches all nodes unless it is partitioned from them. Without Options.Namespaces it is nil, which
// is the network of this process.
func (c *Cluster) Endpoint() *Host { return c.Endpoints()[0] }

// Endpoints returns all endpoint hosts. They share a segment, so a virtual address can move between
// them, but they cannot be partitioned from each other.
func (c *Cluster) Endpoints() []*Host {
	if c.network == nil {
		return []*Host{nil}
	}
	return c.network.hosts[len(c.network.hosts)-c.opts.Endpoints:]
}

// Partition drops all packets between the hosts in a and those in b until Heal is called.
// Connections stay open but stall. Hosts in neither group are unaffected. A nil b means all hosts
// that are not in a. Repeated calls add up. Partition fails without Options.Namespaces.
func (c *Cluster) Partition(a, b []*Host) error {
	if c.network == nil {
		return errNoNetwork
	}
	if b == nil {
		b = slices.DeleteFunc(slices.Clone(c.network.hosts), func(h *Host) bool { return slices.Contains(a, h) })
	}
	return c.network.partition(a, b)
}

// Heal removes all partitions. Stalled connections resume when TCP retransmits.
func (c *Cluster) Heal() error {
	if c.network == nil {
		return errNoNetwork
	}
	return c.network.heal()
}

// Hosts returns the hosts of the nodes, for use with Partition.
func Hosts(nodes ...*Node) []*Host {
	hosts := make([]*Host, len(nodes))
	for i, n := range nodes {
		hosts[i] = n.Host
	}
	return hosts
}
