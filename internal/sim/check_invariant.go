//go:build sim

package sim

import (
	"fmt"
	"slices"
)

// reportInvariant reports a broken invariant of one of p's loops.
func (w *world) reportInvariant(p *process, err error) {
	var counted, actual int
	n, _ := fmt.Sscanf(err.Error(), "counters: waiting clients are counted as %d, but the loop has %d", &counted, &actual)
	if n == 2 && counted < actual && (p.undercounts || !p.serving && w.hasPartlySentCommand(p.owner)) {
		p.undercounts = true // the counter stays wrong
		w.expect(waitingCountTooLow, "loop-invariant", "%s: %v", p.name, err)
		return
	}
	w.violate("loop-invariant", "%s: %v", p.name, err)
}

// hasPartlySentCommand reports whether h has begun to forward a command whose end it still lacks.
func (w *world) hasPartlySentCommand(h *holdfast) bool {
	return slices.ContainsFunc(w.commands, func(cmd *command) bool {
		c := cmd.client
		return c.holdfast == h && !c.closed && cmd.sends > 0 && cmd.end > c.written
	})
}
