//go:build sim

package sim

import (
	"slices"
	"time"

	"holdfast/config"
	"holdfast/internal/sim/sentinelmodel"
)

// checkExecution checks that a write runs at most once, only in its transaction, and never after
// its client was told that it did not run.
func (w *world) checkExecution(cmd *command, run *execution) {
	switch {
	case cmd.queued() != (run.Tx != 0) && !cmd.client.mayBeConfused():
		w.violate("transaction", "%v ran in the wrong transaction or outside its own", cmd)
	case cmd.client.unauthenticated:
		w.violate("login", "%v ran, although its client has not logged in", cmd)
	case !cmd.writes() || run.Entry == nil && cmd.args[0] != "PUBLISH":
	case cmd.kind == kindPop && cmd.client.closed && run.at-cmd.client.closedAt > abandonDelay+w.transferTime() && !w.disturbed(outage|reloading, cmd.client.closedAt) && cmd.end == cmd.client.written:
		w.violate("abandoned-write", "%v took an element %v after its client left", cmd, run.at-cmd.client.closedAt)
	case cmd.client.replicaOnly() && run.Entry != nil && !w.disturbed(demotedByHand, cmd.issuedAt):
		w.violate("routing", "%v was applied on a listener with role: replica", cmd)
	case cmd.mayRepeat() && cmd.outcome != notExecuted:
	case cmd.applied() > 1:
		w.violate("write-twice", "%v ran twice", cmd)
	case cmd.outcome == notExecuted:
		w.violate("refused-write-ran", "%v ran after it was refused", cmd)
	}
}

// mayBeConfused reports whether Redis may have refused a MULTI that the client has no reply to yet.
func (c *client) mayBeConfused() bool {
	return c.confused || c.tunnel() && c.w.disturbed(outage, c.busySince)
}

// mayRepeat reports whether cmd is the documented exception: a blocking command that waits again.
func (cmd *command) mayRepeat() bool {
	return cmd.kind == kindPop && cmd.client.holdfast.current.cfg.Failover.ReissueBlocking && cmd.sends > 1
}

// applied returns how often a write has had an effect.
func (cmd *command) applied() (count int) {
	for _, run := range cmd.runs {
		if run.Entry != nil || cmd.args[0] == "PUBLISH" { // a script may have been refused its write
			count++
		}
	}
	return count
}

// checkNotExecuted records that the client was told that cmd did not run.
func (w *world) checkNotExecuted(cmd *command) {
	cmd.outcome = notExecuted
	if cmd.writes() && cmd.applied() > 0 {
		w.violate("refused-write-ran", "%v was refused, but it ran", cmd)
	}
}

// minorityLimit is how long holdfast may keep writing on the minority side of a partition: the
// documented two seconds, and a probe's timeout.
const minorityLimit = 3 * time.Second

// maxQuickSends is how often a command may be sent again without a backoff.
const maxQuickSends = 10

// checkSend checks that holdfast sends a write only to the current master, and only while its client
// wants it.
func (w *world) checkSend(p *process, cmd *command, to *node) {
	now := w.net.Now()
	if cmd.sends > maxQuickSends+int((now-cmd.firstSentAt)/(10*ms)) {
		w.violate("resend-rate", "%v has been sent %d times in %v", cmd, cmd.sends, now-cmd.firstSentAt)
	}
	w.checkNotOutdated(p, cmd, to)
	if !cmd.writes() || cmd.client.replicaOnly() {
		return
	}
	switch v := p.view(); {
	case cmd.abandoned:
		w.violate("abandoned-write", "%v is sent, although its client left while it was held", cmd)
	case !v.Serving() || v.Master != to.Addr():
		w.violate("routing", "%v is sent to %s while the View is %v %s", cmd, to.Host.Name, v.State, v.Master)
	case w.minority.master == to && now-w.minority.since > minorityLimit && !w.disturbed(passwordChanged, now-minorityLimit): // counting replicas needs a login
		w.violate("minority", "%v is sent to %s after %v on the minority side", cmd, to.Host.Name, now-w.minority.since)
	case !w.disturbed(eventsLost|partitioned, now) && !w.mayServe(to, p.cfg.Failover.Release):
		w.violate("routing", "%v is sent to %s, which is not the master or is being replaced", cmd, to.Host.Name)
	}
}

// eventDelay is how long an event of a Sentinel may take to stop holdfast's writes.
const eventDelay = 15 * ms

// mayServe reports whether a holdfast that receives all events may write to n.
func (w *world) mayServe(n *node, release config.Release) bool {
	now := w.net.Now()
	if len(w.failovers) == 0 {
		return n == w.master()
	}
	f := w.failovers[len(w.failovers)-1]
	switch {
	case !f.sawEvents() || f.Stage == sentinelmodel.Aborted || f.Late || w.cluster.Current() != nil && w.cluster.Current() != f.Failover:
		return true
	case n != f.Old && n == w.master(): // also if an overlapping failover has announced it
		return true
	case n == f.Old:
		return now-f.electedAt < eventDelay || f.exceedsFence()
	case n == f.New:
		// An overlapping or aborted failover may have promoted the same replica first. A selected
		// node that is a master already looks promoted.
		return f.Stage >= sentinelmodel.Switched || release == config.Promoted && slices.ContainsFunc(w.failovers, func(other *failover) bool {
			return other.New == f.New && (other.Stage == sentinelmodel.Promoted || other.Stage == sentinelmodel.Selected && n.IsMaster() ||
				other.Stage == sentinelmodel.Aborted && other.promotedAt != never && other.Old == f.Old && n.IsMaster())
		})
	}
	return false
}

// abandonDelay is how long holdfast may take to notice that a held client has left.
const abandonDelay = 400 * ms

// watchAbandoned marks the commands of a client that has just left, if they are still held a while
// later.
func (w *world) watchAbandoned(c *client) {
	leftAt, commands := w.net.Now(), slices.Clone(c.pending)
	if len(commands) == 0 {
		return
	}
	w.net.After(abandonDelay, func() {
		if c.holdfast.anyProcess(true) || c.holdfast.lastChange() > leftAt+abandonDelay/2 || w.disturbed(stalled, leftAt) {
			return
		}
		for _, cmd := range commands {
			cmd.abandoned = cmd.sends == 0
		}
	})
}
