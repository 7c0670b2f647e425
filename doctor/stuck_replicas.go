package doctor

import (
	"context"
	"slices"
	"time"

	"holdfast/internal/nodeinfo"
	"holdfast/sentinel"
)

// checkStuckReplica reports a node that stays master or never finishes a full copy. It returns true
// if it has reported r.
func (s Snapshot) checkStuckReplica(l *troubleList, m sentinel.MasterStats, r sentinel.Replica) bool {
	n := s.findNode(r.Address)
	switch {
	case s.staysMaster(r, n):
		cause := `and "holdfast doctor" tests whether they may`
		if limit := n.Settings["maxmemory"]; limit != "" && limit != "0" {
			cause = "which Redis 7.0 refuses while it is over its maxmemory"
		}
		s.addOldMasterStays(l, m, r.Address, cause)
	case n.copies.failing(len(m.Replicas)):
		cause := "see its log and the master's for the cause, such as a full disk, repl-timeout or the master's client-output-buffer-limit for replicas"
		if master := s.findNode(m.View.Master); n.Version.Lacks(master.Version) {
			cause = "it runs " + n.Version.String() + ", which may be unable to load the data of " + master.Version.String() + "; upgrade it"
		}
		l.add("replica-sync-failing", m.View.Name, r.Address, "replica %s of %s has not finished a full copy of the data set, although the master has started %d meanwhile; %s",
			r.Address, m.View.Name, n.copies.started, cause)
	default:
		return false
	}
	return true
}

// addOldMasterStays reports a node that the Sentinels have not demoted.
func (s Snapshot) addOldMasterStays(l *troubleList, m sentinel.MasterStats, addr, cause string) {
	trouble := l.add("old-master-stays", m.View.Name, addr, "node %s of %s still reports role:master although %s is the master, so it cannot take over, and writes sent directly to it will be lost; "+
		"the Sentinels have not demoted it, %s; stop its clients, save its data, which may have writes that the master lacks, and make it a replica",
		addr, m.View.Name, m.View.Master, cause)
	s.suggestDemotion(trouble, m, addr)
}

// unlistedOldMaster returns the last change of the master, if the Sentinels do not list the old
// master as a replica. The leader of a failover lists it only once all replicas follow the new
// master, or after failover-timeout.
func unlistedOldMaster(m sentinel.MasterStats) (f sentinel.Failover, found bool) {
	for _, f := range slices.Backward(m.Failovers) {
		if f.From != f.To {
			return f, f.From != "" && f.From != m.View.Master && !slices.ContainsFunc(m.Replicas, func(r sentinel.Replica) bool { return r.Address == f.From })
		}
	}
	return f, false
}

// oldMasterSearchTime is how long after a failover an unlisted old master is looked for.
const oldMasterSearchTime = 10 * time.Minute

// pollUnlistedOldMaster returns the unlisted old master if it still is a master. Its address may
// have been reused, so its replication id must be the one that master took over.
func (p *NodePoller) pollUnlistedOldMaster(ctx context.Context, m sentinel.MasterStats, master polledNode) []Node {
	f, found := unlistedOldMaster(m)
	if !found || time.Since(f.Served) > oldMasterSearchTime && (Snapshot{Nodes: p.Nodes()}).findNode(f.From).Role != "master" {
		return nil
	}
	if n := p.pollNode(ctx, m.View.Name, f.From, false); n.Role == "master" && n.info.History.ID == master.info.History.PrevID {
		return []Node{n.Node}
	}
	return nil
}

// checkUnlistedOldMaster reports the node that pollUnlistedOldMaster has found. It waits longer,
// because the poll may be older than a demotion.
func (s Snapshot) checkUnlistedOldMaster(l *troubleList, m sentinel.MasterStats) {
	f, found := unlistedOldMaster(m)
	if n := s.findNode(f.From); found && m.View.Serving() && n.Master == m.View.Name && n.Role == "master" && s.Now.Sub(f.Served) >= failoverSettleTime+pollInterval {
		s.addOldMasterStays(l, m, f.From, "because they were reset or still wait for a replica to follow the new master")
	}
}

// staysMaster reports whether r has been a master for longer than the Sentinels need to demote it.
// They learn of a demotion only with their next INFO, so the master's list of replicas and the poll
// of the node, n, overrule them. Without either, that INFO is awaited.
func (s Snapshot) staysMaster(r sentinel.Replica, n Node) bool {
	if r.Role != "master" || r.LinkUp || r.Sync != "" || n.Role == "slave" {
		return false
	}
	wait := failoverSettleTime
	if n.Role == "" {
		wait *= 2
	}
	return s.Now.Sub(r.RoleSince) >= wait
}

// announcedMaster returns the master's address as the nodes know it, which holdfast may map to
// another.
func (s Snapshot) announcedMaster(m sentinel.MasterStats) string {
	for _, sn := range s.Sentinel.Sentinels {
		for _, r := range sn.Masters {
			if r.Name == m.View.Name && r.Address == m.View.Master && r.Announced != "" {
				return r.Announced
			}
		}
	}
	return m.View.Master
}

// fullCopies counts the full copies that a master has started while a replica's link was down.
// Redis counts them only for all replicas together.
type fullCopies struct {
	masterRunID string // "" while the link is up
	baseline    int    // the master's sync_full when the link was first seen down
	started     int    // its increase since then
	attempted   bool   // the replica has asked for a copy
	received    int64  // the replica's total_net_repl_input_bytes
}

// failing reports whether more copies were started than one for each replica and a retry explain.
func (c fullCopies) failing(replicas int) bool { return c.attempted && c.started > max(replicas, 2) }

// next returns the count after a poll that gave this INFO. copying says that the master
// lists the replica as waiting for a copy or receiving one.
func (c fullCopies) next(replica, master nodeinfo.Info, copying bool) fullCopies {
	total, received := master.FullSyncs, replica.ReceivedBytes
	switch {
	case !master.HasFullSyncs || replica.Role == "":
		return c // a poll failed, perhaps because of the copying
	case !replica.LinkDown:
		return fullCopies{}
	}
	if c.masterRunID != master.RunID || total < c.baseline { // CONFIG RESETSTAT clears the counter
		c = fullCopies{masterRunID: master.RunID, baseline: total, received: received}
	}
	c.started = total - c.baseline
	c.attempted = c.attempted || copying || replica.Syncing || received != c.received
	return c
}

// countFullCopies continues the counts of the previous poll. The master is nodes[0].
func (p *NodePoller) countFullCopies(m sentinel.MasterStats, nodes []polledNode) {
	previous := Snapshot{Nodes: p.Nodes()}
	for i := 1; i < len(nodes); i++ {
		n := &nodes[i]
		copying := slices.ContainsFunc(m.Replicas, func(r sentinel.Replica) bool { return r.Address == n.Address && r.Sync != "" })
		n.copies = previous.findNode(n.Address).copies.next(n.info, nodes[0].info, copying)
	}
}

// repollDelay is enough for a few attempts of a replica, which retries every second.
const repollDelay = 4 * time.Second

// repollIfCopying polls again if a replica is getting a full copy, because one poll cannot show
// that the copy keeps failing. It also does so if a linked replica did not answer, because one probe
// of the master cannot show that the replica is flushing its old data.
func (p *NodePoller) repollIfCopying(ctx context.Context) {
	polled := Snapshot{Nodes: p.Nodes()}
	mayBeFlushing := func(m sentinel.MasterStats) bool {
		return slices.ContainsFunc(m.Replicas, func(r sentinel.Replica) bool { return r.Sync != "" && polled.findNode(r.Address).timedOut })
	}
	if !slices.ContainsFunc(polled.Nodes, func(n Node) bool { return n.copies.attempted }) && !slices.ContainsFunc(p.masters(), mayBeFlushing) {
		return
	}
	select {
	case <-ctx.Done():
	case <-time.After(repollDelay):
		p.Poll(ctx)
	}
}
