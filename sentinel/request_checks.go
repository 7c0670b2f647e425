package sentinel

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"time"
)

// Sentinel ranks the replicas by priority, and then by the offsets in its last INFO, which can be
// ten seconds old. Asking at once could thus promote a replica that lacks writes which another one
// has. The functions in this file decide whether it could. They have no sockets or clock.

// clusterState is what the nodes and the Sentinels have just reported.
type clusterState struct {
	now       time.Time
	nodes     map[string]probeResult // by address; Master is resolved
	sentinels sentinelTally          // only those that replied are reachable
}

// requestPlan says where to request a failover. All holdfasts arrive at the same choices.
type requestPlan struct {
	leaseReplica string // address of the replica that has the lease
	sentinel     string // address of the Sentinel to ask
}

// plan returns where to request a failover, or an error that says why none may be requested now.
func (f failure) plan(c clusterState) (requestPlan, error) {
	if err := f.checkSentinels(c); err != nil {
		return requestPlan{}, err
	}
	replicas := f.liveReplicas(c.sentinels)
	if len(replicas) == 0 {
		return requestPlan{}, errors.New("the Sentinels know no replica that is up")
	}
	asked := slices.MinFunc(c.sentinels.reachable, func(a, b report) int { return cmp.Compare(a.id, b.id) })
	var err error
	switch f.kind {
	case masterCrashed:
		err = f.checkCrashed(c, replicas)
	case masterOutdated:
		err = f.checkOutdated(c, replicas, asked)
	case masterDemoted:
		err = f.checkDemoted(c, replicas)
	}
	if err == nil {
		err = checkHiddenFailover(c, replicas)
	}
	return requestPlan{leaseReplica: replicas[0].Address, sentinel: asked.via}, err
}

// liveReplicas returns the replicas that the Sentinels list, sorted by announced address. It leaves
// out those that all Sentinels consider down, unless they were attached to the master at its last
// probe.
func (f failure) liveReplicas(t sentinelTally) (live []Replica) {
	for _, r := range t.reachable {
		for _, replica := range r.replicas {
			isListed := slices.ContainsFunc(live, func(other Replica) bool { return other.Address == replica.Address })
			if !isListed && replica.Address != f.master.addr && (!isDown(replica) || slices.Contains(f.data.Attached, replica.announced)) {
				live = append(live, replica)
			}
		}
	}
	slices.SortFunc(live, func(a, b Replica) int { return cmp.Compare(a.announced, b.announced) })
	return live
}

// announcementTime is how long a requested failover takes to reach all Sentinels. One that considers
// the master down before then could start a second failover.
const announcementTime = 2 * time.Second

// demotedDownDelay is how much longer than down-after-milliseconds Sentinel waits before it
// considers a master down that reports role:slave.
const demotedDownDelay = 20 * time.Second

// checkSentinels checks that a majority of the Sentinels has replied, and that none of them is
// failing over or about to.
func (f failure) checkSentinels(c clusterState) error {
	t := c.sentinels
	if len(t.reachable) < t.majority() {
		return errors.New(noQuorumReason(len(t.reachable), t.known, t.majority(), ""))
	}
	for _, r := range t.reachable {
		switch {
		case r.addr != f.master.addr || r.epoch > f.master.epoch:
			return fmt.Errorf("the Sentinel at %s reports master %s in epoch %d", r.via, r.addr, r.epoch)
		case r.failoverState != "":
			return fmt.Errorf("the Sentinel at %s is already leading a failover", r.via)
		case r.tilt:
			return fmt.Errorf("the Sentinel at %s is in TILT mode", r.via)
		case r.seesMasterDown(), f.isDownBy(r, c.now.Add(announcementTime)):
			return fmt.Errorf("the Sentinel at %s considers the master down, or will within %v, and starts a failover itself", r.via, announcementTime)
		}
	}
	return nil
}

// isDownBy reports whether the failure will make a Sentinel consider the master down by time t.
func (f failure) isDownBy(r report, t time.Time) bool {
	switch f.kind {
	case masterCrashed:
		return r.expectedDownAt().Before(t)
	case masterOutdated: // it replies again, unless it is paused
		return r.pings.sinceOK > maxPingGap && r.expectedDownAt().Before(t)
	case masterDemoted:
		return r.role == "slave" && r.roleSince.Add(r.downAfter+demotedDownDelay).Before(t)
	}
	return false
}

// checkHiddenFailover returns an error if a replica may have been promoted by a Sentinel that did
// not reply.
func checkHiddenFailover(c clusterState, replicas []Replica) error {
	for _, replica := range replicas {
		if c.nodes[replica.Address].status == statusMaster && len(c.sentinels.reachable) < c.sentinels.known {
			return fmt.Errorf("replica %s reports role:master, and a Sentinel that does not reply may be leading a failover", replica.Address)
		}
	}
	return nil
}

// checkCrashed checks that the master is dead, that the replicas' offsets are therefore final, and
// that every Sentinel would promote a replica with the highest one.
func (f failure) checkCrashed(c clusterState, replicas []Replica) error {
	if !c.nodes[f.master.addr].connRefused {
		return errors.New("the master no longer refuses connections")
	}
	if err := checkListed(c, replicas); err != nil {
		return err
	}
	best := c.nodes[replicas[0].Address]
	id, level := cmp.Or(f.data.ID, best.History.ID), true
	for _, replica := range replicas {
		p := c.nodes[replica.Address]
		switch {
		case p.status != statusReplica || p.Master != f.master.addr:
			return fmt.Errorf("replica %s", p.reason)
		case !p.LinkDown:
			return fmt.Errorf("replica %s still has its link to the master", p.addr)
		case p.History.ID != id || p.Empty || p.Loading:
			return fmt.Errorf("replica %s does not have the master's current data set", p.addr)
		}
		level = level && p.ReplicaOffset == best.ReplicaOffset
		if p.ReplicaOffset > best.ReplicaOffset {
			best = p
		}
	}
	if level {
		return nil
	}
	// If the Sentinel that is asked dies, another one selects the replica, so all must rank them correctly.
	for _, r := range c.sentinels.reachable {
		if err := checkRanking(c, r, best); err != nil {
			return err
		}
	}
	return nil
}

// checkListed checks that each Sentinel lists exactly the given replicas as up and could promote
// one of them, and that each replica has reported its data.
func checkListed(c clusterState, replicas []Replica) error {
	for _, r := range c.sentinels.reachable {
		if r.numReplicas > len(r.replicas) {
			return fmt.Errorf("the Sentinel at %s has a replica that holdfast cannot check (replica-announced no, or an unresolved address)", r.via)
		}
		for _, replica := range replicas {
			listed, ok := r.replica(replica.Address)
			if !ok {
				return fmt.Errorf("the Sentinel at %s does not know replica %s", r.via, replica.Address)
			}
			if listed.Flags != "slave" {
				return fmt.Errorf("the Sentinel at %s flags replica %s as %s", r.via, replica.Address, listed.Flags)
			}
		}
		if !slices.ContainsFunc(r.replicas, func(listed Replica) bool { return listed.Refused == "" }) {
			return fmt.Errorf("the Sentinel at %s has no replica that it would promote", r.via)
		}
	}
	for _, replica := range replicas {
		if p := c.nodes[replica.Address]; !p.HasStream {
			return fmt.Errorf("the INFO of replica %s cannot be read: %s", replica.Address, cmp.Or(p.reason, "it was not queried"))
		}
	}
	return nil
}

// checkRanking checks that a Sentinel knows the replicas' final offsets and their priorities, and
// that no replica with less data than best comes first. It is not enough that best comes first now:
// the request makes Sentinel refresh its records, and it selects without waiting for the replies.
func checkRanking(c clusterState, r report, best probeResult) error {
	var eligible []Replica
	for _, listed := range r.replicas {
		p, ok := c.nodes[listed.Address]
		if !ok || isDown(listed) {
			continue
		}
		if listed.Offset != p.ReplicaOffset || listed.Priority != p.Priority {
			return fmt.Errorf("the replicas' offsets differ, and the Sentinel at %s does not know them yet; it reads them every 10 s", r.via)
		}
		if listed.Refused == "" {
			eligible = append(eligible, listed)
		}
	}
	for _, listed := range eligible {
		outranks := func(other Replica) bool {
			return other.Offset == best.ReplicaOffset && other.Priority <= listed.Priority
		}
		if !slices.ContainsFunc(eligible, outranks) {
			return fmt.Errorf("the Sentinel at %s could promote %s, which has %s less than %s (see replica-priority)", r.via, listed.Address, plural(best.ReplicaOffset-listed.Offset, "byte"), best.addr)
		}
	}
	return nil
}

// failoverInfoPeriod is the age above which a failover makes Sentinel refresh its record of a replica.
const failoverInfoPeriod = time.Second

// checkOutdated checks that Sentinel can promote a replica that still has the old data. All replicas
// are about to copy the restarted master, so it cannot wait for exact records. It only waits until
// the failover would refresh the wrong ones.
func (f failure) checkOutdated(c clusterState, replicas []Replica, asked report) error {
	anyAhead, level, refreshed := false, true, true
	for _, replica := range replicas {
		p := c.nodes[replica.Address]
		listed, ok := asked.replica(replica.Address)
		anyAhead = anyAhead || ok && listed.Refused == "" && !p.Loading && p.isAhead(f.data, f.restarted)
		if p.status == statusReplica {
			level = level && p.ReplicaOffset == c.nodes[replicas[0].Address].ReplicaOffset
			refreshed = refreshed && (!ok || listed.Offset == p.ReplicaOffset || listed.infoAge > failoverInfoPeriod)
		}
	}
	switch {
	case !anyAhead:
		return errors.New("no replica that has the earlier data can be promoted")
	case !level && !refreshed:
		return fmt.Errorf("the replicas' offsets differ, and the Sentinel at %s would not read them again before it selects one", asked.via)
	}
	return nil
}

// checkDemoted checks that the master replicates from one of its replicas, and that every node that
// Sentinel could promote has the data of all others. The offsets may still grow, so Sentinel's
// records prove nothing.
func (f failure) checkDemoted(c clusterState, replicas []Replica) error {
	master := c.nodes[f.master.addr]
	if master.status != statusReplica || !master.HasStream {
		return errors.New("the master " + master.reason)
	}
	if !slices.ContainsFunc(replicas, func(r Replica) bool { return r.Address == master.Master }) {
		return fmt.Errorf("the master replicates from %s, which is not one of its replicas", master.Master)
	}
	if err := checkListed(c, replicas); err != nil {
		return err
	}
	for _, replica := range replicas {
		p := c.nodes[replica.Address]
		if p.Empty || p.Loading {
			return fmt.Errorf("replica %s is copying the data set", p.addr)
		}
		for _, other := range append([]Replica{{Address: master.addr}}, replicas...) {
			if q := c.nodes[other.Address]; p.lacksDataOf(q) {
				return fmt.Errorf("replica %s lacks data that %s has", p.addr, q.addr)
			}
		}
	}
	return nil
}

// lacksDataOf reports whether other has a part of the replication stream that p has not.
func (p probeResult) lacksDataOf(other probeResult) bool {
	lastCommon, related := p.History.CommonOffset(other.History)
	return !related || min(lastCommon, p.Offset) < other.Offset
}
