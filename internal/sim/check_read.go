//go:build sim

package sim

import (
	"slices"
	"strconv"
	"strings"
	"time"

	"holdfast/config"
	"holdfast/internal/testkit/respclient"
)

// newestWrites has the newest acknowledged write to each key, by database and key.
type newestWrites map[string]*command

func (all newestWrites) add(cmd *command) {
	if newest := all[cmd.key]; newest == nil || newest.answeredBy.sequence < cmd.answeredBy.sequence {
		all[cmd.key] = cmd
	}
}

// recordAcknowledged records what later reads must see after the reply to a write.
func (w *world) recordAcknowledged(cmd *command) {
	c := cmd.client
	if cmd.kind == kindPop || slices.Contains(cmd.args, "GET") {
		c.lastDataReply = cmd.answeredBy
	}
	if cmd.kind == kindPop {
		c.holdfast.announced = cmd.answeredBy
	}
	if cmd.key != "" {
		c.seen[cmd.key] = cmd
		c.holdfast.acked.add(cmd)
		w.acked.add(cmd)
	}
}

// checkRead checks which node has answered a read, and that the value is new enough.
func (w *world) checkRead(cmd *command, frame string) {
	c, run := cmd.client, cmd.answeredBy
	if cmd.key == "" {
		return
	}
	cmd.value = w.commandOf(respclient.Decode(frame).Elems[0].Text)
	cmd.onReplica = !slices.ContainsFunc(cmd.runs, func(r *execution) bool { return r.onMaster && string(r.Reply) == frame })
	if cmd.onReplica {
		w.count("reads from replicas")
	}
	switch {
	case !cmd.onReplica || c.tunnel() || c.replicaOnly():
	case c.listener.Reads == config.FromMaster && !w.disturbed(outage, cmd.issuedAt):
		w.violate("routing", "%v is answered by the replica %s", cmd, run.node.Host.Name)
	case run.empty && !w.disturbed(dataReset, 0):
		w.violate("stale-read", "%v is answered by the empty replica %s", cmd, run.node.Host.Name)
	case c.strong() && !c.holdfast.anyProcess(true) && c.holdfast.lastChange() < cmd.issuedAt:
		w.violate("routing", "%v is answered by the replica %s while there is no master", cmd, run.node.Host.Name)
	}
	if c.listener.Consistency != config.Eventual && !c.tunnel() && !c.replicaOnly() {
		w.checkConsistency(cmd)
	}
	if c.strong() && c.acknowledges() && cmd.value != nil {
		w.checkConfirmedRead(cmd)
	}
	if !cmd.onReplica && len(cmd.runs) == 1 {
		c.lastDataReply = run
	}
	if cmd.value != nil {
		c.seen[cmd.key] = cmd.value
	} else {
		delete(c.seen, cmd.key)
	}
}

// checkConsistency checks the promises of "Consistency" in docs/replicas.md.
func (w *world) checkConsistency(read *command) {
	c, announced := read.client, read.announced
	if c.holdfast.anyProcess(false) || c.holdfast.lastChange() > read.issuedAt {
		announced = nil // not promised while there is no master
	}
	for _, bound := range []struct {
		write  *command
		reason string
	}{
		{c.seen[read.key], "the client has seen"},
		{read.mustSee, "was acknowledged before"},
		{w.lastWriteBefore(read.key, c.lastDataReply), "preceded a command that returned the master's data to the client"},
		{w.lastWriteBefore(read.key, announced), "preceded a message or a pop through the same holdfast"},
	} {
		if w.misses(read, bound.write) {
			w.violate("stale-read", "%v returns data from before %v, which %s", read, bound.write, bound.reason)
			return
		}
	}
}

// lastWriteBefore returns the last write to key that the node of run had executed before it, or nil.
func (w *world) lastWriteBefore(key string, run *execution) *command {
	if run == nil || !run.onMaster {
		return nil
	}
	for _, write := range slices.Backward(w.writes[key]) {
		if r := write.runs[0]; r.sequence < run.sequence && r.node == run.node && r.term == run.term && r.Entry != nil {
			return write
		}
	}
	return nil
}

// checkConfirmedRead checks that the value of a strong read is on as many nodes as a confirmed write.
func (w *world) checkConfirmedRead(read *command) {
	c, run, write := read.client, read.answeredBy, read.value.runs[0]
	if write.Entry == nil || w.disturbed(dataReset, write.at) || c.resumedAt > run.at && w.historyChanged(run.at-recoveryTime) ||
		c.listener.AcknowledgeWithout == config.Continue && w.disturbed(outage|lagging, run.at-recoveryTime) {
		return
	}
	if read.queued() && slices.ContainsFunc(read.tx.members, (*command).writes) && w.net.Now()-run.at >= time.Duration(c.listener.AcknowledgeTimeout)-w.network.LateBy {
		return // see "Unconfirmed replies" in docs/acknowledge.md
	}
	required := max(1, int(c.listener.Acknowledge))
	if copies := w.countNodes(func(n *node) bool { return n.Has(write.Entry) || n.Had(write.Entry) }) - 1; copies < required {
		w.violate("acknowledge", "%v returns the value of %v, which only %d of %d replicas have", read, read.value, copies, required)
	}
}

// misses reports whether a read has returned an older value than that of write, although write is
// not lost.
func (w *world) misses(read, write *command) bool {
	if write == nil || read.value != nil && read.value.runs[0].sequence >= write.runs[0].sequence {
		return false
	}
	run := write.runs[0]
	master := w.nodeAt(read.client.holdfast.current.view().Master)
	return master != nil && master.Has(run.Entry) && !w.disturbed(dataReset, run.at) &&
		!slices.ContainsFunc(w.failovers, func(f *failover) bool {
			return f.promotedAt != never && f.promotedAt >= run.at && !contains(f.kept, run.Entry)
		})
}

// scanRecord is a client's scan in progress.
type scanRecord struct {
	cursor     uint64
	awaitsPage bool
	found      map[string]bool
}

// checkScan reports whether reply is a page of a scan. A complete scan must have returned every key.
func (w *world) checkScan(c *client, reply respclient.Reply) bool {
	if len(reply.Elems) != 2 {
		return false
	}
	s := &c.scan
	if s.found == nil {
		s.found = map[string]bool{}
	}
	for _, key := range reply.Elems[1].Elems {
		if strings.HasPrefix(key.Text, "s") { // a client whose SELECT was refused may have written other keys there
			s.found[key.Text] = true
		}
	}
	cursor, err := strconv.ParseUint(reply.Elems[0].Text, 10, 64)
	if s.cursor = cursor; cursor == 0 {
		w.count("scans")
		if len(s.found) != scanKeys && !w.disturbed(dataReset, 0) {
			w.violate("scan", "%s's scan has returned %d of %d keys", c.name, len(s.found), scanKeys)
		}
		s.found = nil
	}
	return err == nil
}
