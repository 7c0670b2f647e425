package doctor

import (
	"slices"
	"testing"
	"time"

	"holdfast/config"
	"holdfast/internal/testkit/redistest"
	"holdfast/internal/testkit/suite"
	"holdfast/sentinel"
)

// startWithReplicaListeners starts an instance without troubles that needs its two replicas, and is
// given one of three Sentinels.
func startWithReplicaListeners(t *testing.T, o redistest.Options) *instance {
	t.Helper()
	suite.Slow(t)
	o.Replicas, o.Sentinels, o.DownAfter, o.Args = 2, 3, 5*time.Second, append(o.Args, "--appendonly", "yes", "--replica-priority", "50")
	d := deploy(t, o)
	replicaListener := d.cfg.Listeners[0]
	replicaListener.Address, replicaListener.Role = "127.0.0.1:0", config.RoleReplica
	d.cfg.Listeners[0].Acknowledge = 1
	d.cfg.Listeners = append(d.cfg.Listeners, replicaListener)
	d.cfg.Sentinel.Addresses = d.cfg.Sentinel.Addresses[:1]
	inst := d.startHoldfast()
	inst.waitUntil(func(troubles []Trouble) bool { return len(troubles) == 0 }, "no trouble")
	return inst
}

func TestSentinelResetRaisesNoFalseTrouble(t *testing.T) {
	for name, n := range map[string]int{"one": 1, "all": 3} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			inst := startWithReplicaListeners(t, redistest.Options{})
			check := func(source string, troubles []Trouble) {
				// No failover is possible while no Sentinel knows a replica.
				if slices.ContainsFunc(troubles, func(t Trouble) bool { return n < 3 || t.ID != "promotion-impossible" }) {
					t.Errorf("%s reports:\n%s", source, Format(troubles))
				}
			}
			checkUntil := func(what string, withoutReplicas int) {
				inst.waitUntil(func(troubles []Trouble) bool {
					check("the status", troubles)
					sentinels := inst.group.Stats().Sentinels
					return t.Failed() || len(sentinels) == 3 &&
						!slices.ContainsFunc(sentinels, func(s sentinel.SentinelStats) bool { return len(s.Masters) == 0 || s.Masters[0].Alone }) &&
						len(slices.DeleteFunc(sentinels, func(s sentinel.SentinelStats) bool { return len(s.Masters[0].Replicas) > 0 })) == withoutReplicas
				}, what)
			}
			reset := inst.Sentinels[:n]
			inst.do(reset, "SENTINEL", "DEBUG", "INFO-PERIOD", time.Hour.Milliseconds()) // so that they find no replica
			inst.do(reset, "SENTINEL", "RESET", "mymaster")
			examined := make(chan []Trouble, 1)
			go func() { examined <- Examine(t.Context(), inst.cfg, true) }()
			checkUntil("the Sentinels to find each other", n)
			check("doctor", <-examined)
			if n == 3 {
				inst.waitForTrouble("promotion-impossible", "SENTINEL RESET")
			}
			inst.do(reset, "SENTINEL", "DEBUG", "INFO-PERIOD", 500)
			checkUntil("the Sentinels to find the replicas", 0)
			inst.waitUntil(func(troubles []Trouble) bool { return len(troubles) == 0 }, "no trouble")
		})
	}
}

// The master lists the replicas by name, and the Sentinels by address.
func TestReplicasWithHostNamesRaiseNoTrouble(t *testing.T) {
	t.Parallel()
	inst := startWithReplicaListeners(t, redistest.Options{Args: []string{"--replica-announce-ip", "localhost"}, SentinelConf: []string{"sentinel resolve-hostnames yes"}})
	if troubles := Examine(t.Context(), inst.cfg, true); len(troubles) > 0 {
		t.Error(Format(troubles))
	}
}
