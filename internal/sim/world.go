//go:build sim

package sim

import (
	"fmt"
	"slices"
	"strconv"
	"time"

	"holdfast/internal/sim/redismodel"
	"holdfast/internal/sim/sentinelmodel"
	"holdfast/internal/sim/simnet"
	"holdfast/internal/testkit/respclient"
)

const (
	holdfastUser     = "holdfast"
	listenerPassword = "listener-password"
	redisPort        = 6379
)

var clientUsers = []string{"default", "alice", "bob"}

// world is one simulation: the models, the holdfast processes, and the records of the checks.
type world struct {
	settings
	net    *simnet.Net
	rand   *simnet.Rand
	result Result

	nodes         []*node
	cluster       *sentinelmodel.Cluster
	sentinels     []*sentinelmodel.Sentinel
	holdfasts     []*holdfast
	other         *secondMaster // nil in most seeds
	liveProcesses int           // whose goroutines have not ended, including killed ones
	apps          *simnet.Host  // where the clients run
	passwords     map[string]string

	applications []*application
	clients      map[string]*client // by local address
	commands     []*command         // by id
	executions   int
	writes       map[string][]*command // by database and key, in the order of their execution
	acked        newestWrites          // through any holdfast
	failovers    []*failover
	pubsub       messageHistory
	sentRequests []*request

	dataHistory
	disturbances
	notices          []switchoverNotice
	sentinelFailedAt map[*sentinelmodel.Sentinel]time.Duration // when each was last silent or slow
	afterExecution   func(*command, *execution)                // a fault that waits for a command; may be nil
	afterStep        func(*process, string)                    // likewise for a step of holdfast
	afterSelection   func(*sentinelmodel.Failover)             // and for the next selection of a replica
	minority         minority
	aloneSince       time.Duration // since when all Sentinels have been gone, if the cluster was healthy then; otherwise never
	busyUntil        time.Duration // clients hardly pause until then
	winding          bool          // no more faults begin, and clients finish their work
	idle             bool          // the clients have finished
	shuttingDown     bool

	sentinelService string // if set, the only Sentinel address that new processes know
}

// node is a Redis node with what the checks know about it.
type node struct {
	*redismodel.Node
	nodeHistory
	nodeData
	term            int // how often it has been promoted or restarted
	restartedInTerm int // the term that its last restart began
	restartedWith   redismodel.Data
	killedAt        time.Duration
	killedWithIDs   [2]string     // its replication ids then
	lag             time.Duration // as a replica
	faulty          bool          // a fault of this node is in progress
	endFault        func()
}

// nodeTerm is a node between two promotions or restarts.
type nodeTerm struct {
	node *node
	term int
}

func newWorld(n *simnet.Net, s settings) *world {
	w := &world{settings: s, net: n, rand: n.Rand("world"), result: Result{Seed: s.network.Seed, Counts: map[string]int{"failovers": 0, "replies": 0}},
		apps: n.AddHost("apps", "10.0.0.1"), passwords: map[string]string{}, clients: map[string]*client{}}
	w.writes, w.acked = map[string][]*command{}, newestWrites{}
	w.disturbances.net, w.aloneSince = n, never
	n.OnMisuse = func(text string) { w.violate("system-calls", "%s", text) }
	s.trace(n)
	w.startNodes()
	w.startSentinels()
	w.recordData()
	w.startSecondMaster()
	for i := range s.holdfasts {
		w.holdfasts = append(w.holdfasts, w.newHoldfast(n.AddHost(fmt.Sprint("holdfast", i+1), fmt.Sprint("10.0.3.", i+1))))
	}
	if !n.Await(10*time.Second, w.allServing) {
		w.violate("progress", "holdfast does not serve a healthy cluster")
	}
	w.watch()
	w.sentinelFailedAt = map[*sentinelmodel.Sentinel]time.Duration{}
	w.sample()
	return w
}

func (w *world) startNodes() {
	opts := w.redis
	opts.OnExecute = w.onExecute
	cluster := redismodel.NewCluster(w.net, opts)
	for i := range w.settings.nodes {
		n := &node{Node: cluster.AddNode(w.net.AddHost(fmt.Sprint("redis", i+1), fmt.Sprint("10.0.1.", i+1))), restartedInTerm: -1}
		w.nodes = append(w.nodes, n)
		if i > 0 {
			n.ReplicaOf(w.nodes[0].Addr())
		}
	}
	fill := respclient.Request("SELECT", strconv.Itoa(scanDB))
	for i := range scanKeys {
		fill += respclient.Request("SET", fmt.Sprint("s", i), "v")
	}
	w.sendDirectly(w.nodes[0], fill)
	w.net.Sleep(10 * ms)
	w.net.Await(10*time.Second, func() bool {
		return !slices.ContainsFunc(w.nodes[1:], func(n *node) bool { return !n.LinkUp() || n.Last() != w.nodes[0].Last() })
	})
	for _, n := range w.nodes {
		n.Save()
		n.SetConfig("min-replicas-to-write", strconv.Itoa(w.minReplicas))
		n.SetConfig("busy-reply-threshold", "100")
		if !w.serveStaleData {
			n.SetConfig("replica-serve-stale-data", "no")
		}
	}
	if w.hiddenReplica {
		w.nodes[len(w.nodes)-1].SetConfig("replica-announced", "no")
	}
	if w.preferredReplica {
		w.nodes[len(w.nodes)-1].Priority = 10
	}
	if w.logins {
		for _, user := range append([]string{holdfastUser}, clientUsers...) {
			w.setPassword(user)
		}
	}
}

func (w *world) startSentinels() {
	opts := w.sentinel
	opts.OnStage, opts.OnRequest, opts.OnSet = w.onStage, w.onRequest, w.onNotice
	w.cluster = sentinelmodel.NewCluster(w.net, opts)
	for _, n := range w.nodes {
		w.cluster.AddNode(n.Host, n, n.Priority)
	}
	for i := range w.settings.sentinels {
		w.sentinels = append(w.sentinels, w.cluster.AddSentinel(w.net.AddHost(fmt.Sprint("sentinel", i+1), fmt.Sprint("10.0.2.", i+1))))
	}
}

// setPassword gives a user a new password on all nodes.
func (w *world) setPassword(user string) {
	w.passwords[user] = fmt.Sprint(user, "-", w.rand.Uint32())
	for _, n := range w.nodes {
		n.SetUser(user, w.passwords[user])
	}
}

// sendDirectly sends commands to a node without holdfast, and ignores the replies.
func (w *world) sendDirectly(n *node, requests string) {
	if password := w.passwords["default"]; password != "" {
		requests = respclient.Request("AUTH", password) + requests
	}
	w.apps.Connect(n.Addr(), func(s *simnet.Socket, err error) {
		if err == nil {
			s.Write([]byte(requests))
			w.net.After(time.Second, s.Close)
		}
	})
}

// master returns the node that the newest Sentinel configuration names.
func (w *world) master() *node { return w.cluster.Master().(*node) }

// nodeAt returns the node with this address, or nil.
func (w *world) nodeAt(addr string) *node {
	return w.findNode(func(n *node) bool { return n.Addr() == addr })
}

func (w *world) findNode(matches func(*node) bool) *node {
	if i := slices.IndexFunc(w.nodes, matches); i >= 0 {
		return w.nodes[i]
	}
	return nil
}

func (w *world) countNodes(matches func(*node) bool) (count int) {
	for _, n := range w.nodes {
		if matches(n) {
			count++
		}
	}
	return count
}

// follows reports whether n is receiving the writes of master.
func (n *node) follows(master *node) bool {
	return n.MasterAddr() == master.Addr() && n.LinkUp() && n.Responsive() && !n.faulty && n.Host.Reaches(master.Host)
}

// healthy reports whether the Sentinels agree on a master that all other nodes follow.
func (w *world) healthy() bool {
	m := w.master()
	return m.Responsive() && w.countNodes(func(n *node) bool { return n.follows(m) }) == len(w.nodes)-1 && w.cluster.Settled()
}

const watchInterval = 100 * ms

// watch samples the state of the cluster.
func (w *world) watch() {
	if !w.healthy() {
		w.disturb(unsettled)(watchInterval)
	}
	w.net.After(watchInterval, w.watch)
}

// count adds one to a total of the result.
func (w *world) count(name string) { w.result.Counts[name]++ }
