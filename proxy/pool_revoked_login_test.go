package proxy

import (
	"strings"
	"testing"

	"holdfast/config"
)

// loggedOut are ways in which a login that was accepted is accepted no more. Who is
// connected goes on, directly.
var loggedOut = map[string]struct{ login, out string }{
	"the password has changed": {"AUTH u pw", "ACL SETUSER u <pw >pw2"},
	"the user is off":          {"AUTH u pw", "ACL SETUSER u off"},
	"default has a password":   {"", "CONFIG SET requirepass secret"},
	"default is off":           {"", "ACL SETUSER default off"},
}

// TestWhoIsLoggedInGoesOn whatever it says, beside others of its user.
func TestWhoIsLoggedInGoesOn(t *testing.T) {
	said := []string{"GET k", "MULTI", "SET k in", "GET k", "EXEC", "GET k", "WATCH k", "GET k", "UNWATCH", "SELECT 3", "SET k three", "MULTI", "GET k", "EXEC",
		"SELECT 0", "GET k", "HELLO 3", "GET nothing", "MULTI", "GET nothing", "EXEC", "HELLO 2", "GET nothing", "CLIENT SETNAME me", "CLIENT GETNAME",
		"CONFIG GET databases", "SELECT 99", "GET k"}
	for name, how := range loggedOut {
		for _, others := range []int{0, 2} {
			t.Run(strings.Repeat("beside others ", min(others, 1))+name, func(t *testing.T) {
				node := realRedis(t)
				admin := dialTo(t, node.Addr)
				admin.want(ok, strings.Fields("ACL SETUSER u on >pw ~* &* +@all")...)
				w := newWorld(t, node.Addr, func(cfg *config.Config) { cfg.Hold.MaxWait = config.Duration(patience) })
				enter := func(c *client) *client {
					if how.login != "" {
						c.want(ok, strings.Fields(how.login)...)
					}
					c.want(pong, "PING")
					return c
				}
				direct, c := enter(dialTo(t, node.Addr)), enter(w.dial())
				var beside []*client
				for range others {
					beside = append(beside, enter(w.dial()))
				}
				admin.want(ok, strings.Fields(how.out)...)
				for _, words := range said {
					want := direct.ask(strings.Fields(words)...)
					got := c.ask(strings.Fields(words)...)
					if strings.HasPrefix(words, "HELLO") {
						want, got = want[:3], got[:3]
					}
					if got != want {
						t.Fatalf("%s: answered %q, directly %q", words, got, want)
					}
					if words == "EXEC" || words == "UNWATCH" || words == "SELECT 0" {
						for _, d := range beside {
							d.want(direct.ask("PING"), "PING")
						}
					}
				}
			})
		}
	}
}
