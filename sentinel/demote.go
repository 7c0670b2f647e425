package sentinel

import (
	"cmp"
	"context"
	"errors"
	"net"

	"github.com/rs/zerolog"

	"holdfast/internal/nodeinfo"
	"holdfast/node"
)

// demote demotes an old master that still reports role:master, if that is safe. It returns within
// the timeout.
func (p prober) demote(ctx context.Context, d demotion) demotionResult {
	ctx, cancel := context.WithTimeout(ctx, p.timeout)
	defer cancel()
	result := demotionResult{demotion: d}
	oldProbe := p.probe(ctx, d.oldMaster)
	if oldProbe.status == statusReplica {
		return result
	}
	newProbe := p.probe(ctx, d.newMaster)
	if oldProbe.status != statusMaster || newProbe.status != statusMaster {
		result.err = errors.New(cmp.Or(notMasterReason(oldProbe), notMasterReason(newProbe)))
		return result
	}
	if result.skipReason = d.unsafeReason(oldProbe, newProbe); result.skipReason == "" {
		p.makeReplica(ctx, &result)
	}
	return result
}

// notMasterReason returns why the probed node cannot be considered master, or "".
func notMasterReason(p probeResult) string {
	if p.status == statusMaster {
		return ""
	}
	return p.reason
}

// makeReplica makes the old master a replica, and fills in result. It sends the same
// transaction as Sentinel (sentinelSendSlaveOf), which disconnects the clients and saves the new
// role. Saving is necessary because Sentinel finds nothing to correct afterwards and so would not
// do it.
func (p prober) makeReplica(ctx context.Context, result *demotionResult) {
	defer func() { result.demoted = result.err == nil }()
	host, port, err := net.SplitHostPort(result.announcedMaster)
	if err != nil {
		result.err = err
		return
	}
	rewrite := []string{"CONFIG", "REWRITE"}
	normal, pubsub := []string{"CLIENT", "KILL", "TYPE", "normal"}, []string{"CLIENT", "KILL", "TYPE", "pubsub"} // spares this connection
	result.err = p.withOldMaster(ctx, result.demotion, func(c *node.Conn) error {
		_, err := c.Transact([]string{nameOn(c, "REPLICAOF"), host, port}, rewrite, normal, pubsub)
		return err
	})
	if !node.Refused(result.err) {
		return
	}
	// One forbidden or renamed command discards the whole transaction, and Redis 7.0 queues no
	// command while it is over its maxmemory. Repeating a command that did run is harmless. The
	// first connection may still be inside MULTI.
	result.err = p.withOldMaster(ctx, result.demotion, func(c *node.Conn) error {
		if _, err := c.Do(nameOn(c, "REPLICAOF"), host, port); err != nil {
			return err
		}
		replies, err := c.Pipeline(normal, pubsub, rewrite)
		if err != nil {
			result.killErr, result.saveErr = err, err
			return nil
		}
		result.killErr, result.saveErr = cmp.Or(replies[0].Err(), replies[1].Err()), replies[2].Err()
		return nil
	})
}

// withOldMaster connects to the old master and calls do, provided that the process at its address
// still has the expected run id.
func (p prober) withOldMaster(ctx context.Context, d demotion, do func(*node.Conn) error) error {
	return p.withConn(ctx, d.oldMaster, func(c *node.Conn) error {
		if err := checkRunID(c, d.runID); err != nil {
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
func warnUnsaved(d demotionResult, log zerolog.Logger) {
	if d.killErr != nil {
		log.Warn().Str("node", d.oldMaster).Str("reason", d.killErr.Error()).
			Msg("the clients of the demoted master are still connected (CLIENT KILL failed): their writes get READONLY")
	}
	if d.saveErr != nil {
		log.Warn().Str("node", d.oldMaster).Str("reason", d.saveErr.Error()).
			Msg("the demotion of the old master is not saved (CONFIG REWRITE failed): it may restart as a master")
	}
}
