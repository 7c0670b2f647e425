//go:build sim

package sim

import (
	"slices"
	"strings"
	"time"

	"holdfast/internal/testkit/respclient"
	"holdfast/proxy"
)

const lastMessage = "last"

// checkProgress waits until the faults have ended, and then checks that every client is served.
func (w *world) checkProgress() {
	n := w.net
	n.Logf("world", "no more faults")
	// A fault may outlast this wait, as a changed password does while an old process has clients.
	n.Await(3*time.Minute, func() bool { return !w.disturbed(outage|lagging|eventsLost, n.Now()) && w.healthy() })
	if m := w.master(); !m.IsMaster() && !m.state().byHoldfast { // the Sentinels have no replica that they could promote
		n.Logf("fault", "an operator makes %s a master", m.Host.Name)
		m.ReplicaOf("")
		w.awaitDiscovery()
	}
	if !n.Await(time.Minute, w.healthy) {
		w.violate("no-master", "the cluster is not healthy four minutes after the last fault")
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

// checkHistory checks what only the whole run shows.
func (w *world) checkHistory() {
	for _, cmd := range w.commands {
		if cmd.kind == kindMulti {
			w.checkAtomic(cmd.tx)
		}
		if strings.Contains(cmd.failure, "(max_unreplicated)") {
			w.count("writes refused by max_unreplicated")
		}
	}
	w.checkLosses()
	w.checkLossVerdicts()
	if len(w.result.Violations) == 0 { // the search for an order that does not exist can take very long
		w.checkLinearizable()
	}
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
