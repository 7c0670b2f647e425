//go:build linux

package guide

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"holdfast/vip"
)

// deployThreeNodes deploys three identical nodes with the example's optional prefer_local_master; n1
// has the master and owns the address. Replication is asynchronous, so the application uses WAIT
// and counts a write only once a replica has it.
func deployThreeNodes(t *testing.T) (env *testEnv, n1, n2, n3 *machine) {
	t.Helper()
	env = deploy(t, "three-nodes.yaml", 3, "    prefer_local_master: 50")
	env.startApplication(1)
	return env, env.machines[0], env.machines[1], env.machines[2]
}

// The master's machine dies. The master and the address fail over and end up on the same machine.
// The dead machine comes back as a replica, and no acknowledged write is lost.
func TestMasterMachineDies(t *testing.T) {
	env, n1, n2, n3 := deployThreeNodes(t)
	start := time.Now()
	n1.powerOff()

	master := env.awaitMaster(n2, n3)
	env.app.awaitProgress()
	t.Logf("application outage: %v", env.app.longestOutage(start))
	env.owners.Await(t, master.Name)

	bootedAt := time.Now()
	n1.boot()
	env.await("n1 is a replica", func() error { return n1.checkReplicaOf(master) })
	env.await("n1 is ready", n1.checkReady)
	env.awaitMaster(master)
	env.app.awaitProgress()
	env.checkAddressMoves(bootedAt, 0)
	if overlap := env.owners.OverlapTime(start); overlap > time.Second {
		t.Errorf("two nodes owned the address for %v", overlap)
	}
	env.checkNoWritesLost(master)
}

// The machine with the master and the address is partitioned from the others. It receives no advert
// that would preempt it, but releases the address because it cannot reach a majority of the
// Sentinels. After the partition heals, there is one owner.
func TestMinorityReleasesAddress(t *testing.T) {
	env, n1, n2, n3 := deployThreeNodes(t)
	start := time.Now()
	n1.isolate()

	var st vip.Stats
	env.await("n1 releases the address", func() error {
		status, err := n1.status()
		if err == nil {
			st = status.Routers[0]
			if st.State != vip.Fault || st.Lease.Held {
				err = fmt.Errorf("router state is %s: %s", st.State, st.Why)
			}
		}
		return err
	})
	t.Logf("n1 released the address after %v: %s", st.Since.Sub(start).Round(time.Millisecond), st.Why)
	if !strings.Contains(st.Why, "too few Sentinels") {
		t.Errorf("reason for the release = %s, want the loss of the Sentinel majority", st.Why)
	}
	master := env.awaitMaster(n2, n3)
	env.app.awaitProgress()
	t.Logf("application outage: %v", env.app.longestOutage(start))

	healedAt := time.Now()
	n1.rejoin()
	env.await("n1 is a replica", func() error { return n1.checkReplicaOf(master) })
	env.await("n1 is ready", n1.checkReady)
	env.app.awaitProgress()
	env.owners.Await(t, master.Name)
	if overlap := env.owners.OverlapTime(healedAt); overlap > 200*time.Millisecond {
		t.Errorf("two nodes owned the address for %v after the partition healed", overlap)
	}
	env.checkNoWritesLost(master)
}
