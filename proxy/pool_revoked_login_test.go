package proxy

import (
	"regexp"
	"strings"
	"testing"

	"holdfast/config"
)

// loginRevocations lists ways in which a valid login stops being accepted. In each case, Redis
// keeps serving existing connections.
var loginRevocations = map[string]struct{ login, revoke string }{
	"password changed":             {"AUTH u pw", "ACL SETUSER u <pw >pw2"},
	"user disabled":                {"AUTH u pw", "ACL SETUSER u off"},
	"default user gets a password": {"", "CONFIG SET requirepass secret"},
	"default user disabled":        {"", "ACL SETUSER default off"},
}

// After its login is revoked, a connected client gets the same replies as on a direct connection,
// alone or with other clients of the same user.
func TestRevokedLoginKeepsServingConnectedClients(t *testing.T) {
	commands := []string{"GET k", "MULTI", "SET k in", "GET k", "EXEC", "GET k", "WATCH k", "GET k", "UNWATCH", "SELECT 3", "SET k three", "MULTI", "GET k", "EXEC",
		"SELECT 0", "GET k", "HELLO 3", "GET nothing", "MULTI", "GET nothing", "EXEC", "HELLO 2", "GET nothing", "CLIENT SETNAME me", "CLIENT GETNAME",
		"CONFIG GET databases", "SELECT 99", "GET k"}
	for name, revocation := range loginRevocations {
		for _, numPeers := range []int{0, 2} {
			t.Run(strings.Repeat("with other clients: ", min(numPeers, 1))+name, func(t *testing.T) {
				node := startRedis(t)
				admin := dialTo(t, node.Addr)
				admin.doExpect(ok, strings.Fields("ACL SETUSER u on >pw ~* &* +@all")...)
				env := newTestEnv(t, node.Addr, func(cfg *config.Config) { cfg.Hold.MaxWait = config.Duration(testTimeout) })
				logIn := func(c *client) *client {
					if revocation.login != "" {
						c.doExpect(ok, strings.Fields(revocation.login)...)
					}
					c.doExpect(pong, "PING")
					return c
				}
				direct, c := logIn(dialTo(t, node.Addr)), logIn(env.dial())
				var peers []*client
				for range numPeers {
					peers = append(peers, logIn(env.dial()))
				}
				admin.doExpect(ok, strings.Fields(revocation.revoke)...)
				for _, cmd := range commands {
					want := direct.do(strings.Fields(cmd)...)
					got := c.do(strings.Fields(cmd)...)
					if strings.HasPrefix(cmd, "HELLO") {
						want, got = want[:3], got[:3]
					}
					if got != want {
						t.Fatalf("%s = %q, want %q as on a direct connection", cmd, got, want)
					}
					if cmd == "EXEC" || cmd == "UNWATCH" || cmd == "SELECT 0" {
						for _, d := range peers {
							d.doExpect(direct.do("PING"), "PING")
						}
					}
				}
			})
		}
	}
}

// The only connection left with a revoked login may be in another database, and the node may refuse
// the SELECT. The client is closed, and none of its commands runs in the wrong database.
func TestRefusedSelectOnLeasedConnection(t *testing.T) {
	for name, resent := range map[string]bool{"new command": false, "resent command": true} {
		t.Run(name, func(t *testing.T) {
			node := startRedis(t)
			admin := dialTo(t, node.Addr)
			admin.doExpect(ok, strings.Fields("ACL SETUSER u on >pw ~* &* +@all")...)
			env := newTestEnv(t, node.Addr, func(cfg *config.Config) { cfg.Listeners[0].Mode, cfg.Limits.Loops = config.Shared, 1 })
			c, peer := env.dial(), env.dial()
			c.doExpect(ok, "AUTH", "u", "pw")
			c.doExpect(ok, "SELECT", "3")
			c.doExpect(ok, "SET", "k", "v")
			peer.doExpect(ok, "AUTH", "u", "pw")
			peer.doExpect(pong, "PING")
			admin.doExpect(ok, strings.Fields("ACL SETUSER u <pw >pw2 -select")...)
			if resent {
				admin.doExpect(ok, "CLIENT", "PAUSE", "600000", "WRITE")
				c.send("*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$1\r\nw\r\n*2\r\n$3\r\nGET\r\n$1\r\nk\r\n")
				env.waitForBlockedClients(node, 1)
			}
			for _, m := range regexp.MustCompile(`id=(\d+) .* db=3 `).FindAllStringSubmatch(admin.do("CLIENT", "LIST"), -1) {
				admin.doExpect(":1\r\n", "CLIENT", "KILL", "ID", m[1])
			}
			if resent {
				c.expectPrefix("-UNCERTAIN")
			} else {
				eventually(t, "the loss of the upstream", func() bool { return env.counters().UpstreamsLost > 0 })
				c.sendCommand("GET", "k")
			}
			c.expectClosed()
			eventually(t, "a client closed for its login", func() bool { return env.counters().Closed["login"] == 1 })
			if strings.Contains(admin.do("INFO", "commandstats"), "cmdstat_get:") {
				t.Error("GET ran in database 0")
			}
		})
	}
}
