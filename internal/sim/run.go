//go:build sim

package sim

import (
	"io"
	"testing"
	"time"

	"holdfast/internal/sim/simnet"
)

// Result is the outcome of one seed.
type Result struct {
	Seed       uint64
	Violations []Violation
	Counts     map[string]int // what happened, such as "failovers" and "replies"
}

// Violation is a broken promise or invariant.
type Violation struct {
	At    time.Duration // simulated time
	Check string        // name of the check
	Text  string
}

// Run simulates one seed. If trace is not nil, it receives every event as it happens.
func Run(t *testing.T, seed uint64, trace io.Writer) Result {
	return simulate(t, chooseSettings(seed), trace, func(w *world) {
		w.startClients()
		w.injectFaults()
		w.checkProgress()
		w.countEvents()
	})
}

// simulate starts a world, calls body, and stops the world.
func simulate(t *testing.T, s settings, trace io.Writer, body func(*world)) Result {
	var w *world
	s.network.Trace = trace
	simnet.Run(t, s.network, func(n *simnet.Net) {
		w = newWorld(n, s)
		body(w)
		w.checkCounters()
		w.shutDown()
		w.checkHistory()
	})
	return w.result
}
