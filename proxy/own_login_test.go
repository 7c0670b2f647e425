package proxy

import (
	"fmt"
	"strings"
	"testing"

	"holdfast/config"
	"holdfast/internal/testkit/redistest"
)

// ownAndAppUsers are a user with all rights for holdfast, and one with few for its clients.
const ownAndAppUsers = "--user own on >own-word ~* &* +@all --user app on >pass ~* +get +set"

func withAdmin(cfg *config.Config) {
	cfg.Redis.Admin = config.Login{Username: "own", Password: "own-word"}
}

func (env *testEnv) expectEmptyACLLog(nodes ...*redistest.Node) {
	env.t.Helper()
	for _, n := range nodes {
		if entries := fmt.Sprint(env.doOnNode(n, "ACL", "LOG")); entries != "[]" {
			env.t.Errorf("ACL LOG of %s: %s", n, entries)
		}
	}
}

func TestClientsUserGetsNoEntryInACLLog(t *testing.T) {
	for name, login := range map[string]func(*config.Config){"redis": withOwnUser, "redis.admin": withAdmin} {
		t.Run(name, func(t *testing.T) {
			args := strings.Fields(ownAndAppUsers + " +blpop +eval +evalsha")
			one, two := startRedisWithPassword(t, "secret", args...), startRedisWithPassword(t, "secret", args...)
			env := newTestEnv(t, one.Addr, login, withLongNodeTimeout)
			var clients []*client
			for _, hello := range []string{"AUTH app pass", "HELLO 3 AUTH app pass", "HELLO 2 AUTH app pass SETNAME web", "HELLO 3 AUTH app pass SETNAME web"} {
				c := env.dial()
				if reply := c.do(strings.Fields(hello)...); reply[0] == '-' {
					t.Fatalf("%s: %q", hello, reply)
				}
				clients = append(clients, c)
			}
			work := func() {
				for i, c := range clients {
					c.doExpect(ok, "SET", "k", "v")
					c.doExpect([]string{"*-1\r\n", "_\r\n"}[i%2], "BLPOP", "list", "0.01") // on a connection with the client's name
					c.doExpect(bulk("v"), "GET", "k")
					c.doExpect([]string{"$-1\r\n", "_\r\n"}[i%2], "GET", "none") // the protocol has not changed
				}
			}
			work()
			clients[0].doExpect(integer(2), "EVAL", keptScript, "0")
			eventually(t, "a check for flushed scripts", func() bool {
				return strings.Contains(fmt.Sprint(env.doOnNode(one, "INFO", "commandstats")), "cmdstat_script|exists:calls=2")
			})
			env.switchMaster(two.Addr)
			work()
			clients[0].doExpect(integer(2), "EVALSHA", shaOf(keptScript), "0")
			if env.proxy.masters[0].server.Table() == nil {
				t.Error("the command table is unknown")
			}
			env.expectEmptyACLLog(one, two)
		})
	}
}

// A name from HELLO needs no right, so it must be restored without one.
func TestNameSurvivesFailoverWithoutRightToSetIt(t *testing.T) {
	args := strings.Fields(ownAndAppUsers + " +blpop")
	one, two := startRedisWithPassword(t, "secret", args...), startRedisWithPassword(t, "secret", args...)
	env := newTestEnv(t, one.Addr, withAdmin)
	c := env.dial()
	c.do("HELLO", "2", "AUTH", "app", "pass", "SETNAME", "web")
	c.sendCommand("BLPOP", "list", "0")
	env.waitForBlockedClients(one, 1)
	env.switchMaster(two.Addr)
	env.waitForBlockedClients(two, 1)
	if list := fmt.Sprint(env.doOnNode(two, "CLIENT", "LIST")); !strings.Contains(list, " name=web ") {
		t.Errorf("CLIENT LIST: %s", list)
	}
	env.doOnNode(two, "RPUSH", "list", "x")
	c.expectPrefix("*2")
}

func TestClientsLoginIsUsedIfOwnLacksRights(t *testing.T) {
	args := strings.Fields("--user own on >own-word +info --user app on >pass ~* +@all")
	one, two := startRedisWithPassword(t, "secret", args...), startRedisWithPassword(t, "secret", args...)
	env := newTestEnv(t, one.Addr, withAdmin, withLongNodeTimeout)
	c := env.dial()
	c.doExpect(ok, "AUTH", "app", "pass")
	c.loadScript(flushedScript)
	env.doOnNode(one, "SCRIPT", "FLUSH")
	env.awaitFlushNoticed()
	c.loadScript(keptScript)
	env.switchMaster(two.Addr)
	c.expectOnlyKeptScript()
	if env.proxy.masters[0].server.Table() == nil {
		t.Error("the command table is unknown")
	}
}

func TestNoClientGetsTheAdminLogin(t *testing.T) {
	app := config.Login{Username: "app", Password: "pass"}
	for name, test := range map[string]struct {
		listener func(*config.Listener)
		auth     []string
		want     string
	}{
		"trust":                    {func(l *config.Listener) { l.Trust, l.Redis = true, app }, nil, bulk("app")},
		"password":                 {func(l *config.Listener) { l.Password, l.Redis = "door", app }, []string{"AUTH", "door"}, bulk("app")},
		"the client's own login":   {func(*config.Listener) {}, []string{"AUTH", "app", "pass"}, bulk("app")},
		"no login":                 {func(*config.Listener) {}, nil, "-NOAUTH "},
		"password without a login": {func(l *config.Listener) { l.Password = "door" }, []string{"AUTH", "door"}, "-NOAUTH "},
	} {
		t.Run(name, func(t *testing.T) {
			args := strings.Fields(ownAndAppUsers + " +acl|whoami")
			one, two := startRedisWithPassword(t, "secret", args...), startRedisWithPassword(t, "secret", args...)
			env := newTestEnv(t, one.Addr, withAdmin, func(cfg *config.Config) { test.listener(&cfg.Listeners[0]) })
			var clients []*client
			check := func(env *testEnv) {
				clients = append(clients, env.dial())
				if test.auth != nil {
					clients[len(clients)-1].doExpect(ok, test.auth...)
				}
				for _, c := range clients {
					c.doExpectPrefix(test.want, "ACL", "WHOAMI")
				}
			}
			check(env)
			env.switchMaster(two.Addr)
			check(env)
			check(env.reload())
		})
	}
}

func TestRefusedAdminLoginBarsNoClient(t *testing.T) {
	n := startRedisWithPassword(t, "secret", strings.Fields("--user app on >pass ~* +@all")...)
	env := newTestEnv(t, n.Addr, withAdmin, func(cfg *config.Config) {
		cfg.Redis.Login, cfg.Listeners[0].Trust = config.Login{Username: "app", Password: "pass"}, true
	})
	env.dial().doExpect(ok, "SET", "k", "v")
	eventually(t, "the probes to use the clients' login", func() bool { return env.tracker.View().Proven })
	env.dial().doExpect(bulk("v"), "GET", "k")
	if stats := env.proxy.Stats().Masters[0]; stats.Barred {
		t.Errorf("clients are barred: %s", stats.Trouble)
	}
}
