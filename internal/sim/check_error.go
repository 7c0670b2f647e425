//go:build sim

package sim

import (
	"slices"
	"strings"
	"time"

	"holdfast/sentinel"
)

// checkError checks an error that is not the result of the command itself.
func (w *world) checkError(cmd *command, frame string) {
	c := cmd.client
	code, _, _ := strings.Cut(frame[1:], " ")
	w.count("errors " + code)
	w.recordConditions()
	if cmd.failure = frame; code == "MASTERDOWN" {
		if c.expiredAt = w.net.Now(); cmd.large && cmd.writes() {
			c.largeRefusedAt = c.expiredAt
		}
	}
	w.report(w.judgeError(cmd, code, frame), "error-"+code, "%v gets %s", cmd, shorten(frame, 200))
	if code == "UNCERTAIN" {
		cmd.outcome = uncertain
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

func (w *world) judgeError(cmd *command, code, frame string) verdict {
	c := cmd.client
	says := func(text string) bool { return strings.Contains(frame, text) }
	if i := slices.IndexFunc(cmd.attempts, func(a *attempt) bool { return a.refusal == frame }); i >= 0 && !says("previous errors") {
		return w.judgeRefusal(cmd, strings.TrimPrefix(frame[1:], "EXECABORT Transaction discarded because of: "))
	}
	switch code {
	case "UNCERTAIN":
		switch {
		case c.closesOnFailure():
			return violation
		case says("executed, but"):
			return w.judgeUnconfirmed(cmd).when(cmd.kind != kindPop)
		}
		return w.judgeUncertain(cmd)
	case "MASTERDOWN":
		switch {
		case c.closesOnFailure():
			return violation
		case says("before replicas confirmed"):
			return w.judgeUnconfirmed(cmd)
		case says("fail_fast_after"):
			w.count("commands that failed fast")
			return correct.when(c.mayFailFast(cmd.issuedAt) || cmd.followsRefused())
		case says("hold.max_bytes"):
			return correct.when(cmd.exceedsHoldBytes() || cmd.followsRefused())
		case says("too large to be resent"):
			return w.judgeTooLarge(cmd)
		}
		return w.judgeExpiry(cmd)
	case "NOREPLICAS":
		if says("confirmed what this command read") {
			return w.judgeUnconfirmed(cmd)
		}
		since, lag := cmd.issuedAt-attachTime, never
		if limit := time.Duration(c.listener.MaxUnreplicated); limit > 0 && says("max_unreplicated") {
			since, lag = since-limit, confirmableLag(limit)
		}
		return correct.when(c.lackedReplicas(cmd.neededReplicas(), since, lag))
	case "BUSY": // holdfast could not restore the client's state
		return correct.when(cmd.followsRefused() || cmd.metBusyNode())
	case "WRONGPASS", "NOAUTH":
		return correct.when(c.passwordChanged() || c.unauthenticated)
	case "EXECABORT":
		return w.judgeExecAbort(cmd)
	case "ERR":
		return correct.when(says("max number of clients") && c.tunnel() && c.metFullNode(c.connectedAt) ||
			says("unauthenticated bulk length") && cmd.large && c.stateRefused ||
			says("limits.replay_bytes") && cmd.large && c.process.cfg.Limits.ReplayBytes < 1<<20)
	}
	return violation
}

// maxRefusals is how many refusals and broken connections in a row holdfast hides from a client.
const maxRefusals = 10

// judgeRefusal judges an error that a node has returned for this very command.
func (w *world) judgeRefusal(cmd *command, text string) verdict {
	c, last := cmd.client, cmd.attempts[len(cmd.attempts)-1]
	if c.tunnel() {
		return correct
	}
	switch code, _, _ := strings.Cut(text, " "); code {
	case "BUSY":
		return correct
	case "WRONGPASS", "NOAUTH":
		return correct.when(c.passwordChanged() || c.unauthenticated)
	case "NOREPLICAS": // a new master gets max_wait to find its replicas
		if cmd.retryWouldEndSubscription(last) {
			return correct
		}
		early := func(p *process) bool {
			return w.net.Now()+waitSlack < min(p.changedMasterAt(last.at)+c.waitInService(), cmd.issuedAt+c.maxWait())
		}
		return correct.when(!early(c.process) && !slices.ContainsFunc(c.formerProcesses, early)).
			or(exemptAs("script-error").when(cmd.script != "")).or(exemptAs("too-large-to-resend").when(cmd.notKept()))
	case "READONLY", "LOADING", "MASTERDOWN", "UNBLOCKED":
		return correct.when(code == "READONLY" && c.replicaOnly()).or(exemptAs("script-error").when(cmd.script != "")).
			or(exemptAs("too-large-to-resend").when(cmd.notKept())).or(correct.when(len(cmd.attempts)+c.brokenUpstreams(cmd.failingSince) > maxRefusals))
	}
	return violation
}

// changedMasterAt returns when, before at, p last began to serve another master, or -never.
func (p *process) changedMasterAt(at time.Duration) time.Duration {
	changed, master := -never, ""
	for i, v := range p.views {
		since := p.w.net.TimeOf(v.Since)
		switch {
		case !v.Serving() || v.Master == master || since > at:
		case master != "":
			changed, master = since, v.Master
		case i+1 == len(p.views) || p.w.net.TimeOf(p.views[i+1].Since) > p.loopsStartedAt:
			master = v.Master
		}
	}
	return changed
}

// judgeExpiry judges the claim that cmd has waited too long.
func (w *world) judgeExpiry(cmd *command) verdict {
	return correct.when(cmd.followsRefused() || cmd.mayHaveExpired())
}

func (cmd *command) mayHaveExpired() bool {
	c := cmd.client
	first := cmd // holdfast answers a handshake or WAIT itself, which does not end the wait
	for first.previous != nil && !first.previous.hasToken() && first.previous.answeredAt >= cmd.issuedAt {
		first = first.previous
	}
	wait := c.maxWait()
	if since := cmd.issuedAt - backoffTime; c.metFullNode(since-slotTime) || c.loginRefused(since) || c.hadMaster(since, func(m *node) bool { return c.holdfast.couldNotUse(m, since) }) {
		wait = min(wait, max(c.waitInService(), c.process.nodeTimeout()))
	}
	deadline := first.issuedAt + wait - c.w.network.LateBy
	return c.w.net.Now() >= deadline && c.mayBeHeld(deadline-sampleInterval) || c.mayFailFast(cmd.issuedAt)
}

// followsRefused reports whether holdfast has refused an earlier part of cmd's pipeline or transaction.
func (cmd *command) followsRefused() bool {
	refused := func(other *command) bool {
		code, _, _ := strings.Cut(other.failure, " ")
		return other != cmd && (code == "-MASTERDOWN" || code == "-UNCERTAIN" || code == "-BUSY")
	}
	for earlier := cmd.previous; earlier != nil && earlier.answeredAt >= cmd.issuedAt; earlier = earlier.previous {
		if refused(earlier) {
			return true
		}
	}
	return cmd.client.stateRefused || cmd.behindRefusedBytes || cmd.tx != nil && (refused(cmd.tx.multi) || slices.ContainsFunc(cmd.tx.members, refused))
}

// exceedsHoldBytes reports whether cmd may have been held while its loop had too many waiting bytes.
func (cmd *command) exceedsHoldBytes() bool {
	c, total := cmd.client, 0
	for _, other := range c.holdfast.clients {
		total += other.written - other.writtenWhenIdle
	}
	return total > int(c.process.cfg.Hold.MaxBytes)/2 && c.mayBeHeld(cmd.issuedAt)
}

// notKept reports whether holdfast may have dropped the bytes of cmd after sending them.
func (cmd *command) notKept() bool {
	return cmd.large && cmd.writes() || cmd.client.exceedsReplayBytes()
}

// exceedsReplayBytes reports whether holdfast may have been unable to keep the client's commands.
func (c *client) exceedsReplayBytes() bool {
	return c.written-c.writtenWhenIdle > int(c.holdfast.current.cfg.Limits.ReplayBytes)
}

func (w *world) judgeTooLarge(cmd *command) verdict {
	refused := slices.ContainsFunc(cmd.attempts, func(a *attempt) bool { return a.refusal != "" })
	return exemptAs("too-large-to-resend").when(cmd.notKept() && (refused || cmd.client.mayBeHeld(cmd.issuedAt))).
		or(exemptAs("node-refuses-info").when(cmd.notKept() && slices.ContainsFunc(cmd.attempts, func(a *attempt) bool { return cmd.client.leftUnidentified(a.upstream) })))
}

func (w *world) judgeExecAbort(cmd *command) (v verdict) {
	if cmd.kind != kindExec {
		return violation
	}
	for _, m := range cmd.tx.members {
		leftConnection := slices.ContainsFunc(m.attempts, func(a *attempt) bool { return a.Closed() })
		v = v.or(correct.when(m.outcome != unanswered)).or(exemptAs("too-large-to-resend").when((m.large || m.beyondReplayBytes) && leftConnection))
	}
	return v
}

// confirmableLag returns the lag with which a replica certainly confirms a write within timeout.
func confirmableLag(timeout time.Duration) time.Duration { return max(harmlessLag, (timeout-300*ms)/2) }

// judgeUnconfirmed judges the claim that replicas have not confirmed cmd.
func (w *world) judgeUnconfirmed(cmd *command) (v verdict) {
	c := cmd.client
	timeout := time.Duration(c.listener.AcknowledgeTimeout)
	for _, a := range cmd.attempts {
		if a.repliedAt == never || !c.acknowledges() || cmd.neededReplicas() == 0 {
			continue
		}
		// holdfast must refuse a write, and not execute it, once all replicas have been silent for this long.
		const noticeTime = 5 * time.Second
		if cmd.writes() && !a.node.wasReplica(a.at-noticeTime-c.maxWait()) && !c.holdfast.couldNotUse(a.node, a.at-noticeTime) && !slices.ContainsFunc(w.nodes, func(n *node) bool {
			return n.was(a.at-noticeTime, func(c condition) bool { return c.source == a.node || !c.silent && n.LinkUp() && !n.Responsive() })
		}) {
			v = v.or(exemptAs("node-refuses-info").when(c.hadNoLogin(a.at - noticeTime)))
			continue
		}
		var last *sentinel.View
		replaced := c.hadView(a.at, func(v *sentinel.View) bool {
			changed := last != nil && (v.Master != last.Master || v.RunID != last.RunID || v.Promotion != last.Promotion)
			last = v
			return changed
		})
		unconfirmable := c.lackedMaster(a.at) || a.by.sim.StalledUntil() >= a.at || c.lackedReplicas(cmd.neededReplicas(), a.at-probeTime, confirmableLag(timeout))
		v = v.or(correct.when(replaced || c.mayFailFast(a.at) || w.net.Now()+w.network.LateBy >= a.at+timeout && unconfirmable))
	}
	return v
}

func (cmd *command) metBusyNode() bool {
	return cmd.client.hadMaster(cmd.issuedAt, func(m *node) bool {
		return m.was(cmd.issuedAt-sampleInterval, func(c condition) bool { return c.busy })
	})
}

// metFullNode reports whether a node that the client may have used has been at its maxclients.
func (c *client) metFullNode(since time.Duration) bool {
	full := func(n *node) bool { return n.was(since, func(c condition) bool { return c.full }) }
	return c.hadMaster(since, full) || c.replicaOnly() && slices.ContainsFunc(c.w.nodes, full)
}

// passwordChanged reports whether a login that the client depends on is no longer valid.
func (c *client) passwordChanged() bool {
	for user, password := range c.passwords {
		if c.w.passwords[user] != password {
			return true
		}
	}
	return (c.listener.Trust || c.listener.Password != "") && c.loginRefused(c.connectedAt)
}
