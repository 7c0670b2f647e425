//go:build sim

package sim

import (
	"slices"
	"time"

	"holdfast/sentinel"
)

// probeHistory records when a process could not read the nodes' INFO.
type probeHistory struct {
	lentPasswords map[string]bool // that a node has accepted from its clients
	noLoginAt     time.Duration   // when it last had no valid login, not even a client's
	admittedAt    time.Duration   // when its status last said that it cannot check the master
}

func (p *process) sampleProbes() {
	w := p.w
	if p.loginRefused() && !slices.ContainsFunc(clientUsers, func(user string) bool { return !w.master().DeniesInfo && p.lentPasswords[w.passwords[user]] }) {
		p.noLoginAt = w.net.Now()
	}
	if !p.serving {
		return
	}
	troubles := p.group.Tracker(masterName).LastServing().Troubles
	if slices.ContainsFunc(troubles, func(t sentinel.Trouble) bool { return t.Kind == "master-unchecked" }) {
		p.admittedAt = w.net.Now()
	}
}

// recordLogin is called with each reply that is not an error. In a reload, another process may have read it.
func (c *client) recordLogin(cmd *command) {
	if p := c.process; slices.Contains(cmd.args, "AUTH") && !c.tunnel() && c.movedAt < cmd.issuedAt {
		p.lentPasswords[cmd.args[len(cmd.args)-1]] = true
	}
}

// hadNoLogin reports whether a process that has had the client has lacked any valid login.
func (c *client) hadNoLogin(since time.Duration) bool {
	lacked := func(p *process) bool { return p.noLoginAt > max(since-probeTime, 0) }
	return lacked(c.process) || c.movedAt >= since && slices.ContainsFunc(c.formerProcesses, lacked)
}

// judgeRefusedProbes judges that p has not learned what its probes of n would have shown.
func (p *process) judgeRefusedProbes(n *node, since time.Duration) verdict {
	return exemptAs("node-refuses-info").when(p.noLoginAt > max(since-probeTime, 0) || n.was(since, isFull) ||
		p.loginRefused() && n.was(since, func(c condition) bool { return c.busy }))
}

// judgeUnidentified judges that holdfast has left u because a View could not tell whether u reaches
// its master. A missing run id alone is no reason: there must be a sign of a restart or a failover.
func (c *client) judgeUnidentified(u *upstream) (v verdict) {
	var last *sentinel.View
	var missing, changed bool
	c.hadView(u.openedAt, func(view *sentinel.View) bool {
		changed = changed || view.State == sentinel.Doubt || last != nil && view.Epoch != last.Epoch
		if !view.Serving() || view.Master != u.node.Addr() {
			return false
		}
		missing = missing || view.RunID == ""
		switch known := last != nil && last.RunID != "" && view.RunID != ""; {
		case known && last.RunID != view.RunID:
			v = exemptAs("node-refuses-info")
		case known && last.Promotion != view.Promotion && u.node.term == u.term: // u was opened between the promotion and the next probe
			v = exemptAs("role-changed-unannounced")
		}
		last = view
		return false
	})
	return v.or(exemptAs("node-refuses-info").when(missing && changed))
}

func (c *client) leftUnidentified(u *upstream) bool { return c.judgeUnidentified(u) != violation }
