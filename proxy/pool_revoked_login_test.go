package proxy

import (
	"strings"
	"testing"

	"holdfast/config"
)

// loginRevocations are ways in which a login that was accepted is accepted no more. Who is
// connected goes on, directly.
var loginRevocations = map[string]struct{ login, revoke string }{
	"the password has changed": {"AUTH u pw", "ACL SETUSER u <pw >pw2"},
	"the user is off":          {"AUTH u pw", "ACL SETUSER u off"},
	"default has a password":   {"", "CONFIG SET requirepass secret"},
	"default is off":           {"", "ACL SETUSER default off"},
}

// TestRevokedLoginKeepsServingConnectedClients whatever it says, beside others of its user.
func TestRevokedLoginKeepsServingConnectedClients(t *testing.T) {
	commands := []string{"GET k", "MULTI", "SET k in", "GET k", "EXEC", "GET k", "WATCH k", "GET k", "UNWATCH", "SELECT 3", "SET k three", "MULTI", "GET k", "EXEC",
		"SELECT 0", "GET k", "HELLO 3", "GET nothing", "MULTI", "GET nothing", "EXEC", "HELLO 2", "GET nothing", "CLIENT SETNAME me", "CLIENT GETNAME",
		"CONFIG GET databases", "SELECT 99", "GET k"}
	for name, revocation := range loginRevocations {
		for _, numPeers := range []int{0, 2} {
			t.Run(strings.Repeat("beside others ", min(numPeers, 1))+name, func(t *testing.T) {
				node := realRedis(t)
				admin := dialTo(t, node.Addr)
				admin.want(ok, strings.Fields("ACL SETUSER u on >pw ~* &* +@all")...)
				env := newWorld(t, node.Addr, func(cfg *config.Config) { cfg.Hold.MaxWait = config.Duration(patience) })
				logIn := func(c *client) *client {
					if revocation.login != "" {
						c.want(ok, strings.Fields(revocation.login)...)
					}
					c.want(pong, "PING")
					return c
				}
				direct, c := logIn(dialTo(t, node.Addr)), logIn(env.dial())
				var peers []*client
				for range numPeers {
					peers = append(peers, logIn(env.dial()))
				}
				admin.want(ok, strings.Fields(revocation.revoke)...)
				for _, cmd := range commands {
					want := direct.ask(strings.Fields(cmd)...)
					got := c.ask(strings.Fields(cmd)...)
					if strings.HasPrefix(cmd, "HELLO") {
						want, got = want[:3], got[:3]
					}
					if got != want {
						t.Fatalf("%s: answered %q, directly %q", cmd, got, want)
					}
					if cmd == "EXEC" || cmd == "UNWATCH" || cmd == "SELECT 0" {
						for _, d := range peers {
							d.want(direct.ask("PING"), "PING")
						}
					}
				}
			})
		}
	}
}
