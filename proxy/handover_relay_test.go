package proxy

import (
	"net/netip"
	"os"
	"strings"
	"testing"

	"holdfast/internal/testkit/suite"
)

// The old process keeps terminating TLS and relays the plaintext to its successor. The relay must
// be transparent: clients can disconnect, be closed, send large commands and read late.
func TestRelayedClients(t *testing.T) {
	suite.Slow(t)
	large := strings.Repeat("x", 8<<20)
	for name, run := range map[string]func(env *testEnv, c *client){
		"stays": func(env *testEnv, c *client) {
			c.doExpect(bulk("v"), "GET", "k")
			if relayed := env.proxy.Stats().Via; relayed[os.Getpid()] != 1 || len(relayed) != 1 {
				t.Errorf("relayed clients by process = %v, want one for this process", relayed)
			}
		},
		"quits": func(env *testEnv, c *client) { c.doExpect(ok, "QUIT"); c.expectClosed() },
		"half-closes": func(env *testEnv, c *client) {
			c.sendCommand("GET", "k")
			c.nc.CloseWrite()
			c.expect(bulk("v"))
			c.expectClosed()
		},
		"disconnects": func(env *testEnv, c *client) { c.sendCommand("BLPOP", "q", "0"); c.nc.Close() },
		"resets":      func(env *testEnv, c *client) { c.reset() },
		"sends a lot": func(env *testEnv, c *client) {
			c.doExpect(ok, "SET", "k", large)
			c.doExpect(integer(len(large)), "STRLEN", "k")
		},
		"reads late":                       func(env *testEnv, c *client) { pipelineLargeReplies(c, large) },
		"resets with a large unread reply": func(env *testEnv, c *client) { c.doExpect(ok, "SET", "k", large); c.sendCommand("GET", "k"); c.reset() },
		"its address is removed": func(env *testEnv, c *client) {
			env.proxy.CloseClientsAt([]netip.Addr{netip.MustParseAddr("127.0.0.1")})
			c.expectClosed()
		},
	} {
		t.Run(name, func(t *testing.T) {
			first := newTestEnv(t, startRedis(t).Addr, withListenerTLS)
			c := first.dial()
			c.doExpect(ok, "SET", "k", "v")
			env := first.reload().reload()
			if n := first.proxy.Stats().Relays; n != 1 && !tlsEverywhere {
				t.Fatalf("Relays = %d, want 1", n)
			}
			run(env, c)
			if name != "stays" && name != "sends a lot" && name != "reads late" {
				eventually(t, "all clients and relays to close", func() bool {
					return env.proxy.Stats().Clients == 0 && len(env.proxy.Stats().Via) == 0 && first.proxy.Stats().Relays == 0
				})
			}
		})
	}
}

// pipelineLargeReplies requests more data than any buffer can take, and only then reads the
// replies.
func pipelineLargeReplies(c *client, large string) {
	c.doExpect(ok, "SET", "k", large)
	c.send(strings.Repeat(encodeCommand("GET k"), 3) + encodeCommand("PING"))
	c.expect(bulk(large), bulk(large), bulk(large), pong)
}

// When the old process closes its relays, commands that a client has already sent are answered
// first.
func TestRelayClosesGracefully(t *testing.T) {
	first := newTestEnv(t, startRedis(t).Addr, withListenerTLS)
	idle, busy := first.dial(), first.dial()
	idle.doExpect(pong, "PING")
	env := first.reload()
	busy.send(encodeCommand("SET k v") + encodeCommand("GET k"))
	busy.expect(ok)
	first.proxy.CloseRelays()
	busy.expect(bulk("v"))
	busy.expectClosed()
	idle.expectClosed()
	eventually(t, "all clients and relays to close", func() bool { return env.proxy.Stats().Clients == 0 && first.proxy.Stats().Relays == 0 })
}
