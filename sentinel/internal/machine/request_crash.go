package machine

import (
	"fmt"
	"time"

	"holdfast/internal/nodeinfo"
	"holdfast/internal/plural"
)

// A master that refuses connections may be behind a firewall, or about to return with all its data.
// Waiting then loses nothing, so it is not enough that the replicas agree with each other.

// checkReplicatedUntilCrash checks that the Sentinels have lost the master too, and that a replica
// received its writes until then.
func (f Failure) checkReplicatedUntilCrash(c ClusterState, replicas []Replica) (err error) {
	aliveAt := f.Data.Time
	for _, r := range c.Sentinels.Reachable {
		// Sentinel sets the flag as soon as a connection closes. One that is cut off only gets no replies.
		if !nodeinfo.ParseFlags(r.Flags).Disconnected && r.Pings.sinceOK < maxPingGap {
			return fmt.Errorf("the Sentinel at %s still gets replies from the master", r.Via)
		}
		if at := r.StartedAt.Add(-r.Pings.sinceOK); r.Pings.reported && at.After(aliveAt) {
			aliveAt = at
		}
	}
	if f.wasOutdated { // it has already lost what the replicas lack
		return nil
	}
	for _, replica := range replicas {
		if err = f.checkLinkedUntil(c.Nodes[replica.Address], aliveAt); err == nil {
			break
		}
	}
	return err
}

// checkLinkedUntil checks that a replica was following the master when that was last seen alive.
func (f Failure) checkLinkedUntil(p Probe, aliveAt time.Time) error {
	lostBy := p.FinishedAt.Add(time.Second - p.LinkDownFor) // LinkDownFor is the difference of two times in whole seconds
	lostAfter := p.StartedAt.Add(-time.Second - p.LinkDownFor)
	switch missing := f.Data.Offset - p.ReplicaOffset; {
	case missing > 0:
		return fmt.Errorf("replica %s lacks at least %s that the master may return with", p.Addr, plural.Count(missing, "byte"))
	case missing == 0 && f.Data.ID != "" && len(f.Data.Attached) == 0, !p.LinkLost, lostBy.Before(aliveAt):
		return fmt.Errorf("replica %s had lost its link before the crash, so the master may return with more data", p.Addr)
	case f.Data.ID == "" && lostAfter.Sub(aliveAt) > maxPingGap: // holdfast has started since, and has no offset to compare with
		return fmt.Errorf("replica %s noticed the crash late, so its link may have stalled before", p.Addr)
	}
	return nil
}
