package redistest

import (
	"context"
	"errors"
	"fmt"
	"net"
	"strings"
)

// AwaitReady waits until the cluster is healthy: every process answers, the Sentinels agree on the
// master, the other nodes are its replicas and in sync, and every Sentinel reaches all nodes and
// all other Sentinels.
//
// After a failover this takes about 11 s, because Sentinel waits that long before it reconfigures
// the old master. The role and link status that SENTINEL REPLICAS reports for that node can lag by
// another 10 s, until the next INFO. AwaitReady does not wait for those.
func (c *Cluster) AwaitReady(ctx context.Context) error {
	return poll(ctx, func() error {
		master, err := c.Master(ctx)
		if err != nil {
			return err
		}
		if err := c.checkReplication(ctx, master); err != nil {
			return err
		}
		return forEachNode(c.Sentinels, func(s *Node) error { return c.checkSentinelReady(ctx, s, master) })
	})
}

// checkReplication returns nil if master has the master role and all other nodes are its replicas
// and in sync.
func (c *Cluster) checkReplication(ctx context.Context, master *Node) error {
	return forEachNode(c.Nodes, func(n *Node) error {
		info, err := n.Info(ctx, "replication")
		if err != nil {
			return err
		}
		if n == master {
			if info["role"] != "master" || info["connected_slaves"] != fmt.Sprint(len(c.Nodes)-1) {
				return fmt.Errorf("%s reports role:%s with %s replicas", n.Name, info["role"], info["connected_slaves"])
			}
			return checkReplicasOnline(info)
		}
		if info["role"] != "slave" || info["master_link_status"] != "up" ||
			info["master_host"] != master.Host.Addr() || info["master_port"] != portOf(master.AnnouncedAddr()) {
			return fmt.Errorf("%s reports role:%s, master %s:%s, link %s", n.Name, info["role"],
				info["master_host"], info["master_port"], info["master_link_status"])
		}
		return nil
	})
}

// checkReplicasOnline returns nil if the master streams to all its replicas. A replica whose link
// is up may still wait up to a second for the stream, and would lose the writes of that time if it
// were promoted.
func checkReplicasOnline(info map[string]string) error {
	for key, replica := range info {
		if strings.HasPrefix(key, "slave") && strings.Contains(replica, "state=") && !strings.Contains(replica, "state=online") {
			return fmt.Errorf("%s is %s", key, replica)
		}
	}
	return nil
}

// checkSentinelReady returns nil if Sentinel s reaches the whole cluster. A known run id shows that
// a node has answered the Sentinel's INFO, which a replica must do before it can be promoted.
func (c *Cluster) checkSentinelReady(ctx context.Context, s, master *Node) error {
	reply, err := s.Do(ctx, "SENTINEL", "MASTER", c.opts.MasterName)
	if err != nil {
		return err
	}
	m := fieldMap(reply)
	if addr := net.JoinHostPort(m["ip"], m["port"]); m["flags"] != "master" || m["runid"] == "" || addr != master.AnnouncedAddr() {
		return fmt.Errorf("%s reports master %s with flags %s (run id %q)", s.Name, addr, m["flags"], m["runid"])
	}
	return errors.Join(
		c.checkInstanceList(ctx, s, "REPLICAS", len(c.Nodes)-1, "slave"),
		c.checkInstanceList(ctx, s, "SENTINELS", len(c.Sentinels)-1, "sentinel"))
}

// checkInstanceList returns nil if SENTINEL REPLICAS or SENTINEL SENTINELS lists n instances, each
// with a run id and with kind as its only flag. It ignores master_down, which records that another
// Sentinel once reported the master as down and which Valkey 9 never clears.
func (c *Cluster) checkInstanceList(ctx context.Context, s *Node, subcommand string, n int, kind string) error {
	reply, err := s.Do(ctx, "SENTINEL", subcommand, c.opts.MasterName)
	if err != nil {
		return err
	}
	list, _ := reply.([]any)
	if len(list) != n {
		return fmt.Errorf("%s lists %d %s, want %d", s.Name, len(list), subcommand, n)
	}
	for _, e := range list {
		if m := fieldMap(e); strings.TrimSuffix(m["flags"], ",master_down") != kind || m["runid"] == "" {
			return fmt.Errorf("%s reports %s with flags %s (run id %q)", s.Name, m["name"], m["flags"], m["runid"])
		}
	}
	return nil
}
