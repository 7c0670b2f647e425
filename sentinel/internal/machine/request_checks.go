package machine

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"time"

	"holdfast/internal/plural"
)

// Sentinel ranks the replicas by priority, and then by the offsets in its last INFO, which can be
// ten seconds old. Asking at once could thus promote a replica that lacks writes which another one
// has. The functions in this file decide whether it could. They have no sockets or clock.

// checkRequest is the preflight for a master that has failed.
func (f Failure) checkRequest(c ClusterState, plan *Plan) (err error) {
	replicas := f.comparedReplicas(c)
	if len(replicas) == 0 {
		return errors.New("the Sentinels know no replica that is up")
	}
	asked := slices.MinFunc(c.Sentinels.Reachable, func(a, b Report) int { return cmp.Compare(a.ID, b.ID) })
	plan.Sentinel = asked.Via
	switch f.Kind {
	case masterCrashed:
		err = f.checkCrashed(c, replicas)
	case masterOutdated:
		err = f.checkOutdated(c, replicas, asked)
	case masterDemoted:
		err = f.checkDemoted(c, replicas)
	}
	return cmp.Or(err, checkHiddenFailover(c, replicas))
}

// comparedReplicas returns the live replicas, without the hidden ones that cannot be promoted.
func (f Failure) comparedReplicas(c ClusterState) (replicas []Replica) {
	for _, n := range f.liveNodes(c.Table) {
		hidden := slices.ContainsFunc(c.Sentinels.Reachable, func(r Report) bool { return c.hides(r, n) })
		p := c.Nodes[n.Address]
		hearsMaster := f.Kind == masterCrashed && p.LinkUp && p.MasterAddr == f.Master.Addr
		if n.Public || hidden && !c.isNeverPromoted(n) || hearsMaster {
			replicas = append(replicas, n.Replica)
		}
	}
	return replicas
}

// announcementTime is how long a requested failover takes to reach all Sentinels. One that considers
// the master down before then could start a second failover.
const announcementTime = 2 * time.Second

// demotedDownDelay is how much longer than down-after-milliseconds Sentinel waits before it
// considers a master down that reports role:slave.
const demotedDownDelay = 20 * time.Second

// isDownBy reports whether the failure will make a Sentinel consider the master down by time t.
func (f Failure) isDownBy(r Report, t time.Time) bool {
	switch f.Kind {
	case masterCrashed:
		return r.expectedDownAt().Before(t)
	case masterOutdated: // it replies again, unless it is paused
		return r.Pings.sinceOK > maxPingGap && r.expectedDownAt().Before(t)
	case masterDemoted:
		return r.Role == "slave" && r.RoleSince.Add(r.DownAfter+demotedDownDelay).Before(t)
	}
	return false
}

// checkHiddenFailover returns an error if a replica may have been promoted by a Sentinel that did
// not reply.
func checkHiddenFailover(c ClusterState, replicas []Replica) error {
	for _, replica := range replicas {
		if c.Nodes[replica.Address].Status == StatusMaster && len(c.Sentinels.Reachable) < c.Sentinels.Known {
			return fmt.Errorf("replica %s reports role:master, and a Sentinel that does not reply may be leading a failover", replica.Address)
		}
	}
	return nil
}

// checkCrashed checks that the master is dead, that the replicas' offsets are therefore final, and
// that every Sentinel would promote a replica with the highest one.
func (f Failure) checkCrashed(c ClusterState, replicas []Replica) error {
	if !c.Nodes[f.Master.Addr].ConnRefused {
		return errors.New("the master no longer refuses connections")
	}
	if err := f.checkListed(c, replicas); err != nil {
		return err
	}
	best := c.Nodes[replicas[0].Address]
	id, level := cmp.Or(f.Data.ID, best.History.ID), true
	for _, replica := range replicas {
		p := c.Nodes[replica.Address]
		switch {
		case p.Status != StatusReplica || p.MasterAddr != f.Master.Addr:
			return fmt.Errorf("replica %s", p.Reason)
		case !p.LinkDown:
			return fmt.Errorf("replica %s still has its link to the master", p.Addr)
		case p.History.ID != id || p.Empty || p.Loading:
			return fmt.Errorf("replica %s does not have the master's current data set", p.Addr)
		}
		level = level && p.ReplicaOffset == best.ReplicaOffset
		if p.ReplicaOffset > best.ReplicaOffset {
			best = p
		}
	}
	if err := f.checkReplicatedUntilCrash(c, replicas); err != nil {
		return err
	}
	if level {
		return nil
	}
	// If the Sentinel that is asked dies, another one selects the replica, so all must rank them correctly.
	for _, r := range c.Sentinels.Reachable {
		if err := checkRanking(c, r, replicas, best); err != nil {
			return err
		}
	}
	return nil
}

// checkListed checks that each Sentinel hides the given replicas or lists them as up, has no others
// and could promote one of them, and that each replica has reported its data.
func (f Failure) checkListed(c ClusterState, replicas []Replica) error {
	for _, r := range c.Sentinels.Reachable {
		if err := cmp.Or(f.checkHiddenCount(c, r), f.checkResolved(r)); err != nil {
			return err
		}
		hasHidden := false
		for _, replica := range replicas {
			listed, ok := r.replica(replica.Address)
			if slices.ContainsFunc(c.Table, func(n Node) bool { return n.Address == replica.Address && c.hides(r, &n) }) {
				hasHidden = true
				continue
			}
			if !ok {
				return fmt.Errorf("the Sentinel at %s does not know replica %s", r.Via, replica.Address)
			}
			if listed.Flags != "slave" {
				return fmt.Errorf("the Sentinel at %s flags replica %s as %s", r.Via, replica.Address, listed.Flags)
			}
		}
		if !hasHidden && !slices.ContainsFunc(r.Replicas, func(listed Replica) bool { return listed.Refused == "" }) {
			return fmt.Errorf("the Sentinel at %s has no replica that it would promote", r.Via)
		}
	}
	for _, replica := range replicas {
		if p := c.Nodes[replica.Address]; !p.HasStream {
			return fmt.Errorf("the INFO of replica %s cannot be read: %s", replica.Address, cmp.Or(p.Reason, "it was not queried"))
		}
	}
	return nil
}

// checkRanking checks that a Sentinel knows the replicas' final offsets and their priorities, and
// that no replica with less data than best comes first. It is not enough that best comes first now:
// the request makes Sentinel refresh its records, and it selects without waiting for the replies.
func checkRanking(c ClusterState, r Report, replicas []Replica, best Probe) error {
	var eligible, possible []Replica // now, and by the time of the selection
	for _, listed := range r.Replicas {
		p, ok := c.Nodes[listed.Address]
		if !ok || IsDown(listed) {
			continue
		}
		if listed.Offset != p.ReplicaOffset || listed.Priority != p.Priority {
			return fmt.Errorf("the replicas' offsets differ, and the Sentinel at %s does not know them yet; it reads them every 10 s", r.Via)
		}
		if listed.Refused == "" {
			eligible = append(eligible, listed)
		}
		if listed.Refused != hasPriority0 && listed.Refused != unlinkedTooLong {
			possible = append(possible, listed)
		}
	}
	for _, replica := range replicas {
		// Its record of a hidden replica is unknown, so that one must not be needed to outrank another.
		if _, listed := r.replica(replica.Address); !listed {
			p := c.Nodes[replica.Address]
			possible = append(possible, Replica{Address: p.Addr, Offset: p.ReplicaOffset, Priority: p.Priority})
		}
	}
	for _, listed := range possible {
		outranks := func(other Replica) bool {
			return other.Offset == best.ReplicaOffset && other.Priority <= listed.Priority
		}
		if listed.Offset < best.ReplicaOffset && !slices.ContainsFunc(eligible, outranks) {
			return fmt.Errorf("the Sentinel at %s could promote %s, which has %s less than %s (see replica-priority)", r.Via, listed.Address, plural.Count(best.ReplicaOffset-listed.Offset, "byte"), best.Addr)
		}
	}
	return nil
}

// failoverInfoPeriod is the age above which a failover makes Sentinel refresh its record of a replica.
const failoverInfoPeriod = time.Second

// checkOutdated checks that Sentinel can promote a replica that still has the old data. All replicas
// are about to copy the restarted master, so it cannot wait for exact records. It only waits until
// the failover would refresh the wrong ones.
func (f Failure) checkOutdated(c ClusterState, replicas []Replica, asked Report) error {
	anyAhead, level, refreshed := false, true, true
	for _, replica := range replicas {
		p := c.Nodes[replica.Address]
		listed, ok := asked.replica(replica.Address)
		anyAhead = anyAhead || ok && listed.Refused == "" && !p.Loading && p.isAhead(f.Data, f.Restarted, f.restartedKeys)
		if p.Status == StatusReplica {
			level = level && p.ReplicaOffset == c.Nodes[replicas[0].Address].ReplicaOffset
			refreshed = refreshed && (!ok || listed.Offset == p.ReplicaOffset || listed.infoAge > failoverInfoPeriod)
		}
	}
	switch {
	case !anyAhead:
		return errors.New("no replica that has the earlier data can be promoted")
	case !level && !refreshed:
		return fmt.Errorf("the replicas' offsets differ, and the Sentinel at %s would not read them again before it selects one", asked.Via)
	}
	return nil
}

// checkDemoted checks that the master replicates from one of its replicas, and that every node that
// Sentinel could promote has the data of all others. The offsets may still grow, so Sentinel's
// records prove nothing.
func (f Failure) checkDemoted(c ClusterState, replicas []Replica) error {
	master := c.Nodes[f.Master.Addr]
	if master.Status != StatusReplica || !master.HasStream {
		return errors.New("the master " + master.Reason)
	}
	if !slices.ContainsFunc(replicas, func(r Replica) bool { return r.Address == master.MasterAddr }) {
		return fmt.Errorf("the master replicates from %s, which is not one of its replicas", master.MasterAddr)
	}
	if err := f.checkListed(c, replicas); err != nil {
		return err
	}
	for _, replica := range replicas {
		p := c.Nodes[replica.Address]
		if p.Empty || p.Loading {
			return fmt.Errorf("replica %s is copying the data set", p.Addr)
		}
		for _, other := range append([]Replica{{Address: master.Addr}}, replicas...) {
			if q := c.Nodes[other.Address]; p.lacksDataOf(q) {
				return fmt.Errorf("replica %s lacks data that %s has", p.Addr, q.Addr)
			}
		}
	}
	return nil
}

// lacksDataOf reports whether other has a part of the replication stream that p has not.
func (p Probe) lacksDataOf(other Probe) bool {
	lastCommon, related := p.History.CommonOffset(other.History)
	return !related || min(lastCommon, p.Offset) < other.Offset
}
