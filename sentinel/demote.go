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
	old string // as a dialable address
	by  string // the present master, as a dialable address
	of  string // the present master as announced by the Sentinels: the replica may not reach the dialable address

	run   string // run id of the old master when it was served
	acked int64  // offset that one of its replicas was known to have; the new master must have it
}

// objection returns why the old master must be left alone; "" if it may be demoted. was and now
// are the latest proofs of both nodes.
func (d demotion) objection(was, now proof) string {
	switch {
	case d.run == "" || was.runID != d.run:
		return fmt.Sprintf("at %s is another process than the one that was master", d.old)
	case was.history.id == "" || now.history.before != was.history.id && now.history.id != was.history.id:
		return fmt.Sprintf("the data of %s do not continue those of %s", d.by, d.old)
	case now.history.before == was.history.id && now.history.until < d.acked:
		return fmt.Sprintf("%s has %d bytes less than another replica of %s had", d.by, d.acked-now.history.until, d.old)
	case was.keys > 0 && now.keys == 0:
		return fmt.Sprintf("%s is empty and %s has %d keys", d.by, d.old, was.keys)
	}
	return ""
}

// Timing and number of attempts. A dead master is retried for a while; one that was demoted is
// never told again.
const (
	demoteEvery = time.Second
	demoteTries = 30
)

// demoted is the outcome of an attempt.
type demoted struct {
	demotion
	told      bool   // it was still master and was demoted
	objection string // why it was left alone; else ""
	unsaved   error  // it was demoted, but has not written that to its configuration file
	err       error  // it could not be asked or told; if nil and told is false, it already is a replica
}

// demotion returns the next old master to be demoted, and when. There is one only while a
// proven master is served, and a majority of Sentinels, and all in sight, name that master
// under the present epoch and lead no failover. The leader of a failover announces the new
// master some time before it reconnects to it. If that connection was closed just before,
// together with those of the old master's clients, the leader reconnects a second later, and in
// that second a short down-after-milliseconds would make the new master look down.
func (m *machine) demotion() (d demotion, at time.Time) {
	if !m.rules.demote || m.view.State != Serving || !m.view.Proven || m.view.Master != m.addr {
		return demotion{}, time.Time{}
	}
	of := ""
	b := m.tally()
	for _, r := range b.sighted {
		if !r.names(configuration{m.addr, m.epoch}) || r.stage != "" {
			return demotion{}, time.Time{}
		}
		of = cmp.Or(of, r.announced)
	}
	if len(b.sighted) < b.majority() {
		return demotion{}, time.Time{}
	}
	for _, old := range slices.Sorted(maps.Keys(m.left)) {
		left := m.left[old]
		if old == m.addr || !left.forward || left.demoted || left.told || left.objection != "" || left.tries >= demoteTries {
			continue
		}
		next := m.now
		if !left.tried.IsZero() {
			next = left.tried.Add(demoteEvery)
		}
		if d.old == "" || next.Before(at) {
			d, at = demotion{old: old, by: m.addr, of: of, run: left.run, acked: left.acked}, next
		}
	}
	return d, at
}

// demote demotes an old master that still says role:master, if nothing speaks against it. It
// takes at most the timeout.
func (p prober) demote(ctx context.Context, d demotion) demoted {
	ctx, cancel := context.WithTimeout(ctx, p.timeout)
	defer cancel()
	out := demoted{demotion: d}
	was := p.ask(ctx, d.old)
	if was.verdict == isReplica {
		return out
	}
	now := p.ask(ctx, d.by)
	if was.verdict != isMaster || now.verdict != isMaster {
		out.err = errors.New(cmp.Or(was.complaint(), now.complaint()))
		return out
	}
	if out.objection = d.objection(was, now); out.objection == "" {
		out.unsaved, out.err = p.subject(ctx, d)
		out.told = out.err == nil
	}
	return out
}

// complaint returns why a node cannot be considered master.
func (p proof) complaint() string {
	if p.verdict == isMaster {
		return ""
	}
	return p.why
}

// subject makes the process with this run id a replica, but no other process that may have
// taken its address. It sends the same transaction as Sentinel (sentinelSendSlaveOf): no client
// continues to believe that it is connected to a master, and the node restarts as a replica.
// Sentinel finds nothing to correct afterwards, so nobody else would save the new role.
func (p prober) subject(ctx context.Context, d demotion) (unsaved, err error) {
	host, port, err := net.SplitHostPort(d.of)
	if err != nil {
		return nil, err
	}
	err = p.visit(ctx, d.old, func(c *node.Conn) error {
		reply, err := c.Ask("INFO", "server")
		if err != nil {
			return err
		}
		info := make(map[string]string)
		if err := reply.Info(info); err != nil {
			return err
		}
		if info["run_id"] != d.run {
			return errors.New("the node was restarted just now")
		}
		follow := []string{"REPLICAOF", host, port}
		normal, pubsub := []string{"CLIENT", "KILL", "TYPE", "normal"}, []string{"CLIENT", "KILL", "TYPE", "pubsub"} // except this connection
		if _, err = c.Transact(follow, []string{"CONFIG", "REWRITE"}, normal, pubsub); node.Refused(err) {
			// If CONFIG is renamed or an ACL forbids it, the whole transaction was discarded. If
			// only the file could not be written, repeating the rest does no harm.
			unsaved = err
			_, err = c.Transact(follow, normal, pubsub)
		}
		return err
	})
	if err != nil {
		return nil, err
	}
	return unsaved, nil
}

// warnUnsaved logs a demotion that a restart of the node would undo.
func (d demoted) warnUnsaved(log zerolog.Logger) {
	if d.unsaved != nil {
		log.Warn().Str("node", d.old).Str("reason", d.unsaved.Error()).
			Msg("the demotion of the old master is not saved (CONFIG REWRITE failed): it may restart as a master")
	}
}
