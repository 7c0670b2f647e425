//go:build sim

package sim

import (
	"fmt"
	"slices"
	"time"

	"holdfast/config"
	"holdfast/internal/sim/sentinelmodel"
)

// A loss is judged at the end of a run, when it is known which promotions have lasted and what each
// switchover has reported.

const (
	// harmlessLag is the most lag with which a replica catches up before its promotion.
	harmlessLag = 15 * ms
	// resumeTime is how long a replication stream may need to continue after a partition.
	resumeTime = 100 * ms
)

// loss is a write that a client has relied on, with the event that dropped it.
type loss struct {
	cmd   *command // the write, or a confirmed read of its value
	write *execution

	// At most one of these is set.
	failover *failover  // has made a node without the write the master
	discard  *nodeState // the master has restarted, or copied another node
	revoked  *failover  // had promoted the node that ran the write, and did not last
}

func (l loss) String() string {
	event := "no known event"
	switch {
	case l.failover != nil:
		event = fmt.Sprintf("the failover to %s at %v", l.failover.New.(*node).Host.Name, l.failover.promotion())
	case l.discard != nil:
		event = fmt.Sprintf("the restart or full sync at %v", l.discard.at)
	case l.revoked != nil:
		event = fmt.Sprintf("the revocation of the promotion at %v", l.revoked.promotedAt)
	}
	how := "acknowledged"
	if l.cmd.confirmedByAll() {
		how = "confirmed with acknowledge: all"
	}
	return fmt.Sprintf("%v was %s at %v, and is lost by %s", l.cmd, how, l.cmd.answeredAt, event)
}

// promotion returns when the new master took over. A node that is a master already can be announced
// without having executed the promotion.
func (f *failover) promotion() time.Duration { return min(f.promotedAt, f.switchedAt) }

// checkLosses checks every acknowledged write, and every value of a read that all replicas confirmed.
func (w *world) checkLosses() {
	w.recordTenure()
	for _, cmd := range w.commands {
		for _, value := range cmd.values {
			if value == nil || !cmd.confirmedByAll() {
				continue
			}
			if l, lost := w.findLoss(cmd, value.runs[0]); lost {
				w.report(w.judgeLoss(l), "lost-write", "the value of %v", l)
			}
		}
		if !cmd.writes() || cmd.answeredBy == nil {
			continue
		}
		l, lost := w.findLoss(cmd, cmd.answeredBy)
		if lost {
			w.report(w.judgeLoss(l), "lost-write", "%v", l)
		} else {
			w.count("writes that were kept")
		}
		if !lost || l.failover != nil || l.discard != nil || l.revoked != nil {
			w.count("writes judged by their own history")
		}
	}
}

// findLoss returns the first event that has dropped a write. A master's own loss of data does not
// count if a failover has repaired it.
func (w *world) findLoss(cmd *command, write *execution) (l loss, lost bool) {
	l = loss{cmd: cmd, write: write}
	has := func(t *tenure) bool { return t.data.Has(write.Entry) }
	current := w.tenureAt(cmd.answeredBy.at - 1)
	if first := slices.IndexFunc(w.tenures[current:], has); first >= 0 {
		for i := current + first + 1; i < len(w.tenures); i++ {
			switch t := w.tenures[i]; {
			case has(t):
			case t.failover != nil:
				l.failover = t.failover
				return l, true
			case !slices.ContainsFunc(throughNextFailover(w.tenures[i:]), has):
				l.discard = t.node.discarded(write.Entry, t.start)
				return l, true
			}
		}
		return l, false
	}

	// The Sentinels did not name the node that ran it: no longer, or not yet.
	var replacedAt time.Duration
	for i, t := range w.tenures[1 : current+1] {
		if previous := w.tenures[i]; has(previous) || previous.node == write.node && t.start <= write.at {
			l.failover, replacedAt = t.failover, t.start
		}
	}
	if f := w.lastFailover(func(f *failover) bool {
		return f.New == write.node && replacedAt < f.promotedAt && f.electedAt <= write.at && f.promotedAt != never
	}); f != nil && cmd.sender().cfg.Failover.Release == config.Promoted {
		l.failover, l.revoked = nil, f
	} else if l.failover == nil {
		l.discard = w.tenures[current].node.discarded(write.Entry, never)
	}
	return l, true
}

// throughNextFailover cuts off the tenures after the first that a failover has begun. A write that returns
// only then, from a node's old snapshot, does not make that failover the cause of its loss.
func throughNextFailover(tenures []*tenure) []*tenure {
	if i := slices.IndexFunc(tenures, func(t *tenure) bool { return t.failover != nil }); i >= 0 {
		return tenures[:i+1]
	}
	return tenures
}

// judgeLoss has no exemption for a seed whose listeners and faults are chosen to lose nothing.
func (w *world) judgeLoss(l loss) verdict {
	v := w.judgeLossEvent(l)
	return v.when(v.grade != gradeExempt || !w.losesNothing)
}

func (w *world) judgeLossEvent(l loss) verdict {
	switch {
	case l.cmd.client.replicaOnly():
		return w.judgeMasterOnReplicaListener(l.write)
	case w.ranBeforeForeseeableDemotion(l.write):
		return violation
	case l.failover != nil:
		return w.judgeFailoverLoss(l, l.failover)
	case l.discard != nil:
		return w.judgeDiscard(l, l.discard)
	}
	return exemptAs("revoked-promotion").when(l.revoked != nil)
}

// ranBeforeForeseeableDemotion reports whether a Sentinel has demoted the new master that ran a write,
// because it still had its role from an earlier failover, and would have told holdfast so.
func (w *world) ranBeforeForeseeableDemotion(run *execution) bool {
	f := w.lastFailover(func(f *failover) bool { return f.New == run.node && f.promotedAt == run.node.stateAt(run.at).roleSince })
	if f == nil {
		return false
	}
	later := run.node.stateAt(f.promotedAt + min(w.sentinel.ConvertAfter, propagationTime))
	byEarlierLeader := w.lastFailover(func(e *failover) bool { return e.Epoch < f.Epoch && e.New == f.Old && e.endedAt >= later.roleSince }) != nil
	return !byEarlierLeader && later.follows == f.Old && slices.Max(f.knownAt) > later.roleSince &&
		!slices.ContainsFunc(w.sentinels, func(s *sentinelmodel.Sentinel) bool { return !run.attempt.by.couldAsk(s, f.electedAt, later.roleSince) })
}

// judgeDiscard judges a loss by the state in which a node had just replaced its data.
func (w *world) judgeDiscard(l loss, s *nodeState) verdict {
	if s.at == s.startedAt || s.follows == nil {
		return exemptAs("restart-without-data")
	}
	if earlier := s.follows.discarded(l.write.Entry, s.at-1); earlier != nil {
		return w.judgeDiscard(l, earlier)
	}
	f := w.lastFailover(func(f *failover) bool { return f.New == s.follows && f.electedAt <= s.at && f != l.failover })
	if f != nil && s.byHoldfast && w.requestOf(f.Failover) != nil && s.roleSince >= w.requestOf(f.Failover).at && s.roleSince < f.promotion() {
		return violation // a switchover has demoted the master before the promotion
	}
	superseded := f != nil && w.lastFailover(func(g *failover) bool { return g.Epoch > f.Epoch && g.promotion() <= l.write.at }) != nil
	if f != nil && f.promotedAt <= s.at && (f.endedAt >= s.roleSince && !superseded || f.promotedAt >= l.write.at) {
		l.failover = f
		return w.judgeFailoverLoss(l, f)
	}
	return exemptAs("role-changed-unannounced").when(!s.byHoldfast || s.roleSince < l.write.at)
}

func (w *world) judgeFailoverLoss(l loss, f *failover) verdict {
	promoted, r := f.New.(*node), w.requestOf(f.Failover)
	if s := promoted.discarded(l.write.Entry, min(f.switchedAt, f.endedAt)); s != nil && (r == nil || !r.switchover.succeeded() || s.at > r.switchover.endedAt || f.Old.(*node).discarded(l.write.Entry, r.at) != nil) {
		return w.judgeDiscard(l, s)
	}
	v := exemptAs("replica-behind")
	if l.cmd.writes() {
		v = w.judgeFence(l, f)
	}
	switch {
	case v == violation:
	case r != nil && r.switchover.succeeded():
		return violation
	case l.cmd.confirmedByAll():
		return w.judgeLeftOut(l, f)
	case r != nil && r.switchover != nil && v == exemptAs("fence-timeout") && r.by == l.cmd.sender():
		return violation
	case r != nil && r.unlinked && f.Old.(*node).returnedWith(l.write, r.at):
		return violation
	}
	return v
}

// judgeFence decides whether holdfast could have kept a write from a master that was being replaced,
// or should have reported it as uncertain.
func (w *world) judgeFence(l loss, f *failover) verdict {
	run, promoted, at := l.write, f.New.(*node), f.promotion()
	n, from := f.noticeOf(l.cmd.sender()), min(run.at, f.electedAt)
	switch {
	case run.at >= f.fenceEnd() && run.at < f.switchedAt+eventDelay:
		return exemptAs("fence-timeout")
	case run.at >= f.fenceEnd():
		return f.judgeOldMaster(l.cmd.sender(), run.at)
	case run.at > max(n.election, n.promotion)+eventDelay && f.Old == run.node:
		return violation
	case run.at <= at && (!promoted.followed(run.node, from-resumeTime, at, harmlessLag) || !run.node.stateAt(min(at, run.at+harmlessLag)).running):
		return exemptAs("replica-behind")
	}
	return exemptAs("unseen-failover").when(n.election > f.electedAt+eventDelay || n.promotion > at+eventDelay)
}

// judgeLeftOut decides whether acknowledge: all could do without the replica that f has promoted.
func (w *world) judgeLeftOut(l loss, f *failover) verdict {
	n, p, from, to := f.New.(*node), l.cmd.sender(), l.cmd.answeredBy.at, l.cmd.answeredAt
	unreachable := func(from, to time.Duration) bool {
		return n.wasBetween(from, to, isSilent) || slices.ContainsFunc(w.sentinels, func(s *sentinelmodel.Sentinel) bool { return w.wasCut(s.Host, n.Host, from, to) })
	}
	at := f.promotion()
	wasUsable := at-p.startedAt > recoveryTime && n.followed(l.write.node, at-recoveryTime, at, never)
	switch {
	case at <= to && (!p.couldAsk(f.Leader, f.electedAt, to) || to >= f.fenceEnd()), at <= from && wasUsable:
		return violation
	case n.StartedAt() > max(from-probeTime, 0) && n.StartedAt() <= from: // no probe has seen its return yet
		return exemptAs("absent-replica-promoted")
	case unreachable(from, to) || w.findNode(func(r *node) bool {
		return r != l.write.node && r.stateAt(to).data.Has(l.write.Entry) && r.Priority <= n.Priority
	}) != nil:
		return exemptAs("absent-replica-promoted")
	}
	return violation
}

// returnedWith reports whether n had a write when it was next running.
func (n *node) returnedWith(write *execution, since time.Duration) bool {
	states := n.statesSince(since)
	i := slices.IndexFunc(states, func(s nodeState) bool { return s.running })
	return i >= 0 && states[i].data.Has(write.Entry)
}
