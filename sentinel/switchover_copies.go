package sentinel

import (
	"context"
	"slices"
	"time"

	"holdfast/internal/plural"
	"holdfast/sentinel/internal/machine"
)

// followTimeout is how long a switchover waits for the other nodes to follow the new master.
const followTimeout = 5 * time.Second

// reportCopies waits until each other node follows the new master or has begun a full copy, and
// reports the numbers. It leaves out an old master that waits for Sentinel to demote it.
func (s *switchover) reportCopies() {
	ctx, cancel := context.WithTimeout(context.Background(), followTimeout)
	defer cancel()
	master := s.t.View().Master
	nodes := slices.Concat([]machine.Probe{s.master}, s.candidates)
	expected := len(nodes) - 1
	if !s.demoted {
		expected--
	}
	var following, copies int
	for {
		f := s.countFollowers(ctx, master, nodes)
		c := s.countCopies(ctx, nodes) // second, to include a copy that has just ended
		if ctx.Err() != nil {
			break // the queries were interrupted
		}
		following, copies = f, c
		if following == expected || following+copies >= expected && copies > 0 || !sleep(ctx, 20*time.Millisecond, nil) {
			break
		}
	}
	if s.demoted && following == expected {
		s.progressf("%d of %s following %s; full copies: %d", following, plural.Count(expected, "replica"), master, copies)
		return
	}
	s.progressf("%d of %s following %s; full copies so far: %d", following, plural.Count(len(nodes)-1, "replica"), master, copies)
}

// countFollowers returns how many nodes have loaded the data of master and replicate directly from it.
func (s *switchover) countFollowers(ctx context.Context, master string, nodes []machine.Probe) (n int) {
	for _, node := range nodes {
		if now, err := s.p.queryReplication(ctx, node.Addr); err == nil && now.LinkUp && s.g.resolver.CachedAddr(now.Master) == master {
			n++
		}
	}
	return n
}

// countCopies returns how many full copies the nodes have been asked for since the checks.
func (s *switchover) countCopies(ctx context.Context, nodes []machine.Probe) (n int) {
	for _, before := range nodes {
		if now, err := s.p.queryReplication(ctx, before.Addr); err == nil && now.RunID == before.RunID {
			n += now.FullSyncs - before.FullSyncs
		}
	}
	return n
}
