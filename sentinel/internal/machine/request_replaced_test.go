package machine

import (
	"testing"
	"time"
)

func TestOnlySentinelsOwnFailoverEndsReplacement(t *testing.T) {
	for name, test := range map[string]struct {
		flags, state string
		over         bool
	}{
		"requested":             {"master,failover_in_progress,force_failover", "wait_start", false},
		"requested, Valkey 9":   {"s_down,master,failover_in_progress,force_failover", "wait_start", false},
		"down-after has passed": {"s_down,master", "", true},
		"election":              {"s_down,o_down,master,failover_in_progress", "wait_start", true},
	} {
		m := New("mymaster", Options{RequestFailover: true}, time.Unix(1e9, 0))
		m.addr, m.lineage.Replaced.Data.Address = "m:1", "m:1"
		if got := m.isReplacementOver(Tally{Reachable: []Report{{Addr: "m:1", Flags: test.flags, FailoverState: test.state}}}); got != test.over {
			t.Errorf("%s: over = %t", name, got)
		}
	}
}
