package proxy

import (
	"os"
	"strings"
	"testing"

	"holdfast/internal/redistest"
	"holdfast/proxy/command"
)

// TestNewClientsSeeCurrentAuthSettings: since the last client came, the node has been given a
// password, or has it no more. Who was let in stays in; everybody is told what a direct
// connection is told.
func TestNewClientsSeeCurrentAuthSettings(t *testing.T) {
	onlyShared(t)
	node := realRedis(t)
	env := newWorld(t, node.Addr)
	commands := []string{"GET k", "SET k mine", "SELECT 1", "CLIENT SETNAME me", "CLIENT ID", "HELLO 3", "MULTI", "SUBSCRIBE ch", "BLPOP l 0.01",
		"EVALSHA x 0", "WATCH k", "CONFIG GET port", "NONSENSE", "PING"}
	existing := env.dial()
	existing.want(ok, "SET", "k", "v")
	idle := env.dial()
	eventually(t, "who has said nothing yet to be let in", func() (admitted bool) {
		env.onLoop(env.p.loops[0], func(l *loop) {
			for _, slot := range l.slots {
				admitted = admitted || slot.session != nil && slot.session.upstream == nil && slot.session.auth.access == accessOpen
			}
		})
		return admitted
	})
	admin := dialTo(t, node.Addr)
	for _, lock := range []struct{ on, off string }{
		{"CONFIG SET requirepass pw", "CONFIG SET requirepass "},
		{"ACL SETUSER default off", "ACL SETUSER default on"},
		{"ACL SETUSER default resetpass >pw", "ACL SETUSER default nopass"},
	} {
		admin.want(ok, strings.Split(lock.on, " ")...)
		for _, cmd := range commands {
			direct, c := dialTo(t, node.Addr), env.dial()
			want := direct.ask(strings.Fields(cmd)...)
			if !strings.HasPrefix(want, "-") {
				t.Fatalf("%s: directly answered %q", cmd, want)
			}
			c.want(want, strings.Fields(cmd)...)
			c.want(want, strings.Fields(cmd)...)
			existing.want(bulk("v"), "GET", "k")
			direct.close()
			c.close()
		}
		idle.want(bulk("v"), "GET", "k")
		unauthenticated := env.dial()
		unauthenticated.wantPrefix("-NOAUTH ", "PING")
		admin.want(ok, strings.Split(lock.off, " ")...)
		env.dial().want(bulk("v"), "GET", "k")
		unauthenticated.want(bulk("v"), "GET", "k")
		existing.want(ok, "SET", "k", "v")
	}
	env.unmixed()
}

// newEnvAfterAuthProbe returns a world whose node has k, and was asked by RESET about a newcomer.
func newEnvAfterAuthProbe(t *testing.T) (env *world, a *redistest.ScriptedNode) {
	onlyShared(t)
	env, a, _ = twoNodes(t)
	a.Handle("RESET", redistest.Raw("+RESET\r\n"))
	env.dial().want(ok, "SET", "k", "v")
	env.dial().want(bulk("v"), "GET", "k")
	return env, a
}

// TestAuthProbeReusesItsConnection but the first, and those of one moment one question.
func TestAuthProbeReusesItsConnection(t *testing.T) {
	env, a := newEnvAfterAuthProbe(t)
	opened, probes := env.counters().UpstreamsOpened, a.CountCommands("RESET")
	var clients []*client
	entered, resume := make(chan struct{}), make(chan struct{})
	env.p.loops[0].post(func(*loop) { close(entered); <-resume })
	<-entered
	for range 50 {
		c := env.dial()
		c.cmd("GET", "k")
		clients = append(clients, c)
	}
	eventually(t, "all to be accepted", func() bool { return env.p.Stats().Clients >= 50 })
	close(resume)
	for _, c := range clients {
		c.expect(bulk("v"))
	}
	if n := env.counters().UpstreamsOpened - opened; n > 0 {
		t.Errorf("%d connections were made for them", n)
	}
	if n := a.CountCommands("RESET") - probes; n > 5 {
		t.Errorf("%d questions were asked for them", n)
	}
}

// TestAuthProbeRecoversFromBlackholedConnection by a firewall, or because this machine has another
// address now: the node answers on new ones only.
func TestAuthProbeRecoversFromBlackholedConnection(t *testing.T) {
	env, a := newEnvAfterAuthProbe(t)
	a.Handle("RESET", redistest.Hang)
	env.dial().want(bulk("v"), "GET", "k")
}

// TestAuthProbeOnNodeWithoutReset is asked on a new connection, one a second.
func TestAuthProbeOnNodeWithoutReset(t *testing.T) {
	onlyShared(t)
	env, a, _ := twoNodes(t)
	a.Handle("RESET", redistest.Error("ERR unknown command 'RESET'"))
	for range 20 {
		env.dial().want("$-1\r\n", "GET", "k")
	}
	if n := env.counters().UpstreamsOpened; n > 8 {
		t.Errorf("%d connections were made for 20 clients", n)
	}
	if n := a.CountCommands("RESET"); n > 1 {
		t.Errorf("asked %d times", n)
	}
}

// TestUnauthenticatedClientsHaveRedisLimits from their first byte on, if Redis wants a login
// that they have not made; and who has made it has them no more.
func TestUnauthenticatedClientsHaveRedisLimits(t *testing.T) {
	node := lockedRedis(t, "secret")
	env := newWorld(t, node.Addr)
	for name, input := range map[string]string{
		"a long argument":             "*2\r\n$5\r\nWATCH\r\n$1040000\r\n" + strings.Repeat("x", 1000),
		"many arguments":              "*100\r\n$5\r\nWATCH\r\n",
		"a large command":             "*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$5000000\r\n" + strings.Repeat("x", 100000),
		"an absurd length":            "*2\r\n$5\r\nWATCH\r\n$100000000\r\n",
		"behind another":              lines("PING", "GET k") + "*11\r\n",
		"behind a refused login":      lines("AUTH wrong") + "*2\r\n$4\r\nAUTH\r\n$16385\r\n",
		"behind a login and RESET":    lines("AUTH secret", "PING", "RESET", "PING") + "*11\r\n",
		"as much as is allowed":       "*10\r\n" + strings.Repeat("$1\r\nx\r\n", 10) + lines("QUIT"),
		"more, but logged in":         lines("AUTH secret") + string(command.Encode("MGET", "1", "2", "3", "4", "5", "6", "7", "8", "9", "10", "11")) + lines("QUIT"),
		"in the command of the login": lines("HELLO 3 AUTH default secret") + string(command.Encode("DEL", strings.Repeat("x", 20000))) + lines("QUIT"),
	} {
		if os.Getenv("HOLDFAST_TEST_SERVER") == "valkey-9" && strings.HasSuffix(name, "RESET") {
			continue // it reads what comes in one packet by the limits of before
		}
		direct, c := dialTo(t, node.Addr), env.dial()
		for _, c := range []*client{direct, c} {
			_, _ = c.nc.Write([]byte(input)) // it may be ended in the middle
		}
		for {
			want, err := direct.next()
			got, proxyErr := c.next()
			if strings.HasPrefix(want, "%7") {
				want, got = want[:2], got[:min(2, len(got))] // it names the connection
			}
			if got != want || (err == nil) != (proxyErr == nil) {
				t.Errorf("%s: answered %q %v, directly %q %v", name, cropped(got), proxyErr, cropped(want), err)
			}
			if err != nil || proxyErr != nil {
				break
			}
		}
		direct.close()
		c.close()
	}
}

// TestViewChangeWhileAuthProbeIsQueued, because the View changes while it waits for its turn.
func TestViewChangeWhileAuthProbeIsQueued(t *testing.T) {
	onlyShared(t)
	env, _, b := twoNodes(t)
	env.onLoop(env.p.loops[0], func(l *loop) { l.hold.activeDials += maxConcurrentDials })
	c := env.dial()
	c.cmd("SET", "k", "v")
	eventually(t, "a client that waits", func() bool { return env.p.Stats().Masters[0].Waiting == 1 })
	env.move(b.Addr())
	env.applied()
	env.onLoop(env.p.loops[0], func(l *loop) {
		l.hold.activeDials -= maxConcurrentDials
		l.hold.startQueuedDials()
	})
	c.expect(ok)
}
