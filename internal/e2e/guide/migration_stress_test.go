//go:build linux

package guide

import (
	"fmt"
	"net/netip"
	"os"
	"os/exec"
	"strconv"
	"strings"
	"testing"
	"time"
)

// migrationRounds returns $HOLDFAST_TEST_MOVES, which scales the number of round trips and of
// killed targets in the tests below. It returns 0 if the variable is unset; the tests then take
// only a few seconds.
func migrationRounds() int {
	n, _ := strconv.Atoi(os.Getenv("HOLDFAST_TEST_MOVES"))
	return n
}

// switchToIPv6 restarts the nodes with an IPv6 virtual address and IPv6 adverts.
func (env *testEnv) switchToIPv6(nodes ...*machine) {
	env.Helper()
	env.vip = netip.MustParseAddr("fd00:78::100")
	env.owners = env.lan.WatchOwners(env.T, env.vip)
	for _, m := range nodes {
		m.holdfast.Stop(env.T)
		m.reconfigure("0.0.0.0:6379", "[::]:6379", "[10.78.0.100]", `["fd00:78::100"]`, "[10.78.0.11, 10.78.0.12]", `["fd00:78::11", "fd00:78::12"]`,
			"router_id:", "version: 3\n    router_id:")
	}
	for _, m := range nodes {
		m.startHoldfast()
		env.owners.Await(env.T, nodes[0].Name)
		env.await(m.Name+" is ready", m.checkReady)
	}
}

// All clients migrate to the other node and back: few or many, over IPv4 or IPv6, and with or
// without IP forwarding on the nodes.
func TestMigrationRoundTrips(t *testing.T) {
	rounds, sizes, families := 1, []int{50}, []string{"IPv6"} // TestClientsMigrateWithAddress covers IPv4
	if n := migrationRounds(); n > 0 {
		rounds, sizes, families = n, []int{1, 200, 2000}, []string{"IPv4", "IPv6"}
	}
	for _, family := range families {
		t.Run(family, func(t *testing.T) {
			env, n1, n2 := deployWithMigration(t)
			if family == "IPv6" {
				env.switchToIPv6(n1, n2)
			}
			for _, forwarding := range []string{"0", "1"} {
				for _, m := range []*machine{n1, n2} {
					env.must(m.InNamespace(func() error {
						return os.WriteFile(map[string]string{"IPv4": "/proc/sys/net/ipv4/ip_forward", "IPv6": "/proc/sys/net/ipv6/conf/all/forwarding"}[family], []byte(forwarding), 0o644)
					}))
				}
				for _, size := range sizes {
					load, start, maxLatency := env.startWorkload(size), time.Now(), time.Duration(0)
					load.awaitProgress()
					for range rounds {
						for _, from := range []*machine{n1, n2} {
							from.yield(fmt.Sprintf("now owns the addresses; %d client", size))
							maxLatency = max(maxLatency, load.awaitProgress())
						}
					}
					t.Logf("forwarding %s, %d clients, %d round trips: highest latency %v", forwarding, size, rounds, maxLatency)
					if overlap := env.owners.OverlapTime(start); overlap > time.Second {
						t.Errorf("two machines owned the address for %v", overlap)
					}
					load.close()
				}
			}
		})
	}
}

// The target node's holdfast is killed during a migration, a little later in each round. Each
// client either continues or is disconnected; no command is executed twice and no reply is lost.
// The source node soon owns the address again.
func TestTargetKilledDuringMigration(t *testing.T) {
	const maxMigrationTime = 150 * time.Millisecond
	env, n1, n2 := deployWithMigration(t)
	rounds := max(2, 2*migrationRounds())
	load := env.startWorkload(50)
	for i := range rounds {
		load.awaitProgress()
		delay := maxMigrationTime * time.Duration(i) / time.Duration(rounds)
		yield := n1.Start(t, exec.Command(env.binary, "yield"))
		time.Sleep(delay) // the delay itself is under test, so there is no event to wait for
		kill(&n2.holdfast)
		<-yield.Done()
		env.owners.Await(t, "n1")
		if strings.Contains(yield.Output(), "another migration") {
			t.Errorf("the node sent the migration request to itself: %s", yield.Output())
		}
		survivors := load.awaitProgressOrClose()
		t.Logf("killed after %v: %d of %d clients survived; output of yield: %s", delay, survivors, len(load.counters), strings.TrimSpace(yield.Output()))
		if survivors < len(load.counters) {
			load.close()
			load = env.startWorkload(len(load.counters))
		}
		n2.startHoldfast()
		env.await("n2 is ready", n2.checkReady)
	}
}

// awaitProgressOrClose waits until each client has made progress or lost its connection, and
// returns the number that are still connected.
func (load *workload) awaitProgressOrClose() (survivors int) {
	load.env.Helper()
	initial := make([]int, len(load.counters))
	read := func(i int) (n int, err error) {
		cnt := &load.counters[i]
		cnt.Lock()
		defer cnt.Unlock()
		if cnt.err != nil && strings.Contains(cnt.err.Error(), "wrong count") {
			load.env.Fatal(cnt.err)
		}
		return cnt.n, cnt.err
	}
	for i := range initial {
		initial[i], _ = read(i)
	}
	load.env.await("every client makes progress or is disconnected", func() error {
		survivors = 0
		for i := range initial {
			switch n, err := read(i); {
			case err != nil:
			case n < initial[i]+3:
				return fmt.Errorf("client %d is stalled", i)
			default:
				survivors++
			}
		}
		return nil
	})
	return survivors
}
