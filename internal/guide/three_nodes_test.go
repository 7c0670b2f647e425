//go:build linux

package guide

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"holdfast/vip"
)

// deployThreeNodes are equal; the first is master and owner. The application takes a
// write for done when a replica has it, too: Redis itself does not wait for that.
func deployThreeNodes(t *testing.T) (env *testEnv, n1, n2, n3 *machine) {
	t.Helper()
	env = deploy(t, "three-nodes.yaml", 3)
	env.startApplication(1)
	return env, env.machines[0], env.machines[1], env.machines[2]
}

// The master's node dies. Address and master are both up again elsewhere, and in
// the end at the same place; the node comes back as a replica; nothing that was
// acknowledged is lost.
func TestMasterMachineDies(t *testing.T) {
	env, n1, n2, n3 := deployThreeNodes(t)
	start := time.Now()
	n1.powerOff()

	master := env.awaitMaster(n2, n3)
	env.app.awaitProgress()
	t.Logf("the application waited for %v", env.app.longestOutage(start))
	env.owners.Await(t, master.Name)

	bootedAt := time.Now()
	n1.boot()
	env.await("n1 is a replica", func() error { return n1.checkReplicaOf(master) })
	env.await("n1 is ready", n1.checkReady)
	env.awaitMaster(master)
	env.app.awaitProgress()
	env.checkAddressMoves(bootedAt, 0)
	if overlap := env.owners.Two(start); overlap > time.Second {
		t.Errorf("two nodes owned the address for %v", overlap)
	}
	env.checkNoWritesLost(master)
}

// The network cuts the owner, which is the master, off from the others. It hears
// nobody who could take the address from it, and leaves it all the same, with the
// majority of the Sentinels. When it is back, one node owns.
func TestMinorityReleasesAddress(t *testing.T) {
	env, n1, n2, n3 := deployThreeNodes(t)
	start := time.Now()
	n1.isolate()

	var st vip.Stats
	env.await("n1 leaves the address", func() error {
		status, err := n1.status()
		if err == nil {
			st = status.Routers[0]
			if st.State != vip.Fault || st.Lease.Held {
				err = fmt.Errorf("it is %s: %s", st.State, st.Why)
			}
		}
		return err
	})
	t.Logf("n1 left it after %v: %s", st.Since.Sub(start).Round(time.Millisecond), st.Why)
	if !strings.Contains(st.Why, "Sentinels answer") {
		t.Errorf("it left it because %s", st.Why)
	}
	master := env.awaitMaster(n2, n3)
	env.app.awaitProgress()
	t.Logf("the application waited for %v", env.app.longestOutage(start))

	healedAt := time.Now()
	n1.rejoin()
	env.await("n1 is a replica", func() error { return n1.checkReplicaOf(master) })
	env.await("n1 is ready", n1.checkReady)
	env.app.awaitProgress()
	env.owners.Await(t, master.Name)
	if overlap := env.owners.Two(healedAt); overlap > 200*time.Millisecond {
		t.Errorf("two nodes owned the address for %v after the heal", overlap)
	}
	env.checkNoWritesLost(master)
}
