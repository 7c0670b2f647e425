package proxy

import (
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"holdfast/config"
	"holdfast/internal/testkit/redistest"
)

func TestRaisedMaxBulkLenAppliesAtOnce(t *testing.T) {
	node := startRedis(t, "--proto-max-bulk-len", "1mb")
	env := newTestEnv(t, node.Addr)
	c := env.dial()
	c.doExpect(pong, "PING")
	c.send("*2\r\n$4\r\nECHO\r\n$2000000\r\n")
	c.expect("-ERR Protocol error: invalid bulk length\r\n")
	c.expectClosed()
	env.doOnNode(node, "CONFIG", "SET", "proto-max-bulk-len", "8mb")
	env.dial().doExpect(ok, "SET", "k", strings.Repeat("v", 2<<20))
}

// holdfast itself enforces a limit above the default.
func TestChangedMaxBulkLenIsFetched(t *testing.T) {
	for name, change := range map[string]func(*testEnv, *redistest.Node) *testEnv{
		"through holdfast": func(env *testEnv, _ *redistest.Node) *testEnv {
			env.dial().doExpect(ok, "CONFIG", "SET", "proto-max-bulk-len", "1gb")
			return env
		},
		"before a reload": func(env *testEnv, node *redistest.Node) *testEnv {
			env.doOnNode(node, "CONFIG", "SET", "proto-max-bulk-len", "1gb")
			next := env.startPeerProxy()
			next.proxy.InheritServerInfos(env.proxy.ServerInfos())
			env.stop()
			next.dial().doExpect(pong, "PING")
			return next
		},
		"after a rejected command": func(env *testEnv, node *redistest.Node) *testEnv {
			env.doOnNode(node, "CONFIG", "SET", "proto-max-bulk-len", "1gb")
			c := env.dial()
			c.send("*2\r\n$4\r\nECHO\r\n$600000000\r\n")
			c.expect("-ERR Protocol error: invalid bulk length\r\n")
			return env
		},
	} {
		t.Run(name, func(t *testing.T) {
			node := startRedis(t)
			env := newTestEnv(t, node.Addr)
			c := env.dial()
			c.doExpect(pong, "PING")
			c.close()
			env = change(env, node)
			eventually(t, "the new limit", func() bool { return env.proxy.masters[0].maxArgSize() == 1<<30 })
		})
	}
}

func TestChangedCommandTableIsFetched(t *testing.T) {
	for _, sign := range []string{"MODULE LOAD json.so", "JSON.GET k"} {
		t.Run(sign, func(t *testing.T) {
			env, a, _ := newTwoNodeEnv(t)
			var loaded atomic.Bool
			a.Handle("COMMAND", func(c *redistest.Conn, _ []string) {
				rows := []string{commandRow("get", "+readonly"), commandRow("module", "+admin")}
				if loaded.Load() {
					rows = append(rows, commandRow("json.get", "+readonly"))
				}
				c.WriteRaw([]byte(array(rows...)))
			})
			a.Handle("MODULE", redistest.OK)
			a.Handle("JSON.GET", redistest.OK)
			c, m := env.dial(), env.proxy.masters[0]
			c.doExpect("$-1\r\n", "GET", "k")
			c.doExpectPrefix("-ERR ", "NO.SUCH", "k")
			if m.server.Outdated() {
				t.Error("a command that the node rejects made the table outdated")
			}
			loaded.Store(true)
			c.doExpect(ok, strings.Fields(sign)...)
			eventually(t, "the new command to be known as a read", func() bool { return m.isRepeatable([]byte(encodeCommand("JSON.GET k"))) })
		})
	}
}

// The command and the option exist on no real server.
func TestBlockingCommandsOfNewerServerAreReissued(t *testing.T) {
	arg := func(name, kind string, more ...string) string {
		return array(append([]string{bulk("name"), bulk(name), bulk("type"), bulk(kind)}, more...)...)
	}
	option := func(token, name string) string {
		return arg(name, "integer", bulk("token"), bulk(token), bulk("flags"), array("+optional\r\n"))
	}
	keys := arg("key", "key", bulk("flags"), array("+multiple\r\n"))
	docs := array(
		bulk("bnewpop"), array(bulk("arguments"), array(arg("key", "key"), arg("timeout", "double"), option("COUNT", "count"))),
		bulk("xreadgroup"), array(bulk("arguments"), array(option("NEW", "n"), option("BLOCK", "milliseconds"), arg("streams", "block", bulk("token"), bulk("STREAMS"), bulk("arguments"), array(keys)))),
	)
	for _, words := range []string{"BNEWPOP k 0 COUNT 2", "XREADGROUP NEW 5 BLOCK 0 STREAMS s >"} {
		name := strings.Fields(words)[0]
		t.Run(name, func(t *testing.T) {
			env, a, b := newTwoNodeEnv(t)
			a.Handle("COMMAND", func(c *redistest.Conn, args []string) {
				if len(args) > 1 {
					c.WriteRaw([]byte(docs))
					return
				}
				c.WriteRaw([]byte(array(commandRow("get", "+readonly"), array(bulk(name), integer(-3), array("+write\r\n", "+blocking\r\n")))))
			})
			a.Handle(name, redistest.Hang)
			b.Handle(name, redistest.OK)
			c := env.dial()
			c.doExpect("$-1\r\n", "GET", "k")
			c.send(encodeCommand(words))
			env.awaitCommand(a, name)
			env.switchMaster(b.Addr())
			c.expect(ok)
		})
	}
}

func TestWaitIsNotInSlowLog(t *testing.T) {
	env := newTestEnv(t, startRedis(t).Addr, func(cfg *config.Config) { cfg.Log.Slow = config.Duration(time.Millisecond) })
	env.dial().doExpect(integer(0), "WAIT", "1", "20")
	if slow := env.proxy.SlowCommands(); len(slow) > 0 {
		t.Errorf("slow commands = %+v, want none", slow)
	}
}
