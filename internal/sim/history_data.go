//go:build sim

package sim

import (
	"slices"
	"sort"
	"time"

	"holdfast/internal/sim/redismodel"
)

// dataHistory is what the checks of data remember about the world.
type dataHistory struct {
	tenures []*tenure
	cuts    map[route]intervals
	limited map[string][]*command // by listener: the writes that count for max_unreplicated
}

// tenure is a time in which the Sentinels name one node as master, and its data only grows. So a write
// can be lost only at the start of a tenure.
type tenure struct {
	node     *node
	start    time.Duration
	data     redismodel.History // at its end
	failover *failover          // that began it; nil if the node has replaced its data
}

// nodeData has every change of a node's data, role and process, oldest first.
type nodeData struct {
	states         []nodeState
	discards       []int         // indexes of the states that lack a write of the state before
	reconfiguredAt time.Duration // when holdfast last sent it REPLICAOF
}

type nodeState struct {
	at         time.Duration
	data       redismodel.History
	running    bool
	runID      string
	follows    *node // nil for a master
	startedAt  time.Duration
	roleSince  time.Duration // when it last became a master or a replica
	byHoldfast bool          // which made that change
}

// recordData starts the records. The nodes and the Sentinels must exist.
func (w *world) recordData() {
	w.dataHistory = dataHistory{tenures: []*tenure{{node: w.master(), start: w.net.Now()}}, cuts: map[route]intervals{}, limited: map[string][]*command{}}
	for _, n := range w.nodes {
		n.states = []nodeState{{data: n.History(), running: true, runID: n.RunID(), follows: w.nodeAt(n.MasterAddr())}}
		n.OnChange = func() { w.recordState(n) }
	}
	w.recordTenure()
	w.sampleRoutes()
}

func (w *world) recordState(n *node) {
	last := n.state()
	s := last
	s.at, s.data, s.running, s.follows, s.startedAt = w.net.Now(), n.History(), n.Running(), w.nodeAt(n.MasterAddr()), n.StartedAt()
	s.runID = n.RunID()
	if (s.follows == nil) != (last.follows == nil) {
		s.roleSince, s.byHoldfast = s.at, n.reconfiguredAt > 0 && s.at-n.reconfiguredAt < eventDelay
	}
	if !s.data.Extends(last.data) {
		n.discards = append(n.discards, len(n.states))
	}
	if n.states = append(n.states, s); s.running != last.running || s.follows != last.follows {
		w.recordConditions()
	}
	w.recordTenure()
}

func (w *world) recordTenure() {
	t, m := w.tenures[len(w.tenures)-1], w.master()
	if m == t.node && m.History().Extends(t.data) {
		t.data = m.History()
		return
	}
	next := &tenure{node: m, start: w.net.Now(), data: m.History()}
	if m != t.node {
		next.failover = w.lastFailover(func(f *failover) bool { return f.New == m && f.switchedAt != never })
	}
	w.tenures = append(w.tenures, next)
}

// tenureAt returns the index of the tenure at the given time.
func (w *world) tenureAt(at time.Duration) int {
	return max(0, sort.Search(len(w.tenures), func(i int) bool { return w.tenures[i].start > at })-1)
}

func (n *node) state() nodeState { return n.states[len(n.states)-1] }

// statesSince returns the state at the given time, and all later ones.
func (n *node) statesSince(at time.Duration) []nodeState {
	return n.states[max(0, sort.Search(len(n.states), func(i int) bool { return n.states[i].at > at })-1):]
}

func (n *node) stateAt(at time.Duration) nodeState { return n.statesSince(at)[0] }

// discarded returns the last state, up to the given time, in which n had just lost e, or nil.
func (n *node) discarded(e *redismodel.Entry, until time.Duration) *nodeState {
	for _, i := range slices.Backward(n.discards) {
		if s := &n.states[i]; s.at <= until && n.states[i-1].data.Has(e) && !s.data.Has(e) {
			return s
		}
	}
	return nil
}

// received reports whether n has ever had e.
func (n *node) received(e *redismodel.Entry) bool { return n.Has(e) || n.discarded(e, never) != nil }

// lacked reports whether n has been without e at any moment since the given time.
func (n *node) lacked(e *redismodel.Entry, since time.Duration) bool {
	s := n.discarded(e, never)
	return !n.stateAt(since).data.Has(e) || s != nil && s.at >= since
}

// copies returns how many other nodes have received a write.
func (w *world) copies(run *execution) int {
	return w.countNodes(func(n *node) bool { return n != run.node && n.received(run.Entry) })
}

// wasBetween reports whether n was in a matching condition at any moment between two times.
func (n *node) wasBetween(from, to time.Duration, matches func(condition) bool) bool {
	for _, p := range n.periods {
		if p.end >= from && matches(p.condition) {
			return true
		}
		if p.end >= to {
			break
		}
	}
	return false
}

// followed reports whether n received the writes of master, with at most this lag, all the time.
func (n *node) followed(master *node, from, to, lag time.Duration) bool {
	if s := master.stateAt(to); s.follows == nil && s.roleSince > max(from, 0) { // its replicas reconnect between two samples
		return false
	}
	return !n.wasBetween(from, to, func(c condition) bool { return c.source != master || c.delay > lag || c.paused })
}

func isSilent(c condition) bool { return c.silent }
func isFull(c condition) bool   { return c.full }
