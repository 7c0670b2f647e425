package redismodel

import (
	"fmt"
	"maps"
	"slices"
	"time"

	"holdfast/internal/sim/simnet"
)

const port = 6379

// Node is a Redis server. Its own fields survive a restart, and those of its process do not.
type Node struct {
	Host     *simnet.Host
	Priority int    // replica-priority
	OnChange func() // if set, is called when the data, the role or the process has changed

	DeniesInfo bool // no user has +info

	cluster *Cluster
	net     *simnet.Net
	version *version
	addr    string
	rand    *simnet.Rand
	lag     time.Duration

	users       map[string][]string // passwords by name; none means nopass
	savedConfig map[string]string
	savedMaster string
	saved       snapshot

	*process // the current or last one
}

// process is the state of a node from a start until a kill.
type process struct {
	dataset
	replication

	runID      string
	startedAt  time.Duration
	config     map[string]string
	scripts    map[string]string // bodies by SHA
	scanSeed   uint64
	keysLoaded int

	killed      bool
	frozen      bool
	inScript    bool   // a slow script is running
	busy        bool   // it has run for longer than busy-reply-threshold
	onLoaded    func() // not nil while loading
	pausedUntil time.Duration

	lastID     int64
	unaccepted []*simnet.Socket
	conns      []*Conn
	blocked    []*Conn // oldest first
	watchers   map[dbKey][]*Conn
	subscribed []*Conn

	inEvent   bool
	deferred  []func() // events that wait for the end of a freeze or a script
	runnable  []*Conn  // may have input to process
	unflushed []*Conn
	current   *Conn // whose command is running
	tx        int   // see Execution.Tx
}

// Addr returns ip:port.
func (n *Node) Addr() string { return n.addr }

// RunID returns run_id, which is new at each start.
func (n *Node) RunID() string { return n.runID }

// StartedAt returns the time of the last start.
func (n *Node) StartedAt() time.Duration { return n.startedAt }

// Running reports whether the process exists.
func (n *Node) Running() bool { return !n.killed }

// Responsive reports whether Sentinel would get a valid reply to PING. That includes -LOADING, but
// not -BUSY.
func (n *Node) Responsive() bool { return !n.killed && !n.frozen && !n.inScript }

// Loading reports whether the node answers -LOADING.
func (n *Node) Loading() bool { return n.onLoaded != nil }

// Conns returns the open client connections, oldest first.
func (n *Node) Conns() []*Conn { return slices.Clone(n.conns) }

// Data is what a node starts with.
type Data int

const (
	Empty      Data = iota
	Snapshot        // the state at the last Save, with its replication id and offset
	AppendOnly      // everything, with a new replication id
)

// Save takes a snapshot. It does nothing while the node is loading or not running.
func (n *Node) Save() {
	if !n.killed && !n.Loading() {
		n.saved = n.snapshot()
	}
}

// Start starts a killed node with its saved role and settings.
func (n *Node) Start(d Data) {
	if n.process != nil && !n.killed {
		return
	}
	var from snapshot
	switch d {
	case Snapshot:
		from = n.saved
	case AppendOnly:
		from.history = n.history
	}
	n.process = &process{runID: n.newID(), startedAt: n.net.Now(), config: maps.Clone(n.savedConfig),
		scripts: map[string]string{}, scanSeed: n.rand.Uint64(), watchers: map[dbKey][]*Conn{}, lastID: 2}
	n.replication = replication{id: n.newID(), secondOffset: -1, masterAddr: n.savedMaster, streamDB: -1, downSince: never}
	n.config["appendonly"] = choose(d == AppendOnly, "yes", "no")
	n.logf("starts with %d writes as %s", len(from.history), n.describeRole())
	n.Host.Listen(port, n.onConnect)
	n.after(n.rand.Between(time.Second/2, time.Second), n.cron)
	n.load(from.history, func() {
		n.restorePosition(from)
		n.connectToMaster()
	})
	if len(from.history) == 0 {
		n.finishLoading()
	}
}

// Kill is SIGKILL. The kernel closes the sockets, and the port refuses connections.
func (n *Node) Kill() {
	if n.killed {
		return
	}
	n.logf("killed at offset %d", n.offset)
	n.Host.StopListening(port)
	for _, s := range n.unaccepted {
		s.Reset()
	}
	n.KillClients()
	n.disconnectReplicas()
	n.closeLink()
	n.killed, n.deferred = true, nil
	n.changed()
}

// Freeze is SIGSTOP. The kernel still accepts connections and buffers data.
func (n *Node) Freeze() {
	if !n.killed && !n.frozen {
		n.logf("frozen")
		n.frozen = true
	}
}

// Thaw is SIGCONT.
func (n *Node) Thaw() {
	if !n.killed && n.frozen {
		n.logf("thawed")
		n.frozen = false
		n.resume()
	}
}

// KillClients is CLIENT KILL TYPE normal and TYPE pubsub. Unsent replies are dropped.
func (n *Node) KillClients() {
	for _, c := range n.Conns() {
		c.Kill()
	}
}

// Do calls f now if the node is responsive, and otherwise when it is again. It never calls f if the
// node is killed first. Replies are sent after f returns, as after a transaction.
func (n *Node) Do(f func()) { n.dispatch(f, false) }

// dispatch handles an event. duringScript is for the events that Redis handles while it is busy.
func (n *Node) dispatch(f func(), duringScript bool) {
	switch {
	case n.killed:
	case n.frozen || n.inScript && !duringScript:
		n.deferred = append(n.deferred, func() { n.dispatch(f, duringScript) })
	default:
		n.event(f)
	}
}

// resume retries the deferred events.
func (n *Node) resume() {
	deferred := n.deferred
	n.deferred = nil
	for _, f := range deferred {
		f()
	}
}

// after calls Do(f) after d, unless the process has ended by then.
func (n *Node) after(d time.Duration, f func()) *simnet.Timer { return n.schedule(d, f, false) }

func (n *Node) schedule(d time.Duration, f func(), duringScript bool) *simnet.Timer {
	p := n.process
	return n.net.After(d, func() {
		if n.process == p {
			n.dispatch(f, duringScript)
		}
	})
}

// event is one round of the event loop: it calls f, continues the clients that f has unblocked, and
// only then writes to the sockets (beforeSleep in Redis).
func (n *Node) event(f func()) {
	p := n.process
	if p.inEvent {
		f()
		return
	}
	p.inEvent = true
	f()
	for len(p.runnable) > 0 && n.servesClients() {
		c := p.runnable[0]
		p.runnable = slices.Delete(p.runnable, 0, 1)
		c.processInput()
	}
	if n.servesClients() {
		n.requestAcks()
		for _, c := range p.unflushed {
			c.flush()
		}
		p.unflushed = p.unflushed[:0]
	}
	p.inEvent = false
}

func (n *Node) servesClients() bool { return !n.killed && !n.frozen && (!n.inScript || n.busy) }

func (n *Node) newID() string {
	return fmt.Sprintf("%016x%016x%08x", n.rand.Uint64(), n.rand.Uint64(), n.rand.Uint32())
}

func (n *Node) logf(format string, args ...any) { n.net.Logf(n.Host.Name, format, args...) }

func choose[T any](condition bool, yes, no T) T {
	if condition {
		return yes
	}
	return no
}

// without removes v from list in place.
func without[T comparable](list []T, v T) []T {
	return slices.DeleteFunc(list, func(other T) bool { return other == v })
}
