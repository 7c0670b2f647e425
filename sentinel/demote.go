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

	"holdfast/node"
)

// For about eleven seconds after a failover, an old master that is still alive continues to say
// role:master and to accept writes that will be lost: Sentinel demotes it only after it has
// seen it like that for eight seconds. holdfast sends it nothing, but other clients may. With
// failover.demote_old_master, holdfast demotes it as Sentinel would.

// A replica replaces its data by its master's. So this is done only if it provably loses
// nothing more than the failover has lost: the process is the one that was served, another node
// was elected after it, and that node has its data.

// demotion is an old master and the node whose replica it will be.
type demotion struct {
	oldMaster       string // as a dialable address
	newMaster       string // the present master, as a dialable address
	announcedMaster string // the present master as announced by the Sentinels: the replica may not reach the dialable address

	runID       string // run id of the old master when it was served
	ackedOffset int64  // offset that one of its replicas was known to have; the new master must have it
}

// unsafeReason returns why the old master must be left alone; "" if it may be demoted. was and now
// are the latest proofs of both nodes.
func (d demotion) unsafeReason(oldProbe, newProbe probeResult) string {
	switch {
	case d.runID == "" || oldProbe.runID != d.runID:
		return fmt.Sprintf("at %s is another process than the one that was master", d.oldMaster)
	case oldProbe.history.id == "" || newProbe.history.prevID != oldProbe.history.id && newProbe.history.id != oldProbe.history.id:
		return fmt.Sprintf("the data of %s do not continue those of %s", d.newMaster, d.oldMaster)
	case newProbe.history.prevID == oldProbe.history.id && newProbe.history.prevOffset < d.ackedOffset:
		return fmt.Sprintf("%s has %d bytes less than another replica of %s had", d.newMaster, d.ackedOffset-newProbe.history.prevOffset, d.oldMaster)
	case oldProbe.keys > 0 && newProbe.keys == 0:
		return fmt.Sprintf("%s is empty and %s has %d keys", d.newMaster, d.oldMaster, oldProbe.keys)
	}
	return ""
}

// Timing and number of attempts. A dead master is retried for a while; one that was demoted is
// never told again.
const (
	demoteInterval    = time.Second
	maxDemoteAttempts = 30
)

// demotionResult is the outcome of an attempt.
type demotionResult struct {
	demotion
	demoted    bool   // it was still master and was demoted
	skipReason string // why it was left alone; else ""
	saveErr    error  // it was demoted, but has not written that to its configuration file
	err        error  // it could not be asked or told; if nil and told is false, it already is a replica
}

// nextDemotion returns the next old master to be demoted, and when. There is one only while a
// proven master is served, and a majority of Sentinels, and all in sight, name that master
// under the present epoch and lead no failover. The leader of a failover announces the new
// master some time before it reconnects to it. If that connection was closed just before,
// together with those of the old master's clients, the leader reconnects a second later, and in
// that second a short down-after-milliseconds would make the new master look down.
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
	for _, old := range slices.Sorted(maps.Keys(m.oldMasters)) {
		retired := m.oldMasters[old]
		if old == m.addr || !retired.superseded || retired.seenAsReplica || retired.demoted || retired.skipReason != "" || retired.attempts >= maxDemoteAttempts {
			continue
		}
		next := m.now
		if !retired.attemptedAt.IsZero() {
			next = retired.attemptedAt.Add(demoteInterval)
		}
		if d.oldMaster == "" || next.Before(at) {
			d, at = demotion{oldMaster: old, newMaster: m.addr, announcedMaster: announced, runID: retired.runID, ackedOffset: retired.ackedOffset}, next
		}
	}
	return d, at
}

// demote demotes an old master that still says role:master, if nothing speaks against it. It
// takes at most the timeout.
func (p prober) demote(ctx context.Context, d demotion) demotionResult {
	ctx, cancel := context.WithTimeout(ctx, p.timeout)
	defer cancel()
	out := demotionResult{demotion: d}
	oldProbe := p.probe(ctx, d.oldMaster)
	if oldProbe.status == statusReplica {
		return out
	}
	newProbe := p.probe(ctx, d.newMaster)
	if oldProbe.status != statusMaster || newProbe.status != statusMaster {
		out.err = errors.New(cmp.Or(oldProbe.notMasterReason(), newProbe.notMasterReason()))
		return out
	}
	if out.skipReason = d.unsafeReason(oldProbe, newProbe); out.skipReason == "" {
		out.saveErr, out.err = p.makeReplica(ctx, d)
		out.demoted = out.err == nil
	}
	return out
}

// notMasterReason returns why a node cannot be considered master.
func (p probeResult) notMasterReason() string {
	if p.status == statusMaster {
		return ""
	}
	return p.reason
}

// makeReplica makes the process with this run id a replica, but no other process that may have
// taken its address. It sends the same transaction as Sentinel (sentinelSendSlaveOf): no client
// continues to believe that it is connected to a master, and the node restarts as a replica.
// Sentinel finds nothing to correct afterwards, so nobody else would save the new role.
func (p prober) makeReplica(ctx context.Context, d demotion) (saveErr, err error) {
	host, port, err := net.SplitHostPort(d.announcedMaster)
	if err != nil {
		return nil, err
	}
	err = p.withConn(ctx, d.oldMaster, func(c *node.Conn) error {
		reply, err := c.Ask("INFO", "server")
		if err != nil {
			return err
		}
		info := make(map[string]string)
		if err := reply.Info(info); err != nil {
			return err
		}
		if info["run_id"] != d.runID {
			return errors.New("the node was restarted just now")
		}
		replicaOf := []string{"REPLICAOF", host, port}
		normal, pubsub := []string{"CLIENT", "KILL", "TYPE", "normal"}, []string{"CLIENT", "KILL", "TYPE", "pubsub"} // except this connection
		if _, err = c.Transact(replicaOf, []string{"CONFIG", "REWRITE"}, normal, pubsub); node.Refused(err) {
			// If CONFIG is renamed or an ACL forbids it, the whole transaction was discarded. If
			// only the file could not be written, repeating the rest does no harm.
			saveErr = err
			_, err = c.Transact(replicaOf, normal, pubsub)
		}
		return err
	})
	if err != nil {
		return nil, err
	}
	return saveErr, nil
}

// warnUnsaved logs a demotion that a restart of the node would undo.
func (d demotionResult) warnUnsaved(log zerolog.Logger) {
	if d.saveErr != nil {
		log.Warn().Str("node", d.oldMaster).Str("reason", d.saveErr.Error()).
			Msg("the demotion of the old master is not saved (CONFIG REWRITE failed): it may restart as a master")
	}
}
