//go:build sim

package sim

import (
	"slices"
	"time"

	"holdfast/config"
)

// checkClose checks that holdfast has a documented reason to close a client.
func (w *world) checkClose(c *client, reason string) {
	c.closeReason, c.ackedAtClose = reason, c.written-c.socket.Unacked()
	w.count("closes " + reason)
	w.net.Logf(c.name, "is closed by holdfast: %s", reason)
	if !c.closed && !w.closeIsAllowed(c, reason) {
		w.violate("close-"+reason, "%s is closed with %d commands unanswered", c.name, len(c.pending))
	}
}

// closeIsAllowed applies the tables of "Closed connections" in docs/promises.md.
func (w *world) closeIsAllowed(c *client, reason string) bool {
	since := w.net.Now() - recoveryTime
	if len(c.pending) > 0 {
		since = min(since, c.busySince)
	}
	because := func(causes cause) bool { return w.disturbed(causes, since) }
	anyPending := func(matches func(*command) bool) bool { return slices.ContainsFunc(c.pending, matches) }
	isLarge := func(cmd *command) bool {
		return cmd.large || cmd.kind == kindExec && slices.ContainsFunc(cmd.tx.members, func(m *command) bool { return m.large })
	}
	switch reason {
	case "done":
		// After a login has expired, a large command is a protocol error, as it is on Redis.
		loginFails := c.stateRefused || anyPending(func(cmd *command) bool { return slices.Contains(cmd.args, "AUTH") })
		return c.left || because(outage) && (c.tunnel() || loginFails && anyPending(isLarge))
	case "client":
		return c.left
	case "tunnel":
		return c.tunnel() && because(outage)
	case "half_reply":
		return anyPending(isLarge) && because(outage|lagging)
	case "failure":
		return c.closesOnFailure() && w.mayHaveFailed(c, since)
	case "missed_messages":
		subscribes := len(c.subscribedAt) > 0 || anyPending(func(cmd *command) bool { return cmd.args[0] == "SUBSCRIBE" })
		return subscribes && (because(connLost) || c.replicaOnly() && because(outage|lagging))
	case "login":
		return c.passwordChanged()
	case "slow":
		return w.largeValues && c.usedLarge || c.paused && c.holdfast.current.cfg.Hold.MaxBytes < config.Size(1<<20)
	case "maxclients":
		return because(nodeFull)
	case "state":
		return c.stateRefused || because(outage) && anyPending((*command).setsState)
	case "server":
		return because(connsKilled) || w.looksLikeKill(c, since)
	case "drain", "drain_deadline":
		return w.shuttingDown
	}
	return false
}

func (c *client) closesOnFailure() bool { return c.listener.OnFailure == config.FailWithClose }

// mayHaveFailed reports whether there is a cause for -UNCERTAIN or -MASTERDOWN, or no replica is left.
func (w *world) mayHaveFailed(c *client, since time.Duration) bool {
	if c.replicaOnly() {
		return w.disturbed(outage|lagging|reloading, since)
	}
	return len(c.pending) > 0 && (w.disturbed(outage|eventsLost, since) || w.awaitsRevocation(since) || c.acknowledges() && w.disturbed(lagging, since))
}

// looksLikeKill reports whether a node has closed c's upstream in a way that holdfast cannot tell
// from an administrator's CLIENT KILL.
func (w *world) looksLikeKill(c *client, since time.Duration) bool {
	switch {
	case w.disturbed(nodeKilled, since) && w.disturbed(passwordChanged, since):
		return true // a probe that cannot log in does not see the run ID
	case c.replicaOnly() && w.disturbed(failingOver|unsettled, since) && w.hasOutdatedLogin(c.holdfast):
		return true // nor does it see that the replica has a new master
	case c.replicaOnly() && w.disturbed(failingOver, since) && w.disturbed(partitioned, since):
		return true // the close arrived after holdfast had seen the replica's new master
	case c.replicaOnly():
		return w.cluster.RepeatedReplicaOfAt > max(since, 0)
	case w.disturbed(partitioned, since): // the close may arrive long after the promotion
		return w.cluster.RepeatedPromotionAt > c.connectedAt
	}
	return w.cluster.RepeatedPromotionAt > max(since, 0) && c.holdfast.current.cfg.Failover.Release == config.Confirmed
}

// checkEOF checks a connection that has ended.
func (w *world) checkEOF(c *client) {
	if c.closeReason == closedByDeath {
		return
	}
	if c.closeReason == "" && !w.shuttingDown {
		w.violate("close", "%s is disconnected without a reason", c.name)
	}
	wasReset := c.written > c.ackedAtClose // data for a closed socket causes a reset, which drops unsent replies
	if len(c.in) > 0 && !wasReset && !slices.Contains([]string{"half_reply", "slow", "tunnel", "server", "drain_deadline"}, c.closeReason) && !c.tunnel() && !c.left {
		w.violate("close", "%s is closed (%s) in the middle of a reply", c.name, c.closeReason)
	}
	if !c.halfClosed || w.disturbed(outage, c.busySince) || w.awaitsRevocation(c.busySince) || c.closeReason == "slow" || c.closeReason == "failure" || c.usedLarge || c.blockedAt >= c.busySince {
		return
	}
	if c.replicaOnly() && c.closeReason == "client" && w.disturbed(outage, c.busySince-recoveryTime) {
		return // it left while held, because holdfast had not yet probed the replica again
	}
	for _, cmd := range c.pending[:c.complete] {
		if cmd.blocks() { // Redis drops a blocked client at EOF
			return
		}
		if cmd.kind == kindWrite && cmd.tx == nil && len(cmd.runs) == 0 && !c.replicaOnly() && !c.passwordChanged() && !c.unauthenticated && w.minReplicas == 0 {
			w.violate("half-close", "%v was sent before the FIN, and did not run", cmd)
		} else if !w.slowNetwork() && c.resumedAt < c.busySince && !c.passwordChanged() {
			w.violate("half-close", "%v was sent before the FIN, and has no reply", cmd)
		}
	}
}
