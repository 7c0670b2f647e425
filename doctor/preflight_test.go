package doctor

import (
	"testing"

	"holdfast/internal/testkit/redistest"
)

func TestHiddenReplicaIsReportedOnlyIfUnsafe(t *testing.T) {
	inst := startWithReplicaListeners(t, redistest.Options{})
	hidden := inst.Nodes[2:]
	inst.do(inst.Sentinels, "SENTINEL", "DEBUG", "INFO-PERIOD", 500)
	inst.do(hidden, "CONFIG", "SET", "replica-announced", "no")
	inst.waitUntil(func([]Trouble) bool { return len(inst.group.Stats().Masters[0].Replicas) == 1 }, "the replica to be hidden")
	if troubles := Examine(t.Context(), inst.cfg, true); hasID(troubles, "failover-unsafe") {
		t.Errorf("with a linked replica:\n%s", Format(troubles))
	}
	hidden[0].Kill()
	inst.waitForTrouble("failover-unsafe", hidden[0].Addr)
	inst.waitUntil(func([]Trouble) bool { return hasID(Examine(t.Context(), inst.cfg, true), "failover-unsafe") }, "doctor to report it")
	inst.do(inst.Sentinels, "SENTINEL", "RESET", "mymaster")
	inst.waitUntil(func(troubles []Trouble) bool {
		return !hasID(troubles, "failover-unsafe") && !hasID(troubles, "promotion-impossible")
	}, "the remedy to work")
}
