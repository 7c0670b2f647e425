//go:build sim

package sim

import (
	"slices"
	"strings"
	"time"

	"holdfast/config"
)

// ackInterval is how long a linked replica may take to report its first offset, and holdfast to see it.
const ackInterval = 2 * time.Second

// checkAcknowledged checks a write whose reply the client has received.
func (w *world) checkAcknowledged(cmd *command, frame string) {
	c, run := cmd.client, cmd.answeredBy
	if run.Entry == nil || frame[0] == '-' { // a script's error is not an acknowledgement
		cmd.answeredBy = nil
		return
	}
	w.count("writes")
	w.recordAcknowledged(cmd)
	if c.acknowledges() {
		w.checkConfirmed(cmd, run)
	}
	if c.listener.MaxUnreplicated > 0 {
		w.limited[c.listener.Address] = append(w.limited[c.listener.Address], cmd)
	}
}

func (cmd *command) confirmedByAll() bool {
	return cmd.confirmed && cmd.client.listener.Acknowledge == config.AckAll
}

// checkConfirmed checks that the reply to cmd has waited until the replicas had a write: cmd itself, or
// the one whose value it has read.
func (w *world) checkConfirmed(cmd *command, write *execution) {
	l, run := cmd.client.listener, cmd.answeredBy
	waiver := w.judgeWaiver(cmd)
	if cmd.confirmed = waiver == violation; cmd.confirmed && cmd.writes() {
		w.count("confirmed writes")
	}
	if copies, required := w.copies(write), max(1, int(l.Acknowledge)); copies < required {
		w.report(waiver, "acknowledge", "%v is answered, but only %d of %d replicas have its data", cmd, copies, required)
	} else if n := w.findNode(func(n *node) bool {
		return l.Acknowledge == config.AckAll && run.at > w.tenures[0].start+ackInterval &&
			!n.received(write.Entry) && n.followed(run.master(), run.at-ackInterval, never, time.Second)
	}); n != nil {
		w.report(waiver, "acknowledge", "%v is answered, but the usable replica %s lacks its data", cmd, n.Host.Name)
	}
}

// judgeWaiver decides whether the reply to cmd may be delivered without a confirmation.
func (w *world) judgeWaiver(cmd *command) verdict {
	c, run := cmd.client, cmd.answeredBy
	timedOut := w.net.Now()-run.at >= time.Duration(c.listener.AcknowledgeTimeout)-w.network.LateBy
	if timedOut && cmd.mayBeOnlyCopy() || cmd.kind == kindPop && (w.wasReplaced(run) || c.mayFailFast(run.at)) {
		return exemptAs("only-copy-reply")
	}
	master, since := run.master(), run.at-ackInterval
	return exemptAs("acknowledge-without-replicas").when(c.listener.AcknowledgeWithout == config.Continue &&
		(w.steadyReplicas(master, since, never) < cmd.neededReplicas() || c.loginRefused(since) || master.was(since, func(c condition) bool { return c.silent || c.full })))
}

// mayBeOnlyCopy reports whether the reply to cmd, or to its transaction, can have data that the same
// command has removed.
func (cmd *command) mayBeOnlyCopy() bool {
	if cmd.queued() {
		hasValue := func(m *command) bool {
			return slices.ContainsFunc(m.runs, func(r *execution) bool { return slices.Contains(r.Reply, '#') })
		}
		return slices.ContainsFunc(cmd.tx.members, (*command).writes) && slices.ContainsFunc(cmd.tx.members, hasValue) ||
			slices.ContainsFunc(cmd.tx.members, func(m *command) bool { return m.beyondReplayBytes || m.notKept() })
	}
	isEmpty := slices.Contains([]string{ok, "$-1\r\n", "_\r\n"}, string(cmd.answeredBy.Reply))
	return !isEmpty && (cmd.kind == kindPop || cmd.script != "" || slices.Contains(cmd.args, "GET"))
}

// wasReplaced reports whether the node of run has restarted or got a successor since it became master.
func (w *world) wasReplaced(run *execution) bool {
	return run.node.term != run.term || !run.node.Running() || !run.node.IsMaster() || run.node != w.master() ||
		w.lastFailover(func(f *failover) bool { return f.Old == run.node && f.oldTerm == run.term && f.New != nil }) != nil
}

// checkWaitReply checks that as many replicas as WAIT reports have the client's last write.
func (w *world) checkWaitReply(cmd *command, reported int) {
	last := cmd.waitsFor
	if last == nil || last.answeredBy == nil || reported == 0 {
		return
	}
	run := last.answeredBy
	w.count("WAITs checked")
	if have := w.copies(run); have < reported {
		// In Redis, WAIT does not cover a pop that blocked.
		w.report(exemptAs("same-as-direct").when(run.Blocked), "wait", "%v returns %d, but only %d replicas have %v", cmd, reported, have, last)
	} else if !cmd.client.hadMaster(cmd.issuedAt, func(n *node) bool { return n == run.node }) {
		w.violate("wait", "%v returns %d for %v, which an earlier master ran", cmd, reported, last)
	}
}

// checkUnreplicated checks that a write is not sent if, when its client issued it, an earlier one of
// its listener had been unreplicated for longer than max_unreplicated.
func (w *world) checkUnreplicated(cmd *command, to *node) {
	l := cmd.client.listener
	if l.MaxUnreplicated == 0 || cmd.args[0] == "PUBLISH" || cmd.client.unauthenticated || cmd.followsWrongPassword() {
		return
	}
	w.limited[l.Address] = slices.DeleteFunc(w.limited[l.Address], func(earlier *command) bool {
		return w.copies(earlier.answeredBy) >= max(1, int(l.Acknowledge))
	})
	for _, earlier := range w.limited[l.Address] {
		run, overdue := earlier.answeredBy, cmd.issuedAt-earlier.answeredAt > time.Duration(l.MaxUnreplicated)+eventDelay
		if overdue && run.node == to && run.term == to.term && to.Has(run.Entry) && !earlier.sender().killed {
			w.violate("max-unreplicated", "%v is sent, although %v has been unreplicated for %v", cmd, earlier, w.net.Now()-earlier.answeredAt)
			return
		}
	}
}

// followsWrongPassword reports whether the last login before cmd has failed. holdfast then leaves it to the
// node to refuse cmd.
func (cmd *command) followsWrongPassword() bool {
	for earlier := cmd.previous; earlier != nil; earlier = earlier.previous {
		if slices.Contains(earlier.args, "AUTH") {
			return slices.ContainsFunc(earlier.attempts, func(a *attempt) bool { return strings.HasPrefix(a.refusal, "-WRONGPASS") })
		}
	}
	return false
}
