//go:build sim

package sim

import "time"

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
