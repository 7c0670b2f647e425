package proxy

import (
	"fmt"
	"strings"
	"testing"

	"holdfast/config"
	"holdfast/proxy/command"
)

// newRestrictedLoginEnv starts a listener with a password. Its Redis user has fewer rights than the
// default user, who needs no password.
func newRestrictedLoginEnv(t *testing.T) (env *testEnv, nodeAddr string) {
	node := startRedis(t, strings.Fields("--user app on >theirs ~app:* &* +@all")...)
	return newTestEnv(t, node.Addr, withListenerPassword, func(cfg *config.Config) {
		cfg.Redis.Username, cfg.Redis.Password = "app", "theirs"
	}), node.Addr
}

func TestMalformedLoginInTransactionKeepsUser(t *testing.T) {
	env, nodeAddr := newRestrictedLoginEnv(t)
	for _, login := range []string{"HELLO 2 AUTH default x FOO", "HELLO 3 AUTH default x SETNAME", "hello 2 auth default x auth default",
		"HELLO 4 AUTH default x", "HELLO AUTH default x", "AUTH default x y", "AUTH"} {
		for _, frame := range []string{encodeCommand(login), login + "\r\n"} {
			c, direct := env.dial(), dialTo(t, nodeAddr)
			c.doExpect(ok, "AUTH", "secret")
			tx := encodeCommand("MULTI") + frame + encodeCommand("EXEC")
			direct.send(tx)
			c.send(tx + encodePipeline("ACL WHOAMI", "SET other 1"))
			c.expect(direct.read(), direct.read(), direct.read(), bulk("app"))
			c.expectPrefix("-NOPERM ")
		}
	}
}

// Redis 7.0 runs about one in some hundred of these names as the command before the NUL byte.
func TestNameWithNULKeepsUser(t *testing.T) {
	env, _ := newRestrictedLoginEnv(t)
	c := env.dial()
	c.doExpect(ok, "AUTH", "secret")
	for i := range 3000 {
		c.sendCommand(fmt.Sprint("AUTH\x00", i), "default", "x")
		c.sendCommand(fmt.Sprint("RESET\x00", i))
	}
	for range 6000 {
		c.expectPrefix("-ERR unknown command")
	}
	c.doExpect(bulk("app"), "ACL", "WHOAMI")
}

func TestListenerPasswordNeverReachesNode(t *testing.T) {
	env, a, _ := newTwoNodeEnv(t, withListenerPassword, func(cfg *config.Config) { cfg.Limits.ReplayBytes = 256 << 10 })
	medium, huge := strings.Repeat("x", 100<<10), strings.Repeat("x", 1<<20)
	for _, before := range []string{"PING", "MULTI", "SUBSCRIBE ch", "WATCH k"} {
		for _, login := range [][]string{
			{"AUTH", "secret"}, {"AUTH", "other", "secret"}, {"AUTH", "a", "b", "secret"}, {"AUTH secret"}, {"AUTH\x00", "secret"},
			{"AUTH", "secret", medium}, {"AUTH", "secret", huge}, {"AUTH\x00", "secret", huge}, {"AUTH\x00" + huge, "secret"},
			{"HELLO", "secret"}, {"HELLO", "2", "secret"}, {"HELLO", "2", "AUTH", "secret"}, {"HELLO", "9", "AUTH", "default", "secret"},
			{"HELLO", "2", "AUTH", "default", "secret"}, {"HELLO", "2", "AUTH\x00", "default", "secret", medium},
		} {
			c := env.dial()
			c.doExpect(ok, "AUTH", "secret")
			c.do(strings.Fields(before)...)
			_, _ = c.nc.Write(command.Encode(login...)) // an invalid name may close the client
			_, _ = c.tryRead()
			c.close()
		}
	}
	for _, cmd := range a.Commands() {
		if line := strings.Join(cmd.Args, " "); strings.Contains(line, "secret") {
			t.Errorf("the node received %.60q", line)
		}
	}
}
