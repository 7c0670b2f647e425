//go:build linux

package guide

import (
	"fmt"
	"net/netip"
	"os/exec"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"holdfast/internal/lan"
	"holdfast/vip"
)

// deployTwoNodes are n1, which is master and owner, and n2. n3 is the witness.
func deployTwoNodes(t *testing.T) (env *testEnv, n1, n2 *machine) {
	t.Helper()
	env = deploy(t, "two-nodes.yaml", 2)
	env.startApplication(0)
	return env, env.machines[0], env.machines[1]
}

// Case 1: proxy and Redis of the first node die. The second node has the address
// and the master; the first one comes back as a replica, and takes nothing away.
func TestProxyDiesWithRedis(t *testing.T) {
	env, n1, n2 := deployTwoNodes(t)
	start := time.Now()
	kill(&n1.redis)
	kill(&n1.holdfast)

	env.owners.Await(t, "n2")
	env.awaitMaster(n2)
	env.app.awaitProgress()
	t.Logf("the application waited for %v", env.app.longestOutage(start))

	n1.startRedis()
	n1.startHoldfast()
	env.await("n1 is a replica", func() error { return n1.checkReplicaOf(n2) })
	env.await("n1 is ready", n1.checkReady)
	env.app.awaitProgress()
	env.checkAddressMoves(start, 1)
	env.checkNoWritesLost(n2)
}

// Case 2: the proxy of the first node dies, its Redis lives. The address goes to
// the second node, which serves the master on the first.
func TestProxyDiesRedisLives(t *testing.T) {
	env, n1, _ := deployTwoNodes(t)
	start := time.Now()
	kill(&n1.holdfast)

	env.owners.Await(t, "n2")
	env.app.awaitProgress()
	t.Logf("the application waited for %v", env.app.longestOutage(start))
	env.awaitMaster(n1)

	n1.startHoldfast()
	env.await("n1 is ready", n1.checkReady)
	env.app.awaitProgress()
	env.checkAddressMoves(start, 1)
	env.checkNoWritesLost(n1)
}

// A machine has another address from one moment to the next: its connections to the master are dead, and
// nobody tells it. Who uses one learns that within seconds.
func TestDeadUpstreamsAreDetected(t *testing.T) {
	env, _, n2 := deployTwoNodes(t)
	c := redis.NewClient(&redis.Options{
		Addr: "127.0.0.1:6379", Dialer: n2.DialContext, Password: password, Protocol: 2, PoolSize: 2, MaxRetries: -1, ReadTimeout: readTimeout,
	})
	defer c.Close()
	dedicated := c.Conn() // has its own connection to the master
	defer dedicated.Close()
	env.must(dedicated.Do(t.Context(), "WATCH", "elsewhere").Err())
	env.must(c.Set(t.Context(), "elsewhere", "1", 0).Err())
	env.must(n2.IP("addr del "+n2.Addr.String()+"/24 dev "+lan.Interface, "addr add 10.78.0.77/24 dev "+lan.Interface))
	start := time.Now()
	for _, client := range []redis.Cmdable{c, dedicated} {
		if err := client.Set(t.Context(), "elsewhere", "2", 0).Err(); err == nil || !strings.HasPrefix(err.Error(), "UNCERTAIN ") {
			t.Errorf("who writes on a dead connection is told %v", err)
		}
		t.Logf("after %v", time.Since(start))
	}
	env.must(c.Set(t.Context(), "elsewhere", "3", 0).Err())
	env.must(c.Get(t.Context(), "elsewhere").Err())
	t.Logf("after %v", time.Since(start))
}

// Case 3: Redis of the first node dies, its proxy lives. The address stays, the
// master moves, and the application keeps its connection.
func TestRedisDiesProxyLives(t *testing.T) {
	env, n1, n2 := deployTwoNodes(t)
	start, connections := time.Now(), env.app.connectionCount()
	kill(&n1.redis)

	env.awaitMaster(n2)
	env.app.awaitProgress()
	t.Logf("the application waited for %v", env.app.longestOutage(start))
	n1.startRedis()
	env.await("n1 is a replica", func() error { return n1.checkReplicaOf(n2) })
	env.app.awaitProgress()

	env.checkAddressMoves(start, 0)
	env.owners.Await(t, "n1")
	if n := env.app.connectionCount(); n != connections {
		t.Errorf("the application had to connect %d times", n-connections)
	}
	env.checkNoWritesLost(n2)
}

// Case 4: nothing dies. The operator moves the master, which no application
// notices, and then takes the first node out of service, which costs each one new
// connection.
func TestPlannedSwitchoverAndShutdown(t *testing.T) {
	env, n1, n2 := deployTwoNodes(t)
	start, connections := time.Now(), env.app.connectionCount()
	n1.Start(t, exec.Command(env.binary, "switchover", "mymaster")).Await(t, "clients: ")
	env.awaitMaster(n2)
	env.app.awaitProgress()
	t.Logf("the application waited for %v while the master moved", env.app.longestOutage(start))
	env.checkAddressMoves(start, 0)
	if n := env.app.connectionCount(); n != connections {
		t.Errorf("the application had to connect %d times", n-connections)
	}

	stoppedAt := time.Now()
	n1.holdfast.Stop(t)
	env.owners.Await(t, "n2")
	env.app.awaitProgress()
	t.Logf("the application waited for %v while the address moved", env.app.longestOutage(stoppedAt))
	if st, err := n2.status(); err != nil || !strings.Contains(st.Routers[0].Why, "resigned") {
		t.Errorf("n2 has waited as for a node that died: %+v, %v", st.Routers, err)
	}
	if n := env.app.connectionCount(); n != connections+1 {
		t.Errorf("the application had to connect %d times", n-connections)
	}
	env.checkAddressMoves(stoppedAt, 1)
	env.checkNoWritesLost(n2)
}

// The owner loses the way to the master, and to nothing else: every Sentinel is in
// sight, and all is well for the other node. That one takes the address.
func TestOwnerCutOffFromMaster(t *testing.T) {
	env, n1, n2 := deployTwoNodes(t)
	n1.Start(t, exec.Command(env.binary, "switchover", "mymaster")).Await(t, "clients: ")
	env.awaitMaster(n2)
	env.app.awaitProgress()

	blockedAt := time.Now()
	env.must(n1.IP("rule add to " + n2.Addr.String() + " ipproto tcp dport 6380 blackhole"))
	env.owners.Await(t, "n2")
	env.app.awaitProgress()
	t.Logf("the application waited for %v", env.app.longestOutage(blockedAt))
	env.await("n1 says why", func() error {
		st, err := n1.status()
		if r := st.Routers; err == nil && (r[0].State != vip.Backup || !strings.Contains(r[0].Shortcoming, "master mymaster is not ")) {
			err = fmt.Errorf("it is %s: %s", r[0].State, r[0].Shortcoming)
		}
		return err
	})
	env.checkNoWritesLost(n2)
}

// All of Redis dies, and clients are not to wait for it for long. No node can serve,
// so the address stays where it is, and who comes there is told what is wrong.
func TestAddressStaysWhenNoNodeCanServe(t *testing.T) {
	env := deploy(t, "two-nodes.yaml", 2, "hold: {max_wait: 2s}", "failover: {fence_timeout: 1s}")
	n1, n2 := env.machines[0], env.machines[1]
	env.startApplication(0)
	start := time.Now()
	kill(&n2.redis)
	kill(&n1.redis)

	for _, m := range []*machine{n1, n2} {
		env.await(m.Name+" says why", func() error {
			st, err := m.status()
			if r := st.Routers; err == nil && (r[0].Standing != vip.Helpless || !strings.Contains(r[0].Shortcoming, "master mymaster is not served")) {
				err = fmt.Errorf("it is %s: %s", r[0].Standing, r[0].Shortcoming)
			}
			return err
		})
	}
	env.await("the application is told, too", func() error {
		if last := env.app.lastError(); !strings.Contains(last, "MASTERDOWN") {
			return fmt.Errorf("it was last told %q", last)
		}
		return nil
	})
	n1.startRedis()
	env.app.awaitProgress()
	env.checkAddressMoves(start, 0)
	env.checkNoWritesLost(n1)
}

// The owner is upgraded, again and again, without root. The application keeps its
// connection, and the other node its peace.
func TestOwnerReloadKeepsAddressAndClients(t *testing.T) {
	env, n1, _ := deployTwoNodes(t)
	start, connections := time.Now(), env.app.connectionCount()
	for range 3 {
		before, err := n1.status()
		env.must(err)
		n1.holdfast.Signal(syscall.SIGHUP)
		env.await("a successor has taken over", func() error {
			if now, err := n1.status(); err != nil || now.PID == before.PID || now.Reload.TookOver.IsZero() {
				return fmt.Errorf("process %d serves after %d: %v", now.PID, before.PID, err)
			}
			return nil
		})
		env.app.awaitProgress()
	}
	t.Logf("the application waited for %v", env.app.longestOutage(start))
	env.await("n1 is ready", n1.checkReady)
	env.checkAddressMoves(start, 0)
	env.owners.Await(t, "n1")
	if n := env.app.connectionCount(); n != connections {
		t.Errorf("the application had to connect %d times", n-connections)
	}
	env.checkNoWritesLost(n1)
}

// Faults of a virtual address are told by the node that has them.
func TestVirtualAddressTroubles(t *testing.T) {
	env, n1, n2 := deployTwoNodes(t)
	env.must(n2.IP("addr add 10.78.0.100/32 dev lo"))
	n2.awaitTrouble("vip-alarm", "stray_address")
	env.must(n2.IP("addr del 10.78.0.100/32 dev lo"))
	n2.Down(t)
	n2.awaitTrouble("vip-fault", "eth0")
	n2.Up(t)

	// The witness has an old keepalived that nobody has thought of.
	witness := env.machines[2]
	witness.Keepalived(t, lan.Keepalived{
		RouterID: 51, Priority: 50, Advert: time.Second, Version: 2, Source: witness.Addr,
		Peers: []netip.Addr{n1.Addr, n2.Addr}, Addresses: []netip.Addr{defaultVIP},
	})
	n1.awaitTrouble("vip-rejected", "since the start")

	env.must(n1.IP("xfrm policy add dst " + n2.Addr.String() + " proto 112 dir out action block")) // as a firewall does
	n1.awaitTrouble("vip-failure", "send")
	kill(&n1.redis)
	kill(&n2.redis)
	n2.awaitTrouble("vip-unfit", "master mymaster is not served")
}
