//go:build sim

package sim

import (
	"slices"
	"time"

	"holdfast/internal/sim/simnet"
)

func (w *world) injectReload() bool { return w.reload(w.someHoldfast(), simnet.Pick(w.rand, 1, 2)) }

// injectStall starves holdfast for less than the 250 ms that it waits for its tracker.
func (w *world) injectStall() bool {
	if w.disturbed(stalled, w.net.Now()) {
		return false
	}
	p, d := w.someHoldfast().current, w.rand.Between(0, 200*ms)
	if w.rand.OneIn(3) {
		w.net.Logf("fault", "the goroutines of %s do not read for %v", p.name, d)
		p.sim.StallReaders(d)
	} else {
		p.sim.StallLoops(d, 100*ms)
	}
	w.disturb(stalled)(d + 100*ms)
	return true
}

// injectPasswordChange changes a user's password on the nodes. New connections of clients use it at
// once, and holdfast after a reload.
func (w *world) injectPasswordChange() bool {
	if !w.logins {
		return false
	}
	user, end := simnet.Pick(w.rand, holdfastUser, "alice", "bob"), w.disturb(unsettled)
	w.net.Logf("fault", "the password of %s changes", user)
	w.setPassword(user)
	var update func()
	update = func() {
		outdated := false
		for _, h := range w.holdfasts {
			outdated = outdated || w.hasOutdatedLogin(h)
			if string(h.current.cfg.Redis.Password) != w.passwords[holdfastUser] {
				w.reload(h, w.loops)
			}
		}
		if outdated && !w.shuttingDown {
			w.net.After(500*ms, update)
		} else {
			end(time.Second)
		}
	}
	w.net.After(w.rand.Between(0, time.Second), update)
	return true
}

// hasOutdatedLogin reports whether the nodes refuse the login of one of h's processes.
func (w *world) hasOutdatedLogin(h *holdfast) bool {
	return slices.ContainsFunc(h.processes, (*process).loginRefused)
}
