package machine

import (
	"fmt"
	"time"

	"holdfast/internal/plural"
)

// A Sentinel promotes a replica with replica-announced no like any other, but shows it only in the count
// num-slaves. holdfast finds such a hidden replica in the master's list, and asks the node itself.

// InfoRefreshTime is how long a Sentinel takes to notice a change in a node's INFO, which it reads every
// ten seconds.
const InfoRefreshTime = 11 * time.Second

// numHidden returns how many replicas the Sentinel counts, but does not list.
func (r Report) numHidden() int { return r.NumReplicas - len(r.Replicas) - len(r.unresolved) }

// lastInfo returns the latest probe of n that has its INFO.
func (c ClusterState) lastInfo(n *Node) Probe {
	if p := c.Nodes[n.Address]; p.HasOffset {
		return p
	}
	return *n.reply
}

// hides reports whether n is taken for one of the hidden replicas of r.
func (c ClusterState) hides(r Report, n *Node) bool {
	_, listed := r.replica(n.Address)
	return !listed && r.numHidden() > 0 && c.lastInfo(n).Hidden
}

// isNeverPromoted reports whether n has replica-priority 0, and has shown no other that a Sentinel could
// still have on record.
func (c ClusterState) isNeverPromoted(n *Node) bool {
	p := c.lastInfo(n)
	return p.HasPriority && p.Priority == 0 && c.Now.Sub(n.promotableAt) > InfoRefreshTime
}

// checkHiddenCount checks that the preflight examines as many hidden replicas as r has.
func (f Failure) checkHiddenCount(c ClusterState, r Report) error {
	found := make(map[string]bool) // by run id, because a node can have two addresses
	for _, n := range f.liveNodes(c.Table) {
		if c.hides(r, n) {
			found[c.lastInfo(n).RunID] = true
		}
	}
	if missing := r.numHidden() - len(found); missing > 0 {
		return fmt.Errorf("the Sentinel at %s could promote %s with replica-announced no that holdfast cannot check; "+hiddenRemedy, r.Via, plural.Count(missing, "replica"))
	}
	return nil
}

const hiddenRemedy = "link each hidden replica to the master and let holdfast query it or, if it is gone, run SENTINEL RESET on one Sentinel after another"

// checkResolved checks that holdfast has an address for each replica that r lists. The name of one that
// is gone may no longer resolve, which matters only if it could have more data than the others.
func (f Failure) checkResolved(r Report) error {
	for _, listed := range r.unresolved {
		if f.Kind != NoFailure || !isOutOfReach(listed) && listed.Priority != 0 {
			return fmt.Errorf("the Sentinel at %s lists replica %s, which holdfast cannot check, because it has no address for it (see sentinel.address_map)", r.Via, listed.announced)
		}
	}
	return nil
}
