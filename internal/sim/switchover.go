//go:build sim

package sim

import (
	"context"
	"slices"
	"time"

	"holdfast/sentinel"
)

// switchoverTimeout is the default of holdfast switchover --timeout.
const switchoverTimeout = 30 * time.Second

// switchover is one run of holdfast switchover.
type switchover struct {
	lateDemotion bool
	startedAt    time.Duration
	endedAt      time.Duration
	asked        bool // it has sent SENTINEL FAILOVER
	disconnected bool // a connection to the master broke before the demotion was due
	writable     bool // the promoted node would have accepted a write
	done         bool
	reported     bool // its process was alive at its end
	err          error
}

// succeeded reports whether s, which may be nil, has told its user so.
func (s *switchover) succeeded() bool { return s != nil && s.reported && s.err == nil }

// startSwitchover runs a switchover as cmd/holdfast does. It returns nil if h cannot begin one.
func (w *world) startSwitchover(h *holdfast, lateDemotion bool) *switchover {
	p := h.current
	if h.down || h.reloading || len(h.processes) > 1 || p.switchover != nil {
		return nil
	}
	w.net.Logf("fault", "holdfast switchover on %s, late demotion: %t", p.name, lateDemotion)
	s, end := &switchover{lateDemotion: lateDemotion, startedAt: w.net.Now()}, w.disturb(unsettled)
	p.switchover = s
	w.watchFullCopies(p, s)
	w.poll(func() bool { return s.done || w.sawWritableSuccessor(s) })
	w.net.Go(func() {
		p.running.Go(func() {
			err := p.group.Switchover(p.ctx, sentinel.Switchover{
				Master: masterName, Timeout: switchoverTimeout, LateDemotion: lateDemotion,
				Drain:         func(ctx context.Context) error { return p.proxy.WaitIdle(ctx, masterName) },
				FinishWatches: func(ctx context.Context) func() { return p.proxy.FinishWatches(ctx, masterName) },
				CountWatches:  func(ctx context.Context) int { return p.proxy.CountWatches(ctx, masterName) },
				Say:           func(string) {}, // the log has the same lines
			})
			w.net.Do(func() {
				s.done, s.err, s.endedAt, p.switchover = true, err, w.net.Now(), nil
				end(100 * ms)
				if s.reported = !p.killed; p.killed {
					return
				}
				w.net.Logf(p.name, "the switchover ends: %v", err)
				if err == nil {
					w.count("switchovers")
					w.checkPromoted(p, s)
				} else if s.asked {
					w.count("switchovers that failed after their request")
				}
				w.checkDemotionUndone(p, s)
			})
		})
	})
	return s
}

// promotionSince returns the last failover that has promoted a replica since s began, or nil.
func (w *world) promotionSince(s *switchover) *failover {
	return w.lastFailover(func(f *failover) bool { return s.startedAt <= f.promotion() && f.promotion() != never })
}

// sawWritableSuccessor remembers the result, because the node may fail before s can report.
func (w *world) sawWritableSuccessor(s *switchover) bool {
	if f := w.promotionSince(s); f != nil && !s.writable {
		n := f.New.(*node)
		s.writable = n.Running() && n.IsMaster() && !n.LacksReplicas()
	}
	return s.writable
}

// checkPromoted checks that a switchover that has just succeeded has promoted a replica that accepts writes.
func (w *world) checkPromoted(p *process, s *switchover) {
	if w.promotionSince(s) == nil {
		w.report(violation, "no-master", "the switchover of %s succeeds without a promotion", p.name)
	} else if !w.sawWritableSuccessor(s) {
		w.report(violation, "no-master", "the switchover of %s succeeds, but the new master refuses writes", p.name)
	}
}

func (w *world) switchingOver() bool {
	return slices.ContainsFunc(w.holdfasts, func(h *holdfast) bool { return h.current.switchover != nil })
}

func (w *world) fullCopies() (sum int64) {
	for _, n := range w.nodes {
		sum += n.FullSyncs()
	}
	return sum
}

func (w *world) backlogOverflows() (sum int64) {
	for _, n := range w.nodes {
		sum += n.BacklogOverflows()
	}
	return sum
}

// watchFullCopies checks that no node needs a full copy because of a switchover that succeeds.
func (w *world) watchFullCopies(p *process, s *switchover) {
	if s.lateDemotion || !w.healthy() {
		return
	}
	before, overflows, failovers := w.fullCopies(), w.backlogOverflows(), len(w.failovers)
	w.poll(func() bool {
		switch {
		case !s.done:
			return false
		case !s.succeeded() || len(w.failovers) != failovers+1: // a copy may belong to the next failover
		case w.fullCopies() > before:
			overflowed := exemptAs("backlog-overflow").when(w.backlogOverflows()-overflows == w.fullCopies()-before)
			w.report(w.judgeFullCopy(p, s, w.failovers[failovers]).or(overflowed), "full-copy", "a node needs a full copy after the switchover of %s", p.name)
		case w.healthy():
			w.count("switchovers checked for full copies")
		default:
			return false
		}
		return true
	})
}

// judgeFullCopy allows a copy for a node that has restarted, and if the old master could not be demoted
// just before the promotion.
func (w *world) judgeFullCopy(p *process, s *switchover, f *failover) verdict {
	old, promoted := f.Old.(*node), f.New.(*node)
	interrupted := w.findNode(func(n *node) bool { return n.StartedAt() > s.startedAt }) != nil || promoted.wasReplica(f.promotion()+1) ||
		s.disconnected || !p.couldProbe(old, s.startedAt) || p.sim.StalledUntil() >= s.startedAt ||
		p.owner.missedSentinel(f.Leader, s.startedAt) || promoted.was(s.startedAt, isSilent) ||
		!promoted.followed(old, s.startedAt, f.electedAt, never) || w.wasCut(promoted.Host, old.Host, s.startedAt, never)
	return exemptAs("switchover-interrupted").when(interrupted)
}

// checkDemotionUndone checks that a switchover that has ended does not leave its demotion of the master
// as the reason why there is none.
func (w *world) checkDemotionUndone(p *process, s *switchover) {
	n := w.master()
	if state := n.state(); s.asked && state.follows != nil && state.byHoldfast && state.roleSince >= s.startedAt &&
		w.findNode(func(n *node) bool { return n.Running() && n.IsMaster() }) == nil {
		w.report(exemptAs("switchover-interrupted").when(!p.couldProbe(n, state.roleSince)), "no-master", "the switchover of %s has ended, and %s is still a replica", p.name, n.Host.Name)
	}
}
