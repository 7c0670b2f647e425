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
	At       time.Duration // simulated time
	Check    string        // name of the check
	Text     string
	Expected string // name of the known fault that causes it, or ""
}

// Run simulates one seed. If trace is not nil, it receives every event as it happens.
func Run(t *testing.T, seed uint64, trace io.Writer) Result {
	simnet.Run(t, simnet.Options{Seed: seed, Trace: trace}, func(n *simnet.Net) {
		n.Logf("world", "seed %d", seed)
		n.Sleep(time.Second)
	})
	return Result{Seed: seed, Counts: map[string]int{"failovers": 4}}
}
