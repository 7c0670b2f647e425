package proxy

import (
	"net/netip"
	"os"
	"strings"
	"testing"
)

// The old process keeps terminating TLS and relays the plaintext to its successor. The relay must
// be transparent: clients can disconnect, be closed, send large commands and read late.
func TestRelayedClients(t *testing.T) {
	large := strings.Repeat("x", 8<<20)
	for name, run := range map[string]func(env *world, c *client){
		"stays": func(env *world, c *client) {
			c.want(bulk("v"), "GET", "k")
			if relayed := env.p.Stats().Via; relayed[os.Getpid()] != 1 || len(relayed) != 1 {
				t.Errorf("relayed clients by process = %v, want one for this process", relayed)
			}
		},
		"quits":                            func(env *world, c *client) { c.want(ok, "QUIT"); c.expectEnd() },
		"half-closes":                      func(env *world, c *client) { c.cmd("GET", "k"); c.nc.CloseWrite(); c.expect(bulk("v")); c.expectEnd() },
		"disconnects":                      func(env *world, c *client) { c.cmd("BLPOP", "q", "0"); c.nc.Close() },
		"resets":                           func(env *world, c *client) { c.reset() },
		"sends a lot":                      func(env *world, c *client) { c.want(ok, "SET", "k", large); c.want(integer(len(large)), "STRLEN", "k") },
		"reads late":                       func(env *world, c *client) { pipelineLargeReplies(c, large) },
		"resets with a large unread reply": func(env *world, c *client) { c.want(ok, "SET", "k", large); c.cmd("GET", "k"); c.reset() },
		"its address is removed": func(env *world, c *client) {
			env.p.CloseClientsAt([]netip.Addr{netip.MustParseAddr("127.0.0.1")})
			c.expectEnd()
		},
	} {
		t.Run(name, func(t *testing.T) {
			first := newWorld(t, realRedis(t).Addr, overTLS)
			c := first.dial()
			c.want(ok, "SET", "k", "v")
			env := first.succeed().succeed()
			if n := first.p.Stats().Relays; n != 1 && !secured {
				t.Fatalf("Relays = %d, want 1", n)
			}
			run(env, c)
			if name != "stays" && name != "sends a lot" && name != "reads late" {
				eventually(t, "all clients and relays to close", func() bool {
					return env.p.Stats().Clients == 0 && len(env.p.Stats().Via) == 0 && first.p.Stats().Relays == 0
				})
			}
		})
	}
}

// pipelineLargeReplies requests more data than any buffer can take, and only then reads the
// replies.
func pipelineLargeReplies(c *client, large string) {
	c.want(ok, "SET", "k", large)
	c.send(strings.Repeat(line("GET k"), 3) + line("PING"))
	c.expect(bulk(large), bulk(large), bulk(large), pong)
}

// When the old process closes its relays, commands that a client has already sent are answered
// first.
func TestRelayClosesGracefully(t *testing.T) {
	first := newWorld(t, realRedis(t).Addr, overTLS)
	idle, busy := first.dial(), first.dial()
	idle.want(pong, "PING")
	env := first.succeed()
	busy.send(line("SET k v") + line("GET k"))
	busy.expect(ok)
	first.p.CloseRelays()
	busy.expect(bulk("v"))
	busy.expectEnd()
	idle.expectEnd()
	eventually(t, "all clients and relays to close", func() bool { return env.p.Stats().Clients == 0 && first.p.Stats().Relays == 0 })
}
