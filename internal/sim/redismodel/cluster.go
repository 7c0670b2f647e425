package redismodel

import (
	"cmp"
	"time"

	"holdfast/internal/sim/simnet"
)

// Options describes all nodes of a cluster.
type Options struct {
	Version   string        // "7.0" (default) or "8.0"
	SyncDelay time.Duration // from a request for a full sync until the transfer begins
	LoadTime  time.Duration // how long a full sync or a start with data answers -LOADING
	OnExecute func(*Execution)
}

// Execution is reported once for every command that has run, even if it failed. A queued command is
// reported at EXEC, before the EXEC itself, and a blocking command when it is served or times out.
// Refused commands (including NOSCRIPT, UNBLOCKED and EXECABORT), the commands inside a script and
// the replication stream are not reported.
type Execution struct {
	Node  *Node
	Conn  *Conn
	Args  []string // Args[0] as sent
	Reply []byte   // RESP, even if CLIENT REPLY suppresses it; the callee may keep it
	Entry *Entry   // the write that it made or is part of; nil if it changed nothing
	Tx    int      // number of the EXEC that ran it, unique in the cluster; 0 outside a transaction

	Blocked bool // it had blocked the connection
}

// Cluster is a set of nodes that can replicate from each other.
type Cluster struct {
	net     *simnet.Net
	opts    Options
	version *version
	nodes   map[string]*Node
	lastTx  int
}

// NewCluster returns a cluster without nodes.
func NewCluster(net *simnet.Net, opts Options) *Cluster {
	v := versions[cmp.Or(opts.Version, "7.0")]
	if v == nil {
		panic("redismodel: unknown version " + opts.Version)
	}
	return &Cluster{net: net, opts: opts, version: v, nodes: map[string]*Node{}}
}

// AddNode starts an empty master on h.
func (c *Cluster) AddNode(h *simnet.Host) *Node {
	n := &Node{Host: h, Priority: 100, cluster: c, net: c.net, version: c.version, addr: h.Addr(port),
		rand: c.net.Rand("redis " + h.Name), lag: networkDelay,
		users: map[string][]string{"default": nil}, savedConfig: defaultConfig()}
	c.nodes[n.addr] = n
	n.Start(Empty)
	return n
}

// Node returns the node at addr, or nil.
func (c *Cluster) Node(addr string) *Node { return c.nodes[addr] }

// SetVersion gives one node another version than Options.Version, as in a rolling upgrade.
func (n *Node) SetVersion(name string) { n.version = versions[name] }
