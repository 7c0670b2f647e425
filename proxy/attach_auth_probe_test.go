package proxy

import (
	"os"
	"strings"
	"testing"

	"holdfast/internal/testkit/redistest"
	"holdfast/proxy/command"
)

// TestNewClientsSeeCurrentAuthSettings adds and removes a password on the node between clients.
// Clients that were already admitted keep their access, and all clients get the same replies as on
// a direct connection.
func TestNewClientsSeeCurrentAuthSettings(t *testing.T) {
	skipUnlessShared(t)
	node := startRedis(t)
	env := newTestEnv(t, node.Addr)
	commands := []string{"GET k", "SET k mine", "SELECT 1", "CLIENT SETNAME me", "CLIENT ID", "HELLO 3", "MULTI", "SUBSCRIBE ch", "BLPOP l 0.01",
		"EVALSHA x 0", "WATCH k", "CONFIG GET port", "NONSENSE", "PING"}
	existing := env.dial()
	existing.doExpect(ok, "SET", "k", "v")
	idle := env.dial()
	eventually(t, "the idle client to be admitted", func() (admitted bool) {
		env.runOnLoop(env.proxy.loops[0], func(l *loop) {
			for _, slot := range l.slots {
				admitted = admitted || slot.session != nil && slot.session.upstream == nil && slot.session.auth.access == accessOpen
			}
		})
		return admitted
	})
	admin := dialTo(t, node.Addr)
	for _, authCmds := range []struct{ on, off string }{
		{"CONFIG SET requirepass pw", "CONFIG SET requirepass "},
		{"ACL SETUSER default off", "ACL SETUSER default on"},
		{"ACL SETUSER default resetpass >pw", "ACL SETUSER default nopass"},
	} {
		admin.doExpect(ok, strings.Split(authCmds.on, " ")...)
		for _, cmd := range commands {
			direct, c := dialTo(t, node.Addr), env.dial()
			want := direct.do(strings.Fields(cmd)...)
			if !strings.HasPrefix(want, "-") {
				t.Fatalf("%s: direct reply = %q, want an error", cmd, want)
			}
			c.doExpect(want, strings.Fields(cmd)...)
			c.doExpect(want, strings.Fields(cmd)...)
			existing.doExpect(bulk("v"), "GET", "k")
			direct.close()
			c.close()
		}
		idle.doExpect(bulk("v"), "GET", "k")
		unauthenticated := env.dial()
		unauthenticated.doExpectPrefix("-NOAUTH ", "PING")
		admin.doExpect(ok, strings.Split(authCmds.off, " ")...)
		env.dial().doExpect(bulk("v"), "GET", "k")
		unauthenticated.doExpect(bulk("v"), "GET", "k")
		existing.doExpect(ok, "SET", "k", "v")
	}
	env.checkSharedPools()
}

// newEnvAfterAuthProbe returns a test environment whose node has the key k and has answered an auth
// probe (RESET) for a new client.
func newEnvAfterAuthProbe(t *testing.T) (env *testEnv, a *redistest.ScriptedNode) {
	skipUnlessShared(t)
	env, a, _ = newTwoNodeEnv(t)
	a.Handle("RESET", redistest.Raw("+RESET\r\n"))
	env.dial().doExpect(ok, "SET", "k", "v")
	env.dial().doExpect(bulk("v"), "GET", "k")
	return env, a
}

// TestAuthProbeReusesItsConnection checks that only the first new client causes a dial, and that
// clients that connect together share a probe.
func TestAuthProbeReusesItsConnection(t *testing.T) {
	env, a := newEnvAfterAuthProbe(t)
	opened, probes := env.counters().UpstreamsOpened, a.CountCommands("RESET")
	var clients []*client
	entered, resume := make(chan struct{}), make(chan struct{})
	env.proxy.loops[0].post(func(*loop) { close(entered); <-resume })
	<-entered
	for range 50 {
		c := env.dial()
		c.sendCommand("GET", "k")
		clients = append(clients, c)
	}
	eventually(t, "all clients to be accepted", func() bool { return env.proxy.Stats().Clients >= 50 })
	close(resume)
	for _, c := range clients {
		c.expect(bulk("v"))
	}
	if n := env.counters().UpstreamsOpened - opened; n > 0 {
		t.Errorf("%d upstreams were opened for the new clients, want 0", n)
	}
	if n := a.CountCommands("RESET") - probes; n > 5 {
		t.Errorf("%d auth probes were sent, want at most 5", n)
	}
}

// TestAuthProbeRecoversFromBlackholedConnection covers a node that answers only on new connections,
// as when a firewall has dropped its state or this machine's address has changed.
func TestAuthProbeRecoversFromBlackholedConnection(t *testing.T) {
	env, a := newEnvAfterAuthProbe(t)
	a.Handle("RESET", redistest.Hang)
	env.dial().doExpect(bulk("v"), "GET", "k")
}

// TestAuthProbeOnNodeWithoutReset checks that such a node is probed with a new connection, at most
// once a second.
func TestAuthProbeOnNodeWithoutReset(t *testing.T) {
	skipUnlessShared(t)
	env, a, _ := newTwoNodeEnv(t)
	a.Handle("RESET", redistest.Error("ERR unknown command 'RESET'"))
	for range 20 {
		env.dial().doExpect("$-1\r\n", "GET", "k")
	}
	if n := env.counters().UpstreamsOpened; n > 8 {
		t.Errorf("%d upstreams were opened for 20 clients, want at most 8", n)
	}
	if n := a.CountCommands("RESET"); n > 1 {
		t.Errorf("RESET was sent %d times, want at most once", n)
	}
}

// TestUnauthenticatedClientsHaveRedisLimits checks that, if Redis requires a login, its request
// limits for unauthenticated clients apply from a client's first byte until it has logged in.
func TestUnauthenticatedClientsHaveRedisLimits(t *testing.T) {
	node := startRedisWithPassword(t, "secret")
	env := newTestEnv(t, node.Addr)
	for name, input := range map[string]string{
		"a long argument":                 "*2\r\n$5\r\nWATCH\r\n$1040000\r\n" + strings.Repeat("x", 1000),
		"many arguments":                  "*100\r\n$5\r\nWATCH\r\n",
		"a large command":                 "*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$5000000\r\n" + strings.Repeat("x", 100000),
		"huge bulk length":                "*2\r\n$5\r\nWATCH\r\n$100000000\r\n",
		"after other commands":            encodePipeline("PING", "GET k") + "*11\r\n",
		"after a refused login":           encodePipeline("AUTH wrong") + "*2\r\n$4\r\nAUTH\r\n$16385\r\n",
		"after a login and RESET":         encodePipeline("AUTH secret", "PING", "RESET", "PING") + "*11\r\n",
		"at the limit":                    "*10\r\n" + strings.Repeat("$1\r\nx\r\n", 10) + encodePipeline("QUIT"),
		"over the limit after AUTH":       encodePipeline("AUTH secret") + string(command.Encode("MGET", "1", "2", "3", "4", "5", "6", "7", "8", "9", "10", "11")) + encodePipeline("QUIT"),
		"over the limit after HELLO AUTH": encodePipeline("HELLO 3 AUTH default secret") + string(command.Encode("DEL", strings.Repeat("x", 20000))) + encodePipeline("QUIT"),
	} {
		if os.Getenv("HOLDFAST_TEST_SERVER") == "valkey-9" && strings.HasSuffix(name, "RESET") {
			continue // Valkey 9 parses a whole packet with the limits from before RESET.
		}
		direct, c := dialTo(t, node.Addr), env.dial()
		for _, c := range []*client{direct, c} {
			_, _ = c.nc.Write([]byte(input)) // The connection may be closed during the write.
		}
		for {
			want, err := direct.tryRead()
			got, proxyErr := c.tryRead()
			if strings.HasPrefix(want, "%7") {
				want, got = want[:2], got[:min(2, len(got))] // The HELLO reply contains the connection's ID.
			}
			if got != want || (err == nil) != (proxyErr == nil) {
				t.Errorf("%s: proxy reply = %q, %v; direct reply = %q, %v", name, truncateForLog(got), proxyErr, truncateForLog(want), err)
			}
			if err != nil || proxyErr != nil {
				break
			}
		}
		direct.close()
		c.close()
	}
}

// TestViewChangeWhileAuthProbeIsQueued checks that a new client is served when a View change
// cancels the queued dial for its auth probe.
func TestViewChangeWhileAuthProbeIsQueued(t *testing.T) {
	skipUnlessShared(t)
	env, _, b := newTwoNodeEnv(t)
	env.runOnLoop(env.proxy.loops[0], func(l *loop) { l.activeDials += maxConcurrentDials })
	c := env.dial()
	c.sendCommand("SET", "k", "v")
	eventually(t, "the client to be held", func() bool { return env.proxy.Stats().Masters[0].Waiting == 1 })
	env.switchMaster(b.Addr())
	env.waitForViewApplied()
	env.runOnLoop(env.proxy.loops[0], func(l *loop) {
		l.activeDials -= maxConcurrentDials
		l.startQueuedDials()
	})
	c.expect(ok)
}

// A login is sent without waiting for the probe. One that fails gives its client nothing.
func TestLoginDoesNotWaitForAuthProbe(t *testing.T) {
	disableStallRerouting(t)
	env, a := newEnvAfterAuthProbe(t)
	a.Handle("AUTH", redistest.OK)
	first := env.dial()
	first.doExpect(ok, "AUTH", "app", "word")
	eventually(t, "the login's connection to be a spare", func() bool { return env.numPinned() == 0 })
	env.addSpares(env.group.Tracker("mymaster").View())
	gate := env.gateCommand(a, "RESET", redistest.Raw("+RESET\r\n"))

	c := env.dial()
	c.send(encodePipeline("AUTH app word", "GET k"))
	c.expect(ok, bulk("v"))

	const wrong = "WRONGPASS invalid username-password pair or user is disabled."
	a.Handle("AUTH", redistest.Error(wrong))
	gets := a.CountCommands("GET")
	changed, unknown := env.dial(), env.dial()
	changed.send(encodePipeline("AUTH app word", "GET k"))
	unknown.send(encodePipeline("AUTH other word", "GET k"))
	changed.expect("-" + wrong + "\r\n")
	eventually(t, "both clients to wait for the probe", func() bool {
		waiting := 0
		env.proxy.forEachSession(func(_ *loop, s *session) {
			waiting += oneIf(s.needsAuthProbe() && s.phase == phaseWaiting && s.in.hasUnparsed())
		})
		return waiting == 2
	})
	if a.CountCommands("GET") != gets {
		t.Error("a command was sent after a failed login, before the probe was answered")
	}
	gate.open()
	changed.expect(bulk("v"))
	unknown.expect("-"+wrong+"\r\n", bulk("v"))
}
