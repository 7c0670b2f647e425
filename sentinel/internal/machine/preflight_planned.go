package machine

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"time"

	"holdfast/internal/nodeinfo"
	"holdfast/internal/replicalimit"
)

// A failover from a working master is safe if every node that Sentinel could promote can catch up first.
// Sentinel selects seconds after these checks, and refreshes its records before that. So a node is left
// out only if holdfast's own query confirms the reason.

const (
	reconnectTime = 2 * time.Second // Sentinel tries to reconnect to a node every second

	shortPatience = reconnectTime + time.Second // also enough for holdfast's next probe or poll
	longPatience  = InfoRefreshTime + time.Second
)

// wait records a state that should pass within patience.
func (p *Plan) wait(patience time.Duration, pending string) {
	if patience > p.Patience {
		p.Patience, p.Pending = patience, pending
	}
}

// checkPlanned is the preflight for a master that works.
func (f Failure) checkPlanned(c ClusterState, plan *Plan) error {
	master := c.Nodes[f.Master.Addr]
	switch {
	case !master.HasOffset:
		return fmt.Errorf("the master cannot be checked: %s", noInfoReason(master))
	case master.Role != "master":
		return fmt.Errorf("%s reports role:%s", master.Addr, master.Role)
	}
	asked, err := c.chooseSentinel(plan)
	if err != nil {
		return err
	}
	for _, l := range master.Links {
		if !slices.ContainsFunc(c.TableLinks, func(known nodeinfo.Link) bool { return known.Name == l.Name }) {
			plan.wait(shortPatience, "")
			return fmt.Errorf("replica %s has only just connected to the master; try again in a few seconds", l.Name)
		}
	}
	plan.Refused = make(map[string]string)
	for _, listed := range asked.Replicas {
		if current, _ := asked.replica(listed.Address); current.Refused != "" {
			plan.Refused[listed.Address] = current.Refused
		}
	}
	for _, n := range f.liveNodes(c.Table) {
		if err := c.examine(n, master, asked, plan); err != nil {
			plan.Unsafe = n.Address
			return err
		}
	}
	if err := f.checkHiddenCount(c, asked); err != nil {
		plan.Unsafe = master.Addr
		return err
	}
	if err := f.checkResolved(asked); err != nil {
		return err
	}
	if !slices.ContainsFunc(plan.Candidates, func(p Probe) bool { return plan.Refused[p.Addr] == "" }) {
		return fmt.Errorf("no replica of %s can take over", master.Addr)
	}
	for _, p := range plan.Candidates {
		if stale := c.Sentinels.withStaleRole(p.Addr); len(stale) > 0 {
			plan.wait(longPatience, fmt.Sprintf("Sentinel %s, which still considers %s a master (its role before the last failover) and could revert its promotion", stale[0], p.Addr))
			return fmt.Errorf("the Sentinel at %s still considers %s a master; try again in a few seconds", stale[0], p.Addr)
		}
	}
	return nil
}

// chooseSentinel returns the Sentinel that knows most among those that can run the failover.
func (c ClusterState) chooseSentinel(plan *Plan) (Report, error) {
	able := slices.DeleteFunc(slices.Clone(c.Sentinels.Reachable), func(r Report) bool { return r.Tilt || !slices.Contains(c.Askable, r.Via) })
	if len(able) == 0 {
		if len(c.Askable) == 0 { // a poll may be late
			plan.wait(shortPatience, "")
		}
		return Report{}, errors.New("no Sentinel can run the failover: each is unreachable, in TILT mode, or not delivering events")
	}
	best := slices.MinFunc(able, func(a, b Report) int {
		return cmp.Or(c.countUndiscovered(a)-c.countUndiscovered(b), slices.Index(c.Askable, a.Via)-slices.Index(c.Askable, b.Via))
	})
	if plan.Sentinel = best.Via; c.countUndiscovered(best) > 0 {
		plan.wait(longPatience, "the Sentinels to discover the replicas and each other, which takes up to 10 s after SENTINEL RESET")
	}
	return best, nil
}

// countUndiscovered returns how many linked replicas and needed peers a Sentinel has yet to discover.
func (c ClusterState) countUndiscovered(r Report) int {
	missing := max(c.Sentinels.Quorum-1-r.NumListedPeers(), 0)
	for i := range c.Table {
		n := &c.Table[i]
		if _, listed := r.replica(n.Address); !listed && n.LinkUp && (n.Public || n.reply.Hidden) && !c.hides(r, n) {
			missing++
		}
	}
	return missing
}

// examine makes n a candidate, rules it out, or returns why it makes the failover unsafe.
func (c ClusterState) examine(n *Node, master Probe, asked Report, plan *Plan) error {
	p, queried := c.Nodes[n.Address]
	if !queried { // the table has just changed
		plan.wait(shortPatience, "")
	}
	if reason := c.exclusionReason(n, asked); reason != "" {
		plan.Refused[n.Address] = reason
		return nil
	}
	listed, isListed := asked.replica(n.Address)
	if flags := nodeinfo.ParseFlags(listed.Flags); flags.Down || flags.Disconnected { // as after a failover
		plan.wait(shortPatience, "")
	}
	switch problem, hidden := c.replicaProblem(n, master), c.hides(asked, n); {
	case problem != "" && p.HasPriority && p.Priority == 0:
		plan.wait(longPatience, "the Sentinels to read the new replica-priority of "+n.Address)
		return fmt.Errorf("replica %s could be promoted until the Sentinels know its replica-priority 0, but %s", n.Address, problem)
	case problem != "" && hidden:
		return fmt.Errorf("hidden replica %s could be promoted, but %s; repair it, give it replica-priority 0 or, if it is gone, run SENTINEL RESET on one Sentinel after another", n.Address, problem)
	case problem != "":
		if !isListed && !n.Public {
			plan.wait(shortPatience, "") // a new replica
		}
		return fmt.Errorf("replica %s could be promoted, but %s", n.Address, problem)
	case !isListed && !hidden:
		plan.Refused[n.Address] = notKnown
	case p.HasPriority && p.Priority == 0:
		plan.Refused[n.Address] = hasPriority0
	}
	p.Announced = cmp.Or(listed.announced, n.Name())
	plan.Candidates = append(plan.Candidates, p)
	return nil
}

// exclusionReason returns why a Sentinel will not promote n in the next seconds either, or "".
func (c ClusterState) exclusionReason(n *Node, r Report) string {
	p := c.Nodes[n.Address]
	if listed, ok := r.replica(n.Address); ok {
		switch {
		case listed.Priority == 0 && p.Priority == 0:
			return hasPriority0
		case !p.HasOffset && (isOutOfReach(listed) || p.ConnRefused && !n.isLinked() && listed.Refused == notReplying):
			return notReplying
		case listed.Refused != "" && !n.isLinked() && r.isUnlinkedTooLong(p.LinkDownFor):
			return unlinkedTooLong
		}
		return ""
	}
	switch {
	case c.isNeverPromoted(n):
		return hasPriority0
	case !c.hides(r, n) && (!n.isLinked() || !p.HasOffset && (!n.isServer || n.isDown())): // Sentinel discovers only what the master lists
		return notKnown
	case !n.isLinked() && r.isUnlinkedTooLong(p.LinkDownFor-InfoRefreshTime):
		return unlinkedTooLong
	}
	return ""
}

// isOutOfReach reports whether a Sentinel has had no reply from a replica for longer than a reconnect
// explains.
func isOutOfReach(listed Replica) bool {
	flags := nodeinfo.ParseFlags(listed.Flags)
	return flags.Down || listed.pongAge > maxPongAge || flags.Disconnected && listed.pongAge > reconnectTime
}

// replicaProblem returns why n may not catch up with the master, or "".
func (c ClusterState) replicaProblem(n *Node, master Probe) string {
	p := c.Nodes[n.Address]
	// A chained replica names another master, so that is compared only before Redis 4, which has no ids.
	inGroup := n.isLinked() || slices.ContainsFunc(c.Table, func(source Node) bool { return source.Address == p.MasterAddr && source.isLinked() })
	switch behind := master.Offset - max(p.ReplicaOffset, n.link.Offset); {
	case !p.HasOffset:
		return "cannot be checked: " + noInfoReason(p)
	case p.Role != "slave":
		return "it reports role:" + p.Role
	case !p.LinkUp:
		return "its link to the master is down"
	case p.History.ID != "" && master.History.ID != "" && p.History.ID != master.History.ID, (p.History.ID == "" || master.History.ID == "") && !inGroup:
		return fmt.Sprintf("it has another data set than the master (it replicates from %s)", p.Master)
	case IsSilent(n.Replica) && behind > 0:
		return "it has not acknowledged replication for several seconds"
	case behind > replicalimit.Lag:
		return fmt.Sprintf("it is more than %d MiB behind the master", replicalimit.Lag>>20)
	}
	return ""
}

// noInfoReason returns why p has no offset.
func noInfoReason(p Probe) string {
	if p.Status == StatusMaster || p.Status == StatusReplica {
		return "it refuses INFO"
	}
	return cmp.Or(p.Reason, "it was not queried")
}
