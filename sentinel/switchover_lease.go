package sentinel

import (
	"context"
	"errors"
	"fmt"
	"time"
)

// takeLease keeps other holdfasts from starting a failover during the switchover. With Force it
// waits for the holder, but for only half of the timeout: the subscription of a machine that has
// lost power lasts for minutes.
func (s *switchover) takeLease(ctx context.Context) error {
	addr := s.leaseAddr
	err := s.tryLease(ctx, addr)
	if errors.Is(err, errLeaseTaken) && s.Force && !s.DryRun {
		s.progressf("waiting for the failover that another holdfast is starting")
		for errors.Is(err, errLeaseTaken) && time.Since(s.startedAt) < s.Timeout/2 && sleep(ctx, retryInterval, nil) {
			err = s.tryLease(ctx, addr)
		}
	}
	switch {
	case errors.Is(err, errLeaseTaken) && !s.Force:
		return fmt.Errorf("another switchover or failover request is in progress: a holdfast is subscribed to %s on %s", leaseChannel, addr)
	case err != nil:
		s.progressf("warning: a switchover on another machine could start a second failover (%v)", err)
	case !s.DryRun:
		s.progressf("lease: taken on %s", addr)
	}
	return nil
}

func (s *switchover) tryLease(ctx context.Context, addr string) error {
	if s.DryRun {
		return s.p.checkLease(ctx, addr)
	}
	lease, err := s.p.takeLease(ctx, addr)
	if err == nil {
		s.undo = append(s.undo, lease.Close)
	}
	return err
}

// awaitOtherFailover is called when a forced switchover has sent no request. If a failover is in
// progress, the master must not be stopped before it ends. It reports whether another node than
// oldMaster is served.
func (s *switchover) awaitOtherFailover(ctx context.Context, oldMaster string) bool {
	for {
		pending := s.t.pollSentinels(ctx).IsFailingOver()
		if v := s.t.View(); v.Serving() && oldMaster != "" && v.Master != oldMaster {
			return true
		} else if !pending && v.Master == oldMaster || oldMaster == "" || !sleep(ctx, retryInterval, nil) {
			return false
		}
	}
}
