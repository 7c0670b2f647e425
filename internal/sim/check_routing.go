//go:build sim

package sim

import (
	"time"

	"holdfast/config"
	"holdfast/sentinel"
)

const (
	// minorityLimit is how long holdfast may keep writing on the minority side of a partition: the
	// documented two seconds, and a probe's timeout.
	minorityLimit = 3 * time.Second
	// maxQuickSends is how often a command may be sent again without a backoff.
	maxQuickSends = 10
	// propagationTime is how long holdfast gives the Sentinels to learn of a promotion.
	propagationTime = 5 * time.Second
	// roleAge is how old holdfast's last probe of a node's role may be.
	roleAge = 2 * time.Second
)

// checkSend checks that holdfast sends a command for the master only to the current master, and a
// write only while its client wants it.
func (w *world) checkSend(p *process, cmd *command, to *node) {
	c, now := cmd.client, w.net.Now()
	if resends, d := len(cmd.attempts)-1, now-cmd.attempts[0].at; resends > maxQuickSends+int(d/(10*ms)) {
		w.violate("resend-rate", "%v has been sent again %d times in %v", cmd, resends, d)
	}
	w.checkNotOutdated(p, cmd, to)
	v := p.view()
	if c.replicaOnly() || !cmd.writes() && c.listener.Reads != config.FromMaster && !(v.Serving() && v.Master == to.Addr()) {
		return
	}
	switch {
	case cmd.abandoned && cmd.writes():
		w.violate("abandoned-write", "%v is sent, although its client left while it was held", cmd)
	case !v.Serving() || v.Master != to.Addr():
		w.violate("routing", "%v is sent to %s while the View is %v %s", cmd, to.Host.Name, v.State, v.Master)
	case w.minority.master == to && now-w.minority.since > minorityLimit && cmd.writes():
		w.report(p.judgeRefusedProbes(to, now-minorityLimit).when(p.admittedAt >= now-minorityLimit), "minority", "%v is sent to %s after %v on the minority side", cmd, to.Host.Name, now-w.minority.since)
	default:
		w.report(w.judgeMaster(p, to), "routing", "%v is sent to %s, which is not the master or is being replaced", cmd, to.Host.Name)
	}
	w.checkRunID(p, cmd, to)
	if cmd.writes() {
		w.checkUnreplicated(cmd, to)
	}
}

// judgeMaster decides whether p may use n as the master now, by what it could know of the failover
// that made n the master, and of each later one.
func (w *world) judgeMaster(p *process, n *node) verdict {
	now := w.net.Now()
	var epoch uint64
	for _, f := range w.failovers {
		// A selected node that is a master already looks promoted.
		early := p.cfg.Failover.Release == config.Promoted && (f.promotedAt != never || n.IsMaster())
		if f.New == n && (f.switchedAt != never || early && now <= min(f.noticeOf(p).outcome, f.endedAt+recoveryTime)) {
			epoch = max(epoch, f.Epoch)
		}
	}
	v := correct.when(epoch > 0 || n == w.nodes[0])
	for _, f := range w.failovers {
		if f.Epoch <= epoch || v == violation {
			continue
		}
		switch notice := f.noticeOf(p); {
		case f.Old == n && now >= notice.election+eventDelay && now < f.fenceEnd():
			return violation
		case f.switchedAt != never && n != w.master():
			v = f.judgeOldMaster(p, now)
		}
	}
	return v
}

// judgeOldMaster judges that p has used the old master of f after the announcement of the new one.
func (f *failover) judgeOldMaster(p *process, at time.Duration) verdict {
	unaware := 0
	for _, knownAt := range f.knownAt {
		if knownAt > at-probeTime {
			unaware++
		}
	}
	return exemptAs("unseen-failover").when(at <= f.noticeOf(p).outcome).
		or(exemptAs("revoked-promotion").when(2*unaware > len(f.knownAt) && at >= f.promotion()+propagationTime))
}

// checkRunID checks that a restarted master gets no command under the View of its earlier process,
// provided that it tells its run id.
func (w *world) checkRunID(p *process, cmd *command, to *node) {
	id, reached := p.view().RunID, to.Running() && cmd.attempts[len(cmd.attempts)-1].openedAt > to.StartedAt()
	if reached && id != "" && id != to.RunID() && !cmd.client.hadNoLogin(to.StartedAt()) && !to.was(to.StartedAt(), func(c condition) bool { return c.busy || c.full }) {
		w.violate("routing", "%v is sent to %s, which has restarted since its last probe", cmd, to.Host.Name)
	}
}

// judgeWrongRole judges that a command has run on a node after that changed its role.
func (w *world) judgeWrongRole(run *execution) verdict {
	n, a := run.node, run.attempt
	changedAt := n.stateAt(run.at).roleSince
	if changedAt == 0 {
		return violation
	}
	return exemptAs("role-changed-unannounced").when(a.at-changedAt <= roleAge || w.wasCut(a.by.owner.host, n.Host, a.at-roleAge, a.at) || n.wasBetween(a.at-roleAge, a.at, isSilent)).
		or(a.by.judgeRefusedProbes(n, a.at-roleAge))
}

// judgeMasterOnReplicaListener has no excuse for a Sentinel's promotion, which closes the connections.
func (w *world) judgeMasterOnReplicaListener(run *execution) verdict {
	since := run.node.stateAt(run.at).roleSince
	return w.judgeWrongRole(run).when(w.lastFailover(func(f *failover) bool { return f.New == run.node && f.promotedAt == since }) == nil)
}

// checkView checks a View that a process has just published.
func (w *world) checkView(p *process, v *sentinel.View) {
	n, m, now := w.nodeAt(v.Master), w.master(), w.net.Now()
	switch {
	case v.Serving() && !n.IsMaster() && now-n.state().roleSince > roleAge:
		w.report(p.judgeRefusedProbes(n, now-roleAge), "routing", "%s serves %s, which has not been a master for %v", p.name, n.Host.Name, now-n.state().roleSince)
	case v.Serving() || w.aloneSince == never || p.startedAt >= w.aloneSince || p.switchover != nil || p.owner.mayHoldForNotice():
	case !p.owner.couldNotUse(m, w.aloneSince) && !m.wasReplica(w.aloneSince) && 2*w.steadyReplicas(m, w.aloneSince, never) >= len(w.nodes)-1:
		w.violate("no-sentinel", "%s stops serving a healthy master while no Sentinel runs: %s", p.name, v.Reason)
	}
}
