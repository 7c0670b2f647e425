package sentinel

import (
	"cmp"
	"context"
	"strconv"
	"time"

	"holdfast/node"
	"holdfast/sentinel/internal/machine"
)

// Without repl-diskless-sync-delay, a replica copies a restarted master as soon as it reconnects,
// which it tries every second. holdfast therefore watches closely for the restart, and pauses a
// master that has less data than a replica until that replica is promoted. The pause ends by itself.

const restartProbeInterval = 5 * time.Millisecond

// pauseOutdatedMasters pauses each process that restarts with less data than a replica, once. It
// returns when ctx is done.
func (r *requester) pauseOutdatedMasters(ctx context.Context) {
	pausedRunID := ""
	for ctx.Err() == nil {
		v, w := r.t.View(), r.t.snapshot.Load().RestartWatch
		switch {
		case w.Addr == "", w.Baseline.Outdated && w.Baseline.RunID == pausedRunID:
			awaitChange(ctx, v)
		case w.Baseline.Outdated:
			pausedRunID = w.Baseline.RunID
			r.pause(ctx, w.Addr, pausedRunID)
		default:
			// The tracker decides, and cannot probe the master itself once it is paused.
			if p := r.t.probeAndCompare(ctx, w.Addr, w.Baseline); p.Status == machine.StatusMaster {
				r.t.sendAndWait(ctx, p)
			} else {
				sleep(ctx, restartProbeInterval, nil)
			}
		}
	}
}

// pause disconnects a master's replicas, and keeps them from synchronizing for RestartPause.
func (r *requester) pause(ctx context.Context, addr, runID string) {
	err := r.t.prober.withConn(ctx, addr, func(c *node.Conn) error {
		if err := checkRunID(c, runID); err != nil {
			return err
		}
		// In this order, because the pause applies to this connection too.
		replies, err := c.Pipeline([]string{"CLIENT", "KILL", "TYPE", nameOn(c, "replica")}, []string{"CLIENT", "PAUSE", strconv.FormatInt(machine.RestartPause.Milliseconds(), 10)})
		if err != nil {
			return err
		}
		return cmp.Or(replies[0].Err(), replies[1].Err())
	})
	switch {
	case err == nil:
		r.t.log.Warn().Str("address", addr).Dur("pause_ms", machine.RestartPause).Msg("paused the restarted master, so that its replicas do not copy it")
	case node.Refused(err): // otherwise another holdfast has probably paused it
		r.t.log.Warn().Str("address", addr).Err(err).Msg("cannot pause the restarted master; its replicas may copy it before the failover")
	}
}
