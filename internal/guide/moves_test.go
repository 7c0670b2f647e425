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

// migrationRounds is HOLDFAST_TEST_MOVES: how often clients go there and back, or the other node is killed on
// the way; 0: it is not set, and some seconds are enough.
func migrationRounds() int {
	n, _ := strconv.Atoi(os.Getenv("HOLDFAST_TEST_MOVES"))
	return n
}

// switchToIPv6 gives the site an address of the other family, with adverts of that family, too.
func (env *testEnv) switchToIPv6(owners ...*machine) {
	env.Helper()
	env.vip = netip.MustParseAddr("fd00:78::100")
	env.owners = env.lan.Watch(env.T, env.vip)
	for _, m := range owners {
		m.holdfast.Stop(env.T)
		m.reconfigure("0.0.0.0:6379", "[::]:6379", "[10.78.0.100]", `["fd00:78::100"]`, "[10.78.0.11, 10.78.0.12]", `["fd00:78::11", "fd00:78::12"]`,
			"router_id:", "version: 3\n    router_id:")
	}
	for _, m := range owners {
		m.startHoldfast()
		env.owners.Await(env.T, owners[0].Name)
		env.await(m.Name+" is ready", m.checkReady)
	}
}

// All clients go to the other node and back, whether few or many, over IPv4 or IPv6, and whether or not the
// nodes forward packets, as routers do.
func TestMigrationRoundTrips(t *testing.T) {
	rounds, sizes, families := 1, []int{50}, []string{"IPv6"} // TestClientsMigrateWithAddress has the other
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
					env.must(m.Inside(func() error {
						return os.WriteFile(map[string]string{"IPv4": "/proc/sys/net/ipv4/ip_forward", "IPv6": "/proc/sys/net/ipv6/conf/all/forwarding"}[family], []byte(forwarding), 0o644)
					}))
				}
				for _, size := range sizes {
					c, start, longest := env.startWorkload(size), time.Now(), time.Duration(0)
					c.awaitProgress()
					for range rounds {
						for _, from := range []*machine{n1, n2} {
							from.yield(fmt.Sprintf("has the addresses and %d clients", size))
							longest = max(longest, c.awaitProgress())
						}
					}
					t.Logf("forwarding %s, %d clients, %d times there and back: the longest wait was %v", forwarding, size, rounds, longest)
					if overlap := env.owners.Two(start); overlap > time.Second {
						t.Errorf("two machines owned the address for %v", overlap)
					}
					c.close()
				}
			}
		})
	}
}

// The other node dies while clients go there, each time a moment later. Either they go on, or their
// connections end, and never is a command executed twice or an answer lost. The address is there again soon.
func TestTargetKilledDuringMigration(t *testing.T) {
	const maxMigrationTime = 150 * time.Millisecond // for a move
	env, n1, n2 := deployWithMigration(t)
	rounds := max(2, 2*migrationRounds())
	c := env.startWorkload(50)
	for i := range rounds {
		c.awaitProgress()
		delay := maxMigrationTime * time.Duration(i) / time.Duration(rounds)
		yield := n1.Start(t, exec.Command(env.binary, "yield"))
		time.Sleep(delay) // it is a moment that is tried, and not an event
		kill(&n2.holdfast)
		<-yield.Done()
		env.owners.Await(t, "n1")
		if strings.Contains(yield.Output(), "another move") {
			t.Errorf("it has asked itself: %s", yield.Output())
		}
		survivors := c.awaitProgressOrClose()
		t.Logf("killed after %v: %d of %d clients go on; it said %s", delay, survivors, len(c.counters), strings.TrimSpace(yield.Output()))
		if survivors < len(c.counters) {
			c.close()
			c = env.startWorkload(len(c.counters))
		}
		n2.startHoldfast()
		env.await("n2 is ready", n2.checkReady)
	}
}

// awaitProgressOrClose waits until each client has counted on, or its connection has ended, and returns how many go on.
func (c *workload) awaitProgressOrClose() (survivors int) {
	c.env.Helper()
	initial := make([]int, len(c.counters))
	read := func(i int) (n int, err error) {
		cnt := &c.counters[i]
		cnt.Lock()
		defer cnt.Unlock()
		if cnt.err != nil && strings.Contains(cnt.err.Error(), " and not ") {
			c.env.Fatal(cnt.err)
		}
		return cnt.n, cnt.err
	}
	for i := range initial {
		initial[i], _ = read(i)
	}
	c.env.await("every client goes on or has ended", func() error {
		survivors = 0
		for i := range initial {
			switch n, err := read(i); {
			case err != nil:
			case n < initial[i]+3:
				return fmt.Errorf("client %d stands still", i)
			default:
				survivors++
			}
		}
		return nil
	})
	return survivors
}
