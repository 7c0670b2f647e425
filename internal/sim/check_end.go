//go:build sim

package sim

import (
	"slices"
	"time"

	"holdfast/internal/sim/sentinelmodel"
	"holdfast/internal/testkit/respclient"
	"holdfast/proxy"
)

const lastMessage = "last"

// checkProgress waits until the faults have ended, and then checks that every client is served.
func (w *world) checkProgress() {
	n := w.net
	n.Logf("world", "no more faults")
	if !n.Await(3*time.Minute, func() bool { return !w.disturbed(outage|lagging|eventsLost, n.Now()) && w.healthy() }) {
		w.count("clusters that did not recover")
		if (w.switchovers || w.requests) && !w.healthy() {
			w.violate("no-master", "the cluster is not healthy three minutes after the last fault")
		}
		return
	}
	if !n.Await(recoveryTime, w.allServing) {
		w.violate("progress", "holdfast does not serve, although the cluster is healthy")
		return
	}
	idle := func() bool {
		return !slices.ContainsFunc(w.applications, func(app *application) bool {
			return app.client == nil || app.client.left || app.client.paused || len(app.client.pending)+len(app.plan.commands) > 0
		})
	}
	if !n.Await(time.Minute, idle) {
		w.violate("progress", "clients are still waiting a minute after the last fault")
		return
	}
	n.Sleep(time.Second) // subscribers reconnect with a backoff
	for _, channel := range channels {
		w.sendDirectly(w.master(), respclient.Request("PUBLISH", channel, lastMessage))
	}
	for _, app := range w.applications {
		if app.client != nil && !app.client.unauthenticated && (len(app.plan.subscribed) == 0 || app.plan.state.proto == 3) {
			app.plan.set()
			app.plan.get()
			app.step()
		}
	}
	n.Sleep(200 * ms)
	if !n.Await(time.Minute, idle) {
		w.violate("progress", "a healthy holdfast does not answer")
	}
	for _, app := range w.applications {
		for _, channel := range channels {
			if c := app.client; c != nil && c.channels[channel] && c.lastMessage[channel] != lastMessage {
				w.violate("subscription", "%s no longer receives the messages of %s", c.name, channel)
			}
		}
	}
	w.idle = true
}

// checkCounters checks the statistics of each holdfast.
func (w *world) checkCounters() {
	for _, h := range w.holdfasts {
		var stats *proxy.Stats
		p := h.current
		w.net.Go(func() {
			st := p.proxy.Stats()
			w.net.Do(func() { stats = &st })
		})
		if !w.net.Await(time.Minute, func() bool { return stats != nil }) {
			w.violate("counters", "%s does not report its statistics", p.name)
			continue
		}
		for _, m := range stats.Masters {
			if m.Unexpected > 0 || w.idle && (m.Waiting > 0 || m.InFlight > 0) {
				w.violate("counters", "%s counts %d waiting clients, %d commands in flight and %d unexpected replies", p.name, m.Waiting, m.InFlight, m.Unexpected)
			}
		}
	}
}

// checkHistory checks the whole run: transactions are atomic, and if no loss was allowed, there is
// none and the registers are linearizable.
func (w *world) checkHistory() {
	master := w.master()
	mayLose := w.disturbed(nodeKilled|demotedByHand, 0) || slices.ContainsFunc(w.failovers, func(f *failover) bool { return f.spoiled || f.end != nil || f.Late })
	anyLost := false
	for _, cmd := range w.commands {
		if cmd.kind == kindMulti {
			w.checkAtomic(cmd.tx)
		}
		for _, run := range cmd.runs {
			lost := run.Entry != nil && !master.Has(run.Entry)
			if anyLost = anyLost || lost; lost && (!mayLose || w.losesNothing) && run == cmd.answeredBy {
				w.violate("lost-write", "%v was acknowledged, and the last master lacks it", cmd)
			}
		}
	}
	if len(w.result.Violations) > 0 {
		return // the search for an order that does not exist can take very long
	}
	if w.losesNothing || !anyLost && (!mayLose || w.hadOneMasterAtATime()) {
		w.checkLinearizable()
	}
}

// hadOneMasterAtATime reports whether every holdfast has left each master before the next one
// was promoted, and no master has been without its writes for a while.
func (w *world) hadOneMasterAtATime() bool {
	return !w.disturbed(dataReset|demotedByHand|partitioned|eventsLost|holdfastDown, 0) && !slices.ContainsFunc(w.failovers, func(f *failover) bool {
		return f.end != nil || f.Late || f.Stage == sentinelmodel.Aborted && f.promotedAt != never || f.promotedAt != never && f.exceedsFence()
	})
}

// checkAtomic checks that a transaction that wrote something ran with all its commands.
func (w *world) checkAtomic(tx *transaction) {
	for _, write := range tx.members {
		if !write.writes() || len(write.runs) == 0 || write.runs[0].Tx == 0 {
			continue
		}
		for _, member := range tx.members {
			if !slices.ContainsFunc(member.runs, func(r *execution) bool { return r.Tx == write.runs[0].Tx }) {
				w.violate("transaction", "%v ran without %v", write, member)
				return
			}
		}
	}
}
