package sentinel

import (
	"cmp"
	"context"
	"errors"
	"net"

	"github.com/rs/zerolog"

	"holdfast/internal/nodeinfo"
	"holdfast/node"
	"holdfast/sentinel/internal/machine"
)

// demote demotes an old master that still reports role:master, if that is safe. It returns within
// the timeout.
func (p prober) demote(ctx context.Context, d machine.Demotion) machine.DemotionResult {
	ctx, cancel := context.WithTimeout(ctx, p.timeout)
	defer cancel()
	result := machine.DemotionResult{Demotion: d}
	oldProbe := p.probe(ctx, d.OldMaster)
	if oldProbe.Status == machine.StatusReplica {
		return result
	}
	newProbe := p.probe(ctx, d.NewMaster)
	if oldProbe.Status != machine.StatusMaster || newProbe.Status != machine.StatusMaster {
		result.Err = errors.New(cmp.Or(notMasterReason(oldProbe), notMasterReason(newProbe)))
		return result
	}
	if result.SkipReason = d.UnsafeReason(oldProbe, newProbe); result.SkipReason == "" {
		p.makeReplica(ctx, &result)
	}
	return result
}

// notMasterReason returns why the probed node cannot be considered master, or "".
func notMasterReason(p machine.Probe) string {
	if p.Status == machine.StatusMaster {
		return ""
	}
	return p.Reason
}

// makeReplica makes the old master a replica, and fills in result. It sends the same
// transaction as Sentinel (sentinelSendSlaveOf), which disconnects the clients and saves the new
// role. Saving is necessary because Sentinel finds nothing to correct afterwards and so would not
// do it.
func (p prober) makeReplica(ctx context.Context, result *machine.DemotionResult) {
	defer func() { result.Demoted = result.Err == nil }()
	host, port, err := net.SplitHostPort(result.AnnouncedMaster)
	if err != nil {
		result.Err = err
		return
	}
	rewrite := []string{"CONFIG", "REWRITE"}
	normal, pubsub := []string{"CLIENT", "KILL", "TYPE", "normal"}, []string{"CLIENT", "KILL", "TYPE", "pubsub"} // spares this connection
	result.Err = p.withOldMaster(ctx, result.Demotion, func(c *node.Conn) error {
		_, err := c.Transact([]string{nameOn(c, "REPLICAOF"), host, port}, rewrite, normal, pubsub)
		return err
	})
	if !node.Refused(result.Err) {
		return
	}
	// One forbidden or renamed command discards the whole transaction, and Redis 7.0 queues no
	// command while it is over its maxmemory. Repeating a command that did run is harmless. The
	// first connection may still be inside MULTI.
	result.Err = p.withOldMaster(ctx, result.Demotion, func(c *node.Conn) error {
		if _, err := c.Do(nameOn(c, "REPLICAOF"), host, port); err != nil {
			return err
		}
		replies, err := c.Pipeline(normal, pubsub, rewrite)
		if err != nil {
			result.KillErr, result.SaveErr = err, err
			return nil
		}
		result.KillErr, result.SaveErr = cmp.Or(replies[0].Err(), replies[1].Err()), replies[2].Err()
		return nil
	})
}

// withOldMaster connects to the old master and calls do, provided that the process at its address
// still has the expected run id.
func (p prober) withOldMaster(ctx context.Context, d machine.Demotion, do func(*node.Conn) error) error {
	return p.withConn(ctx, d.OldMaster, func(c *node.Conn) error {
		if err := checkRunID(c, d.RunID); err != nil {
			return err
		}
		return do(c)
	})
}

var errRestarted = errors.New("the node has just restarted")

// checkRunID checks that c is connected to the process with this run id.
func checkRunID(c *node.Conn, runID string) error {
	info, err := nodeinfo.Query(c, "server")
	if err != nil {
		return err
	}
	if info.RunID != runID {
		return errRestarted
	}
	return nil
}

// warnUnsaved logs a demotion that a restart of the node would undo, or that left clients connected.
func warnUnsaved(d machine.DemotionResult, log zerolog.Logger) {
	if d.KillErr != nil {
		log.Warn().Str("node", d.OldMaster).Str("reason", d.KillErr.Error()).
			Msg("the clients of the demoted master are still connected (CLIENT KILL failed): their writes get READONLY")
	}
	if d.SaveErr != nil {
		log.Warn().Str("node", d.OldMaster).Str("reason", d.SaveErr.Error()).
			Msg("the demotion of the old master is not saved (CONFIG REWRITE failed): it may restart as a master")
	}
}
