//go:build linux

package guide

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"holdfast/doctor"
	"holdfast/internal/testkit/redistest"
	"holdfast/legible"
	"holdfast/vip"
)

// Text that identifies each code block of the section "From keepalived" in docs/migrating.md.
const (
	blockCheckScript = "#!/bin/sh"
	blockKeepalived  = "vrrp_instance"
	blockHoldfast    = "router_id:"
	blockChange      = "enable --now holdfast"
	blockGoBack      = "disable --now holdfast"
	blockReplicaOf   = "REPLICAOF"
)

// newKeepalivedEnv creates the machines from which the page starts, with Redis on 0.0.0.0:6379 and
// the page's files. It starts nothing.
func newKeepalivedEnv(t *testing.T) (env *testEnv, n1, n2, n3 *machine) {
	t.Helper()
	env = newEnv(t, "three-nodes.yaml")
	redistest.RequirePrograms(t, "keepalived", "redis-cli")
	env.redisPort = 6379
	for _, m := range env.machines {
		m.replaceIn("redis.conf", "port 6380", "port 6379\nbind 0.0.0.0")
		m.replaceIn("redis.conf", " 6380", " 6379")
		m.replaceIn("sentinel.conf", " 6380", " 6379")
		m.writeFile("is-master.sh", m.pageBlock(blockCheckScript))
		m.writeFile("keepalived.conf", m.pageBlock(blockKeepalived))
		m.writeFile("holdfast.yaml", m.pageBlock(blockHoldfast))
	}
	return env, env.machines[0], env.machines[1], env.machines[2]
}

// deployKeepalived starts the setup from which the page starts. n1 has the master and the address.
func deployKeepalived(t *testing.T) (env *testEnv, n1, n2, n3 *machine) {
	t.Helper()
	env, n1, n2, n3 = newKeepalivedEnv(t)
	env.startRedisNodes(env.machines)
	n1.startKeepalived()
	env.startSentinels(2)
	env.owners.Await(t, "n1")
	n2.startKeepalived()
	n3.startKeepalived()
	env.startApplication(0)
	return env, n1, n2, n3
}

// doctor runs "holdfast doctor" and returns the warnings and critical troubles by id.
func (m *machine) doctor() (troubles map[doctor.ID]doctor.Trouble, code int) {
	m.env.Helper()
	out, code := m.shell("holdfast doctor --json -c " + m.path("holdfast.yaml") + " 2>/dev/null")
	var list []doctor.Trouble
	if err := json.Unmarshal([]byte(out), &list); err != nil {
		m.env.Fatalf("doctor on %s: %v: %s", m.Name, err, out)
	}
	troubles = make(map[doctor.ID]doctor.Trouble)
	for _, t := range list {
		if t.Severity != doctor.Info {
			troubles[t.ID] = t
		}
	}
	return troubles, code
}

// awaitDoctor waits until doctor reports exactly these warnings and critical troubles.
func (m *machine) awaitDoctor(want ...doctor.ID) (troubles map[doctor.ID]doctor.Trouble, code int) {
	m.env.Helper()
	m.env.await(fmt.Sprintf("doctor on %s reports %v", m.Name, want), func() error {
		troubles, code = m.doctor()
		if len(troubles) != len(want) || slices.ContainsFunc(want, func(id doctor.ID) bool { return troubles[id].ID == "" }) {
			return fmt.Errorf("troubles: %v", troubles)
		}
		return nil
	})
	return troubles, code
}

// awaitRouter waits until the machine's router has this state, with reason in its explanation.
func (m *machine) awaitRouter(state vip.State, reason string) (router vip.Stats) {
	m.env.Helper()
	m.env.await(fmt.Sprintf("%s is in state %s", m.Name, state), func() error {
		st, err := m.status()
		if err != nil {
			return err
		}
		if router = st.Routers[0]; router.State != state || !strings.Contains(router.Why, reason) {
			return fmt.Errorf("state is %s: %s", router.State, router.Why)
		}
		return nil
	})
	return router
}

// changeToHoldfast runs step 2 or 3 of the page, including the check of the status.
func (m *machine) changeToHoldfast(owners ...*machine) {
	m.env.Helper()
	m.runBlock(blockChange)
	m.env.await(m.Name+" shows the owner", func() error {
		st, err := m.status()
		if err != nil {
			return err
		}
		r := st.Routers[0]
		if r.State != vip.Backup || legible.Counts(r.Rejected) != "" || r.Peer == nil || !slices.ContainsFunc(owners, func(o *machine) bool { return o.Addr == r.Peer.Address }) {
			return fmt.Errorf("router: %+v", r)
		}
		return nil
	})
}

// followSteps changes the backups and then the owner, which has the master, and checks what the
// page says that clients notice.
func (env *testEnv) followSteps(owner *machine, backups ...*machine) {
	env.Helper()
	start, connections := time.Now(), env.app.connectionCount()
	owner.awaitDoctor("listener-unbound", "vip-bypassed", "vip-fault")
	for _, m := range backups {
		m.awaitDoctor("listener-unbound", "vip-bypassed")
		m.changeToHoldfast(owner)
	}
	env.app.awaitProgress()
	env.checkAddressMoves(start, 0)
	if n := env.app.connectionCount() - connections; n != 0 {
		env.Errorf("the application reconnected %d times while the backups were changed, want 0", n)
	}

	ownerChangedAt := time.Now()
	owner.changeToHoldfast(backups...)
	env.app.awaitProgress()
	env.Logf("application outage while the owner was changed: %v", env.app.longestOutage(ownerChangedAt))
	// Backups of equal priority take over together, and all but one step down a moment later.
	if n := env.app.connectionCount() - connections; n < 1 || n > len(backups) {
		env.Errorf("the application reconnected %d times, want 1 to %d", n, len(backups))
	}
	env.awaitMaster(owner)
	owner.awaitDoctor()
	env.app.checkNoRefusals()
}

// switchOver moves the master to one of the candidates, and checks that the application keeps its
// connection.
func (env *testEnv) switchOver(from *machine, candidates ...*machine) (master *machine) {
	env.Helper()
	start, connections := time.Now(), env.app.connectionCount()
	from.mustShell("holdfast switchover mymaster")
	master = env.awaitMaster(candidates...)
	env.await(from.Name+" is a replica", func() error { return from.checkReplicaOf(master) })
	env.app.awaitProgress()
	env.checkAddressMoves(start, 0)
	if n := env.app.connectionCount() - connections; n != 0 {
		env.Errorf("the application reconnected %d times in a failover, want 0", n)
	}
	return master
}

// The operator follows the page, fails over, restarts a Redis, and goes back to keepalived.
func TestKeepalivedMigrationAndBack(t *testing.T) {
	env, n1, n2, n3 := deployKeepalived(t)
	env.followSteps(n1, n2, n3)
	master := env.switchOver(n1, n2, n3)

	kill(&n1.redis)
	n1.startRedis() // fails if bind was not saved, because holdfast has the port
	env.await("n1 is a replica", func() error { return n1.checkReplicaOf(master) })

	master.runBlock(blockGoBack)
	master.keepalived.AwaitOutput(t, "Entering MASTER STATE")
	env.owners.Await(t, master.Name)
	for _, m := range env.machines {
		if m != master {
			m.runBlock(blockGoBack)
		}
	}
	env.app.awaitProgress()
	env.owners.Await(t, master.Name)
	env.app.checkNoRefusals()
	env.checkNoWritesLost(master)
}

// The master dies when only one backup runs holdfast, and that machine's Redis is promoted. The
// address must not go to a keepalived beside a replica.
func TestKeepalivedMigrationWithFailoverHalfway(t *testing.T) {
	env, n1, n2, n3 := deployKeepalived(t)
	env.must(n3.do(6379, password, "CONFIG", "SET", "replica-priority", "0").Err())
	n2.changeToHoldfast(n1)
	kill(&n1.redis)

	env.awaitMaster(n2)
	env.owners.Await(t, "n2")
	env.app.awaitProgress()
	n3.changeToHoldfast(n2)
	env.app.awaitProgress()
	env.app.checkNoRefusals()
}

// Two machines without Sentinels, whose keepalived promotes and demotes with notify scripts.
func TestKeepalivedMigrationFromNotifyScripts(t *testing.T) {
	env, n1, n2, _ := newKeepalivedEnv(t)
	const redisCLI = "#!/bin/sh\nREDISCLI_AUTH=" + password + " exec redis-cli -e "
	notifyLines := func(m *machine) string {
		return fmt.Sprintf("    notify_master %s\n    notify_backup %s\n    notify_fault %[2]s\n    notify_stop %[2]s\n", m.path("promote.sh"), m.path("demote.sh"))
	}
	for _, m := range []*machine{n1, n2} {
		m.writeFile("alive.sh", redisCLI+"PING\n")
		m.writeFile("promote.sh", redisCLI+"SLAVEOF NO ONE\n")
		m.writeFile("demote.sh", redisCLI+"SLAVEOF "+env.vip.String()+" 6379\n")
		m.replaceIn("keepalived.conf", "    weight 5\n", "")
		m.replaceIn("keepalived.conf", "is-master.sh", "alive.sh")
		m.replaceIn("keepalived.conf", "    track_script", notifyLines(m)+"    track_script")
		m.startRedis()
	}
	n1.replaceIn("keepalived.conf", "priority 100", "priority 110")
	n1.startKeepalived()
	env.owners.Await(t, "n1")
	env.await("n1 is the master", n1.checkMaster)
	n2.startKeepalived()
	env.await("n2 replicates from the virtual address", func() error {
		return n2.checkReplicationInfo("master_host:"+env.vip.String(), "master_link_status:up")
	})
	env.startApplication(0)

	start := time.Now()
	n2.runBlock(blockReplicaOf)
	env.await("n2 is a replica of n1", func() error { return n2.checkReplicaOf(n1) })
	for _, m := range []*machine{n2, n1} {
		m.replaceIn("keepalived.conf", notifyLines(m), "")
		m.replaceIn("keepalived.conf", "alive.sh", "is-master.sh")
		m.reloadKeepalived()
	}
	n2.keepalived.AwaitOutput(t, "Entering FAULT STATE")
	env.startSentinels(1)
	env.checkAddressMoves(start, 0)
	env.followSteps(n1, n2)
	master := env.switchOver(n1, n2)
	env.app.checkNoRefusals()
	env.checkNoWritesLost(master)
}
