package sentinel

import (
	"context"
	"fmt"
	"time"

	"holdfast/internal/loss"
	"holdfast/internal/nodeinfo"
	"holdfast/internal/plural"
	"holdfast/node"
)

// syncTimeout returns how long the replicas may take to reach the master's offset.
func (s *switchover) syncTimeout() time.Duration {
	if s.pauses && !s.Force {
		return min(replicaSyncTimeout, s.downAfter()*3/4)
	}
	return replicaSyncTimeout
}

// pauseLimit is syncTimeout, plus as much again for a late PING if down-after-milliseconds allows.
func (s *switchover) pauseLimit() time.Duration {
	return max(s.syncTimeout(), min(2*replicaSyncTimeout, s.downAfter()*3/4))
}

// checkCatchUp finds a replica that is too slow before any client has to wait for it.
func (s *switchover) checkCatchUp(ctx context.Context) error {
	_, err := s.catchUp(ctx)
	return err
}

// awaitOffsets waits until every candidate has all writes that the master has executed.
func (s *switchover) awaitOffsets(ctx context.Context) (err error) {
	if s.ackedOffset, err = s.catchUp(ctx); err == nil {
		s.progressf("replicated: %s caught up to offset %d", plural.Count(len(s.candidates), "replica"), s.ackedOffset)
	}
	return err
}

// catchUp waits until every candidate has reached the master's present offset, and returns that.
func (s *switchover) catchUp(ctx context.Context) (int64, error) {
	master, err := s.connectOldMaster(ctx)
	if err != nil {
		return 0, err
	}
	defer master.Close()
	writes := s.t.ledger.Mark()
	target, err := s.queryMaster(master)
	if err != nil {
		return 0, err
	}
	target.RunID = s.master.RunID // connectOldMaster has checked it
	s.t.ledger.Record(loss.Sample{Mark: writes, Info: target})
	deadline := time.Now().Add(s.syncTimeout())
	awaitConfirmations := func() {}
	if s.pause.holds() {
		awaitConfirmations = watchConfirmations(ctx, master, deadline)
	}
	err = s.awaitCandidates(ctx, target, deadline)
	if awaitConfirmations(); err != nil {
		return 0, err
	}
	// A paused master still sends its replicas a PING every ten seconds. A successor without it
	// lacks no write, but the old master would need a full copy.
	s.lacksPing = false
	if s.pause.holds() {
		if now, err := s.queryMaster(master); err == nil && now.Offset > target.Offset {
			s.lacksPing = s.awaitCandidates(ctx, now, deadline.Add(s.pauseLimit()-s.syncTimeout())) != nil
		}
	}
	return target.Offset, ctx.Err()
}

func (s *switchover) queryMaster(c *node.Conn) (nodeinfo.Info, error) {
	info, err := nodeinfo.Query(c, "replication")
	if err != nil {
		return info, fmt.Errorf("query %s: %w", s.master.Addr, err)
	}
	if info.Role != "master" || !info.HasOffset {
		return info, fmt.Errorf("%s is no longer master", s.master.Addr)
	}
	return info, nil
}

// awaitCandidates waits for all candidates at the same time, because clients may be waiting.
func (s *switchover) awaitCandidates(ctx context.Context, master nodeinfo.Info, deadline time.Time) (first error) {
	results := make(chan error)
	for _, candidate := range s.candidates {
		go func() { results <- s.awaitCandidate(ctx, candidate.Addr, master, deadline) }()
	}
	for range s.candidates {
		if err := <-results; first == nil {
			first = err
		}
	}
	return first
}

func (s *switchover) awaitCandidate(ctx context.Context, addr string, master nodeinfo.Info, deadline time.Time) error {
	c, err := s.p.nodes.Connect(ctx, addr, s.p.login, s.p.timeout)
	if err != nil {
		return fmt.Errorf("waiting for replica %s: %w", addr, err)
	}
	defer c.Close()
	for {
		isLast := time.Now().After(deadline)
		replica, err := nodeinfo.Query(c, "replication")
		switch {
		case err != nil:
			return fmt.Errorf("waiting for replica %s: %w", addr, err)
		case replica.Role != "slave" || replica.History.ID != master.History.ID:
			return fmt.Errorf("replica %s no longer has the replication history of the master", addr)
		case replica.AppliedOffset() >= master.AppliedOffset():
			return nil
		case isLast || !sleep(ctx, 2*time.Millisecond, nil):
			limit := s.syncTimeout().String()
			if s.syncTimeout() < replicaSyncTimeout {
				limit += fmt.Sprintf(", the longest pause that down-after-milliseconds allows; --force waits for %v", replicaSyncTimeout)
			}
			return fmt.Errorf("replica %s did not catch up: it is at offset %d of %d after %s", addr, replica.AppliedOffset(), master.AppliedOffset(), limit)
		}
	}
}
