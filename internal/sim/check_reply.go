//go:build sim

package sim

import (
	"slices"
	"strconv"
	"strings"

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
		cmd.client.recordLogin(cmd)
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
	if !c.tunnel() || frame != "-ERR max number of clients reached\r\n" || !c.metFullNode(c.connectedAt) {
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
	c.lastResultAt = run.at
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
	sameProcess := c.process == c.holdfast.current && !c.process.killed && !c.holdfast.reloading && c.movedAt < cmd.issuedAt
	if cmd.script != "" && frame[0] != '-' && !c.tunnel() && !c.exceedsReplayBytes() && sameProcess {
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
		if role >= 0 && !c.tunnel() && (reply.Elems[role+1].Text == "master") == c.replicaOnly() {
			w.violate("reply", "%v reports the role %s", cmd, reply.Elems[role+1].Text)
		}
		return role >= 0 && (reply.Kind == '%') == (cmd.state.proto == 3)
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

func (cmd *command) blocks() bool { return cmd.timeout > 0 }

// slowNetwork reports whether replies may take longer than a failover, because of small buffers.
func (w *world) slowNetwork() bool { return w.network.LoopBuffer != 0 }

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
