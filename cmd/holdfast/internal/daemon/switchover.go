package daemon

import (
	"context"
	"fmt"
	"time"

	"holdfast/config"
	"holdfast/sentinel"
)

// switchover runs a switchover for the clients of this process.
func (srv *server) switchover(ctx context.Context, opts sentinel.Switchover) error {
	opts.Drain = func(ctx context.Context) error { return srv.proxy.WaitIdle(ctx, opts.Master) }
	opts.FinishWatches = func(ctx context.Context) func() { return srv.proxy.FinishWatches(ctx, opts.Master) }
	opts.CountWatches = func(ctx context.Context) int { return srv.proxy.CountWatches(ctx, opts.Master) }
	ctx, cancel := context.WithTimeout(ctx, opts.Timeout)
	defer cancel()
	if err := srv.group.Switchover(ctx, opts); err != nil || opts.DryRun {
		return err
	}
	for _, l := range srv.cfg.Listeners {
		if l.Master == opts.Master && l.Acknowledge != config.AckMaster && l.AcknowledgeWithout == config.Refuse {
			if err := awaitReplicas(ctx, srv.group.Tracker(l.Master), l); err != nil {
				return err
			}
		}
	}
	return nil
}

// awaitReplicas waits until the new master has the replicas without which a listener refuses writes.
func awaitReplicas(ctx context.Context, t *sentinel.Tracker, l config.Listener) error {
	for t.View().ReplicaSet().Lacks(l.Acknowledge) {
		select {
		case <-time.After(50 * time.Millisecond):
		case <-ctx.Done():
			return fmt.Errorf("%s is the new master, but it does not have the replicas that must acknowledge the writes of listener %s; see holdfast status", t.View().Master, l.Address)
		}
	}
	return nil
}
