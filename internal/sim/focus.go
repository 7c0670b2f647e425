//go:build sim

package sim

import (
	"time"

	"holdfast/internal/sim/simnet"
)

// Independent choices rarely produce all the conditions that one bug needs. So half of the seeds get
// a focus, which overrides some of their settings.

type focus struct {
	name  string
	apply func(*settings, *simnet.Rand)
}

var focuses = []focus{
	{"one fault in every failover", func(s *settings, r *simnet.Rand) {
		s.faults, s.faultInFailover = []fault{simnet.Pick(r, simnet.Pick(r, harmlessFaults, harmfulFaults)...)}, true
	}},
	{"late loops", func(s *settings, r *simnet.Rand) {
		s.faults, s.faultInFailover = faultsNamed("late loops", "late loops", "freeze master"), true
	}},
	{"long outages", func(s *settings, r *simnet.Rand) {
		s.faults = faultsNamed("kill master", "kill master", "reload")
		s.sentinel.DownAfter, s.maxWait = 3*time.Second, simnet.Pick(r, "700ms", "1500ms", "auto")
		s.network.LoopBuffer, s.largeValues, s.impatient = simnet.Pick(r, 100, 512), false, r.OneIn(2)
	}},
	{"lagging replicas", func(s *settings, r *simnet.Rand) {
		s.listeners[0], s.nodes, s.minReplicas, s.hotKey = "mode: shared, reads: replicas", 3, 0, true
		s.faults = faultsNamed("lag", "lag", "lag", simnet.Pick(r, "reload", "kill master during lag"))
		s.sentinel.DownAfter, s.maxWait, s.faultGap, s.failoverGap = 3*time.Second, simnet.Pick(r, "700ms", "auto"), 400*ms, 6*time.Second
	}},
	{"acknowledge", func(s *settings, r *simnet.Rand) {
		s.listeners[0] = "mode: " + simnet.Pick(r, "shared", "dedicated") + ", acknowledge: " + simnet.Pick(r, "1", "all")
		s.faults = faultsNamed(simnet.Pick(r, "lag", "small lag"), simnet.Pick(r, "freeze node", "partition", "lag"), simnet.Pick(r, "kill master", "kill master during lag", "reload", "lag"))
		s.preferredReplica, s.failoverGap = r.OneIn(3), simnet.Pick(r, time.Second, 20*time.Second)
	}},
	{"lost replies", func(s *settings, r *simnet.Rand) {
		s.faults, s.faultGap = faultsNamed("lose reply"), 300*ms
		s.network.LoopBuffer, s.largeValues = simnet.Pick(r, 16<<10, 0), true
	}},
	{"Sentinels", func(s *settings, r *simnet.Rand) {
		s.faults, s.failoverGap = faultsNamed("Sentinel"), 4*time.Second
	}},
}
