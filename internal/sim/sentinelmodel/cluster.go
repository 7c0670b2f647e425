// Package sentinelmodel models Redis Sentinel on a simulated network.
//
// Each Sentinel has its own view of each master and its replicas, and acts on it at the ticks of a
// timer, as Sentinel does. Clients reach it with RESP2. It queries nodes and other Sentinels with
// function calls, which take no time and succeed if the target is reachable and responsive.
//
// The model leaves out:
//   - split votes, and two failovers with the same epoch: epochs are unique in the cluster;
//   - SENTINEL SET, and nodes or Sentinels that join later;
//   - the nodes' hello channel: configurations pass directly between Sentinels;
//   - the loss of Sentinel's own connections to CLIENT KILL, and its PUBLISH waiting in CLIENT PAUSE;
//   - passwords, ACLs, TLS, host names, RESP3, scripts, and parallel-syncs other than 1.
package sentinelmodel

import (
	"cmp"
	"net/netip"
	"time"

	"holdfast/internal/sim/simnet"
)

// Node is a Redis server, as far as Sentinel uses it.
type Node interface {
	Addr() string
	RunID() string
	Running() bool
	Responsive() bool
	IsMaster() bool
	MasterAddr() string
	LinkUp() bool
	LinkDownFor() time.Duration
	Offset() int64
	Announced() bool // replica-announced
	Do(func())       // calls the function once the node is responsive, unless it is killed first
	ReplicaOf(addr string)
	KillClients()
}

// Options is the configuration of all Sentinels. A zero field has Sentinel's default.
type Options struct {
	Name            string // the master's name
	Quorum          int    // 0 means 2
	DownAfter       time.Duration
	FailoverTimeout time.Duration
	DenyEvents      bool // an ACL forbids PSUBSCRIBE
	DenyReset       bool // an ACL forbids SENTINEL RESET
	DenySet         bool // SENTINEL SET fails

	// Period is Sentinel's 1 s period of PING, and of INFO during a failover. Sentinel's other
	// limits, such as the 30 s of TILT mode, scale with it. The timer does not.
	Period time.Duration
	// HelloDelay is the most that a configuration takes to reach another Sentinel. It usually takes
	// one tick.
	HelloDelay time.Duration
	// ConvertAfter is Sentinel's 8 s for which a replica may report role:master. The next INFO then
	// converts it; the 10 s period of INFO scales with ConvertAfter. It is raised to the time that
	// a promotion takes to become known, or the other Sentinels would revert ordinary failovers.
	ConvertAfter time.Duration

	// OnStage is called after each change of f.Stage. It may inject faults.
	OnStage func(f *Failover)
	// OnRequest is called when a Sentinel has executed a client's SENTINEL FAILOVER, with its error.
	OnRequest func(s *Sentinel, client netip.AddrPort, err error)
	// OnSet is called when a Sentinel has executed SENTINEL SET.
	OnSet func(s *Sentinel)
}

// Cluster is a group of Sentinels with the nodes that they monitor.
type Cluster struct {
	net       *simnet.Net
	opts      Options
	servers   []*server
	sentinels []*Sentinel
	lastEpoch *uint64 // shared by the masters of the same Sentinels

	// RepeatedPromotionAt is when a Sentinel last promoted a node that was already a master, or 0.
	RepeatedPromotionAt time.Duration
}

// server is a node with the facts that are the same for all Sentinels.
type server struct {
	Node
	endpoint
	priority int
}

// NewCluster returns a cluster without nodes and Sentinels.
func NewCluster(net *simnet.Net, opts Options) *Cluster {
	opts.Name = cmp.Or(opts.Name, "mymaster")
	opts.Quorum = cmp.Or(opts.Quorum, 2)
	opts.DownAfter = cmp.Or(opts.DownAfter, 30*time.Second)
	opts.FailoverTimeout = cmp.Or(opts.FailoverTimeout, 3*time.Minute)
	opts.Period = cmp.Or(opts.Period, time.Second)
	opts.HelloDelay = cmp.Or(opts.HelloDelay, 2*opts.Period)
	opts.ConvertAfter = max(cmp.Or(opts.ConvertAfter, 8*opts.Period), opts.Period+opts.HelloDelay+maxTick)
	return &Cluster{net: net, opts: opts, lastEpoch: new(uint64)}
}

// AddNode adds a node. The first is the master, and the others become its replicas. All nodes must
// be added before the first Sentinel.
func (c *Cluster) AddNode(h *simnet.Host, n Node, priority int) {
	if len(c.sentinels) > 0 {
		panic("sentinelmodel: AddNode after AddSentinel")
	}
	c.servers = append(c.servers, &server{n, newEndpoint(h, n.Addr()), priority})
	if master := c.servers[0].addr; len(c.servers) > 1 && n.MasterAddr() != master {
		n.ReplicaOf(master)
	}
}

// AddSentinel starts a Sentinel that knows all nodes and all other Sentinels.
func (c *Cluster) AddSentinel(h *simnet.Host) *Sentinel {
	s := c.addMonitor(&process{Host: h, endpoint: newEndpoint(h, h.Addr(port)), net: c.net, rand: c.net.Rand("sentinel " + h.Name)})
	s.id, s.onTick = s.newID(), s.tick
	s.Start()
	for _, in := range s.instances {
		s.monitor(in)
	}
	return s
}

// ShareSentinels makes the Sentinels of another cluster monitor this one too, and returns their views
// of it. It replaces AddSentinel.
func (c *Cluster) ShareSentinels(other *Cluster) []*Sentinel {
	c.lastEpoch = other.lastEpoch
	for _, s := range other.sentinels {
		c.addMonitor(s.process).resetView(c.servers[0])
	}
	return c.sentinels
}

func (c *Cluster) addMonitor(p *process) *Sentinel {
	s := &Sentinel{process: p, cluster: c, opts: &c.opts}
	p.monitors = append(p.monitors, s)
	for _, n := range c.servers {
		s.instances = append(s.instances, &instance{server: n})
	}
	s.master = s.instances[0]
	for _, other := range c.sentinels {
		s.peers = append(s.peers, &peer{sentinel: other})
		other.peers = append(other.peers, &peer{sentinel: s})
	}
	c.sentinels = append(c.sentinels, s)
	return s
}

// Master returns the node that the newest configuration of any Sentinel names.
func (c *Cluster) Master() Node {
	master, epoch := c.servers[0], uint64(0)
	for i, s := range c.sentinels {
		if i == 0 || s.configEpoch > epoch {
			master, epoch = s.announcedMaster(), s.configEpoch
		}
	}
	return master.Node
}

// Current returns the newest failover in progress, or nil. An automatic failover counts from its
// election.
func (c *Cluster) Current() (newest *Failover) {
	for _, s := range c.sentinels {
		if f := s.failover; f != nil && (f.Planned || f.Stage != Started) && (newest == nil || f.Epoch > newest.Epoch) {
			newest = f
		}
	}
	return newest
}

// Settled reports whether the Sentinels have nothing left to do: no failover is in progress, all
// that run have the same configuration, see its master up and are not in TILT mode, and every
// running node has its configured role and master.
func (c *Cluster) Settled() bool {
	master := c.Master()
	var first *Sentinel
	for _, s := range c.sentinels {
		if !s.running || s.removed {
			continue
		}
		first = cmp.Or(first, s)
		m := s.master
		if s.failover != nil || s.tilt || s.configEpoch != first.configEpoch || m.Node != master || m.down || m.disconnected || m.pinging {
			return false
		}
	}
	for _, n := range c.servers {
		if n.Node == master {
			if !n.Running() || !n.IsMaster() {
				return false
			}
		} else if n.Running() && n.MasterAddr() != master.Addr() {
			return false
		}
	}
	return true
}
