package redistest

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
)

// maxStartAttempts limits how often Start tries when another process takes a port between its
// selection and its use.
const maxStartAttempts = 5

// Cluster is a master with its replicas and Sentinels. The Nodes and Sentinels slices never change,
// but the master may.
type Cluster struct {
	Nodes     []*Node // the data nodes; Nodes[0] is the initial master
	Sentinels []*Node

	opts     Options
	tempDir  *tempDir
	network  *network // nil without Options.Namespaces
	stopOnce sync.Once
}

// Start starts a cluster. It returns when the replicas are in sync and every Sentinel has
// discovered all replicas and all other Sentinels. If ctx has no deadline, Start times out after a
// minute. The caller must Stop the cluster.
//
// If the master dies within a second of the start, the Sentinels may notice up to a second late,
// because they do not retry a connection that is so new.
func Start(ctx context.Context, o Options) (*Cluster, error) {
	o, err := o.withDefaults()
	if err != nil {
		return nil, err
	}
	ctx, cancel := withDefaultTimeout(ctx, awaitTimeout)
	defer cancel()
	for attempt := 1; ; attempt++ {
		c := &Cluster{opts: o}
		err = c.start(ctx)
		if err == nil {
			return c, nil
		}
		logs := c.Logs(10)
		c.Stop()
		if !errors.Is(err, errPortTaken) || attempt == maxStartAttempts || ctx.Err() != nil {
			return nil, fmt.Errorf("start cluster: %w\n%s", err, logs)
		}
	}
}

func (c *Cluster) start(ctx context.Context) (err error) {
	if c.tempDir, err = newTempDir(); err != nil {
		return err
	}
	dataNodes, sentinels := numberedNames("redis", 1+c.opts.Replicas), numberedNames("sentinel", c.opts.Sentinels)
	if c.opts.Namespaces {
		if c.network, err = newNetwork(slices.Concat(dataNodes, sentinels), numberedNames("endpoint", c.opts.Endpoints)); err != nil {
			return err
		}
	}
	for _, name := range dataNodes {
		n, err := c.newNode(name, 6379)
		if err != nil {
			return err
		}
		n.password = c.opts.Password
		n.command = slices.Concat([]string{c.opts.Server, n.confPath()}, c.opts.Args)
		c.Nodes = append(c.Nodes, n)
	}
	if err := c.startRelays(); err != nil {
		return err
	}
	for _, name := range sentinels {
		n, err := c.newNode(name, 26379)
		if err != nil {
			return err
		}
		n.password = c.opts.SentinelPassword
		n.command = []string{c.opts.Server, n.confPath(), "--sentinel"}
		n.sentinelID = newRunID()
		n.emptyConf = func(id, master string) string { return c.opts.sentinelConf(n, id, master, nil) }
		c.Sentinels = append(c.Sentinels, n)
	}
	return c.startNodes(ctx)
}

// numberedNames returns n names: kind-0, kind-1 and so on.
func numberedNames(kind string, n int) []string {
	list := make([]string, n)
	for i := range list {
		list[i] = fmt.Sprintf("%s-%d", kind, i)
	}
	return list
}

// newNode creates a node and assigns its host, address and directory.
func (c *Cluster) newNode(name string, port int) (*Node, error) {
	n := &Node{Name: name, dir: filepath.Join(c.tempDir.path, name)}
	if c.network != nil {
		n.Host = c.network.hosts[len(c.Nodes)+len(c.Sentinels)]
	} else {
		var err error
		if port, err = FreePort(); err != nil {
			return nil, err
		}
	}
	n.Addr = net.JoinHostPort(n.Host.Addr(), strconv.Itoa(port))
	return n, os.Mkdir(n.dir, 0o700)
}

// startNodes writes the configuration files and starts the processes in the fastest order. A
// replica syncs immediately if its master is up, but otherwise retries only after a second. A
// Sentinel that finds the replicas in sync needs no second INFO.
func (c *Cluster) startNodes(ctx context.Context) error {
	master, replicas := c.Nodes[0], c.Nodes[1:]
	for i, n := range c.Nodes {
		replicaOf := master.AnnouncedAddr()
		if n == master {
			replicaOf = ""
		}
		if err := os.WriteFile(n.confPath(), []byte(c.opts.dataNodeConf(i, n, replicaOf)), 0o600); err != nil {
			return err
		}
	}
	for _, s := range c.Sentinels {
		conf := c.opts.sentinelConf(s, s.sentinelID, master.AnnouncedAddr(), replicas)
		if err := os.WriteFile(s.confPath(), []byte(conf), 0o600); err != nil {
			return err
		}
	}
	if err := master.start(ctx); err != nil {
		return err
	}
	if err := forEachNode(replicas, func(n *Node) error { return n.start(ctx) }); err != nil {
		return err
	}
	if err := poll(ctx, func() error { return c.checkReplication(ctx, master) }); err != nil {
		return err
	}
	if err := forEachNode(c.Sentinels, func(n *Node) error { return n.start(ctx) }); err != nil {
		return err
	}
	if err := forEachNode(c.Sentinels, func(n *Node) error { return c.publishHellos(ctx, n) }); err != nil {
		return err
	}
	return c.AwaitReady(ctx)
}

// publishHellos announces the other Sentinels to s. A Sentinel treats a PUBLISH as a hello message,
// so it need not wait for the real ones, which are sent every 2 s. With known-sentinel lines
// instead, it could find a peer not yet started and would retry only after a second.
func (c *Cluster) publishHellos(ctx context.Context, s *Node) error {
	for _, other := range c.Sentinels {
		if other == s {
			continue
		}
		hello := strings.Join([]string{other.Host.Addr(), portOf(other.Addr), other.sentinelID, "0",
			c.opts.MasterName, c.Nodes[0].Host.Addr(), portOf(c.Nodes[0].AnnouncedAddr()), "0"}, ",")
		if _, err := s.Do(ctx, "PUBLISH", "__sentinel__:hello", hello); err != nil {
			return err
		}
	}
	return nil
}

// forEachNode runs f on all nodes concurrently and joins the errors.
func forEachNode(nodes []*Node, f func(*Node) error) error {
	errs := make([]error, len(nodes))
	var wg sync.WaitGroup
	for i, n := range nodes {
		wg.Go(func() { errs[i] = f(n) })
	}
	wg.Wait()
	return errors.Join(errs...)
}

func (c *Cluster) allNodes() []*Node { return slices.Concat(c.Nodes, c.Sentinels) }

// Stop kills all processes and removes the cluster's namespaces and files. It may be called more
// than once.
func (c *Cluster) Stop() {
	c.stopOnce.Do(func() {
		_ = forEachNode(c.allNodes(), func(n *Node) error {
			n.mu.Lock()
			defer n.mu.Unlock()
			if n.proc != nil {
				n.proc.Kill()
			}
			if n.relay != nil {
				n.relay.Close()
			}
			return nil
		})
		c.network.close()
		if c.tempDir != nil {
			_ = c.tempDir.remove() // a later run removes any leftovers
		}
	})
}

// Logs returns the last lines of each process's log.
func (c *Cluster) Logs(lines int) string {
	var b strings.Builder
	for _, n := range c.allNodes() {
		fmt.Fprintf(&b, "--- log of %s\n%s\n", n, tail(n.Log(), lines))
	}
	return b.String()
}

// MasterName returns the name under which the Sentinels monitor the master.
func (c *Cluster) MasterName() string { return c.opts.MasterName }

// NodeAt returns the data node or Sentinel with this address, or nil.
func (c *Cluster) NodeAt(addr string) *Node {
	for _, n := range c.allNodes() {
		if n.Addr == addr || n.AnnouncedAddr() == addr {
			return n
		}
	}
	return nil
}

// SentinelAddrs lists the addresses of the Sentinels.
func (c *Cluster) SentinelAddrs() []string {
	addrs := make([]string, len(c.Sentinels))
	for i, s := range c.Sentinels {
		addrs[i] = s.Addr
	}
	return addrs
}
