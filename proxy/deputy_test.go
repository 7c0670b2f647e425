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
func newDeputy(t testing.TB, c *redistest.Cluster, changes ...func(*config.Config)) *world {
	t.Helper()
	w := newWorld(t, c.Nodes[0].Addr, append([]func(*config.Config){func(cfg *config.Config) {
		cfg.Listeners[0].Role = config.RoleReplica
	}}, changes...)...)
	w.follow(c.Nodes[0], c.Nodes[1:]...)
	w.deputy(c, func(n *redistest.Node) bool { return n != c.Nodes[0] })
	return w
}

// deputy waits until a node serves that is as wanted.
func (w *world) deputy(c *redistest.Cluster, wanted func(*redistest.Node) bool) (who *redistest.Node) {
	w.t.Helper()
	d := w.group.ReplicaSelector(w.cfg.Listeners[0])
	eventually(w.t, "a replica to serve", func() bool {
		v := d.View()
		for _, n := range c.Nodes {
			if v.Serving() && n.Addr == v.Master && wanted(n) {
				who = n
			}
		}
		return who != nil
	})
	return who
}

// TestReplicasAlone: clients are served as by a replica itself, and the master has nothing to do with them.
func TestReplicasAlone(t *testing.T) {
	for _, server := range redistest.AvailableServers(t) {
		t.Run(server, func(t *testing.T) {
			c := redistest.New(t, redistest.Options{Server: server, Replicas: 2})
			w := newDeputy(t, c)
			master := c.Nodes[0]
			for i := range 500 {
				w.do(master, "SET", "k"+strconv.Itoa(i), "v")
			}
			a := w.dial()
			eventually(t, "the replica to have it", func() bool { return a.ask("GET", "k499") == bulk("v") })
			if info := a.ask("INFO", "replication"); !strings.Contains(info, "role:slave") {
				t.Errorf("answered by %q", info)
			}

			const readonly = "-READONLY You can't write against a read only replica.\r\n"
			a.send(lines("SET k v", "GET k0", "MULTI", "SET k v", "EXEC", "GET k1"))
			a.expect(readonly, bulk("v"), ok, readonly, "-EXECABORT Transaction discarded because of previous errors.\r\n", bulk("v"))
			if st := w.counters(); st.Resent != 0 || st.RoleDenied != 0 {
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
			w.do(master, "PUBLISH", "ch", "hello")
			a.expect(array(bulk("message"), bulk("ch"), bulk("hello")))
		})
	}
}

// TestReplicaThatServesGoes: its clients go on at another one, and are told the truth when there is none.
func TestReplicaThatServesGoes(t *testing.T) {
	c := redistest.New(t, redistest.Options{Replicas: 2})
	w := newDeputy(t, c, func(cfg *config.Config) { cfg.Hold.MaxWait = config.Duration(500 * time.Millisecond) })
	w.do(c.Nodes[0], "SET", "k", "v")
	reading, listening := w.dial(), w.dial()
	eventually(t, "the replica to have it", func() bool { return reading.ask("GET", "k") == bulk("v") })
	listening.want(array(bulk("subscribe"), bulk("ch"), integer(1)), "SUBSCRIBE", "ch")

	first := w.deputy(c, func(*redistest.Node) bool { return true })
	writing := w.dial()
	writing.wantPrefix("-READONLY ", "SET", "k", "w")
	whole := w.dial()
	whole.want(ok, "MULTI")
	whole.want(queued, "GET", "k")
	must(t, first.Freeze())
	whole.send(lines("EXEC", "MULTI", "GET k", "EXEC"))
	writing.cmd("SET", "k", "w")
	w.onLoop(w.p.loops[0], func(*loop) {}) // it is written
	first.Kill()
	reading.want(bulk("v"), "GET", "k")
	writing.expectPrefix("-READONLY ")
	whole.expect(array(bulk("v")), ok, queued, array(bulk("v")))
	second := w.deputy(c, func(n *redistest.Node) bool { return n != first })
	eventually(t, "the subscriber to be there again", func() bool { return fmt.Sprint(w.do(second, "PUBSUB", "NUMSUB", "ch")) == "[ch 1]" })
	w.do(c.Nodes[0], "PUBLISH", "ch", "hello")
	listening.expect(array(bulk("message"), bulk("ch"), bulk("hello")))

	second.Kill()
	reading.cmd("GET", "k")
	reading.expectPrefix(`-MASTERDOWN no replica for "mymaster/replicas" after waiting `)
	must(t, first.Restart(t.Context(), redistest.KeepData))
	defer first.Kill()
	eventually(t, "a replica to serve", func() bool { return reading.ask("GET", "k") == bulk("v") })
}

// TestReplicaThatIsPromotedServesNoMore: its clients go to another one, and write nowhere.
func TestReplicaThatIsPromotedServesNoMore(t *testing.T) {
	c := redistest.New(t, redistest.Options{Replicas: 2})
	w := newDeputy(t, c)
	a := w.dial()
	a.want("$-1\r\n", "GET", "k")
	heir := w.deputy(c, func(*redistest.Node) bool { return true })
	_, err := heir.Do(t.Context(), "REPLICAOF", "NO", "ONE")
	must(t, err)
	var other *redistest.Node
	for _, n := range c.Nodes[1:] {
		if n != heir {
			other = n
		}
	}
	follow(t, other, heir.Addr)
	w.move(heir.Addr)
	w.follow(heir, other)
	w.deputy(c, func(n *redistest.Node) bool { return n == other })
	a.wantPrefix("-READONLY ", "SET", "k", "v")
	a.want("$-1\r\n", "GET", "k")
}

// TestReplicasShareWhatIsRead by clients who do not mind how old it is, and those nearby come first.
func TestReplicasShareWhatIsRead(t *testing.T) {
	c := redistest.New(t, redistest.Options{Replicas: 2})
	near := c.Nodes[2].Addr
	for _, prefer := range []string{"", near} {
		t.Run(prefer, func(t *testing.T) {
			w := newDeputy(t, c, func(cfg *config.Config) {
				l := &cfg.Listeners[0]
				if l.Mode, l.Consistency = config.Shared, config.Eventual; prefer != "" {
					l.Prefer = make([]config.AddressPattern, 1)
					must(t, l.Prefer[0].UnmarshalText([]byte(prefer)))
				}
			})
			a, b := w.dial(), w.dial()
			by := func() map[string]uint64 {
				all := map[string]uint64{}
				for _, r := range w.p.Stats().Masters[0].Reads {
					all[r.Address] = r.Answered
				}
				return all
			}
			eventually(t, "those to answer that should", func() bool {
				a.cmd("GET", "k")
				b.want("$-1\r\n", "GET", "k")
				a.expect("$-1\r\n")
				return by()[near] > 0 && (prefer != "" || by()[c.Nodes[1].Addr] > 0)
			})
			if before := by()[c.Nodes[1].Addr]; prefer != "" {
				for range 100 {
					a.want("$-1\r\n", "GET", "k")
				}
				if n := by()[c.Nodes[1].Addr]; n-before > 10 { // it helps out when a busy machine keeps the other waiting
					t.Errorf("another has answered %d times", n-before)
				}
			}
		})
	}
}

// TestReplicaThatFollowsAnother: after a failover a Sentinel has it follow the new master and closes all
// connections to it. Its clients keep theirs.
func TestReplicaThatFollowsAnother(t *testing.T) {
	for _, kind := range []string{"normal", "pubsub"} {
		t.Run(kind, func(t *testing.T) {
			c := redistest.New(t, redistest.Options{Replicas: 2})
			w := newDeputy(t, c, func(cfg *config.Config) { cfg.Listeners[0].Mode = config.Dedicated })
			a := w.dial()
			a.want("$-1\r\n", "GET", "k")
			if kind == "pubsub" {
				a.want(array(bulk("subscribe"), bulk("ch"), integer(1)), "SUBSCRIBE", "ch")
			}
			here := w.deputy(c, func(*redistest.Node) bool { return true })
			heir := c.Nodes[1]
			if heir == here {
				heir = c.Nodes[2]
			}
			w.do(heir, "REPLICAOF", "NO", "ONE")
			follow(t, here, heir.Addr)
			w.do(here, "CLIENT", "KILL", "TYPE", kind)
			if kind == "normal" {
				a.want("$-1\r\n", "GET", "k")
				return
			}
			eventually(t, "the subscriber to be there again", func() bool { return fmt.Sprint(w.do(here, "PUBSUB", "NUMSUB", "ch")) == "[ch 1]" })
			w.do(heir, "PUBLISH", "ch", "hello")
			a.expect(array(bulk("message"), bulk("ch"), bulk("hello")))
		})
	}
}
