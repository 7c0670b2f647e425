//go:build linux

package guide

import (
	"fmt"
	"net/netip"
	"os/exec"
	"regexp"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"holdfast/internal/eventlog"
	"holdfast/internal/testkit/lan"
	"holdfast/vip"
)

// deployTwoNodes deploys n1, which has the master and owns the address, and n2. The third machine
// is the witness, which runs only a Sentinel.
func deployTwoNodes(t *testing.T) (env *testEnv, n1, n2 *machine) {
	t.Helper()
	env = deploy(t, "two-nodes.yaml", 2)
	env.startApplication(0)
	return env, env.machines[0], env.machines[1]
}

// holdfast and Redis on n1 die. The address and the master move to n2. n1 comes back as a replica
// and takes neither back.
func TestProxyDiesWithRedis(t *testing.T) {
	env, n1, n2 := deployTwoNodes(t)
	start := time.Now()
	kill(&n1.redis)
	kill(&n1.holdfast)

	env.owners.Await(t, "n2")
	env.awaitMaster(n2)
	env.app.awaitProgress()
	t.Logf("application outage: %v", env.app.longestOutage(start))

	n1.startRedis()
	n1.startHoldfast()
	env.await("n1 is a replica", func() error { return n1.checkReplicaOf(n2) })
	env.await("n1 is ready", n1.checkReady)
	env.app.awaitProgress()
	env.checkAddressMoves(start, 1)
	env.checkNoWritesLost(n2)
}

// holdfast on n1 dies, but its Redis survives. The address moves to n2, which proxies to the master
// on n1.
func TestProxyDiesRedisLives(t *testing.T) {
	env, n1, _ := deployTwoNodes(t)
	start := time.Now()
	kill(&n1.holdfast)

	env.owners.Await(t, "n2")
	env.app.awaitProgress()
	t.Logf("application outage: %v", env.app.longestOutage(start))
	env.awaitMaster(n1)

	n1.startHoldfast()
	env.await("n1 is ready", n1.checkReady)
	env.app.awaitProgress()
	env.checkAddressMoves(start, 1)
	env.checkNoWritesLost(n1)
}

// A machine's IP address changes, which silently breaks its connections to the master. A client
// that uses one of them gets an error within seconds.
func TestDeadUpstreamsAreDetected(t *testing.T) {
	env, _, n2 := deployTwoNodes(t)
	c := redis.NewClient(&redis.Options{
		Addr: "127.0.0.1:6379", Dialer: n2.DialContext, Password: password, Protocol: 2, PoolSize: 2, MaxRetries: -1, ReadTimeout: readTimeout,
	})
	defer c.Close()
	dedicated := c.Conn() // WATCH gives it a dedicated upstream
	defer dedicated.Close()
	env.must(dedicated.Do(t.Context(), "WATCH", "elsewhere").Err())
	env.must(c.Set(t.Context(), "elsewhere", "1", 0).Err())
	env.must(n2.RunIP("addr del "+n2.Addr.String()+"/24 dev "+lan.Interface, "addr add 10.78.0.77/24 dev "+lan.Interface))
	start := time.Now()
	for _, client := range []redis.Cmdable{c, dedicated} {
		if err := client.Set(t.Context(), "elsewhere", "2", 0).Err(); err == nil || !strings.HasPrefix(err.Error(), "UNCERTAIN ") {
			t.Errorf("write on a dead upstream: %v, want UNCERTAIN", err)
		}
		t.Logf("write failed after %v", time.Since(start))
		env.must(c.Ping(t.Context()).Err()) // until the master answers, the next write would not be sent
	}
	env.must(c.Set(t.Context(), "elsewhere", "3", 0).Err())
	env.must(c.Get(t.Context(), "elsewhere").Err())
	t.Logf("recovered after %v", time.Since(start))
}

// Redis on n1 dies, but its holdfast survives. The address stays, the master moves, and the
// application keeps its connection.
func TestRedisDiesProxyLives(t *testing.T) {
	env, n1, n2 := deployTwoNodes(t)
	start, connections := time.Now(), env.app.connectionCount()
	kill(&n1.redis)

	env.awaitMaster(n2)
	env.app.awaitProgress()
	t.Logf("application outage: %v", env.app.longestOutage(start))
	n1.startRedis()
	env.await("n1 is a replica", func() error { return n1.checkReplicaOf(n2) })
	env.app.awaitProgress()

	env.checkAddressMoves(start, 0)
	n1.checkListedMoves(eventlog.AddressTaken)
	env.owners.Await(t, "n1")
	if n := env.app.connectionCount(); n != connections {
		t.Errorf("the application reconnected %d times, want 0", n-connections)
	}
	env.checkNoWritesLost(n2)
}

// The operator switches the master over, which the application does not notice, and then stops
// holdfast on n1, which makes the application reconnect once.
func TestPlannedSwitchoverAndShutdown(t *testing.T) {
	env, n1, n2 := deployTwoNodes(t)
	start, connections := time.Now(), env.app.connectionCount()
	n1.Start(t, exec.Command(env.binary, "switchover", "mymaster")).AwaitOutput(t, "clients: ")
	env.awaitMaster(n2)
	env.app.awaitProgress()
	t.Logf("application outage during the switchover: %v", env.app.longestOutage(start))
	env.checkAddressMoves(start, 0)
	if n := env.app.connectionCount(); n != connections {
		t.Errorf("the application reconnected %d times, want 0", n-connections)
	}

	stoppedAt := time.Now()
	n1.holdfast.Stop(t)
	env.owners.Await(t, "n2")
	env.app.awaitProgress()
	t.Logf("application outage while the address moved: %v", env.app.longestOutage(stoppedAt))
	if st, err := n2.status(); err != nil || !strings.Contains(st.Routers[0].Why, "resigned") {
		t.Errorf("n2 took over after a timeout, not because n1 resigned: %+v, %v", st.Routers, err)
	}
	if n := env.app.connectionCount(); n != connections+1 {
		t.Errorf("the application reconnected %d times, want 1", n-connections)
	}
	env.checkAddressMoves(stoppedAt, 1)
	env.checkNoWritesLost(n2)
}

// The owner cannot reach the master but still reaches all Sentinels. The other node is unaffected
// and takes the address.
func TestOwnerCutOffFromMaster(t *testing.T) {
	env, n1, n2 := deployTwoNodes(t)
	n1.Start(t, exec.Command(env.binary, "switchover", "mymaster")).AwaitOutput(t, "clients: ")
	env.awaitMaster(n2)
	env.app.awaitProgress()

	blockedAt := time.Now()
	env.must(n1.RunIP("rule add to " + n2.Addr.String() + " ipproto tcp dport 6380 blackhole"))
	env.owners.Await(t, "n2")
	env.app.awaitProgress()
	t.Logf("application outage: %v", env.app.longestOutage(blockedAt))
	masterLost := regexp.MustCompile(`master mymaster is (unavailable|unreachable)`)
	env.await("n1 reports the reason", func() error {
		st, err := n1.status()
		if r := st.Routers; err == nil && (r[0].State != vip.Backup || !masterLost.MatchString(r[0].Shortcoming)) {
			err = fmt.Errorf("router state is %s: %s", r[0].State, r[0].Shortcoming)
		}
		return err
	})
	env.checkNoWritesLost(n2)
}

// Both Redis servers die, and hold.max_wait is short. No node can serve, so the address stays where
// it is and clients get MASTERDOWN.
func TestAddressStaysWhenNoNodeCanServe(t *testing.T) {
	env := deploy(t, "two-nodes.yaml", 2, "hold: {max_wait: 2s}", "failover: {fence_timeout: 1s}")
	n1, n2 := env.machines[0], env.machines[1]
	env.startApplication(0)
	start := time.Now()
	kill(&n2.redis)
	kill(&n1.redis)

	for _, m := range []*machine{n1, n2} {
		env.await(m.Name+" reports the reason", func() error {
			st, err := m.status()
			if r := st.Routers; err == nil && (r[0].Standing != vip.Helpless || !strings.Contains(r[0].Shortcoming, "master mymaster is unavailable")) {
				err = fmt.Errorf("router standing is %s: %s", r[0].Standing, r[0].Shortcoming)
			}
			return err
		})
	}
	env.await("the application gets MASTERDOWN", func() error {
		if last := env.app.lastError(); !strings.Contains(last, "MASTERDOWN") {
			return fmt.Errorf("last error: %q", last)
		}
		return nil
	})
	n1.startRedis()
	env.app.awaitProgress()
	env.checkAddressMoves(start, 0)
	env.checkNoWritesLost(n1)
}

// The owner is reloaded repeatedly, without root. The application keeps its connection, and the
// address does not move.
func TestOwnerReloadKeepsAddressAndClients(t *testing.T) {
	env, n1, _ := deployTwoNodes(t)
	start, connections := time.Now(), env.app.connectionCount()
	for range 3 {
		before, err := n1.status()
		env.must(err)
		n1.holdfast.Signal(syscall.SIGHUP)
		env.await("a successor has taken over", func() error {
			if after, err := n1.status(); err != nil || after.PID == before.PID || after.Reload.TookOver.IsZero() {
				return fmt.Errorf("process %d is serving, want a successor of %d: %v", after.PID, before.PID, err)
			}
			return nil
		})
		env.app.awaitProgress()
	}
	t.Logf("application outage: %v", env.app.longestOutage(start))
	env.await("n1 is ready", n1.checkReady)
	env.checkAddressMoves(start, 0)
	env.owners.Await(t, "n1")
	if n := env.app.connectionCount(); n != connections {
		t.Errorf("the application reconnected %d times, want 0", n-connections)
	}
	env.checkNoWritesLost(n1)
}

// Each problem with the virtual address is reported as a trouble by the affected node.
func TestVirtualAddressTroubles(t *testing.T) {
	env, n1, n2 := deployTwoNodes(t)
	env.must(n2.RunIP("addr add 10.78.0.100/32 dev lo"))
	n2.awaitTrouble("vip-alarm", "stray_address")
	env.must(n2.RunIP("addr del 10.78.0.100/32 dev lo"))
	n2.LinkDown(t)
	n2.awaitTrouble("vip-fault", "eth0")
	n2.LinkUp(t)

	// The witness runs a leftover keepalived with the same router id, whose adverts n1 rejects.
	witness := env.machines[2]
	witness.StartKeepalived(t, lan.KeepalivedConfig{
		RouterID: 51, Priority: 50, AdvertInterval: time.Second, Version: 2, Source: witness.Addr,
		Peers: []netip.Addr{n1.Addr, n2.Addr}, Addresses: []netip.Addr{defaultVIP},
	})
	n1.awaitTrouble("vip-rejected", "recently rejected")

	env.must(n1.RunIP("xfrm policy add dst " + n2.Addr.String() + " proto 112 dir out action block")) // like a firewall
	n1.awaitTrouble("vip-failure", "send")
	kill(&n1.redis)
	kill(&n2.redis)
	n2.awaitTrouble("vip-unfit", "master mymaster is unavailable")
}
