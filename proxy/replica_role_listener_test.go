package proxy

import (
	"strconv"
	"strings"
	"testing"
	"time"

	"holdfast/config"
	"holdfast/internal/testkit/redistest"
)

// newReplicaRoleEnv starts a proxy whose listener has role: replica, and waits until a replica
// serves it.
func newReplicaRoleEnv(t testing.TB, c *redistest.Cluster, overrides ...func(*config.Config)) *testEnv {
	t.Helper()
	env := newTestEnv(t, c.Nodes[0].Addr, append([]func(*config.Config){func(cfg *config.Config) {
		cfg.Listeners[0].Role = config.RoleReplica
	}}, overrides...)...)
	env.announceReplicas(c.Nodes[0], c.Nodes[1:]...)
	env.waitForServingReplica(c, func(n *redistest.Node) bool { return n != c.Nodes[0] })
	return env
}

// waitForServingReplica waits until the first listener is served by a node for which match is true,
// and returns that node.
func (env *testEnv) waitForServingReplica(c *redistest.Cluster, match func(*redistest.Node) bool) (node *redistest.Node) {
	env.t.Helper()
	selector := env.group.ReplicaSelector(env.cfg.Listeners[0])
	eventually(env.t, "a replica to serve", func() bool {
		v := selector.View()
		for _, n := range c.Nodes {
			if v.Serving() && n.Addr == v.Master && match(n) {
				node = n
			}
		}
		return node != nil
	})
	return node
}

// TestReplicaRoleUsesOnlyReplicas checks that clients get the same replies as from a replica
// directly, and never reach the master.
func TestReplicaRoleUsesOnlyReplicas(t *testing.T) {
	for _, server := range redistest.AvailableServers(t) {
		t.Run(server, func(t *testing.T) {
			c := redistest.New(t, redistest.Options{Server: server, Replicas: 2})
			env := newReplicaRoleEnv(t, c)
			master := c.Nodes[0]
			for i := range 500 {
				env.doOnNode(master, "SET", "k"+strconv.Itoa(i), "v")
			}
			a := env.dial()
			eventually(t, "the replica to have the keys", func() bool { return a.do("GET", "k499") == bulk("v") })
			if info := a.do("INFO", "replication"); !strings.Contains(info, "role:slave") {
				t.Errorf("INFO replication = %q, want role:slave", info)
			}

			const readonly = "-READONLY You can't write against a read only replica.\r\n"
			a.send(encodePipeline("SET k v", "GET k0", "MULTI", "SET k v", "EXEC", "GET k1"))
			a.expect(readonly, bulk("v"), ok, readonly, "-EXECABORT Transaction discarded because of previous errors.\r\n", bulk("v"))
			if st := env.counters(); st.Resent != 0 || st.RoleDenied != 0 {
				t.Errorf("counters = %+v, want Resent and RoleDenied to be 0", st)
			}

			if strings.HasPrefix(server, "valkey") {
				a.doExpect(ok, "CLIENT", "CAPA", "redirect") // This asks for redirects to the master.
			}
			a.doExpect(bulk("v"), "GET", "k0")
			a.doExpect(readonly, "SET", "k", "v")

			seen := map[string]bool{}
			for cursor := "0"; ; {
				reply := a.do("SCAN", cursor, "COUNT", "50")
				parts := strings.Split(reply, "\r\n")
				cursor = parts[2]
				for _, part := range parts[3:] {
					if strings.HasPrefix(part, "k") {
						seen[part] = true
					}
				}
				if cursor == "0" {
					break
				}
			}
			if len(seen) != 500 {
				t.Errorf("SCAN returned %d keys, want 500", len(seen))
			}

			a.doExpect(array(bulk("subscribe"), bulk("ch"), integer(1)), "SUBSCRIBE", "ch")
			env.doOnNode(master, "PUBLISH", "ch", "hello")
			a.expect(array(bulk("message"), bulk("ch"), bulk("hello")))
		})
	}
}

// TestReplicaRoleSurvivesReplicaCrash checks that clients continue on another replica, and get an
// error when none is left.
func TestReplicaRoleSurvivesReplicaCrash(t *testing.T) {
	c := redistest.New(t, redistest.Options{Replicas: 2})
	env := newReplicaRoleEnv(t, c, func(cfg *config.Config) { cfg.Hold.MaxWait = config.Duration(500 * time.Millisecond) })
	env.doOnNode(c.Nodes[0], "SET", "k", "v")
	readClient, subscriber := env.dial(), env.dial()
	eventually(t, "the replica to have the key", func() bool { return readClient.do("GET", "k") == bulk("v") })
	subscriber.doExpect(array(bulk("subscribe"), bulk("ch"), integer(1)), "SUBSCRIBE", "ch")

	first := env.waitForServingReplica(c, func(*redistest.Node) bool { return true })
	writeClient := env.dial()
	writeClient.doExpectPrefix("-READONLY ", "SET", "k", "w")
	txClient := env.dial()
	txClient.doExpect(ok, "MULTI")
	txClient.doExpect(queued, "GET", "k")
	must(t, first.Freeze())
	txClient.send(encodePipeline("EXEC", "MULTI", "GET k", "EXEC"))
	writeClient.sendCommand("SET", "k", "w")
	env.runOnLoop(env.proxy.loops[0], func(*loop) {}) // After this, the commands have been written.
	first.Kill()
	readClient.doExpect(bulk("v"), "GET", "k")
	writeClient.expectPrefix("-READONLY ")
	txClient.expect(array(bulk("v")), ok, queued, array(bulk("v")))
	second := env.waitForServingReplica(c, func(n *redistest.Node) bool { return n != first })
	subscriber.expectClosed()

	second.Kill()
	readClient.sendCommand("GET", "k")
	readClient.expectPrefix(`-MASTERDOWN no replica for "mymaster/replicas" after waiting `)
	must(t, first.Restart(t.Context(), redistest.KeepData))
	defer first.Kill()
	eventually(t, "a replica to serve", func() bool { return readClient.do("GET", "k") == bulk("v") })
}

// TestReplicaRoleLeavesPromotedReplica checks that the clients of a promoted replica move to
// another one and still cannot write.
func TestReplicaRoleLeavesPromotedReplica(t *testing.T) {
	c := redistest.New(t, redistest.Options{Replicas: 2})
	env := newReplicaRoleEnv(t, c)
	a := env.dial()
	a.doExpect("$-1\r\n", "GET", "k")
	promoted := env.waitForServingReplica(c, func(*redistest.Node) bool { return true })
	_, err := promoted.Do(t.Context(), "REPLICAOF", "NO", "ONE")
	must(t, err)
	var other *redistest.Node
	for _, n := range c.Nodes[1:] {
		if n != promoted {
			other = n
		}
	}
	makeReplicaOf(t, other, promoted.Addr)
	env.switchMaster(promoted.Addr)
	env.announceReplicas(promoted, other)
	env.waitForServingReplica(c, func(n *redistest.Node) bool { return n == other })
	a.doExpectPrefix("-READONLY ", "SET", "k", "v")
	a.doExpect("$-1\r\n", "GET", "k")
}

// TestReplicaRoleBalancesEventualReads checks that reads with eventual consistency are spread over
// the replicas, and that preferred replicas are used first.
func TestReplicaRoleBalancesEventualReads(t *testing.T) {
	c := redistest.New(t, redistest.Options{Replicas: 2})
	preferred := c.Nodes[2].Addr
	for _, prefer := range []string{"", preferred} {
		t.Run(prefer, func(t *testing.T) {
			env := newReplicaRoleEnv(t, c, func(cfg *config.Config) {
				l := &cfg.Listeners[0]
				if l.Mode, l.Consistency = config.Shared, config.Eventual; prefer != "" {
					l.Prefer = make([]config.AddressPattern, 1)
					must(t, l.Prefer[0].UnmarshalText([]byte(prefer)))
				}
			})
			a, b := env.dial(), env.dial()
			readsByReplica := func() map[string]uint64 {
				counts := map[string]uint64{}
				for _, r := range env.proxy.Stats().Masters[0].Reads {
					counts[r.Address] = r.Answered
				}
				return counts
			}
			eventually(t, "the expected replicas to answer", func() bool {
				a.sendCommand("GET", "k")
				b.doExpect("$-1\r\n", "GET", "k")
				a.expect("$-1\r\n")
				return readsByReplica()[preferred] > 0 && (prefer != "" || readsByReplica()[c.Nodes[1].Addr] > 0)
			})
			if before := readsByReplica()[c.Nodes[1].Addr]; prefer != "" {
				for range 100 {
					a.doExpect("$-1\r\n", "GET", "k")
				}
				if n := readsByReplica()[c.Nodes[1].Addr]; n-before > 10 { // It takes a few reads when a busy machine delays the preferred replica.
					t.Errorf("the other replica answered %d reads, want at most 10", n-before)
				}
			}
		})
	}
}

// TestReplicaRoleSurvivesReplicaReconfiguration imitates a Sentinel after a failover: it points the
// replica at the new master and closes all connections to it. The proxy's clients must stay
// connected, except for subscribers, which miss what is published until they have subscribed again.
func TestReplicaRoleSurvivesReplicaReconfiguration(t *testing.T) {
	for _, kind := range []string{"normal", "pubsub"} {
		t.Run(kind, func(t *testing.T) {
			c := redistest.New(t, redistest.Options{Replicas: 2})
			env := newReplicaRoleEnv(t, c, func(cfg *config.Config) { cfg.Listeners[0].Mode = config.Dedicated })
			a := env.dial()
			a.doExpect("$-1\r\n", "GET", "k")
			if kind == "pubsub" {
				a.doExpect(array(bulk("subscribe"), bulk("ch"), integer(1)), "SUBSCRIBE", "ch")
			}
			serving := env.waitForServingReplica(c, func(*redistest.Node) bool { return true })
			promoted := c.Nodes[1]
			if promoted == serving {
				promoted = c.Nodes[2]
			}
			env.doOnNode(promoted, "REPLICAOF", "NO", "ONE")
			makeReplicaOf(t, serving, promoted.Addr)
			env.doOnNode(serving, "CLIENT", "KILL", "TYPE", kind)
			if kind == "normal" {
				a.doExpect("$-1\r\n", "GET", "k")
				return
			}
			a.expectClosed()
		})
	}
}
