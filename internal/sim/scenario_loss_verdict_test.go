//go:build sim

package sim

import (
	"testing"
	"time"

	"holdfast/config"
	lossledger "holdfast/internal/loss"
)

// wantVerdict checks the outcome of the only verdict of each holdfast.
func (s *scenario) wantVerdict(want lossledger.Outcome) {
	s.t.Helper()
	s.net.Sleep(100 * ms)
	for _, h := range s.holdfasts {
		if got := h.current.group.Tracker(masterName).Ledger().State().Verdicts; len(got) != 1 || got[0].Lost != want {
			s.t.Errorf("%s has the verdicts %q, want one of %s", h.current.name, got, want)
		}
	}
}

func TestPlannedFailoverIsProvenToLoseNothing(t *testing.T) {
	runScenario(t, config.Shared, func(s *scenario) {
		s.keepWriting(0)
		s.net.Sleep(1500 * ms)
		s.failOverBy(s.sentinels[0])
		s.awaitServing(s.master())
		s.wantVerdict(lossledger.None)
	}, withThreeNodes)
}

func TestVerdictCoversWritesOfIsolatedMaster(t *testing.T) {
	for _, mode := range []config.Mode{config.Shared, config.Dedicated} {
		t.Run(string(mode), func(t *testing.T) {
			runScenario(t, mode, func(s *scenario) {
				old := s.master()
				s.keepWriting(0)
				s.net.Sleep(2 * time.Second)
				s.net.Partition(old.Host, s.nodes[1].Host)
				s.net.Sleep(500 * ms)
				old.Kill()
				s.await("a new master", func() bool { return s.master() != old })
				s.awaitServing(s.master())
				s.wantVerdict(lossledger.AtMost)
			}, withAutomaticFailover)
		})
	}
}
