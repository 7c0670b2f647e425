//go:build sim

package sim

import (
	"time"

	"holdfast/internal/sim/simnet"
	"holdfast/internal/testkit/respclient"
)

// subscribeOnReplicas makes the clients of role: replica subscribe, and the others publish.
func subscribeOnReplicas(s *settings, r *simnet.Rand) {
	s.subscribers, s.clients, s.impatient = true, 8, false
	s.listeners = []string{"mode: shared", "role: replica, mode: " + simnet.Pick(r, "shared", "dedicated")}
	s.faults = append(faultsNamed(simnet.Pick(r, "reload", "kill master", "lag")), fault{"full sync", (*world).injectFullSync})
	s.faultGap, s.failoverGap = 1500*ms, simnet.Pick(r, 4*time.Second, 20*time.Second)
}

// injectFullSync breaks the link of a replica that is further behind than the master's backlog.
func (w *world) injectFullSync() bool {
	master, replica := w.master(), w.someNode()
	if !w.healthy() || replica == master || !w.setLag(replica, 200*ms, time.Second) {
		return false
	}
	w.net.Logf("fault", "make %s need a full sync", replica.Host.Name)
	w.hurryClients(time.Second)
	end := w.disturb(connsKilled)
	master.SetConfig("repl-backlog-size", "1")
	w.net.After(300*ms, func() { w.sendDirectly(master, respclient.Request("CLIENT", "KILL", "TYPE", "replica")) })
	w.net.After(time.Second, func() {
		master.SetConfig("repl-backlog-size", "1048576")
		end(w.redis.SyncDelay + w.redis.LoadTime + time.Second)
	})
	return true
}

// gapNoticeTime is how long holdfast may take to probe a replica and close its subscribers.
const gapNoticeTime = 600 * ms

// checkGap checks that a subscriber of role: replica, which has just received a message, has
// received the earlier ones of that master too, or is closed soon.
func (w *world) checkGap(c *client, channel, text string) {
	if !c.replicaOnly() || c.tunnel() {
		return
	}
	c.received[text] = true
	master, publishedAt, since := w.master(), w.net.Now(), c.subscribedAt[channel]
	if publish := w.commandOf(text); publish != nil && len(publish.runs) > 0 {
		run := publish.runs[0]
		if master, publishedAt = run.node, run.at; !run.onMaster {
			return
		}
	}
	for _, cmd := range w.commands {
		if cmd.args[0] != "PUBLISH" || cmd.args[1] != channel || c.received[cmd.args[2]] || len(cmd.runs) == 0 {
			continue
		}
		if run := cmd.runs[0]; run.node == master && run.onMaster && since < run.at && run.at < publishedAt {
			w.expectCloseForGap(c, cmd, since)
			return
		}
	}
}

func (w *world) expectCloseForGap(c *client, missed *command, subscribedAt time.Duration) {
	w.count("gaps")
	channel, now := missed.args[1], w.net.Now()
	w.net.After(gapNoticeTime, func() {
		probesFail := w.disturbed(stalled|nodeSilent|nodeFull, now) || w.hasOutdatedLogin(c.holdfast) || w.disturbed(passwordChanged, subscribedAt)
		unsubscribed := !c.channels[channel] || c.subscribedAt[channel] != subscribedAt || len(c.pending) > 0 || c.paused
		if c.closeReason == "" && !c.left && !unsubscribed && !probesFail {
			w.violate("subscription", "%s has missed %v, and is still connected", c.name, missed)
		}
	})
}
