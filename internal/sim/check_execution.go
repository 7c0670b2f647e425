//go:build sim

package sim

import (
	"slices"
)

// executionRecord is what the checks of data remember about an execution.
type executionRecord struct {
	attempt  *attempt // that has caused it
	unsynced bool     // the node was a replica without a position in any replication stream
}

// sender returns the process that sent the command whose result the client got.
func (cmd *command) sender() *process { return cmd.answeredBy.attempt.by }

// master returns the node of run or, for a replica, its master at that time.
func (run *execution) master() *node {
	if m := run.node.stateAt(run.at).follows; m != nil && !run.onMaster {
		return m
	}
	return run.node
}

// checkExecution checks that a write runs at most once, only in its transaction, and never after
// its client was told that it did not run.
func (w *world) checkExecution(cmd *command, run *execution) {
	c := cmd.client
	run.unsynced = !run.onMaster && run.node.Offset() == 1
	for _, a := range cmd.attempts {
		if run.attempt == nil || a.Peer() == run.Conn.Socket {
			run.attempt = a
		}
	}
	if cmd.queued() != (run.Tx != 0) {
		w.report(exemptAs("same-as-direct").when(cmd.followsRefusedMulti(run)), "transaction", "%v ran in the wrong transaction or outside its own", cmd)
	}
	if c.unauthenticated {
		w.violate("login", "%v ran, although its client has not logged in", cmd)
	}
	if !cmd.writes() || run.Entry == nil && cmd.args[0] != "PUBLISH" {
		return
	}
	if cmd.kind == kindPop && c.closed && run.at-c.closedAt > abandonDelay+w.transferTime() && cmd.end == c.written {
		w.report(w.judgeAbandonedPop(c, run), "abandoned-write", "%v took an element %v after its client left", cmd, run.at-c.closedAt)
	}
	if c.replicaOnly() && run.Entry != nil {
		w.report(w.judgeMasterOnReplicaListener(run), "routing", "%v was applied on a listener with role: replica", cmd)
	}
	if cmd.applied() > 1 {
		w.report(w.judgeRepetition(cmd), "write-twice", "%v ran twice", cmd)
	}
	if cmd.outcome == notExecuted {
		w.violate("refused-write-ran", "%v ran after it was refused", cmd)
	}
}

// followsRefusedMulti reports whether the client has got a node's error for a change of its state, or
// such an error may be on its way through a tunnel.
func (cmd *command) followsRefusedMulti(run *execution) bool {
	c := cmd.client
	return c.confused || c.tunnel() && run.node.was(c.busySince, func(c condition) bool { return c.silent || c.loading || !c.master })
}

// judgeAbandonedPop allows the pop if its node could not learn in time that the client had left.
func (w *world) judgeAbandonedPop(c *client, run *execution) verdict {
	return exemptAs("same-as-direct").when(w.wasCut(c.holdfast.host, run.node.Host, c.closedAt, run.at) ||
		run.node.was(c.closedAt, func(c condition) bool { return c.silent || c.paused }))
}

// judgeRepetition allows a second pop if holdfast could not deliver the element of the first.
func (w *world) judgeRepetition(cmd *command) verdict {
	last := cmd.attempts[len(cmd.attempts)-1]
	return exemptAs("repeated-pop").when(cmd.mayRepeat() && !slices.ContainsFunc(cmd.runs, func(r *execution) bool {
		return r.Entry != nil && r.attempt != last && r.attempt.repliedAt != never && r.attempt.BrokeAt() == 0 && !w.wasReplaced(r)
	}))
}

// mayRepeat reports whether cmd is the documented exception: a blocking command that waits again.
func (cmd *command) mayRepeat() bool {
	return cmd.kind == kindPop && cmd.client.holdfast.current.cfg.Failover.ReissueBlocking && len(cmd.attempts) > 1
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
		if c.holdfast.anyProcess(true) || c.holdfast.lastChange() > leftAt+abandonDelay/2 || c.process.sim.StalledUntil() >= leftAt {
			return
		}
		for _, cmd := range commands {
			cmd.abandoned = len(cmd.attempts) == 0
		}
	})
}
