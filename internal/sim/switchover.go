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
	asked        bool // it has sent SENTINEL FAILOVER
	done         bool
	err          error
}

// startSwitchover runs a switchover as cmd/holdfast does. It returns nil if h cannot begin one.
func (w *world) startSwitchover(h *holdfast, lateDemotion bool) *switchover {
	p := h.current
	if h.down || h.reloading || len(h.processes) > 1 || p.switchover != nil {
		return nil
	}
	w.net.Logf("fault", "holdfast switchover on %s, late demotion: %t", p.name, lateDemotion)
	s, end := &switchover{lateDemotion: lateDemotion, startedAt: w.net.Now()}, w.disturb(failingOver)
	p.switchover = s
	w.watchFullCopies(s)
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
				s.done, s.err, p.switchover = true, err, nil
				end(100 * ms)
				if p.killed {
					return
				}
				w.net.Logf(p.name, "the switchover ends: %v", err)
				if err == nil {
					w.count("switchovers")
				} else if s.asked {
					w.count("switchovers that failed after their request")
				}
				w.checkDemotionUndone(p, s)
			})
		})
	})
	return s
}

func (w *world) switchingOver() bool {
	return slices.ContainsFunc(w.holdfasts, func(h *holdfast) bool { return h.current.switchover != nil })
}

// undisturbed reports whether nothing but one failover has happened to the cluster since s began.
func (w *world) undisturbed(s *switchover) bool {
	i := len(w.failovers) - 2
	return (i < 0 || w.failovers[i].electedAt < s.startedAt) && !w.disturbed(outage&^(failingOver|unsettled)|eventsLost, s.startedAt) &&
		!slices.ContainsFunc(w.nodes, func(n *node) bool { return n.lag > 0 })
}

func (w *world) fullCopies() (sum int64) {
	for _, n := range w.nodes {
		sum += n.FullSyncs()
	}
	return sum
}

// watchFullCopies checks that no node needs a full copy after an undisturbed switchover.
func (w *world) watchFullCopies(s *switchover) {
	if s.lateDemotion || !w.healthy() {
		return
	}
	before := w.fullCopies()
	w.poll(func() bool {
		switch {
		case !w.undisturbed(s) || s.done && s.err != nil:
		case w.fullCopies() > before:
			w.violate("full-copy", "a node needs a full copy after an undisturbed switchover")
		case s.done && w.healthy():
			w.count("switchovers checked for full copies")
		default:
			return false
		}
		return true
	})
}

// checkDemotionUndone checks that a switchover that has ended leaves a master, unless it could not
// reach the old one.
func (w *world) checkDemotionUndone(p *process, s *switchover) {
	n := w.master()
	if s.asked && !n.IsMaster() && n.Responsive() && n.StartedAt() < s.startedAt && !n.faulty &&
		w.countNodes(func(n *node) bool { return n.Running() && n.IsMaster() }) == 0 &&
		!w.disturbed(masterFrozen|replicaFrozen|partitioned|demotedByHand|nodeFull|passwordChanged|holdfastDown, s.startedAt) {
		w.violate("no-master", "the switchover of %s has ended, and %s is still a replica", p.name, n.Host.Name)
	}
}
