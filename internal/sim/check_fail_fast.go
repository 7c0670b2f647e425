//go:build sim

package sim

import (
	"cmp"
	"time"

	"holdfast/config"
	"holdfast/internal/sim/simnet"
)

// outageTimes is for how long a process has been without a master that answers.
type outageTimes struct {
	atMost, atLeast time.Duration
}

// chooseFailFast gives some listeners fail_fast_after.
func (s *settings) chooseFailFast(seed uint64) {
	r := simnet.NewRand(seed, "fail fast")
	chosen := r.OneIn(6)
	for i := range s.listeners {
		if chosen && !r.OneIn(4) {
			s.listeners[i] += ", fail_fast_after: " + simnet.Pick(r, "200ms", "500ms", "2s")
		}
	}
}

// measureOutage adds the last sampleInterval to p.outage.
func (w *world) measureOutage(p *process) {
	now, m, host := w.net.Now(), w.nodeAt(p.view().Master), p.owner.host
	since := now - 3*sampleInterval
	extend := func(d *time.Duration, continues bool) {
		if *d += sampleInterval; !continues {
			*d = 0
		}
	}
	stalled := p.sim.StalledUntil() >= since
	extend(&p.outage.atLeast, !stalled && p.changedAt < since && (!p.serving || m != nil && w.conditionOf(m).silent))
	extend(&p.outage.atMost, stalled || !p.serving || p.changedAt >= since || m == nil || m.was(since, isSilent) ||
		!host.Reaches(m.Host) || max(host.DelayedUntil(m.Host), host.LastBreak(m.Host)) >= max(now-probeTime, 1))
}

// mayFailFast reports whether an outage may have outlasted the listener's fail_fast_after, at since or later.
func (c *client) mayFailFast(since time.Duration) bool {
	limit := time.Duration(c.listener.FailFastAfter)
	switch {
	case limit == 0:
		return false
	case c.replicaOnly():
		return c.replicaFailed(since)
	}
	return c.process.outage.atMost+2*sampleInterval >= limit || c.failedFastAt >= max(since, 1)
}

// checkFailFast checks that no command waits in a long outage.
func (w *world) checkFailFast(c *client) {
	now, limit := w.net.Now(), time.Duration(c.listener.FailFastAfter)
	if !c.mayFailFast(now) {
		return
	}
	c.failedFastAt = now
	if c.complete == 0 || c.paused || c.closed || c.closeReason != "" || c.stuck || w.shuttingDown || c.replicaOnly() {
		return
	}
	cmd, p, slack := c.pending[0], c.process, waitSlack+w.transferTime()
	if p.serving {
		limit += probeTime
	}
	if p != c.holdfast.current || c.movedAt >= cmd.issuedAt {
		slack += handoverPause
	}
	if c.tunnel() && c.lastReplyAt >= c.pending[c.complete-1].writtenAt { // unparsed traffic does not show that more replies are due
		return
	}
	mayUseReplica := c.listener.Reads != config.FromMaster && !cmd.writes()
	if waited := now - max(cmd.writtenAt, c.resumedAt); waited > slack && p.outage.atLeast > limit+slack && !mayUseReplica {
		c.stuck = true
		w.violate("fail-fast", "%v has waited for %v, in an outage of %v", cmd, waited, p.outage.atLeast)
	}
}

// waitInService returns how long a master gets to find its replicas, or to accept a connection.
func (c *client) waitInService() time.Duration {
	return min(c.maxWait(), cmp.Or(time.Duration(c.listener.FailFastAfter), never))
}
