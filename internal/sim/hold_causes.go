//go:build sim

package sim

import (
	"slices"
	"time"

	"holdfast/config"
	"holdfast/internal/sim/sentinelmodel"
	"holdfast/sentinel"
)

// Why one process, or one client, may have had to wait. Each function covers the time from since
// until now.

const (
	// backoffTime is holdfast's longest pause between two attempts.
	backoffTime = 500 * ms
	// slotTime is how long holdfast keeps a free slot of a full node for a shared connection.
	slotTime = 1100 * ms
	// longestSentinelFault is how long a seed can keep a Sentinel from answering.
	longestSentinelFault = 12 * time.Second
	// probeTime is how long holdfast may take to learn of a change by polling.
	probeTime = 1200 * ms
	// attachTime is how long it may take to count a new replica, which first has to report its offset.
	attachTime = time.Second + probeTime
)

func (p *process) nodeTimeout() time.Duration { return time.Duration(p.cfg.Sentinel.Timeout) }

func (p *process) loginRefused() bool {
	return string(p.cfg.Redis.Password) != p.w.passwords[holdfastUser]
}

// hadView reports whether a process that has had the client has had a matching View.
func (c *client) hadView(since time.Duration, matches func(*sentinel.View) bool) bool {
	for _, p := range append(slices.Clip(c.formerProcesses), c.process) {
		for _, v := range slices.Backward(p.views) {
			if (p == c.process || c.movedAt >= since) && matches(v) {
				return true
			}
			if c.w.net.TimeOf(v.Since) < since {
				break
			}
		}
	}
	return false
}

func (c *client) lackedMaster(since time.Duration) bool {
	return c.hadView(since, func(v *sentinel.View) bool { return !v.Serving() })
}

// hadMaster reports whether a matching node has been the client's master.
func (c *client) hadMaster(since time.Duration, matches func(*node) bool) bool {
	return c.hadView(since, func(v *sentinel.View) bool {
		n := c.w.nodeAt(v.Master)
		return n != nil && matches(n)
	})
}

// couldNotUse reports whether n has failed to give h a connection or a reply.
func (h *holdfast) couldNotUse(n *node, since time.Duration) bool {
	since = max(since, 1)
	return n.was(since, func(c condition) bool { return c.silent || c.loading || c.full }) || n.StartedAt() >= since ||
		!h.host.Reaches(n.Host) || h.host.DelayedUntil(n.Host) >= since || h.host.LastBreak(n.Host) >= since
}

func (n *node) wasReplica(since time.Duration) bool {
	return n.was(since, func(c condition) bool { return !c.master })
}

func (n *node) wasPaused(since time.Duration) bool {
	return n.was(since, func(c condition) bool { return c.paused })
}

// steadyReplicas returns how many nodes have followed master all the time, with at most this lag.
func (w *world) steadyReplicas(master *node, since, lag time.Duration) int {
	return w.countNodes(func(n *node) bool {
		lag := lag
		if since < n.periods[0].start { // it has just attached, and counts only once it has received something
			lag = min(lag, harmlessLag)
		}
		return n.StartedAt() <= max(since, 0) && !n.was(since, func(c condition) bool { return c.source != master || c.paused || c.delay > lag })
	})
}

// mayLackMaster reports whether there is a reason for p not to serve now.
func (w *world) mayLackMaster(p *process) bool {
	now, h, m := w.net.Now(), p.owner, w.master()
	since := now - probeTime
	unheard := func(s *sentinelmodel.Sentinel) bool { return h.missedSentinel(s, now-recoveryTime) }
	named := w.nodeAt(p.view().Master)
	switch {
	case p.switchover != nil, h.mayHoldForNotice(), p.startedAt >= since, p.sim.StalledUntil() >= since:
		return true
	case h.couldNotUse(m, since), m.wasReplica(now - 200*ms), m.wasReplica(since) && !m.wasPromoted(w, since):
		return true
	case w.requests && m.term == m.restartedInTerm && w.steadyReplicas(m, since, never) < len(w.nodes)-1: // a replica may have more data
		return true
	case p.mayAwaitRestartCheck(m, since):
		return true
	case slices.ContainsFunc(w.sentinels, unheard) && (named != m || p.firstMaster == ""), p.mayBeInMinority(m, now-probeTime):
		return true // it cannot know the master, or may be on the minority side
	}
	return slices.ContainsFunc(w.failovers, func(f *failover) bool {
		switch {
		case f.Stage < sentinelmodel.Switched, f.switchedAt != never && f.switchedAt+w.sentinel.HelloDelay >= now-200*ms:
			return true
		case f.Stage == sentinelmodel.Aborted:
			unseen := h.missedSentinel(f.Leader, f.electedAt-recoveryTime) && now < f.electedAt+w.fenceTimeout()+probeTime
			return unseen || f.endedAt >= since || f.promotedAt != never && now < f.promotedAt+revocationTime
		}
		recent := now < f.promotedAt+revocationTime
		spreading := recent || slices.ContainsFunc(f.knownAt, func(at time.Duration) bool { return at != never && at >= since })
		return slices.ContainsFunc(w.sentinels, func(s *sentinelmodel.Sentinel) bool {
			return spreading && s.ConfigEpoch() < f.Epoch || recent && h.missedSentinel(s, f.electedAt-recoveryTime)
		})
	})
}

// mayAwaitRestartCheck reports whether p may be comparing a restarted master with a silent replica.
func (p *process) mayAwaitRestartCheck(master *node, since time.Duration) bool {
	return master.StartedAt() >= max(since-p.nodeTimeout(), 1) && slices.ContainsFunc(p.w.nodes, func(n *node) bool { return n != master && p.owner.couldNotUse(n, since) })
}

func (n *node) wasPromoted(w *world, since time.Duration) bool {
	return slices.ContainsFunc(w.failovers, func(f *failover) bool { return f.New == n && f.promotedAt != never && f.promotedAt >= since })
}

// missedSentinel reports whether h may have lacked a reply or an event of s.
func (h *holdfast) missedSentinel(s *sentinelmodel.Sentinel, since time.Duration) bool {
	return !h.host.Reaches(s.Host) || max(h.host.DelayedUntil(s.Host), h.host.LastBreak(s.Host), h.current.w.sentinelFailedAt[s]) >= max(since, 1)
}

// neededReplicas returns how many replicas the listener's settings need for cmd.
func (cmd *command) neededReplicas() int {
	c := cmd.client
	switch writes := cmd.writes() || cmd.tx != nil || cmd.guards != nil; {
	case !writes && !(c.strong() && c.acknowledges()):
		return 0
	case c.listener.Acknowledge == config.AckAll:
		return len(c.w.nodes) - 1
	case c.acknowledges():
		return int(c.listener.Acknowledge)
	case c.listener.MaxUnreplicated > 0:
		return 1
	}
	return 0
}

// lackedReplicas reports whether the client's master has had fewer than needed replicas with at most
// this lag, or holdfast could not ask it for them.
func (c *client) lackedReplicas(needed int, since, lag time.Duration) bool {
	return needed > 0 && (c.loginRefused(since) || c.hadMaster(since, func(m *node) bool {
		return c.w.steadyReplicas(m, since, lag) < needed || c.holdfast.couldNotUse(m, since) || m.wasPaused(since) || m.wasReplica(since)
	}))
}

// loginRefused reports whether the nodes have refused the login of the client's process.
func (c *client) loginRefused(since time.Duration) bool {
	return c.process.loginRefused() || c.movedAt >= since && slices.ContainsFunc(c.formerProcesses, (*process).loginRefused)
}

func (c *client) replicaFailed(since time.Duration) bool {
	m := c.w.master()
	since -= recoveryTime
	for _, s := range c.w.sentinels {
		if c.holdfast.missedSentinel(s, since) { // holdfast has only its list of replicas from before that
			since -= longestSentinelFault
			break
		}
	}
	unusable := func(n *node) bool {
		return !n.Announced() || n.was(since, func(c condition) bool { return c.source != m }) || c.holdfast.couldNotUse(n, since)
	}
	if c.lackedMaster(since) || c.loginRefused(since) || c.holdfast.couldNotUse(m, since) || m.wasReplica(since) {
		return true
	}
	if c.knowsReplica(since) {
		return slices.ContainsFunc(c.holdfast.upstreams, func(u *upstream) bool { return c.listenerUsed(u, since) && unusable(u.node) })
	}
	return slices.ContainsFunc(c.w.nodes, func(n *node) bool { return n != m && unusable(n) })
}

// knowsReplica reports whether a token has shown which replica the client's listener uses.
func (c *client) knowsReplica(since time.Duration) bool {
	return slices.ContainsFunc(c.holdfast.upstreams, func(u *upstream) bool { return c.listenerUsed(u, since) && u.openedAt <= since })
}

func (c *client) listenerUsed(u *upstream, since time.Duration) bool {
	return u.user != nil && u.user.listener.Address == c.listener.Address && (!u.Closed() || u.ClosedAt() >= since)
}

// mayBeHeld reports whether the client's commands may have had to wait in holdfast.
func (c *client) mayBeHeld(since time.Duration) bool {
	if c.replicaOnly() {
		return c.replicaFailed(since)
	}
	if c.mayAwaitOverdueWrite(since) {
		return true
	}
	resumeTime := 2 * sampleInterval
	if c.process != c.holdfast.current || c.movedAt >= since {
		resumeTime += handoverPause
	}
	return c.lackedMaster(since-resumeTime) || c.lackedReplicas(c.neededReplicas(), since-attachTime, never) || c.passwordChanged() || c.metFullNode(since-slotTime) ||
		c.process.mayAwaitScriptCheck(since) || c.hadMaster(since-backoffTime, func(m *node) bool {
		return c.holdfast.couldNotUse(m, since-backoffTime) || m.wasReplica(since-backoffTime) ||
			m.wasPaused(since) && c.mustQueueAgain() || c.process.mayAwaitRestartCheck(m, since-probeTime)
	})
}

// mayAwaitOverdueWrite reports whether lagging replicas may still have had their time to confirm the
// writes from before a hold or a reload, which is max_unreplicated at most.
func (c *client) mayAwaitOverdueWrite(since time.Duration) bool {
	from := since - time.Duration(c.listener.MaxUnreplicated)
	return from < since && c.lackedReplicas(c.neededReplicas(), from, harmlessLag) &&
		(c.process.loopsStartedAt >= from || c.hadView(from, func(v *sentinel.View) bool { return c.w.net.TimeOf(v.Since) >= from }))
}

// mustQueueAgain reports whether a new connection has to restore a write of the client's transaction.
func (c *client) mustQueueAgain() bool {
	return len(c.pending) > 0 && c.pending[0].tx != nil && slices.ContainsFunc(c.pending[0].tx.members, func(m *command) bool {
		return m.writes() && m.answeredAt > 0 && slices.ContainsFunc(m.lastAttempts(), func(a *attempt) bool { return a.Closed() })
	})
}

// mayAwaitScriptCheck reports whether p may be asking a silent old master if its scripts were flushed.
func (p *process) mayAwaitScriptCheck(since time.Duration) bool {
	f := p.w.lastFailover(func(f *failover) bool { return f.promotedAt != never })
	return f != nil && since < p.changedMasterAt(never)+p.nodeTimeout()/4 && p.owner.couldNotUse(f.Old.(*node), f.electedAt)
}

func (c *client) neededReplicas() (needed int) {
	for _, cmd := range c.pending {
		if needed = max(needed, cmd.neededReplicas()); cmd.writes() || cmd.tx != nil {
			needed = max(needed, c.w.minReplicas)
		}
	}
	return needed
}

// masterExplainsHold is mayBeHeld without the causes that may concern only other connections.
func (c *client) masterExplainsHold(since time.Duration) bool {
	return c.lackedMaster(since-2*sampleInterval) || c.hadMaster(since, func(m *node) bool {
		return !c.holdfast.host.Reaches(m.Host) || c.w.steadyReplicas(m, since-attachTime, never) < c.neededReplicas() ||
			m.was(since-backoffTime, func(c condition) bool { return c.silent || c.loading || c.full || !c.master })
	})
}
