package proxy

import (
	"slices"
	"strings"
	"testing"

	"holdfast/config"
	"holdfast/internal/testkit/redistest"
	"holdfast/internal/testkit/redistest/oldserver"
)

// startOldServer starts a node, and returns the address at which it has an old version.
type startOldServer func(password string) (n *redistest.Node, addr string)

func forEachOldServer(t *testing.T, test func(t *testing.T, start startOldServer)) {
	for _, version := range []string{"3.2", "5.0", redistest.Redis60, redistest.Redis62} {
		t.Run(version, func(t *testing.T) {
			test(t, func(password string) (*redistest.Node, string) {
				if strings.HasPrefix(version, "redis") {
					n := redistest.New(t, redistest.Options{Server: redistest.RequireServer(t, version), Password: password}).Nodes[0]
					return n, n.Addr
				}
				n := startRedisWithPassword(t, password)
				return n, oldserver.Imitate(t, n, version)
			})
		})
	}
}

// expectPopIsIsolated checks that a blocked pop delays no other client, and ends with its own.
func (env *testEnv) expectPopIsIsolated(n *redistest.Node, pop string) {
	env.t.Helper()
	worker, producer := env.dial(), env.dial()
	producer.doExpect(pong, "PING")
	worker.send(encodeCommand(pop))
	env.waitForBlockedClients(n, 1)
	producer.doExpect(integer(1), "RPUSH", "q", "job")
	if got := worker.read(); !strings.Contains(got, "job") {
		env.t.Fatalf("%s = %q, want the job", pop, got)
	}
	worker.send(encodeCommand(pop))
	env.waitForBlockedClients(n, 1)
	worker.close()
	env.waitForBlockedClients(n, 0)
	producer.doExpect(integer(1), "RPUSH", "q", "next")
	producer.doExpect(bulk("next"), "LPOP", "q")
}

func TestOldServerPopIsIsolated(t *testing.T) {
	forEachOldServer(t, func(t *testing.T, start startOldServer) {
		n, addr := start("")
		env := newTestEnv(t, addr)
		for _, pop := range []string{"BLPOP q 0", "brpop other q 1000", "BRPOPLPUSH q taken 0"} {
			env.expectPopIsIsolated(n, pop)
		}
	})
}

func TestUndescribedPopIsIsolated(t *testing.T) {
	for name, c := range map[string]struct{ args, pop string }{
		"COMMAND renamed":   {"--rename-command COMMAND other", "BLPOP q 0"},
		"COMMAND forbidden": {"--user default on nopass ~* +@all -command", "BLPOP q 0"},
		"pop renamed":       {"--rename-command BLPOP TAKE", "TAKE q 0"},
	} {
		t.Run(name, func(t *testing.T) {
			n := startRedis(t, strings.Fields(c.args)...)
			newTestEnv(t, n.Addr).expectPopIsIsolated(n, c.pop)
		})
	}
}

// The old master is demoted first, so holdfast gets its errors in that version's words.
func TestOldServerCommandsSurviveFailover(t *testing.T) {
	forEachOldServer(t, func(t *testing.T, start startOldServer) {
		one, oneAddr := start("")
		two, twoAddr := start("")
		env := newTestEnv(t, oneAddr)
		worker, writer := env.dial(), env.dial()
		writer.doExpect(pong, "PING")
		worker.sendCommand("BLPOP", "q", "1000")
		env.waitForBlockedClients(one, 1)
		host, port, _ := strings.Cut(two.Addr, ":")
		env.doOnNode(one, "SLAVEOF", host, port)
		writer.sendCommand("INCR", "n")
		// A write whose refusal is still on its way at the switch is uncertain.
		eventually(t, "the writer to be held", func() bool {
			return slices.ContainsFunc(env.proxy.Clients(), func(c ClientStats) bool {
				return c.Address == writer.nc.LocalAddr().String() && c.State == "waiting"
			})
		})
		env.switchMaster(twoAddr)
		writer.expect(integer(1))
		writer.doExpect(integer(1), "RPUSH", "q", "job")
		worker.expect(array(bulk("q"), bulk("job")))
	})
}

func TestOldServerClientLogsInItself(t *testing.T) {
	forEachOldServer(t, func(t *testing.T, start startOldServer) {
		_, oneAddr := start("secret")
		_, twoAddr := start("secret")
		_, otherPasswordAddr := start("other")
		env := newTestEnv(t, oneAddr)
		a, stranger := env.dial(), env.dial()
		a.doExpectPrefix("-NOAUTH", "GET", "k")
		a.doExpect(ok, "AUTH", "secret")
		a.doExpect(ok, "SET", "k", "v")
		stranger.doExpectPrefix("-NOAUTH", "GET", "k")
		env.switchMaster(twoAddr)
		a.doExpect(integer(1), "INCR", "n")
		stranger.doExpectPrefix("-NOAUTH", "GET", "k")
		env.switchMaster(otherPasswordAddr)
		a.sendCommand("INCR", "n")
		if reply, err := a.tryRead(); err == nil && !strings.Contains(reply, "login") {
			t.Errorf("with a password that the master refuses, the reply is %q", reply)
		}
		a.expectClosed()
	})
}

func TestOldServerUnblocksClientByID(t *testing.T) {
	n := startRedis(t)
	env := newTestEnv(t, oldserver.Imitate(t, n, "5.0"))
	worker := env.dial()
	id := strings.Trim(worker.do("CLIENT", "ID"), ":\r\n")
	worker.sendCommand("BLPOP", "q", "0")
	env.waitForBlockedClients(n, 1)
	env.dial().doExpect(integer(1), "CLIENT", "UNBLOCK", id)
	worker.expect("*-1\r\n")
}

func TestOldServerDoesNotAnswerRESP3ClientInRESP2(t *testing.T) {
	old := oldserver.Imitate(t, startRedis(t), "5.0")
	env := newTestEnv(t, startRedis(t).Addr)
	a := env.dial()
	a.doExpectPrefix("%", "HELLO", "3")
	env.switchMaster(old)
	a.sendCommand("HGETALL", "h")
	if reply, err := a.tryRead(); err == nil && reply[0] != '-' {
		t.Fatalf("HGETALL = %q, want an error or a close", reply)
	}
	a.expectClosed()
}

// Without replication ids, the master answers.
func TestOldServerReadsSeeWrites(t *testing.T) {
	forEachOldServer(t, func(t *testing.T, start startOldServer) {
		master, masterAddr := start("secret")
		replica, replicaAddr := start("secret")
		_, port, _ := strings.Cut(replicaAddr, ":")
		_, err := replica.Do(t.Context(), "CONFIG", "SET", "replica-announce-port", port)
		must(t, err)
		makeReplicaOf(t, replica, master.Addr)
		env := newTestEnv(t, masterAddr, withReplicaReads, withListenerPassword, func(cfg *config.Config) { cfg.Redis.Password = "secret" })
		env.announceReplicas(master, &redistest.Node{Addr: replicaAddr, Name: "replica"})
		a := env.dial()
		a.doExpect(ok, "AUTH", "secret")
		for n := range 50 {
			a.doExpect(integer(n+1), "RPUSH", "l", "x")
			a.doExpect(integer(n+1), "LLEN", "l")
		}
		if env.tracker.MasterVersion().Major > 3 {
			env.awaitReplicaReads(5, func() { a.doExpect(integer(50), "LLEN", "l") })
		}
	})
}
