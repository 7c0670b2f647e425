//go:build sim

package sim

import (
	"time"

	"holdfast/internal/sim/simnet"
)

// Independent choices rarely produce all the conditions that one bug needs. So most seeds get
// a focus, which overrides some of their settings.

type focus struct {
	name   string
	weight int // its share of the seeds, relative to the others
	apply  func(*settings, *simnet.Rand)
}

var focuses = []focus{
	{"none", 26, func(*settings, *simnet.Rand) {}},
	{"switchovers", 5, useSwitchovers},
	{"switchovers with lag", 3, useSwitchoversWithLag},
	{"requests", 6, useRequests},
	{"session reads", 4, readOwnWrites},
	{"strong reads", 2, readStrongly},
	{"confirmed reads", 4, confirmEverything},
	{"subscribers of replicas", 2, subscribeOnReplicas},
	{"one fault in every failover", 4, func(s *settings, r *simnet.Rand) {
		s.faults, s.faultInFailover = []fault{simnet.Pick(r, simnet.Pick(r, harmlessFaults, harmfulFaults)...)}, true
	}},
	{"late loops", 4, func(s *settings, r *simnet.Rand) {
		s.faults, s.faultInFailover = faultsNamed("late loops", "late loops", "freeze master"), true
	}},
	{"long outages", 4, func(s *settings, r *simnet.Rand) {
		s.faults = faultsNamed("kill master", "kill master", "reload")
		s.sentinel.DownAfter, s.maxWait = 3*time.Second, simnet.Pick(r, "700ms", "1500ms", "auto")
		s.network.LoopBuffer, s.largeValues, s.impatient = simnet.Pick(r, 100, 512), false, r.OneIn(2)
	}},
	{"lagging replicas", 4, func(s *settings, r *simnet.Rand) {
		s.listeners[0], s.nodes, s.minReplicas, s.hotKey = "mode: shared, reads: replicas", max(s.nodes, 3), 0, true
		s.faults = faultsNamed("lag", "lag", "lag", simnet.Pick(r, "reload", "kill master during lag"))
		s.sentinel.DownAfter, s.maxWait, s.faultGap, s.failoverGap = 3*time.Second, simnet.Pick(r, "700ms", "auto"), 400*ms, 6*time.Second
	}},
	{"acknowledge", 6, func(s *settings, r *simnet.Rand) {
		s.listeners[0] = "mode: " + simnet.Pick(r, "shared", "dedicated") + ", " + simnet.Pick(r, s.someAcknowledge(r), "acknowledge: all")
		s.faults = faultsNamed(simnet.Pick(r, "lag", "small lag"), simnet.Pick(r, "freeze node", "partition", "lag"), simnet.Pick(r, "kill master", "kill master during lag", "reload", "lag"))
		s.preferredReplica, s.failoverGap = r.OneIn(3), simnet.Pick(r, time.Second, 20*time.Second)
	}},
	{"lost replies", 4, func(s *settings, r *simnet.Rand) {
		s.faults, s.faultGap = faultsNamed("lose reply"), 300*ms
		s.network.LoopBuffer, s.largeValues = simnet.Pick(r, 16<<10, 0), true
	}},
	{"Sentinels", 4, func(s *settings, r *simnet.Rand) {
		s.faults, s.failoverGap = faultsNamed("Sentinel"), 4*time.Second
	}},
}

func chooseFocus(r *simnet.Rand) focus {
	var weighted []focus
	for _, f := range focuses {
		for range f.weight {
			weighted = append(weighted, f)
		}
	}
	return simnet.Pick(r, weighted...)
}
