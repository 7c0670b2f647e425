//go:build sim

package sim

import "fmt"

// These counts are for rules.Floors, which keeps rare events from vanishing when the seeds change.

func (w *world) countEvents() {
	w.count("focus " + w.focus)
	w.count(fmt.Sprint("seeds with ", len(w.nodes), " nodes"))
	w.count(fmt.Sprint("seeds with ", len(w.holdfasts), " holdfasts"))
	for _, f := range w.failovers {
		if f.promotedAt != never && !f.New.Announced() {
			w.count("promotions of a hidden replica")
		}
	}
}

// countSwitchover counts the circumstances of a switchover that has just begun, if it succeeds.
func (w *world) countSwitchover(s *switchover) {
	circumstances := map[string]bool{
		"lag":               w.findNode(func(n *node) bool { return !n.IsMaster() && n.lag > 100*ms }) != nil,
		"a hidden replica":  w.findNode(func(n *node) bool { return !n.IsMaster() && !n.Announced() }) != nil,
		"several holdfasts": len(w.holdfasts) > 1,
	}
	w.poll(func() bool {
		for name, applies := range circumstances {
			if applies && s.done && s.err == nil {
				w.count("switchovers with " + name)
			}
		}
		return s.done
	})
}
