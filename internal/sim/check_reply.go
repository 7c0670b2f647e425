//go:build sim

package sim

import (
	"cmp"
	"slices"
	"strconv"
	"strings"
	"time"

	"holdfast/internal/testkit/respclient"
)

// checkReply checks that a reply belongs to its command. A reply with data must be what a node
// returned for this very command. An error must be documented and have a cause.
func (w *world) checkReply(cmd *command, frame string) {
	cmd.answeredAt = w.net.Now()
	switch {
	case cmd.queued() && frame == "+QUEUED\r\n":
	case cmd.hasToken() && !cmd.queued() && w.checkResult(cmd, frame):
	case frame[0] == '-':
		w.checkError(cmd, frame)
	case cmd.hasToken() || !w.checkOtherReply(cmd, frame):
		w.violate("reply", "%v gets %s", cmd, shorten(frame, 80))
	default:
		cmd.outcome = succeeded
	}
	if cmd.kind == kindDiscard || cmd.kind == kindExec && cmd.outcome == notExecuted {
		for _, member := range cmd.tx.members {
			w.checkNotExecuted(member)
		}
	}
	if cmd.kind == kindExec || cmd.kind == kindDiscard { // a WATCH stays if they are not executed
		cmd.client.keepsWatch = (cmd.client.keepsWatch || cmd.tx.watch != nil) && cmd.outcome == notExecuted
	}
	if cmd.kind == kindScan {
		cmd.client.scan.awaitsPage = false
	}
}

// checkUnrequested checks a reply without a command. A full node sends one to a new connection, and
// a tunnel forwards it.
func (w *world) checkUnrequested(c *client, frame string) {
	if !c.tunnel() || frame != "-ERR max number of clients reached\r\n" || !w.disturbed(nodeFull, c.connectedAt) {
		w.violate("reply", "%s gets a reply without a command: %s", c.name, shorten(frame, 80))
	}
}

// checkResult reports whether frame is the reply of an execution of cmd, and checks that execution.
func (w *world) checkResult(cmd *command, frame string) bool {
	c := cmd.client
	after := c.writeSequence
	if cmd.writes() {
		after = max(after, c.readSequence)
	}
	var run *execution
	for _, r := range cmd.runs {
		// A blocking command that waits again may pop the same element on the old and the new master.
		if string(r.Reply) == frame && (run == nil || run.sequence < after || cmd.mayRepeat() && w.isLost(run)) {
			run = r
		}
	}
	switch {
	case run == nil:
		return false
	case run.sequence < after:
		w.violate("order", "%v ran before an earlier command of its client", cmd)
	case run.state != cmd.state:
		w.violate("state", "%v ran with %+v instead of %+v", cmd, run.state, cmd.state)
	}
	cmd.outcome, cmd.answeredBy, cmd.answeredAt = succeeded, run, w.net.Now()
	c.lastResultAt = w.net.Now()
	if cmd.writes() {
		c.writeSequence = run.sequence
		w.checkAcknowledged(cmd, frame)
	} else {
		c.readSequence = max(c.readSequence, run.sequence)
		w.checkRead(cmd, frame)
	}
	if cmd.kind == kindPop {
		w.checkBlockedTime(cmd, run)
	}
	// holdfast does not remember a script whose bytes it has dropped, or that it first sees during a reload.
	if cmd.script != "" && frame[0] != '-' && !c.tunnel() && !c.exceedsReplayBytes() && !w.disturbed(reloading|holdfastDown, cmd.issuedAt) {
		c.holdfast.scripts[cmd.script] = true
	}
	return true
}

// checkOtherReply reports whether frame is a valid success for a command without a token.
func (w *world) checkOtherReply(cmd *command, frame string) bool {
	c := cmd.client
	if cmd.want != "" {
		if cmd.args[0] == "RESET" {
			clear(c.channels)
		}
		return frame == cmd.want
	}
	reply := respclient.Decode(frame)
	switch cmd.args[0] {
	case "EXEC":
		return w.checkExec(cmd, frame)
	case "SCAN":
		return w.checkScan(c, reply)
	case "WAIT":
		w.checkWaitReply(cmd, int(reply.Int()))
		return reply.Kind == ':'
	case "HELLO":
		role := slices.IndexFunc(reply.Elems, func(e respclient.Reply) bool { return e.Text == "role" })
		// Without a valid login of its own, holdfast learns from this reply that a replica was promoted.
		unchecked := c.replicaOnly() && slices.Contains(cmd.args, "AUTH") && w.disturbed(passwordChanged, cmd.issuedAt) && w.disturbed(failingOver|unsettled, cmd.issuedAt)
		return role >= 0 && (reply.Kind == '%') == (cmd.state.proto == 3) && (c.tunnel() || unchecked || (reply.Elems[role+1].Text == "master") != c.replicaOnly())
	default: // SUBSCRIBE or UNSUBSCRIBE
		c.channels[cmd.args[1]] = cmd.args[0] == "SUBSCRIBE"
		c.subscribedAt[cmd.args[1]] = w.net.Now()
		return len(reply.Elems) == 3 && reply.Elems[0].Text == strings.ToLower(cmd.args[0]) && reply.Elems[1].Text == cmd.args[1] && (reply.Kind == '>') == (cmd.state.proto == 3)
	}
}

// checkExec reports whether frame consists of the results of the transaction's commands.
func (w *world) checkExec(cmd *command, frame string) bool {
	tx := cmd.tx
	if frame == "*-1\r\n" && cmd.state.proto == 2 || frame == "_\r\n" && cmd.state.proto == 3 {
		for _, member := range tx.members {
			w.checkNotExecuted(member)
		}
		return tx.watch != nil || cmd.client.keepsWatch
	}
	rest, found := strings.CutPrefix(frame, "*"+strconv.Itoa(len(tx.members))+"\r\n")
	elements := []byte(rest)
	for _, member := range tx.members {
		var framer respclient.Framer
		element, _, _ := framer.Cut(&elements)
		if !found || member.outcome != unanswered || !w.checkResult(member, element) {
			return false
		}
		if tx.watch != nil && !slices.ContainsFunc(tx.watch.runs, func(r *execution) bool { return r.Conn == member.runs[len(member.runs)-1].Conn }) {
			w.violate("transaction", "%v ran on a connection without its WATCH", member)
		}
	}
	return found
}

// checkError checks an error that is not the result of the command itself.
func (w *world) checkError(cmd *command, frame string) {
	c := cmd.client
	code, _, _ := strings.Cut(frame[1:], " ")
	w.count("errors " + code)
	if !w.errorIsAllowed(cmd, code, frame) {
		w.violate("error-"+code, "%v gets %s", cmd, shorten(frame, 200))
	}
	if code == "UNCERTAIN" {
		cmd.outcome = uncertain
		w.checkUnconfirmed(cmd, frame)
	} else {
		w.checkNotExecuted(cmd)
	}
	switch setsState := cmd.setsState(); {
	case setsState && (code == "MASTERDOWN" || code == "UNCERTAIN") && !c.tunnel():
		c.stateRefused = true
	case setsState, code == "NOAUTH":
		c.confused = true
	}
}

// errorIsAllowed reports whether the documentation allows this error, after what has happened since
// the command was issued.
func (w *world) errorIsAllowed(cmd *command, code, frame string) bool {
	c, cfg := cmd.client, cmd.client.holdfast.current.cfg
	because := func(causes cause) bool { return w.disturbed(causes, c.busySince) }
	if cmd.tx != nil { // an open transaction depends on its connection
		because = func(causes cause) bool { return w.disturbed(causes, min(c.busySince, cmd.tx.openedAt())) }
	}
	if c.closesOnFailure() && (code == "UNCERTAIN" || code == "MASTERDOWN" && !strings.Contains(frame, "Link with MASTER is down")) {
		return false
	}
	switch code {
	case "UNCERTAIN":
		return w.mayBeUncertain(cmd, frame, because)
	case "MASTERDOWN":
		if strings.Contains(frame, "after waiting") && w.net.Now()-c.busySince < c.maxWait() {
			return false
		}
		if strings.Contains(frame, "no replica for") && c.replicaOnly() && w.disturbed(outage, c.busySince-recoveryTime) {
			return true // holdfast has not yet probed the replica again
		}
		if strings.Contains(frame, "has not yet learned") && because(eventsLost) && len(w.failovers) > 0 && w.net.Now() < w.failovers[len(w.failovers)-1].electedAt+revocationTime {
			return true // the Sentinel that may demote the new master is down or slow
		}
		return because(outage) || c.stateRefused || w.awaitsRevocation(c.busySince) || c.replicaOnly() && because(lagging|reloading)
	case "NOREPLICAS":
		return (c.acknowledges() || c.listener.MaxUnreplicated > 0 || w.minReplicas > 0) && w.disturbed(outage|lagging, c.busySince-recoveryTime)
	case "READONLY":
		return c.replicaOnly() || because(demotedByHand) || c.tunnel() && because(outage)
	case "LOADING", "UNBLOCKED":
		return (c.tunnel() || cmd.script != "") && because(outage)
	case "BUSY":
		return because(writesPaused)
	case "NOSCRIPT":
		// A probe that the node refuses does not notice its restart.
		return cmd.restartUnnoticed && because(nodeKilled|nodeFull|passwordChanged)
	case "WRONGPASS", "NOAUTH":
		return c.passwordChanged() || c.unauthenticated
	case "EXECABORT":
		return cmd.kind == kindExec && (c.tunnel() && because(outage) || strings.Contains(frame, "because of: ") && w.errorIsAllowed(cmd, execAbortCode(frame), frame) ||
			slices.ContainsFunc(cmd.tx.members, func(m *command) bool {
				return m.outcome != unanswered || (m.large || m.beyondReplayBytes) && because(outage|reloading)
			}))
	case "ERR":
		return strings.Contains(frame, "max number of clients") && c.tunnel() && because(nodeFull) ||
			strings.Contains(frame, "WAIT cannot be used with replica") && c.tunnel() && because(outage) ||
			strings.Contains(frame, "unauthenticated bulk length") && cmd.large && c.stateRefused ||
			strings.Contains(frame, "limits.replay_bytes") && cmd.large && cfg.Limits.ReplayBytes < 1<<20
	}
	return false
}

func execAbortCode(frame string) string {
	_, reason, _ := strings.Cut(frame, "because of: ")
	code, _, _ := strings.Cut(reason, " ")
	return code
}

func (tx *transaction) openedAt() time.Duration {
	if tx.watch != nil {
		return tx.watch.issuedAt
	}
	return tx.multi.issuedAt
}

func (w *world) mayBeUncertain(cmd *command, frame string, because func(cause) bool) bool {
	c, cfg := cmd.client, cmd.client.holdfast.current.cfg
	// The limit applies to the client's connections, including those that broke before this command.
	resendable := cmd.lostConns+cmd.sends <= maxResends && !c.exceedsReplayBytes()
	tx := cmp.Or(cmd.tx, cmd.guards)
	switch {
	case cmd.hasToken() && !cmd.queued() && cmd.sends == 0:
		return false
	case strings.Contains(frame, "executed, but"):
		return c.acknowledges() && cmd.kind != kindPop && because(outage|lagging)
	case cmd.kind == kindPop && because(outage) && (w.net.Now()-c.busySince >= c.maxWait() || c.unansweredBytes() > int(cfg.Hold.MaxBytes) || because(writesPaused)),
		cmd.kind == kindPop && cmd.sends > 1 && w.minReplicas > 0:
		return true // a master had it, and then it expired or the next one refused it
	case cmd.kind == kindRead && !cmd.queued() && resendable, cmd.kind == kindPop && cfg.Failover.ReissueBlocking && resendable && len(cmd.runs) == 0 && !c.left:
		return false
	case because(connLost | stalled | eventsLost), cmd.ranBehindRefusal():
		return true
	case c.replicaOnly() && (cmd.script != "" || cmd.args[0] == "PUBLISH") && because(failingOver|unsettled):
		return true // it ran behind a command that a synchronizing replica refused
	case c.replicaOnly() && tx != nil && because(failingOver) && slices.ContainsFunc(tx.members, (*command).writes):
		return true // holdfast left a replica that was being promoted, which may have run the transaction
	case c.replicaOnly() && because(failingOver) && c.exceedsReplayBytes():
		return true // Sentinel closed the replica's connections, and holdfast had not kept the command
	case because(failingOver|unsettled) && c.unansweredBytes() > int(cfg.Hold.MaxBytes):
		return true // holdfast refused the client's held commands, and left its connection
	}
	// A planned failover interrupts only commands that the old master has not answered in time.
	return because(failingOver|unsettled) && (cmd.blocks() || w.slowNetwork() || c.resumedAt >= c.busySince || !w.lastFailoverClean())
}

// ranBehindRefusal reports whether cmd, or its transaction, ran although the master had refused an
// earlier write of its pipeline with NOREPLICAS.
func (cmd *command) ranBehindRefusal() bool {
	commands := []*command{cmd}
	if cmd.tx != nil {
		commands = cmd.tx.members
	}
	return slices.ContainsFunc(commands, func(c *command) bool { return c.writes() && len(c.runs) > 0 && c.runs[0].overtook })
}

// maxResends is how often holdfast sends a command again before it suspects the command.
const maxResends = 3

func (cmd *command) blocks() bool { return cmd.timeout > 0 }

// slowNetwork reports whether replies may take longer than a failover, because of small buffers.
func (w *world) slowNetwork() bool { return w.network.LoopBuffer != 0 }

// exceedsReplayBytes reports whether holdfast may have been unable to keep the client's commands.
func (c *client) exceedsReplayBytes() bool {
	return c.written-c.writtenWhenIdle > int(c.holdfast.current.cfg.Limits.ReplayBytes)
}

// passwordChanged reports whether a login that the client depends on is no longer valid.
func (c *client) passwordChanged() bool {
	for user, password := range c.passwords {
		if c.w.passwords[user] != password {
			return true
		}
	}
	return (c.listener.Trust || c.listener.Password != "") && c.w.disturbed(passwordChanged, c.connectedAt)
}

// checkMessage reports whether frame is a published message, and checks it.
func (w *world) checkMessage(c *client, frame string) bool {
	if !strings.HasPrefix(frame[1:], "3\r\n$7\r\nmessage\r\n") {
		return false
	}
	w.count("messages")
	reply := respclient.Decode(frame)
	channel, text := reply.Elems[1].Text, reply.Elems[2].Text
	publish := w.commandOf(text)
	if publish != nil && len(publish.runs) > 0 && !c.replicaOnly() {
		c.holdfast.announced = publish.runs[0]
	}
	if !c.channels[channel] || text != lastMessage && (publish == nil || len(publish.runs) == 0 || publish.args[1] != channel) {
		w.violate("message", "%s gets %s", c.name, shorten(frame, 80))
	}
	c.lastMessage[channel] = text
	w.checkGap(c, channel, text)
	return true
}

// unansweredBytes returns the size of the arguments of the client's unanswered commands.
func (c *client) unansweredBytes() (n int) {
	for _, cmd := range c.pending {
		for _, arg := range cmd.args {
			n += len(arg)
		}
	}
	return n
}
