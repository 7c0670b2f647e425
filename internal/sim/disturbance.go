//go:build sim

package sim

import (
	"math"
	"math/bits"
	"slices"
	"time"

	"holdfast/internal/sim/simnet"
)

// never is a time after the end of every simulation.
const never time.Duration = math.MaxInt64 / 2

// cause is a set of injected conditions. They decide when a fault may begin, and when all have ended.
type cause uint32

const (
	failingOver     cause = 1 << iota // from the election until the other replicas are reconfigured
	unsettled                         // a Sentinel or a node is not in its final state
	nodeKilled                        // a node is down
	dataReset                         // a node restarted without all of its data
	masterFrozen                      // the node was master when it was frozen
	replicaFrozen                     // the node was a replica
	partitioned                       // packets are lost
	eventsLost                        // a Sentinel is down, closed its connections or is slow
	connsKilled                       // a node closed connections
	lagging                           // a replica applies writes late
	writesPaused                      // CLIENT PAUSE WRITE, or a slow script
	stalled                           // holdfast is short of CPU
	reloading                         // two processes share the clients
	passwordChanged                   // of a client's user, or of holdfast's
	demotedByHand                     // REPLICAOF on the master
	nodeFull                          // maxclients is reached
	holdfastDown                      // a holdfast is killed, or its new process does not know the master yet

	numCauses = iota

	// nodeSilent is when a command may stay unanswered at a node.
	nodeSilent = masterFrozen | replicaFrozen | partitioned | writesPaused
	// connLost is when a connection to a node may break or be abandoned.
	connLost = nodeKilled | nodeSilent | connsKilled | demotedByHand | nodeFull
	// outage is when holdfast may have no master.
	outage = connLost | failingOver | unsettled | passwordChanged | stalled | holdfastDown
)

// disturbances records when each cause last applied.
type disturbances struct {
	net     *simnet.Net
	active  [numCauses]int
	endedAt [numCauses]time.Duration // may be in the future; 0 if the cause has never applied
	kills   []time.Duration          // when nodeKilled or connsKilled began
}

// disturb records that one cause applies from now on, until a while after end is called.
func (d *disturbances) disturb(c cause) (end func(after time.Duration)) {
	i := bits.TrailingZeros32(uint32(c))
	d.active[i]++
	if c == nodeKilled || c == connsKilled {
		d.kills = append(d.kills, d.net.Now())
	}
	return func(after time.Duration) {
		d.active[i]--
		d.endedAt[i] = max(d.endedAt[i], d.net.Now()+after)
	}
}

// lastDisturbed returns the last time at which one of the causes applied, or 0. It may be in the
// future.
func (d *disturbances) lastDisturbed(c cause) (at time.Duration) {
	for i := range numCauses {
		switch {
		case c&(1<<i) == 0:
		case d.active[i] > 0:
			return never
		default:
			at = max(at, d.endedAt[i])
		}
	}
	return at
}

// disturbed reports whether one of the causes has applied since the given time.
func (d *disturbances) disturbed(c cause, since time.Duration) bool {
	at := d.lastDisturbed(c)
	return at > 0 && at >= since
}

// killsSince returns how many times a node may have closed a client's connection since the given time.
func (d *disturbances) killsSince(since time.Duration) int {
	earlier, _ := slices.BinarySearch(d.kills, since)
	if earlier == len(d.kills) && d.disturbed(nodeKilled|connsKilled, since) {
		return 1
	}
	return len(d.kills) - earlier
}
