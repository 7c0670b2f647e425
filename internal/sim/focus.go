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
	{"none", 30, func(*settings, *simnet.Rand) {}},
	{"switchovers", 5, useSwitchovers},
	{"switchovers with lag", 3, useSwitchoversWithLag},
	{"requests", 11, useRequests},
	{"session reads", 4, readOwnWrites},
	{"strong reads", 3, readStrongly},
	{"confirmed reads", 5, confirmEverything},
	{"replica that is cut off", 4, cutOffReplica},
	{"lost replies in outages", 2, loseRepliesInOutages},
	{"long minority", 4, stayInMinority},
	{"reads during reloads", 2, readDuringReloads},
	{"delayed requests", 3, delayRequests},
	{"stalled switchovers", 2, stallSwitchovers},
	{"subscribers of replicas", 3, func(s *settings, r *simnet.Rand) {
		s.subscribers, s.clients = true, 8
		s.listeners = []string{"mode: shared", "role: replica, mode: " + simnet.Pick(r, "shared", "dedicated")}
		s.faults = faultsNamed(simnet.Pick(r, "reload", "kill master", "lag"), "full sync", "full sync")
		s.faultGap, s.failoverGap = time.Second, simnet.Pick(r, 4*time.Second, 20*time.Second)
	}},
	{"subscribers", 5, func(s *settings, r *simnet.Rand) {
		s.subscribers, s.clients, s.switchovers = true, 7, r.OneIn(4)
		s.faults = append(s.faults, faultsNamed(simnet.Pick(r, "reload", "kill connections", "kill master"))...)
	}},
	{"full master", 2, func(s *settings, r *simnet.Rand) {
		s.subscribers, s.clients, s.listeners = true, 6, []string{"mode: shared"}
		s.faults, s.faultGap, s.failoverGap = faultsNamed("fill master", "fill master", "maxclients"), 1500*ms, 4*time.Second
	}},
	{"large replies", 5, func(s *settings, r *simnet.Rand) {
		s.faults, s.faultGap, s.duration, s.clients = faultsNamed("half reply"), 300*ms, 6*time.Second, 8
		s.listeners, s.slowReaders, s.failoverGap = []string{"mode: shared"}, true, 4*time.Second
		s.network.LoopBuffer, s.largeValues, s.operations = 16<<10, true, []operation{simnet.Pick(r, (*plan).largeReplies, (*plan).manyReplies)}
		s.holdfasts, s.loops, s.logins, s.hotKey = 1, 1, false, true // so that the clients share a connection
		s.minReplicas = 0                                            // each -NOREPLICAS repeats the large reads behind it, and a run collects no garbage
	}},
	{"passwords", 3, func(s *settings, r *simnet.Rand) {
		s.logins, s.faults = true, faultsNamed("change password", simnet.Pick(r, "change password", "kill connections", "kill master"))
		s.listeners = []string{"mode: shared", "mode: dedicated"}
	}},
	{"one fault in a healthy cluster", 6, func(s *settings, r *simnet.Rand) {
		s.faults = faultsNamed(simnet.Pick(r, "demote by hand", "kill node", "partition", "blackhole", "kill connections"))
		s.faultGap, s.failoverGap = time.Second, 20*time.Second
	}},
	{"minority", 5, func(s *settings, r *simnet.Rand) {
		s.faults = faultsNamed("minority partition", "minority partition", simnet.Pick(r, "minority partition", "reload"))
		s.sentinels, s.sentinel.Quorum, s.faultGap, s.failoverGap, s.duration = 3, 2, 700*ms, 20*time.Second, 8*time.Second
		s.firstFailover = simnet.Pick(r, s.firstFailover, s.duration)
	}},
	{"max_unreplicated", 3, func(s *settings, r *simnet.Rand) {
		s.listeners[0] = "mode: " + simnet.Pick(r, "shared", "dedicated") + ", max_unreplicated: 500ms"
		s.faults = faultsNamed("stop replicas", "stop replicas", simnet.Pick(r, "lag", "freeze node", "reload"))
		s.faultGap, s.failoverGap = time.Second, 20*time.Second
	}},
	{"changes of Sentinels", 6, func(s *settings, r *simnet.Rand) {
		s.listeners = append(s.listeners[:1], simnet.Pick(r, "role: replica", "reads: replicas", "acknowledge: all"))
		s.faults = faultsNamed("reset a Sentinel", "reset all Sentinels", simnet.Pick(r, "remove from a Sentinel", "remove from all Sentinels"), simnet.Pick(r, "lag", "reload"))
		s.firstFailover, s.faultGap, s.failoverGap, s.switchovers = 5*time.Second, 700*ms, simnet.Pick(r, 4*time.Second, 20*time.Second), r.OneIn(4)
		s.sentinel.ConvertAfter = simnet.Pick(r, 200*ms, 2*time.Second, 8*time.Second)
	}},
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
		if r.OneIn(2) {
			s.faults, s.nodes = faultsNamed("kill Sentinels and some replicas"), max(s.nodes, 3)
		}
	}},
	{"paused writes", 2, func(s *settings, r *simnet.Rand) {
		s.faults, s.firstFailover, s.faultGap = faultsNamed("pause and fail over"), s.duration, 700*ms
		s.listeners[0], s.clients, s.network.LoopBuffer = "mode: shared", 8, 0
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
