//go:build sim

package sim

import (
	"math"
	"math/bits"
	"time"

	"holdfast/internal/sim/simnet"
)

// never is a time after the end of every simulation.
const never time.Duration = math.MaxInt64 / 2

// cause is a set of injected conditions. They decide when a fault may begin, and when all have ended.
type cause uint32

const (
	unsettled   cause = 1 << iota // a failover, or any fault without a cause of its own
	killed                        // a node is down, or has closed connections
	partitioned                   // packets are lost
	eventsLost                    // a Sentinel is down, closed its connections or is slow
	lagging                       // a replica applies writes late
	stalled                       // holdfast is short of CPU

	numCauses = iota

	// outage is when holdfast may have no master.
	outage = unsettled | killed | partitioned | stalled
)

// disturbances records when each cause last applied.
type disturbances struct {
	net     *simnet.Net
	active  [numCauses]int
	endedAt [numCauses]time.Duration // may be in the future; 0 if the cause has never applied
	kills   []time.Duration          // each time that killed began
}

// disturb records that one cause applies from now on, until a while after end is called.
func (d *disturbances) disturb(c cause) (end func(after time.Duration)) {
	i := bits.TrailingZeros32(uint32(c))
	d.active[i]++
	if c == killed {
		d.kills = append(d.kills, d.net.Now())
	}
	return func(after time.Duration) {
		d.active[i]--
		d.endedAt[i] = max(d.endedAt[i], d.net.Now()+after)
	}
}

// disturbed reports whether one of the causes has applied since the given time.
func (d *disturbances) disturbed(c cause, since time.Duration) bool {
	for i := range numCauses {
		if c&(1<<i) != 0 && (d.active[i] > 0 || d.endedAt[i] >= max(since, 1)) {
			return true
		}
	}
	return false
}
