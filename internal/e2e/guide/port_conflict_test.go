//go:build linux

package guide

import (
	"strings"
	"testing"
	"time"

	"holdfast/vip"
)

const portInUse = "another program listens on the port"

// deployRedisOnAllAddresses starts Redis on 0.0.0.0:6379 of n1, the master, and of n2. No machine
// has the virtual address.
func deployRedisOnAllAddresses(t *testing.T) (env *testEnv, n1, n2 *machine) {
	t.Helper()
	env, n1, n2, _ = newKeepalivedEnv(t)
	env.startRedisNodes(env.machines[:2])
	env.startSentinels(1)
	return env, n1, n2
}

// holdfast is alone in the election, but a replica has its port. It takes the address only after
// doctor's command has freed the port.
func TestAddressIsNotTakenWhilePortIsInUse(t *testing.T) {
	env, n1, n2 := deployRedisOnAllAddresses(t)
	n2.replaceIn("holdfast.yaml", "priority: 102", "priority: 255") // takes the address without waiting
	n2.startHoldfast()
	if router := n2.awaitRouter(vip.Fault, portInUse); router.Transitions[vip.Master] > 0 || router.Sent > 0 {
		t.Errorf("n2 has taken part in the election: %+v", router)
	}
	if out, _ := n2.shell("holdfast status"); !strings.Contains(out, portInUse) {
		t.Errorf("the status does not say why:\n%s", out)
	}
	if out, code := n2.shell("holdfast reload"); code == 0 || !strings.Contains(out, "address already in use") {
		t.Errorf("reload exits with %d: %s", code, out)
	}
	troubles, _ := n2.awaitDoctor("listener-unbound", "vip-bypassed", "vip-fault", "reload-failed")
	if owners := env.owners.Current(); len(owners) > 0 {
		t.Fatalf("%v has the address", owners)
	}

	n2.mustShell("export REDISCLI_AUTH=" + password + "; " + troubles["vip-bypassed"].Command)
	env.owners.Await(t, "n2")
	env.startApplication(0)
	kill(&n2.redis)
	n2.startRedis()
	env.await("n2 is a replica", func() error { return n2.checkReplicaOf(n1) })
	n2.awaitDoctor("reload-failed")

	// A reload in which the old process has the port is no conflict, and neither is one that fails.
	start := time.Now()
	n2.replaceIn("holdfast.yaml", "listeners:\n", "listeners:\n  - {address: '0.0.0.0:26379', master: mymaster}\n")
	if out, code := n2.shell("holdfast reload"); code == 0 {
		t.Errorf("a reload to the Sentinel's port succeeds: %s", out)
	}
	n2.replaceIn("holdfast.yaml", "0.0.0.0:26379", "0.0.0.0:7000")
	n2.mustShell("holdfast reload")
	n2.replaceIn("holdfast.yaml", "0.0.0.0:7000", "10.78.0.100:7000")
	n2.mustShell("holdfast reload")
	env.await("n2 is ready", n2.checkReady)
	env.app.awaitProgress()
	if gap := env.owners.UnownedTime(start); gap > 0 {
		t.Errorf("the address had no owner for %v", gap)
	}
	env.app.checkNoRefusals()
	env.checkNoWritesLost(n1)
}

// holdfast is started beside the keepalived that has the address. It leaves the address alone, and
// does not take it from the stopped keepalived until Redis has freed the port.
func TestHoldfastBesideKeepalivedOnOwner(t *testing.T) {
	env, n1, _ := deployRedisOnAllAddresses(t)
	n1.startKeepalived()
	env.owners.Await(t, "n1")
	env.startApplication(0)
	start := time.Now()
	n1.startHoldfastUnit()
	n1.awaitRouter(vip.Fault, "stop keepalived")
	if troubles, _ := n1.awaitDoctor("listener-unbound", "vip-bypassed", "vip-fault"); troubles["vip-bypassed"].Command != "" {
		t.Errorf("doctor proposes a command that would cut off the application: %s", troubles["vip-bypassed"].Command)
	}
	env.app.awaitProgress()
	if gap := env.owners.UnownedTime(start); gap > 0 {
		t.Errorf("the address had no owner for %v", gap)
	}

	n1.keepalived.Stop(t)
	n1.awaitRouter(vip.Fault, portInUse)
	env.must(n1.do(6379, password, "CONFIG", "SET", "bind", n1.Addr.String()).Err())
	n1.awaitRouter(vip.Master, "")
	env.app.awaitProgress()
	env.checkNoWritesLost(n1)
}

// doctor finds Redis on the virtual address, although this machine does not have the address.
func TestDoctorFindsRedisOnVirtualAddress(t *testing.T) {
	env, n1, n2 := deployRedisOnAllAddresses(t)
	setListener := func(address string) {
		n2.writeFile("holdfast.yaml", n2.pageBlock(blockHoldfast))
		n2.replaceIn("holdfast.yaml", "10.78.0.100:6379", address)
	}
	for _, address := range []string{"10.78.0.100:6379", "0.0.0.0:6379"} {
		setListener(address)
		if _, code := n2.awaitDoctor("listener-unbound", "vip-bypassed"); code != 1 {
			t.Errorf("with a listener on %s, doctor exits with %d, want 1", address, code)
		}
	}

	setListener("0.0.0.0:6380")
	n2.replaceIn("holdfast.yaml", "redis:\n  password_file", "#") // without a login, Redis does not show its settings
	if troubles, _ := n2.doctor(); troubles["vip-bypassed"].ID == "" || troubles["vip-bypassed"].Command != "" {
		t.Errorf("without a login, want vip-bypassed without a command: %+v", troubles)
	}
	setListener("0.0.0.0:6380")
	troubles, _ := n2.awaitDoctor("vip-bypassed")
	n2.mustShell("export REDISCLI_AUTH=" + password + "; " + troubles["vip-bypassed"].Command)
	n2.awaitDoctor()

	// An application uses the virtual address on another machine.
	env.must(n1.RunIP("addr add 10.78.0.100/32 dev eth0"))
	env.startApplication(0)
	troubles, _ = n2.awaitDoctor("vip-bypassed")
	if got := troubles["vip-bypassed"]; !strings.Contains(got.Text, "10.78.0.11:6379 has 1 client on") || got.Command != "" {
		t.Errorf("trouble = %#v", got)
	}

	// The same conflict over IPv6.
	setListener("[fd00:78::100]:6379")
	n2.replaceIn("holdfast.yaml", "[10.78.0.100]", "['fe80::100', 'fd00:78::100']")
	n2.replaceIn("holdfast.yaml", "version: 2", "version: 3")
	n2.replaceIn("holdfast.yaml", "password: secret", "")
	n2.awaitDoctor("vip-unserved")
	env.must(n2.do(6379, password, "CONFIG", "SET", "bind", "* ::*").Err())
	troubles, _ = n2.awaitDoctor("listener-unbound", "vip-bypassed", "vip-unserved")
	n2.mustShell("export REDISCLI_AUTH=" + password + "; " + troubles["vip-bypassed"].Command)
	n2.awaitDoctor("vip-unserved")
}

// In the examples Redis answers on the virtual address too, but at a port that no application uses.
func TestDoctorAcceptsRedisOnUnusedPort(t *testing.T) {
	_, n1, n2 := deployTwoNodes(t)
	n1.awaitDoctor()
	n2.awaitDoctor()
}
