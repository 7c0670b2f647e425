//go:build sim

package sim

import (
	"slices"
	"strconv"
	"time"
)

// waitSlack covers holdfast's tick, late loops and the network.
const waitSlack = 150 * ms

// waitingSince returns since when cmd, the oldest unanswered command of its client, has depended
// only on holdfast.
func (cmd *command) waitingSince() time.Duration {
	c := cmd.client
	if c.paused {
		return never
	}
	return max(cmd.writtenAt, c.lastReplyAt, c.resumedAt)
}

// extraTime returns how long cmd may take after a master has received it.
func (cmd *command) extraTime() time.Duration {
	c := cmd.client
	if !c.acknowledges() {
		return cmd.timeout
	}
	return cmd.timeout + time.Duration(c.listener.AcknowledgeTimeout)
}

// checkWait checks that a command has not waited longer than max_wait for a master. The wait starts
// again each time the command is sent to a master.
func (w *world) checkWait(cmd *command) {
	c, cfg := cmd.client, cmd.client.holdfast.current.cfg
	since := max(cmd.waitingSince(), cmd.sentAt)
	limit := c.maxWait()
	if c.holdfast.anyProcess(true) || c.holdfast.lastChange() > since || cmd.sends > 0 || c.replicaOnly() { // a connection or a reply is given time
		limit = max(limit, time.Duration(cfg.Sentinel.Timeout))
	}
	switch {
	case !cmd.hasToken() || c.tunnel() || w.disturbed(stalled, since):
		return
	case cmd.sentAt > 0 && (w.disturbed(nodeSilent, since) || c.acknowledges()):
		return
	case cmd.sentAt > 0:
		limit += cmd.timeout
	}
	if at := max(c.holdfast.current.connectedAt, c.holdfast.current.reconnectedAt); at > since && w.disturbed(nodeKilled|connsKilled, at) {
		since = at // its client may have got a connection that broke before the command was sent
	}
	if w.minReplicas > 0 {
		limit *= 2
	}
	if waited := w.net.Now() - since; waited > limit+waitSlack+w.transferTime() {
		w.violate("max-wait", "%v has waited %v, with max_wait %v", cmd, waited, c.maxWait())
	}
}

// transferTime is how long the traffic of other clients may delay a command.
func (w *world) transferTime() time.Duration {
	if w.network.LoopBuffer == 100 {
		return 400 * ms
	}
	return 0
}

// stuckTime is how long a command may wait while everything is healthy. It covers the backoff and
// the priority of subscribers after a failover.
const stuckTime = 2 * time.Second

// checkNotStuck checks that a client does not wait while a master serves.
func (w *world) checkNotStuck(c *client) {
	if len(c.pending) == 0 || c.stuck || c.holdfast.anyProcess(false) {
		return
	}
	cmd := c.pending[0]
	since := max(cmd.waitingSince(), c.holdfast.lastChange(), w.lastDisturbed(outage|lagging))
	if waited := w.net.Now() - since; waited > stuckTime+cmd.extraTime() {
		c.stuck = true
		w.violate("progress", "%v has had no reply for %v, although the cluster is healthy", cmd, waited)
	}
}

// checkBlockedTime checks that a blocking command that was sent again waits for the rest of its
// timeout.
func (w *world) checkBlockedTime(cmd *command, run *execution) {
	timeout := run.timeout()
	// The reply does not tell a timeout on the old master from one on the new master.
	shortened := slices.ContainsFunc(cmd.runs, func(r *execution) bool { return r.Entry == nil && run.Entry == nil && r.timeout() < cmd.timeout })
	switch {
	case run.Entry == nil && run.at-cmd.issuedAt < cmd.timeout-5*ms:
		w.violate("blocking", "%v timed out after %v", cmd, run.at-cmd.issuedAt)
	case timeout <= 0 || timeout > cmd.timeout:
		w.violate("blocking", "%v was sent with the timeout %v", cmd, timeout)
	case timeout == cmd.timeout && !shortened && cmd.sentAt-cmd.firstSentAt > 50*ms && cmd.end == cmd.client.written && !w.slowNetwork() && w.minReplicas == 0 && !w.disturbed(connLost|stalled|reloading, cmd.issuedAt):
		w.violate("blocking", "%v was sent again with its whole timeout", cmd)
	}
}

// timeout returns the timeout with which a blocking command ran.
func (run *execution) timeout() time.Duration {
	seconds, _ := strconv.ParseFloat(run.Args[len(run.Args)-1], 64)
	return time.Duration(seconds * float64(time.Second))
}

type waitTimes struct{}
