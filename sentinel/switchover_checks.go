package sentinel

import (
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"time"

	"holdfast/internal/nodeinfo"
	"holdfast/internal/plural"
	"holdfast/node"
	"holdfast/sentinel/internal/machine"
)

// sendToSentinel sends one command to a Sentinel on a new connection.
func (g *Group) sendToSentinel(ctx context.Context, addr string, args ...string) error {
	return g.withSentinel(ctx, addr, func(c *node.Conn) error {
		_, err := c.Do(args...)
		return err
	})
}

// sentinels returns the stats of all watched Sentinels except those of another group.
func (s *switchover) sentinels() []SentinelStats {
	var all []SentinelStats
	for _, w := range *s.g.watchers.Load() { // Stats might list s.via under another address of the same Sentinel
		all = append(all, w.stats())
	}
	foreign := s.t.snapshot.Load().Foreign
	return slices.DeleteFunc(all, func(stats SentinelStats) bool { return foreign[stats.Address] })
}

// check returns an error if the switchover cannot begin. It also determines the nodes and the
// Sentinel that take part.
func (s *switchover) check(ctx context.Context) error {
	v := s.t.View()
	switch {
	case !v.Serving():
		return fmt.Errorf("the master is not available (state: %s): %s", v.State, v.Reason)
	case !v.Proven:
		return fmt.Errorf("cannot verify the role of %s with holdfast's own login (see redis.password): %s", v.Master, v.Reason)
	}
	s.oldView = v
	s.awaitDiscovery(ctx)
	st := s.t.snapshot.Load()
	if st.Offset == 0 && st.LastProof.IsZero() {
		return fmt.Errorf("%s has not reported its role yet", v.Master)
	}
	if err := s.checkSentinels(ctx, st); err != nil {
		return err
	}
	return s.checkNodes(ctx)
}

// checkSentinels checks that a quorum of Sentinels is reachable, that all agree with the View, that
// none is leading a failover, and that one can run the failover and passes CKQUORUM.
func (s *switchover) checkSentinels(ctx context.Context, st *machine.Snapshot) error {
	if st.SightedSentinels < st.NeededSentinels {
		return errors.New(machine.NoQuorumReason(st.SightedSentinels, st.KnownSentinels, st.NeededSentinels, ""))
	}
	for _, stats := range s.sentinels() {
		for _, r := range stats.Masters {
			switch {
			case r.Name != s.Master || !r.Known || !stats.Connected:
			case r.Address != s.oldView.Master || r.Epoch != s.oldView.Epoch:
				return fmt.Errorf("the Sentinel at %s reports master %s in epoch %d, but holdfast uses %s in epoch %d", stats.Address, r.Address, r.Epoch, s.oldView.Master, s.oldView.Epoch)
			case r.Stage != "" || nodeinfo.ParseFlags(r.Flags).FailingOver:
				return fmt.Errorf("the Sentinel at %s is already leading a failover (failover-state %s)", stats.Address, r.Stage)
			case nodeinfo.ParseFlags(r.Flags).Down:
				return fmt.Errorf("the Sentinel at %s considers %s down", stats.Address, r.Address)
			case stats.Subscribed && !stats.Tilt && (s.via == "" || countUndiscovered(st, stats.Address) < countUndiscovered(st, s.via)):
				s.via = stats.Address
			}
		}
	}
	if s.via == "" {
		return errors.New("no Sentinel can run the failover: each is unreachable, in TILT mode, or not delivering events")
	}
	if err := s.g.sendToSentinel(ctx, s.via, "SENTINEL", "CKQUORUM", s.Master); err != nil {
		return fmt.Errorf("send SENTINEL CKQUORUM to %s: %w", s.via, err)
	}
	s.progressf("Sentinels: %d of %d reachable and in agreement on master %s, epoch %d; %s will run the failover", st.SightedSentinels, st.KnownSentinels, s.oldView.Master, s.oldView.Epoch, s.via)
	return nil
}

// checkNodes checks that the master reports role:master, and that every replica that Sentinel may
// promote replies, is linked to the master and is not far behind.
func (s *switchover) checkNodes(ctx context.Context) (err error) {
	if s.master, err = s.p.queryReplication(ctx, s.oldView.Master); err != nil {
		return err
	}
	if s.master.Role != "master" {
		return fmt.Errorf("%s reports role:%s", s.oldView.Master, s.master.Role)
	}
	s.awaitReplicasConnected(ctx)
	for _, r := range s.t.snapshot.Load().Nodes {
		if listing, listed := r.ListingOf(s.via); listed {
			r.Refused = listing.Refused // that Sentinel selects the replica
		}
		if !r.Public {
			continue
		}
		if r.Refused != "" {
			s.progressf("skipping replica %s, which Sentinel would not promote: it %s", r.Address, r.Refused)
			continue
		}
		candidate, err := s.p.queryReplication(ctx, r.Address)
		switch {
		case err != nil:
			return fmt.Errorf("replica %s could be promoted, but cannot be checked: %w", r.Address, err)
		case candidate.Role != "slave":
			return fmt.Errorf("replica %s could be promoted, but it reports role:%s", r.Address, candidate.Role)
		case !candidate.LinkUp:
			return fmt.Errorf("replica %s could be promoted, but its link to the master is down", r.Address)
		case machine.IsSilent(r.Replica) && candidate.AppliedOffset() < s.master.AppliedOffset():
			return fmt.Errorf("replica %s could be promoted, but it has not acknowledged replication for several seconds", r.Address)
		case s.master.AppliedOffset()-candidate.AppliedOffset() > maxSwitchoverLag:
			return fmt.Errorf("replica %s is %d bytes behind the master; the limit for a switchover is %d", r.Address, s.master.AppliedOffset()-candidate.AppliedOffset(), maxSwitchoverLag)
		}
		candidate.Announced = r.Announced
		s.candidates = append(s.candidates, candidate)
		s.progressf("replica %s is online, %s behind", r.Address, plural.Count(max(s.master.AppliedOffset()-candidate.AppliedOffset(), 0), "byte"))
	}
	if len(s.candidates) == 0 {
		return fmt.Errorf("no replica of %s can take over", s.oldView.Master)
	}
	if err := s.checkTarget(); err != nil {
		return err
	}
	s.reportVersions()
	return s.awaitRolesRefreshed(ctx)
}

// reconnectTimeout is how long Sentinel may take to reconnect to a replica. It tries every second.
const reconnectTimeout = 2 * time.Second

// awaitReplicasConnected waits for Sentinel to reconnect to the replicas, as it must after a
// failover. A replica that is skipped as disconnected could otherwise be promoted unchecked.
func (s *switchover) awaitReplicasConnected(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, reconnectTimeout)
	defer cancel()
	isReconnecting := func(r Replica) bool {
		if machine.IsDown(r) { // a short down-after-milliseconds ends before Sentinel reconnects
			return slices.ContainsFunc(s.oldView.Replicas(), func(known Replica) bool { return known.Address == r.Address && known.LinkUp })
		}
		return nodeinfo.ParseFlags(r.Flags).Disconnected
	}
	// The last poll may predate the end of the previous switchover, which closed Sentinel's connections.
	for slices.ContainsFunc(s.t.pollSentinels(ctx).Reachable, func(r machine.Report) bool { return slices.ContainsFunc(r.Replicas, isReconnecting) }) {
		if !sleep(ctx, retryInterval, nil) {
			return
		}
	}
}

// sentinelRefreshTimeout is how long to wait for a Sentinel to refresh its information about a
// replica, which it does every ten seconds.
const sentinelRefreshTimeout = 12 * time.Second

// awaitRolesRefreshed waits until no Sentinel records a candidate as a master. A Sentinel with such
// a stale role could demote the candidate between its promotion and the announcement.
func (s *switchover) awaitRolesRefreshed(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, sentinelRefreshTimeout)
	defer cancel()
	for reported := ""; ; {
		sentinelAddr, replicaAddr := s.findStaleRole()
		if sentinelAddr == "" {
			return nil
		}
		if reported == "" {
			reported = sentinelAddr
			s.progressf("waiting for Sentinel %s, which still considers %s a master (its role before the last failover) and could revert its promotion", sentinelAddr, replicaAddr)
		}
		if s.DryRun || !sleep(ctx, retryInterval, nil) {
			return fmt.Errorf("the Sentinel at %s still considers %s a master; try again in a few seconds", sentinelAddr, replicaAddr)
		}
	}
}

// findStaleRole returns a Sentinel that still records a candidate as a master, and that candidate.
// Both results are "" if there is none.
func (s *switchover) findStaleRole() (sentinelAddr, replicaAddr string) {
	for _, n := range s.t.snapshot.Load().Nodes {
		for _, listing := range n.Listings {
			if listing.Role == "master" && slices.ContainsFunc(s.candidates, func(c machine.Probe) bool { return c.Addr == n.Address }) {
				return listing.Via, n.Address
			}
		}
	}
	return "", ""
}

// countUndiscovered returns how many linked replicas and needed peers the Sentinel at via has yet
// to discover, as after SENTINEL RESET.
func countUndiscovered(st *machine.Snapshot, via string) int {
	i := slices.IndexFunc(st.Sentinels.Reachable, func(r machine.Report) bool { return r.Via == via })
	if i < 0 {
		return math.MaxInt
	}
	missing := max(st.Sentinels.Quorum-1-st.Sentinels.Reachable[i].NumListedPeers(), 0)
	for _, n := range st.Nodes {
		if _, listed := n.ListingOf(via); !listed && n.Public && n.LinkUp {
			missing++
		}
	}
	return missing
}

// awaitDiscovery waits until some Sentinel knows enough to run the failover. If none does in time, the
// checks say what is missing.
func (s *switchover) awaitDiscovery(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, sentinelRefreshTimeout)
	defer cancel()
	for first := true; ; first = false {
		fresh, st := s.t.pollSentinels(ctx), s.t.snapshot.Load()
		ready := slices.ContainsFunc(fresh.Reachable, func(r machine.Report) bool { return countUndiscovered(st, r.Via) == 0 })
		if ready || s.DryRun || len(fresh.Reachable) < fresh.Quorum || s.t.View() != s.oldView {
			return
		}
		if first {
			s.progressf("waiting for the Sentinels to discover the replicas and each other, which takes up to 10 s after SENTINEL RESET")
		}
		if !sleep(ctx, retryInterval, nil) {
			return
		}
	}
}
