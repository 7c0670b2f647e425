package redistest

import (
	"fmt"
	"strings"
	"time"
)

// startRelays implements Options.Lags. Each data node announces the address of a Relay to itself,
// so that replicas still lag after a failover. The relays recognize a replica by its source address,
// and do not delay the Sentinels.
func (c *Cluster) startRelays() (err error) {
	lags := map[string]time.Duration{}
	for i, lag := range c.opts.Lags {
		lags[sourceIP(i)] = lag
	}
	for _, n := range c.Nodes[:len(lags)] {
		if n.relay, err = newRelay(n.Addr, 0, lags); err != nil {
			return err
		}
	}
	return nil
}

// sourceIP returns the loopback address from which data node i connects to its master.
func sourceIP(i int) string { return fmt.Sprint("127.0.0.", 10+i) }

// AnnouncedAddr returns the address by which the Sentinels and the replicas know n.
func (n *Node) AnnouncedAddr() string {
	if n.relay != nil {
		return n.relay.Addr()
	}
	return n.Addr
}

// AddressMap returns holdfast's sentinel.address_map as YAML. With Options.Lags, the Sentinels name
// relays, and the map lets holdfast connect to the nodes directly.
func (c *Cluster) AddressMap() string {
	var pairs []string
	for _, n := range c.Nodes {
		pairs = append(pairs, fmt.Sprintf("%q: %q", n.AnnouncedAddr(), n.Addr))
	}
	return "{" + strings.Join(pairs, ", ") + "}"
}

// CutReplication discards everything that n sends on its current connections to replicas, including
// data in flight. The connections stay open. It needs Options.Lags.
func (n *Node) CutReplication() { n.relay.cuts.Add(1) }
