package proxy

import (
	"fmt"
	"strconv"
	"strings"
	"testing"
	"time"

	"holdfast/config"
	"holdfast/internal/redistest"
)

// newDeputy starts a proxy whose clients are served by replicas alone, and waits until one of
// them is.
func newDeputy(t testing.TB, c *redistest.Cluster, overrides ...func(*config.Config)) *world {
	t.Helper()
	env := newWorld(t, c.Nodes[0].Addr, append([]func(*config.Config){func(cfg *config.Config) {
		cfg.Listeners[0].Role = config.RoleReplica
	}}, overrides...)...)
	env.follow(c.Nodes[0], c.Nodes[1:]...)
	env.deputy(c, func(n *redistest.Node) bool { return n != c.Nodes[0] })
	return env
}

// deputy waits until a node serves that is as wanted.
func (env *world) deputy(c *redistest.Cluster, match func(*redistest.Node) bool) (node *redistest.Node) {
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

// TestReplicaRoleUsesOnlyReplicas: clients are served as by a replica itself, and the master has nothing to do with them.
func TestReplicaRoleUsesOnlyReplicas(t *testing.T) {
	for _, server := range redistest.AvailableServers(t) {
		t.Run(server, func(t *testing.T) {
			c := redistest.New(t, redistest.Options{Server: server, Replicas: 2})
			env := newDeputy(t, c)
			master := c.Nodes[0]
			for i := range 500 {
				env.do(master, "SET", "k"+strconv.Itoa(i), "v")
			}
			a := env.dial()
			eventually(t, "the replica to have it", func() bool { return a.ask("GET", "k499") == bulk("v") })
			if info := a.ask("INFO", "replication"); !strings.Contains(info, "role:slave") {
				t.Errorf("answered by %q", info)
			}

			const readonly = "-READONLY You can't write against a read only replica.\r\n"
			a.send(lines("SET k v", "GET k0", "MULTI", "SET k v", "EXEC", "GET k1"))
			a.expect(readonly, bulk("v"), ok, readonly, "-EXECABORT Transaction discarded because of previous errors.\r\n", bulk("v"))
			if st := env.counters(); st.Resent != 0 || st.RoleDenied != 0 {
				t.Errorf("%+v", st)
			}

			if strings.HasPrefix(server, "valkey") {
				a.want(ok, "CLIENT", "CAPA", "redirect") // wants to be sent to the master
			}
			a.want(bulk("v"), "GET", "k0")
			a.want(readonly, "SET", "k", "v")

			seen := map[string]bool{}
			for cursor := "0"; ; {
				reply := a.ask("SCAN", cursor, "COUNT", "50")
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
				t.Errorf("SCAN has found %d of 500 keys", len(seen))
			}

			a.want(array(bulk("subscribe"), bulk("ch"), integer(1)), "SUBSCRIBE", "ch")
			env.do(master, "PUBLISH", "ch", "hello")
			a.expect(array(bulk("message"), bulk("ch"), bulk("hello")))
		})
	}
}

// TestReplicaRoleSurvivesReplicaCrash: its clients go on at another one, and are told the truth when there is none.
func TestReplicaRoleSurvivesReplicaCrash(t *testing.T) {
	c := redistest.New(t, redistest.Options{Replicas: 2})
	env := newDeputy(t, c, func(cfg *config.Config) { cfg.Hold.MaxWait = config.Duration(500 * time.Millisecond) })
	env.do(c.Nodes[0], "SET", "k", "v")
	readClient, subscriber := env.dial(), env.dial()
	eventually(t, "the replica to have it", func() bool { return readClient.ask("GET", "k") == bulk("v") })
	subscriber.want(array(bulk("subscribe"), bulk("ch"), integer(1)), "SUBSCRIBE", "ch")

	first := env.deputy(c, func(*redistest.Node) bool { return true })
	writeClient := env.dial()
	writeClient.wantPrefix("-READONLY ", "SET", "k", "w")
	txClient := env.dial()
	txClient.want(ok, "MULTI")
	txClient.want(queued, "GET", "k")
	must(t, first.Freeze())
	txClient.send(lines("EXEC", "MULTI", "GET k", "EXEC"))
	writeClient.cmd("SET", "k", "w")
	env.onLoop(env.p.loops[0], func(*loop) {}) // it is written
	first.Kill()
	readClient.want(bulk("v"), "GET", "k")
	writeClient.expectPrefix("-READONLY ")
	txClient.expect(array(bulk("v")), ok, queued, array(bulk("v")))
	second := env.deputy(c, func(n *redistest.Node) bool { return n != first })
	eventually(t, "the subscriber to be there again", func() bool { return fmt.Sprint(env.do(second, "PUBSUB", "NUMSUB", "ch")) == "[ch 1]" })
	env.do(c.Nodes[0], "PUBLISH", "ch", "hello")
	subscriber.expect(array(bulk("message"), bulk("ch"), bulk("hello")))

	second.Kill()
	readClient.cmd("GET", "k")
	readClient.expectPrefix(`-MASTERDOWN no replica for "mymaster/replicas" after waiting `)
	must(t, first.Restart(t.Context(), redistest.KeepData))
	defer first.Kill()
	eventually(t, "a replica to serve", func() bool { return readClient.ask("GET", "k") == bulk("v") })
}

// TestReplicaRoleLeavesPromotedReplica: its clients go to another one, and write nowhere.
func TestReplicaRoleLeavesPromotedReplica(t *testing.T) {
	c := redistest.New(t, redistest.Options{Replicas: 2})
	env := newDeputy(t, c)
	a := env.dial()
	a.want("$-1\r\n", "GET", "k")
	promoted := env.deputy(c, func(*redistest.Node) bool { return true })
	_, err := promoted.Do(t.Context(), "REPLICAOF", "NO", "ONE")
	must(t, err)
	var other *redistest.Node
	for _, n := range c.Nodes[1:] {
		if n != promoted {
			other = n
		}
	}
	follow(t, other, promoted.Addr)
	env.move(promoted.Addr)
	env.follow(promoted, other)
	env.deputy(c, func(n *redistest.Node) bool { return n == other })
	a.wantPrefix("-READONLY ", "SET", "k", "v")
	a.want("$-1\r\n", "GET", "k")
}

// TestReplicaRoleBalancesEventualReads by clients who do not mind how old it is, and those nearby come first.
func TestReplicaRoleBalancesEventualReads(t *testing.T) {
	c := redistest.New(t, redistest.Options{Replicas: 2})
	preferred := c.Nodes[2].Addr
	for _, prefer := range []string{"", preferred} {
		t.Run(prefer, func(t *testing.T) {
			env := newDeputy(t, c, func(cfg *config.Config) {
				l := &cfg.Listeners[0]
				if l.Mode, l.Consistency = config.Shared, config.Eventual; prefer != "" {
					l.Prefer = make([]config.AddressPattern, 1)
					must(t, l.Prefer[0].UnmarshalText([]byte(prefer)))
				}
			})
			a, b := env.dial(), env.dial()
			readsByReplica := func() map[string]uint64 {
				counts := map[string]uint64{}
				for _, r := range env.p.Stats().Masters[0].Reads {
					counts[r.Address] = r.Answered
				}
				return counts
			}
			eventually(t, "those to answer that should", func() bool {
				a.cmd("GET", "k")
				b.want("$-1\r\n", "GET", "k")
				a.expect("$-1\r\n")
				return readsByReplica()[preferred] > 0 && (prefer != "" || readsByReplica()[c.Nodes[1].Addr] > 0)
			})
			if before := readsByReplica()[c.Nodes[1].Addr]; prefer != "" {
				for range 100 {
					a.want("$-1\r\n", "GET", "k")
				}
				if n := readsByReplica()[c.Nodes[1].Addr]; n-before > 10 { // it helps out when a busy machine keeps the other waiting
					t.Errorf("another has answered %d times", n-before)
				}
			}
		})
	}
}

// TestReplicaRoleSurvivesReplicaReconfiguration: after a failover a Sentinel has it follow the new master and closes all
// connections to it. Its clients keep theirs.
func TestReplicaRoleSurvivesReplicaReconfiguration(t *testing.T) {
	for _, kind := range []string{"normal", "pubsub"} {
		t.Run(kind, func(t *testing.T) {
			c := redistest.New(t, redistest.Options{Replicas: 2})
			env := newDeputy(t, c, func(cfg *config.Config) { cfg.Listeners[0].Mode = config.Dedicated })
			a := env.dial()
			a.want("$-1\r\n", "GET", "k")
			if kind == "pubsub" {
				a.want(array(bulk("subscribe"), bulk("ch"), integer(1)), "SUBSCRIBE", "ch")
			}
			serving := env.deputy(c, func(*redistest.Node) bool { return true })
			promoted := c.Nodes[1]
			if promoted == serving {
				promoted = c.Nodes[2]
			}
			env.do(promoted, "REPLICAOF", "NO", "ONE")
			follow(t, serving, promoted.Addr)
			env.do(serving, "CLIENT", "KILL", "TYPE", kind)
			if kind == "normal" {
				a.want("$-1\r\n", "GET", "k")
				return
			}
			eventually(t, "the subscriber to be there again", func() bool { return fmt.Sprint(env.do(serving, "PUBSUB", "NUMSUB", "ch")) == "[ch 1]" })
			env.do(promoted, "PUBLISH", "ch", "hello")
			a.expect(array(bulk("message"), bulk("ch"), bulk("hello")))
		})
	}
}
