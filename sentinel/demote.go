package sentinel

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"net"
	"slices"
	"time"

	"github.com/rs/zerolog"

	"holdfast/internal/nodeinfo"
	"holdfast/node"
)

// For about eleven seconds after a failover, an old master that is still alive reports role:master
// and accepts writes that will be lost, because Sentinel demotes it only after seeing it in that
// state for eight seconds. holdfast sends it nothing, but other clients may. With
// failover.demote_old_master, holdfast demotes it the way Sentinel would.

// A new replica replaces its data with its master's. holdfast therefore demotes a node only if that
// provably loses no more than the failover did: the process is the one that was served, another
// node was elected after it, and that node has its data.

// demotion is a request to make an old master a replica of the new one.
type demotion struct {
	oldMaster       string // address to dial
	newMaster       string // address to dial
	announcedMaster string // newMaster as the Sentinels announce it; the old master may be unable to reach the dial address

	runID       string // of the old master when it was served
	ackedOffset int64  // highest offset acknowledged by its replicas; the new master must have it
}

// unsafeReason returns why the old master must not be demoted, or "" if it may be. The arguments
// are the latest probes of the two nodes.
func (d demotion) unsafeReason(oldProbe, newProbe probeResult) string {
	switch {
	case d.runID == "" || oldProbe.RunID != d.runID:
		return fmt.Sprintf("the process at %s is not the one that was master", d.oldMaster)
	case oldProbe.History.ID == "" && oldProbe.Version.Known():
		return fmt.Sprintf("%s (%s) reports no replication id, so nothing shows that %s has its data", d.oldMaster, oldProbe.Version, d.newMaster)
	case oldProbe.History.ID == "" || newProbe.History.PrevID != oldProbe.History.ID && newProbe.History.ID != oldProbe.History.ID:
		return fmt.Sprintf("the data on %s was not replicated from %s", d.newMaster, d.oldMaster)
	case newProbe.History.PrevID == oldProbe.History.ID && newProbe.History.PrevOffset < d.ackedOffset:
		return fmt.Sprintf("%s is missing %s that another replica of %s had received", d.newMaster, plural(d.ackedOffset-newProbe.History.PrevOffset, "byte"), d.oldMaster)
	case oldProbe.Keys > 0 && newProbe.Keys == 0:
		return fmt.Sprintf("%s is empty and %s has %s", d.newMaster, d.oldMaster, plural(oldProbe.Keys, "key"))
	}
	return ""
}

// The demotion of an unreachable master is retried for a while. A successful demotion is never
// repeated.
const (
	demoteInterval    = time.Second
	maxDemoteAttempts = 30
)

// demotionResult is the result of one demotion attempt.
type demotionResult struct {
	demotion
	demoted    bool   // the node was still master and is now a replica
	skipReason string // why demoting it is unsafe, or ""
	saveErr    error  // it was demoted, but CONFIG REWRITE failed
	killErr    error  // it was demoted, but CLIENT KILL failed
	err        error  // a probe or command failed; if no field is set, it already was a replica
}

// nextDemotion returns the next old master to demote, and when. It returns one only while a
// verified master is served, a majority of the Sentinels is reachable, and every reachable Sentinel
// reports that master in the current epoch and is not leading a failover.
//
// The last condition matters because a leader announces the new master some time before it
// reconnects to it. If the demotion closes the leader's connection just before that, along with the
// old master's other clients, the leader waits a second before it reconnects. With a short
// down-after-milliseconds, the new master would then appear to be down.
func (m *stateMachine) nextDemotion() (d demotion, at time.Time) {
	if !m.opts.demoteOldMaster || m.view.State != Serving || !m.view.Proven || m.view.Master != m.addr {
		return demotion{}, time.Time{}
	}
	announced := ""
	t := m.tallySentinels()
	for _, r := range t.reachable {
		if !r.hasConfig(masterConfig{m.addr, m.epoch}) || r.failoverState != "" {
			return demotion{}, time.Time{}
		}
		announced = cmp.Or(announced, r.announced)
	}
	if len(t.reachable) < t.majority() {
		return demotion{}, time.Time{}
	}
	for _, addr := range slices.Sorted(maps.Keys(m.oldMasters)) {
		old := m.oldMasters[addr]
		if addr == m.addr || !old.superseded || old.seenAsReplica || old.demoted || old.skipReason != "" || old.attempts >= maxDemoteAttempts {
			continue
		}
		next := m.now
		if !old.attemptedAt.IsZero() {
			next = old.attemptedAt.Add(demoteInterval)
		}
		if d.oldMaster == "" || next.Before(at) {
			d, at = demotion{oldMaster: addr, newMaster: m.addr, announcedMaster: announced, runID: old.runID, ackedOffset: old.ackedOffset}, next
		}
	}
	return d, at
}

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
		result.err = errors.New(cmp.Or(oldProbe.notMasterReason(), newProbe.notMasterReason()))
		return result
	}
	if result.skipReason = d.unsafeReason(oldProbe, newProbe); result.skipReason == "" {
		p.makeReplica(ctx, &result)
	}
	return result
}

// notMasterReason returns why the probed node cannot be considered master, or "".
func (p probeResult) notMasterReason() string {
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
func (d demotionResult) warnUnsaved(log zerolog.Logger) {
	if d.killErr != nil {
		log.Warn().Str("node", d.oldMaster).Str("reason", d.killErr.Error()).
			Msg("the clients of the demoted master are still connected (CLIENT KILL failed): their writes get READONLY")
	}
	if d.saveErr != nil {
		log.Warn().Str("node", d.oldMaster).Str("reason", d.saveErr.Error()).
			Msg("the demotion of the old master is not saved (CONFIG REWRITE failed): it may restart as a master")
	}
}
