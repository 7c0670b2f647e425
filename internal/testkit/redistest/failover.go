package redistest

import (
	"context"
	"errors"
	"fmt"
	"net"
	"strings"
	"sync"
)

// Master returns the data node that a majority of the Sentinels reports as the master. Dead
// Sentinels count toward the total. Without Sentinels, it returns the only node whose role is
// master.
func (c *Cluster) Master(ctx context.Context) (*Node, error) {
	if len(c.Sentinels) == 0 {
		return c.masterByRole(ctx)
	}
	var mu sync.Mutex
	votes := make(map[string]int)
	err := forEachNode(c.Sentinels, func(s *Node) error {
		addr, err := s.masterAddr(ctx, c.opts.MasterName)
		if err == nil {
			mu.Lock()
			votes[addr]++
			mu.Unlock()
		}
		return err
	})
	for addr, n := range votes {
		if n > len(c.Sentinels)/2 {
			if node := c.NodeAt(addr); node != nil {
				return node, nil
			}
			return nil, fmt.Errorf("the Sentinels report master %s, which is not in the cluster", addr)
		}
	}
	return nil, errors.Join(fmt.Errorf("no majority of Sentinels for a master: %v", votes), err)
}

// masterAddr returns the master address that this Sentinel reports.
func (n *Node) masterAddr(ctx context.Context, name string) (string, error) {
	reply, err := n.Do(ctx, "SENTINEL", "GET-MASTER-ADDR-BY-NAME", name)
	if err != nil {
		return "", err
	}
	pair, ok := reply.([]any)
	if !ok || len(pair) != 2 {
		return "", fmt.Errorf("%s does not monitor %s", n.Name, name)
	}
	return net.JoinHostPort(fmt.Sprint(pair[0]), fmt.Sprint(pair[1])), nil
}

// SentinelReplicas returns the fields of each replica that Sentinel s lists.
func (c *Cluster) SentinelReplicas(ctx context.Context, s *Node) (records []map[string]string, err error) {
	reply, err := s.Do(ctx, "SENTINEL", "REPLICAS", c.opts.MasterName)
	list, _ := reply.([]any)
	for _, e := range list {
		records = append(records, fieldMap(e))
	}
	return records, err
}

func (c *Cluster) masterByRole(ctx context.Context) (*Node, error) {
	var masters []*Node
	var errs []error
	for _, n := range c.Nodes {
		role, err := n.Role(ctx)
		errs = append(errs, err)
		if role == "master" {
			masters = append(masters, n)
		}
	}
	if len(masters) != 1 {
		return nil, errors.Join(fmt.Errorf("want exactly one node with role master, got %v", masters), errors.Join(errs...))
	}
	return masters[0], nil
}

// AwaitMaster waits until a majority of the Sentinels agrees on a master that reports role:master
// and satisfies accept. A nil accept allows any node.
func (c *Cluster) AwaitMaster(ctx context.Context, accept func(*Node) bool) (master *Node, err error) {
	err = poll(ctx, func() error {
		if master, err = c.Master(ctx); err != nil {
			return err
		}
		if accept != nil && !accept(master) {
			return fmt.Errorf("the master is %s, not the expected node", master)
		}
		role, err := master.Role(ctx)
		if err == nil && role != "master" {
			err = fmt.Errorf("%s still reports role:%s", master, role)
		}
		return err
	})
	if err != nil {
		return nil, err
	}
	return master, nil
}

// Failover sends SENTINEL FAILOVER to the first live Sentinel, and retries while that Sentinel has
// a failover in progress or no good replica. It returns once the command is accepted; use
// AwaitMaster to wait for the result.
func (c *Cluster) Failover(ctx context.Context) error {
	return poll(ctx, func() error {
		var errs []error
		for _, s := range c.Sentinels {
			_, err := s.Do(ctx, "SENTINEL", "FAILOVER", c.opts.MasterName)
			if err == nil {
				return nil
			}
			errs = append(errs, err)
			if isFailoverBusy(err) {
				break // another Sentinel would start a second, concurrent failover
			}
		}
		return fmt.Errorf("failover of %s: %w", c.opts.MasterName, errors.Join(errs...))
	})
}

// isFailoverBusy reports whether err is a temporary refusal of SENTINEL FAILOVER.
func isFailoverBusy(err error) bool {
	return strings.HasPrefix(err.Error(), "INPROG") || strings.HasPrefix(err.Error(), "NOGOODSLAVE")
}

func portOf(addr string) string {
	_, port, _ := net.SplitHostPort(addr)
	return port
}
