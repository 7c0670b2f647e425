package machine

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"time"

	"holdfast/internal/nodeinfo"
)

// The preflight says whether a failover is safe now. A switchover, its dry run, a request and doctor all
// ask it. This file has what they share; preflight_planned.go has the conditions for a working master, and
// request_checks.go those for a failed one.

// ClusterState is what the nodes and the Sentinels have just reported.
type ClusterState struct {
	Now       time.Time
	Table     []Node
	Nodes     map[string]Probe // of the master and its LiveReplicas, by address; not older than those in Table
	Sentinels Tally            // only those that replied are reachable

	// For a planned failover.
	TableLinks []nodeinfo.Link // the master's list of replicas, as Table has it
	Askable    []string        // the Sentinels that may run it, in order of preference
}

// Plan is what the preflight has found, also if it has failed.
type Plan struct {
	Sentinel     string // address of the Sentinel to ask; after a failure, all holdfasts choose the same
	LeaseReplica string // address of the replica that has the lease

	// For a planned failover.
	Candidates []Probe           // the replicas that Sentinel could promote by the time it selects one
	Refused    map[string]string // by address, why it would not promote a replica now
	Patience   time.Duration     // how long it is worth waiting for a better result
	Pending    string            // what to wait for, if that can take long
	Unsafe     string            // the node that makes it unsafe
}

// Planned returns the Failure of a master that works, as in a switchover.
func Planned(v *View) Failure {
	return Failure{FailureID: FailureID{Kind: NoFailure, Master: MasterConfig{v.Master, v.Epoch}}}
}

// Preflight returns how to fail over, or an error that says why that is not safe now.
func (f Failure) Preflight(c ClusterState) (plan Plan, err error) {
	if err := f.checkSentinels(c); err != nil {
		return plan, err
	}
	for _, r := range f.LiveReplicas(c.Table) {
		if f.Kind != NoFailure || c.Nodes[r.Address].HasOffset { // a switchover goes on without a dead replica
			plan.LeaseReplica = r.Address
			break
		}
	}
	if f.Kind == NoFailure {
		err = f.checkPlanned(c, &plan)
	} else {
		err = f.checkRequest(c, &plan)
	}
	return plan, err
}

// LiveReplicas returns the nodes that the preflight examines. The first that runs has the lease. All
// releases must agree on it, so those that the Sentinels list as up come first, sorted by announced address.
func (f Failure) LiveReplicas(table []Node) (live []Replica) {
	for _, n := range f.liveNodes(table) {
		live = append(live, n.Replica)
	}
	return live
}

func (f Failure) liveNodes(table []Node) []*Node {
	var listed, others []*Node
	for i := range table {
		switch n := &table[i]; {
		case n.Public && (!n.isDownForAll() || slices.Contains(f.Data.Attached, n.Name())):
			listed = append(listed, n)
		case n.unresolved:
		case !n.Public && n.reply.Hidden, f.Kind == NoFailure && n.isLinked(): // Sentinel may find or reach a linked one at any time
			others = append(others, n)
		}
	}
	slices.SortFunc(listed, func(a, b *Node) int { return cmp.Compare(a.Announced, b.Announced) })
	slices.SortFunc(others, func(a, b *Node) int {
		return cmp.Or(TrueFirst(a.isRunning(), b.isRunning()), cmp.Compare(a.Name(), b.Name()))
	})
	return append(listed, others...)
}

// checkSentinels checks that enough Sentinels have replied, that they name the master, and that none of
// them is failing over or about to.
func (f Failure) checkSentinels(c ClusterState) error {
	t, planned := c.Sentinels, f.Kind == NoFailure
	needed := t.Majority()
	if planned { // they must be able to repair a switchover that fails
		needed = max(needed, t.Quorum)
	}
	if len(t.Reachable) < needed {
		return errors.New(NoQuorumReason(len(t.Reachable), t.Known, needed, ""))
	}
	for _, r := range t.Reachable {
		switch flags := nodeinfo.ParseFlags(r.Flags); {
		case r.Addr != f.Master.Addr || r.Epoch > f.Master.Epoch || planned && r.Epoch < f.Master.Epoch:
			return fmt.Errorf("the Sentinel at %s reports master %s in epoch %d, but holdfast uses %s in epoch %d", r.Via, r.Addr, r.Epoch, f.Master.Addr, f.Master.Epoch)
		case r.FailoverState != "" || flags.FailingOver:
			return fmt.Errorf("the Sentinel at %s is already leading a failover", r.Via)
		case planned && flags.Down:
			return fmt.Errorf("the Sentinel at %s considers %s down", r.Via, r.Addr)
		case !planned && r.Tilt:
			return fmt.Errorf("the Sentinel at %s is in TILT mode", r.Via)
		case flags.Down, f.isDownBy(r, c.Now.Add(announcementTime)):
			return fmt.Errorf("the Sentinel at %s considers the master down, or will within %v, and starts a failover itself", r.Via, announcementTime)
		}
	}
	return nil
}

// UnsafeFailover returns the trouble, if any, of a node that would make a switchover refuse now. It uses
// the table's own probes, and leaves out what a switchover would wait for.
func (s *Snapshot) UnsafeFailover() []Trouble {
	if !s.View.Serving() {
		return nil
	}
	c := ClusterState{Now: s.TakenAt, Table: s.Nodes, TableLinks: s.MasterProbe.Links, Sentinels: s.Sentinels, Nodes: map[string]Probe{s.View.Master: s.MasterProbe}}
	for _, n := range s.Nodes {
		if n.probe != unprobed {
			c.Nodes[n.Address] = *n.probe
		}
	}
	for _, r := range s.Sentinels.Reachable {
		c.Askable = append(c.Askable, r.Via)
	}
	plan, err := Planned(&s.View).Preflight(c)
	if plan.Unsafe == "" || plan.Patience > 0 {
		return nil
	}
	return []Trouble{{"failover-unsafe", plan.Unsafe, err.Error()}}
}
