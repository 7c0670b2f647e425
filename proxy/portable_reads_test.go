package proxy

import (
	"fmt"
	"strings"
	"testing"

	"holdfast/config"
	"holdfast/internal/testkit/redistest"
	"holdfast/internal/testkit/suite"
)

// newUnreplicatedStateEnv returns a client that reads from a replica, and one of the master. The
// nodes order the hash h differently, and disagree on the deliveries in group g of stream s.
func newUnreplicatedStateEnv(t *testing.T) (env *testEnv, proxied, direct *client) {
	c := redistest.New(t, redistest.Options{Replicas: 1})
	env = newReplicaReadsEnv(t, c, func(cfg *config.Config) { cfg.Listeners[0].Consistency = config.Eventual })
	direct = dialTo(t, c.Nodes[0].Addr)
	t.Cleanup(direct.close)
	for n := range 50 {
		direct.doExpect(integer(1), "HSET", "h", fmt.Sprint("f", n), fmt.Sprint(strings.Repeat("v", 70), n))
		direct.doExpect(integer(1), "SADD", "set", fmt.Sprint(strings.Repeat("m", 70), n))
	}
	direct.doExpect(bulk("1-1"), "XADD", "s", "1-1", "f", "v")
	direct.doExpect(ok, "XGROUP", "CREATE", "s", "g", "0")
	for _, id := range []string{">", "0", "0"} {
		direct.doExpectPrefix("*1", "XREADGROUP", "GROUP", "g", "w", "STREAMS", "s", id)
	}
	direct.doExpect(ok, "SET", "k", "v")
	direct.doExpect(integer(1), "WAIT", "1", "0")
	return env, env.writeAndAwaitReplicaRead("k", "v"), direct
}

func TestUnreplicatedStateIsReadOnMaster(t *testing.T) {
	env, a, direct := newUnreplicatedStateEnv(t)
	for _, words := range []string{"HKEYS h", "hvals h", "SORT_RO set BY nosort LIMIT 0 5", "DUMP h", "XINFO GROUPS s", "XINFO STREAM s FULL"} {
		if args := strings.Fields(words); a.do(args...) != direct.do(args...) {
			t.Errorf("%s differs from the master's reply", words)
		}
	}
	if got := a.do("XPENDING", "s", "g", "-", "+", "10"); !strings.HasSuffix(got, integer(3)) {
		t.Errorf("XPENDING = %q, want 3 deliveries", got)
	}
	env.awaitReplicaReads(5, func() { a.doExpectPrefix("*100", "HGETALL", "h") })
}

const (
	luaDeliveries = "return redis.call('XPENDING', 's', 'g', '-', '+', 1)[1][4]"
	luaLength     = "return redis.call('XLEN', 's')"
)

func TestScriptsReadUnreplicatedStateOnMaster(t *testing.T) {
	env, a, _ := newUnreplicatedStateEnv(t)
	for _, script := range []string{luaDeliveries, strings.Replace(luaDeliveries, "'XPENDING'", "ARGV[1]", 1)} {
		sha := strings.Fields(a.do("SCRIPT", "LOAD", script))[1]
		for range 5 {
			a.doExpect(integer(3), "EVAL_RO", script, "0", "XPENDING")
			a.doExpect(integer(3), "EVALSHA_RO", sha, "0", "XPENDING")
		}
	}
	env.awaitReplicaReads(5, func() { a.doExpect(integer(1), "EVAL_RO", luaLength, "0") })
}

func TestFunctionsReadUnreplicatedStateOnMaster(t *testing.T) {
	suite.Slow(t)
	env, a, direct := newUnreplicatedStateEnv(t)
	load := func(c *client, body string) {
		c.doExpect(bulk("lib"), "FUNCTION", "LOAD", "REPLACE",
			"#!lua name=lib\nredis.register_function{function_name='f', flags={'no-writes'}, callback=function() "+body+" end}")
		c.doExpect(integer(1), "WAIT", "1", "0")
	}
	for i, loader := range []*client{a, a, direct} {
		load(loader, luaLength)
		env.awaitReplicaReads(5, func() { a.doExpect(integer(1), "FCALL_RO", "f", "0") })
		body := luaDeliveries
		if i == 1 {
			body += strings.Repeat(" ", 2<<20) // too large for holdfast to retain
		}
		if load(loader, body); loader == direct {
			eventually(t, "the new code to be noticed", func() bool { return a.do("FCALL_RO", "f", "0") == integer(3) })
		}
		for range 50 {
			a.doExpect(integer(3), "FCALL_RO", "f", "0")
			a.doExpect(integer(3), "FCALL", "F", "0")
		}
	}
}

func TestFunctionsWithUnreadableCodeStayOnMaster(t *testing.T) {
	env, a, direct := newUnreplicatedStateEnv(t)
	direct.doExpect(bulk("lib"), "FUNCTION", "LOAD",
		"#!lua name=lib\nredis.register_function{function_name='f', flags={'no-writes'}, callback=function() "+luaDeliveries+" end}")
	direct.doExpect(integer(1), "WAIT", "1", "0")
	direct.doExpect(ok, "ACL", "SETUSER", "default", "-function|list")
	eventually(env.t, "FUNCTION LIST to be refused", func() bool {
		a.doExpect(integer(3), "FCALL_RO", "f", "0")
		return strings.Contains(direct.do("ACL", "LOG"), "function|list")
	})
	a.doExpect(integer(3), "FCALL_RO", "f", "0")
}
