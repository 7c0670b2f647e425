//go:build sim

package sim

import (
	"slices"
	"strconv"
	"strings"

	"holdfast/config"
	"holdfast/internal/respclient"
)

// checkRead checks that a replica's reply is not older than what the client has seen.
func (w *world) checkRead(cmd *command, frame string) {
	c, run := cmd.client, cmd.answeredBy
	if cmd.key == "" {
		return
	}
	cmd.value = w.commandOf(respclient.Decode(frame).Elems[0].Text)
	onReplicas := !slices.ContainsFunc(cmd.runs, func(r *execution) bool { return r.onMaster && string(r.Reply) == frame })
	if onReplicas {
		w.count("reads from replicas")
	}
	switch bySession := c.listener.Consistency == config.BySession && !c.replicaOnly(); {
	case !onReplicas || c.tunnel():
	case c.listener.Reads == config.FromMaster && !c.replicaOnly() && !w.disturbed(outage, cmd.issuedAt):
		w.violate("routing", "%v is answered by the replica %s", cmd, run.node.Host.Name)
	case run.empty && !c.replicaOnly() && !w.disturbed(dataReset, 0):
		w.violate("stale-read", "%v is answered by the empty replica %s", cmd, run.node.Host.Name)
	case bySession && w.misses(cmd, c.seen[cmd.key]):
		w.violate("stale-read", "%v returns data from before %v, which the client has seen", cmd, c.seen[cmd.key])
	case bySession && w.misses(cmd, cmd.mustSee):
		w.expect(poolReadsOldData, "stale-read", "%v returns data from before %v, which holdfast has acknowledged", cmd, cmd.mustSee)
	}
	if cmd.value != nil {
		c.seen[cmd.key] = cmd.value
	} else {
		delete(c.seen, cmd.key)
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
