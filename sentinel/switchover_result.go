package sentinel

import (
	"context"
	"fmt"
	"slices"
	"time"

	"holdfast/internal/plural"
	"holdfast/sentinel/internal/machine"
)

// checkResult checks what a switchover promises once another master is served: nothing is lost, and
// writes work again.
func (s *switchover) checkResult(ctx context.Context) error {
	addr := s.t.View().Master
	err := s.checkData(addr)
	if err == nil {
		s.reportCopies()
		err = s.checkOldMasterFollows(addr)
		if err != nil && s.Force {
			s.progressf("warning: %v", err)
			err = s.checkWritable(addr)
		} else if err == nil {
			err = s.awaitWritable(ctx, addr)
		}
	}
	if err != nil {
		return fmt.Errorf("%s is the new master, but %w", addr, err)
	}
	return nil
}

// queryNewMaster retries, because each Sentinel that reconfigures a node closes its connections.
func (s *switchover) queryNewMaster(addr string) (p machine.Probe, err error) {
	err = retry(func(ctx context.Context) (err error) {
		p, err = s.p.queryReplication(ctx, addr)
		return err
	})
	if err != nil {
		return p, fmt.Errorf("it cannot be checked: %w", err)
	}
	if p.Role != "master" {
		return p, fmt.Errorf("it reports role:%s", p.Role)
	}
	return p, nil
}

// checkData checks that the new master has the old one's data up to the last acknowledged write.
func (s *switchover) checkData(addr string) error {
	p, err := s.queryNewMaster(addr)
	if err != nil {
		return err
	}
	if s.unprotected != "" {
		return fmt.Errorf("writes may be lost: %s", s.unprotected)
	}
	if p.History.ID == "" || s.master.History.ID == "" { // before Redis 4
		if !slices.ContainsFunc(s.candidates, func(c machine.Probe) bool { return c.RunID == p.RunID }) {
			return fmt.Errorf("writes may be lost: it is not a process that had caught up with %s", s.master.Addr)
		}
		return nil
	}
	if p.History.PrevID != s.master.History.ID {
		return fmt.Errorf("writes may be lost: its data does not continue that of %s, as after a restart", s.master.Addr)
	}
	if missing := s.ackedOffset - p.History.PrevOffset; missing > 0 {
		return fmt.Errorf("writes may be lost: it lacks the last %s that %s had replicated", plural.Count(missing, "byte"), s.master.Addr)
	}
	return nil
}

// checkOldMasterFollows checks that an old master that holdfast has demoted replicates, or receives a copy.
func (s *switchover) checkOldMasterFollows(master string) error {
	if !s.demoted {
		return nil
	}
	return retry(func(ctx context.Context) error {
		old, err := s.p.queryReplication(ctx, s.master.Addr)
		isListed := func(n machine.Node) bool { return n.Address == s.master.Addr && n.Sync != "" }
		if err == nil && (old.LinkUp || old.Syncing) || slices.ContainsFunc(s.t.snapshot.Load().Nodes, isListed) {
			return nil
		}
		return fmt.Errorf("the old master %s does not follow %s; see its log, and check its masterauth", s.master.Addr, master)
	})
}

// awaitWritable waits for the replicas that the new master needs, which may be receiving a copy.
func (s *switchover) awaitWritable(ctx context.Context, addr string) error {
	for first := true; ; first = false {
		err := s.checkWritable(addr)
		if err == nil || s.t.View().Master != addr {
			return err
		}
		if first {
			s.progressf("waiting for %s: %v", addr, err)
		}
		if !sleep(ctx, 250*time.Millisecond, nil) {
			return err
		}
	}
}

func (s *switchover) checkWritable(addr string) error {
	p, err := s.queryNewMaster(addr)
	if err == nil && p.HasMinReplicas && p.GoodReplicas < max(s.p.queryMinReplicas(context.Background(), addr), 1) {
		return fmt.Errorf("it refuses writes: it has %s, fewer than %s", plural.Count(p.GoodReplicas, "replica"), minReplicasSetting)
	}
	return err
}
