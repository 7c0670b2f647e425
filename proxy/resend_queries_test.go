package proxy

import (
	"slices"
	"strings"
	"testing"

	"holdfast/config"
	"holdfast/internal/testkit/redistest"
)

// TestUnansweredQueriesAreResent kills a real node that has received commands without the readonly
// flag. Those that change nothing must be answered by the next node of the listener's role.
func TestUnansweredQueriesAreResent(t *testing.T) {
	// On a shared listener, only the first pipeline uses a shared upstream.
	pipelines := [][]string{
		{"ROLE", "INFO replication", "PING", "ECHO x", "TIME", "LASTSAVE", "COMMAND COUNT", "command info get", "ACL WHOAMI", "ACL CAT",
			"MEMORY STATS", "MEMORY PURGE", "PUBSUB NUMPAT", "FUNCTION LIST", "OBJECT HELP", "CLUSTER NODES", "SCRIPT EXISTS x", "SCRIPT FLUSH"},
		{"CONFIG GET port", "CONFIG SET maxmemory 0", "ACL LOG", "ACL LOG RESET", "ACL USERS", "SLOWLOG GET", "SLOWLOG RESET", "LATENCY LATEST",
			"MODULE LIST", "CLIENT LIST", "SENTINEL MASTERS"},
	}
	changes := []string{"MEMORY PURGE", "SCRIPT FLUSH", "CONFIG SET maxmemory 0", "ACL LOG RESET", "SLOWLOG RESET"}
	for name, listener := range map[string]struct {
		mode  config.Mode
		role  config.Role
		reads config.Reads
	}{
		"shared":             {config.Shared, config.RoleMaster, config.FromMaster},
		"dedicated":          {config.Dedicated, config.RoleMaster, config.FromMaster},
		"replica reads":      {config.Shared, config.RoleMaster, config.FromReplicas},
		"replica, shared":    {config.Shared, config.RoleReplica, config.FromMaster},
		"replica, dedicated": {config.Dedicated, config.RoleReplica, config.FromMaster},
	} {
		t.Run(name, func(t *testing.T) {
			cluster := redistest.New(t, redistest.Options{Replicas: 2})
			env := newReplicaReadsEnv(t, cluster, func(cfg *config.Config) {
				l := &cfg.Listeners[0]
				l.Mode, l.Role, l.Reads = listener.mode, listener.role, listener.reads
			})
			serving, wantRole := cluster.Nodes[0], "master"
			if listener.role == config.RoleReplica {
				serving, wantRole = env.waitForServingReplica(cluster, func(n *redistest.Node) bool { return n != cluster.Nodes[0] }), "slave"
			}
			clients, query, change := env.dialMany(len(pipelines)), env.dial(), env.dial()
			for _, tx := range []*client{query, change} {
				tx.send(encodePipeline("MULTI", "ROLE"))
				tx.expect(ok, queued)
			}
			query.doExpect(queued, "HELLO", "3")
			// A frozen node completes no handshake, so each client needs its upstream now.
			clients[1].doExpect(ok, "WATCH", "k")
			clients[0].doExpectPrefix("*", "ROLE")
			env.ignoreSilence()
			if err := serving.Freeze(); err != nil {
				t.Fatal(err)
			}
			accepted := env.totalAccepted()
			for i, c := range clients {
				c.send(encodePipeline(pipelines[i]...))
				accepted += uint64(len(pipelines[i]))
			}
			query.send(encodePipeline("CONFIG GET port", "CLIENT GETNAME", "GET k", "EXEC"))
			change.send(encodePipeline("SLOWLOG RESET", "EXEC"))
			eventually(t, "all commands to be sent", func() bool { return env.totalAccepted() == accepted+6 && env.allSent() })
			serving.Kill()
			if listener.role == config.RoleMaster {
				env.doOnNode(cluster.Nodes[1], "REPLICAOF", "NO", "ONE")
				env.switchMaster(cluster.Nodes[1].Addr)
			}

			for i, c := range clients {
				for _, words := range pipelines[i] {
					reply := c.read()
					switch uncertain := strings.HasPrefix(reply, "-UNCERTAIN "); {
					case uncertain != slices.Contains(changes, words):
						t.Errorf("%s: reply = %q", words, truncateForLog(reply))
					case (words == "ROLE" || words == "INFO replication") && !strings.Contains(reply, wantRole+"\r\n"):
						t.Errorf("%s: reply = %q, want role %s", words, reply, wantRole)
					}
				}
			}
			change.expectPrefix("-UNCERTAIN ")
			change.expectPrefix("-UNCERTAIN ")
			query.expect(queued, queued, queued)
			if reply := query.read(); !strings.HasPrefix(reply, "*5\r\n") || !strings.Contains(reply, bulk(wantRole)) {
				t.Errorf("EXEC = %q, want five results and role %s", reply, wantRole)
			}
			query.doExpect("_\r\n", "GET", "k")
		})
	}
}

// totalAccepted returns the number of commands accepted for masters and replicas.
func (env *testEnv) totalAccepted() (n uint64) {
	env.syncLoops()
	for _, m := range env.proxy.Stats().Masters {
		n += m.Counters.Accepted
	}
	return n
}

// The reply to a query describes the node, so a replica must not give it in place of the master.
func TestQueriesStayOnMaster(t *testing.T) {
	env := newReplicaReadsEnv(t, redistest.New(t, redistest.Options{Replicas: 1}), func(cfg *config.Config) { cfg.Listeners[0].Consistency = config.Eventual })
	c := env.writeAndAwaitReplicaRead("k", "v")
	for _, words := range []string{"ROLE", "INFO", "TIME", "LASTSAVE", "PUBSUB NUMPAT", "SCRIPT EXISTS x", "MEMORY STATS", "CONFIG GET port"} {
		before, _ := env.replicaReadCounts()
		reply := c.do(strings.Fields(words)...)
		if after, _ := env.replicaReadCounts(); after != before || reply[0] == '-' {
			t.Errorf("%s: replicas answered %d commands, want none; reply = %q", words, after-before, truncateForLog(reply))
		}
	}
}

// A query acknowledges no write, so a stale master's reply to it is delivered.
func TestStaleMasterAnswersQueries(t *testing.T) {
	env, a, b := newScriptedReplicaEnv(t)
	a.Handle("LASTSAVE", redistest.Raw(integer(7)))
	a.Handle("SLOWLOG", redistest.OK)
	a.Handle("PUBSUB", redistest.Raw(queued))
	exec, first := replyOnSignal(a, "EXEC", array(integer(0))), replyOnSignal(a, "MEMORY", array())
	c, tx := env.dial(), env.dial()
	tx.send(encodePipeline("MULTI", "PUBSUB NUMPAT", "EXEC"))
	tx.expect(ok, queued)
	c.send(encodePipeline("MEMORY STATS", "ROLE", "INFO replication", "SET k v", "LASTSAVE", "SLOWLOG RESET"))
	eventually(t, "all commands to be sent", func() bool { return env.counters().Accepted == 9 && env.allSent() })
	env.makeMasterStale(b.Addr())
	close(exec)
	close(first)
	for _, want := range []string{array(), "*3\r\n" + bulk("master"), "$", "-UNCERTAIN ", integer(7), "-UNCERTAIN "} {
		if got := c.read(); !strings.HasPrefix(got, want) {
			t.Errorf("received %q, want prefix %q", got, want)
		}
	}
	tx.expect(array(integer(0)))
}

// A stale master may already have been demoted. Its role must not reach the client.
func TestStaleMasterNeverReportsReplicaRole(t *testing.T) {
	padding := strings.Repeat("x", 3*maxBufferedReply)
	role := array(bulk("slave"), bulk("127.0.0.1"), integer(1), bulk("connected"), integer(0))
	for name, tc := range map[string]struct {
		pipeline    []string
		reply, want string // to the last command: from the old master, and as the client gets it
	}{
		"ROLE":       {[]string{"ROLE"}, role, bulk("master")},
		"INFO":       {[]string{"INFO everything"}, bulk("# Replication\r\nrole:slave\r\n"), "role:master"},
		"large INFO": {[]string{"INFO everything"}, bulk("# Replication\r\nrole:slave\r\n" + padding), "role:master"},
		"large EXEC": {[]string{"MULTI", "GET k", "ROLE", "EXEC"}, array(bulk(padding), role), "-UNCERTAIN "},
	} {
		t.Run(name, func(t *testing.T) {
			env, a, b := newScriptedReplicaEnv(t)
			c := env.dial()
			c.doExpect(pong, "PING") // the handshake is over before the node's replies change
			last := len(tc.pipeline) - 1
			for _, words := range tc.pipeline[:last] {
				if words != "MULTI" {
					a.Handle(strings.Fields(words)[0], redistest.Raw(queued))
				}
				c.do(strings.Fields(words)...)
			}
			release := replyOnSignal(a, strings.Fields(tc.pipeline[last])[0], tc.reply)
			c.send(encodeCommand(tc.pipeline[last]))
			eventually(t, "the command to be sent", func() bool { return env.counters().Accepted == uint64(last+2) && env.allSent() })
			env.makeMasterStale(b.Addr())
			close(release)
			eventually(t, "the reply to be handled", func() bool {
				n := env.counters()
				return n.RoleDenied > 0 || n.InFlight == 0
			})
			b.Update(func(st *redistest.NodeState) { st.Role = "master" })
			env.switchMaster(b.Addr())
			if got := c.read(); !strings.Contains(got, tc.want) {
				t.Errorf("reply = %q, want it to contain %q", truncateForLog(got), tc.want)
			}
		})
	}
}

// A query that follows a refused write is answered after that write, by the same node.
func TestQueryBehindRefusedWriteIsResent(t *testing.T) {
	env, a, b := newTwoNodeEnv(t, func(cfg *config.Config) { cfg.Listeners[0].Mode = config.Dedicated })
	a.Handle("SET", redistest.Error("READONLY You can't write against a read only replica."))
	for n, lastSave := range map[*redistest.ScriptedNode]int{a: 1, b: 2} {
		n.Handle("LASTSAVE", redistest.Raw(integer(lastSave)))
		n.Handle("SLOWLOG", redistest.OK)
	}
	c := env.dial()
	c.send(encodePipeline("SET k v", "LASTSAVE", "SLOWLOG RESET"))
	eventually(t, "the write to be refused twice", func() bool { return a.CountCommands("SET") > 1 })
	env.switchMaster(b.Addr())
	c.expect(ok, integer(2))
	c.expectPrefix("-UNCERTAIN ")
}

// Without a command table every command counts as a write, but a replica does not refuse them all.
func TestReplicaListenerDoesNotResendServerChanges(t *testing.T) {
	cluster := redistest.New(t, redistest.Options{Replicas: 2})
	for _, n := range cluster.Nodes {
		if _, err := n.Do(t.Context(), "ACL", "SETUSER", "default", "-command"); err != nil {
			t.Fatal(err)
		}
	}
	env := newReplicaRoleEnv(t, cluster)
	serving := env.waitForServingReplica(cluster, func(n *redistest.Node) bool { return n != cluster.Nodes[0] })
	c := env.dial()
	c.doExpect(ok, "WATCH", "k")
	if err := serving.Freeze(); err != nil {
		t.Fatal(err)
	}
	c.send(encodePipeline("GET k", "SET k v", "CONFIG GET maxmemory", "CONFIG SET maxmemory 1gb"))
	eventually(t, "all commands to be sent", func() bool { return env.totalAccepted() == 5 && env.allSent() })
	serving.Kill()
	c.expect("$-1\r\n")
	c.expectPrefix("-READONLY ")
	c.expect(array(bulk("maxmemory"), bulk("0")))
	c.expectPrefix("-UNCERTAIN ")
}
