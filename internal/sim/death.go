//go:build sim

package sim

import (
	"slices"
	"time"

	"holdfast/internal/sim/simnet"
)

// closedByDeath is the closeReason of the clients of a killed process.
const closedByDeath = "death"

// killHoldfast is SIGKILL. A process that remembers nothing starts after d. A reload is not interrupted.
func (w *world) killHoldfast(h *holdfast, d time.Duration) bool {
	p := h.current
	if h.reloading || h.down || len(h.processes) > 1 {
		return false
	}
	w.net.Logf("fault", "kill %s for %v", p.name, d)
	w.count("deaths of holdfast")
	h.down, p.killed, p.serving, p.changedAt = true, true, false, w.net.Now()
	clear(h.scripts)
	h.acked, h.announced = newestWrites{}, nil
	for _, c := range w.clients {
		if c.holdfast == h && c.closeReason == "" {
			c.closeReason = closedByDeath
		}
	}
	p.sim.Kill()
	w.net.Go(p.stop) // its goroutines can no longer reach anything
	end := w.disturb(unsettled)
	w.net.After(d, func() {
		h.processes = slices.DeleteFunc(h.processes, func(other *process) bool { return other == p })
		w.startProcess(h)
		w.net.After(ms, func() { h.down = false })
		w.allowStart(h.current)
		end(time.Second)
	})
	return true
}

// allowStart records that a new process has no master for as long as it reaches no Sentinel.
func (w *world) allowStart(p *process) {
	informed := func() bool { return p.firstMaster != "" || !w.disturbed(eventsLost|partitioned, w.net.Now()) }
	if !informed() {
		w.disturbUntil(informed)
	}
}

// A step is a stage of a failover that a process has asked for, or a request to a node or a Sentinel,
// unless the process has just sent the same one. That leaves out polls, which change nothing.

// pollInterval is more than the time between two equal requests of holdfast's regular polling.
const pollInterval = 1500 * ms

// noteRequest records what p has written to a node or a Sentinel outside its loops.
func (w *world) noteRequest(p *process, s *simnet.Socket, request string) {
	key, now := s.RemoteAddr().String()+request, w.net.Now()
	last, repeated := p.sentAt[key]
	p.sentAt[key] = now
	if !repeated || now-last > pollInterval {
		w.takeStep(p, shorten(request, 100)+" to "+s.RemoteAddr().String())
	}
}

func (w *world) takeStep(p *process, step string) {
	if w.afterStep != nil && !p.killed {
		w.afterStep(p, step)
	}
}

// killAtStep kills the first process that takes n steps from now on, and then calls killed.
func (w *world) killAtStep(n int, d time.Duration, killed func(step string)) {
	steps := map[*process]int{}
	w.afterStep = func(p *process, step string) {
		w.net.Logf(p.name, "step %d: %s", steps[p]+1, step)
		if steps[p]++; steps[p] >= n && !w.winding && w.killHoldfast(p.owner, d) {
			w.afterStep = nil
			killed(step)
		}
	}
}

// injectDeath kills a holdfast now, or at one of the next steps. Sometimes the failover fails too.
func (w *world) injectDeath() bool {
	d := w.rand.Between(0, simnet.Pick(w.rand, 100*ms, time.Second, 6*time.Second))
	if w.rand.OneIn(4) {
		return w.killHoldfast(w.someHoldfast(), d)
	}
	w.killAtStep(1+w.rand.IntN(15), d, func(string) {
		if w.cluster.Current() != nil && w.rand.OneIn(4) {
			w.injectAfter(0, (*world).injectFailedFailover)
		}
	})
	return true
}
