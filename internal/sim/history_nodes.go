//go:build sim

package sim

import (
	"slices"
	"time"
)

// sampleInterval is how often the conditions of the nodes and the waits of the clients are recorded.
const sampleInterval = 20 * ms

// condition is the state of a node that decides whether holdfast can use it.
type condition struct {
	master  bool
	silent  bool // down, frozen or running a slow script
	busy    bool // it answers -BUSY, or soon will
	loading bool
	paused  bool
	full    bool
	source  *node // whose writes it is receiving
	delay   time.Duration
}

// nodeHistory has the conditions of a node, oldest first.
type nodeHistory struct{ periods []period }

type period struct {
	condition
	start, end time.Duration // the last never ends
}

func (w *world) conditionOf(n *node) condition {
	const room = 3 // for short connections between two samples
	c := condition{master: n.IsMaster(), silent: !n.Responsive(), busy: n.Busy(), loading: n.Loading(), paused: n.WritesPaused(), full: n.Full(room), delay: n.Lag()}
	if m := w.nodeAt(n.MasterAddr()); m != nil && n.LinkUp() && n.Responsive() && n.Host.Reaches(m.Host) {
		c.source = m
	}
	return c
}

func (w *world) recordConditions() {
	for _, n := range w.nodes {
		c, last := w.conditionOf(n), len(n.periods)-1
		if last >= 0 && n.periods[last].condition == c {
			continue
		}
		if last >= 0 {
			n.periods[last].end = w.net.Now()
		}
		n.periods = append(n.periods, period{c, w.net.Now(), never})
	}
}

func (w *world) sample() {
	w.recordConditions()
	for _, s := range w.sentinels {
		if !s.Prompt() || s.LackedMaster(w.net.Now()) {
			w.sentinelFailedAt[s] = w.net.Now()
		}
	}
	for _, h := range w.holdfasts {
		w.checkServing(h)
		for _, p := range h.processes {
			p.sampleProbes()
		}
		for _, c := range h.clients {
			w.measureWait(c)
		}
	}
	w.net.After(sampleInterval, w.sample)
}

// was reports whether n has been in a matching condition since the given time.
func (n *node) was(since time.Duration, matches func(condition) bool) bool {
	for _, p := range slices.Backward(n.periods) {
		if p.end < since {
			break
		}
		if matches(p.condition) {
			return true
		}
	}
	return false
}
