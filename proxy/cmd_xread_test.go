package proxy

import (
	"strings"
	"testing"

	"holdfast/internal/testkit/redistest"
)

// waitForLastEntries waits until a client is blocked on n, and holdfast has the ids for its $.
func (env *testEnv) waitForLastEntries(n *redistest.Node) {
	env.t.Helper()
	env.waitForBlockedClients(n, 1)
	eventually(env.t, "the replies to XREVRANGE", func() bool {
		done := true
		env.forEachSession(func(s *session) { done = done && s.extras().lastEntries == nil })
		return done
	})
}

// The new master gets entries before the XREAD, as it would from a client of another holdfast.
func TestXReadFromLatestIDMissesNothing(t *testing.T) {
	for name, tc := range map[string]struct {
		proto, lastValue string
		reload           bool
	}{
		"RESP2":            {"2", "v", false},
		"RESP3":            {"3", "v", false},
		"large last entry": {"2", strings.Repeat("v", 1<<20), false},
		"reload":           {"3", "v", true},
	} {
		t.Run(name, func(t *testing.T) {
			one, two := startRedis(t), startRedis(t)
			env := newTestEnv(t, one.Addr)
			for _, n := range []*redistest.Node{one, two} {
				env.doOnNode(n, "XADD", "$", "5-1", "f", tc.lastValue)
				env.doOnNode(n, "XADD", "quiet", "6-1", "f", "v")
				env.doOnNode(n, "XADD", "explicit", "7-1", "f", "v")
			}
			c, direct := env.dial(), dialTo(t, two.Addr)
			c.do("HELLO", tc.proto)
			direct.do("HELLO", tc.proto)
			c.send(encodePipeline("PING", "XREAD COUNT 9 BLOCK 100000 STREAMS $ explicit missing quiet $ 8-1 $ $", "ECHO after"))
			c.expect(pong)
			env.waitForLastEntries(one)
			if tc.reload {
				if tlsEverywhere {
					t.Skip("a client with its own TLS upstream stays with the old process")
				}
				env = env.reload()
				env.dial().doExpect(pong, "PING") // loads the command table, which a real reload passes on
			}
			for key, id := range map[string]string{"$": "5-2", "explicit": "8-1", "missing": "1-1"} {
				env.doOnNode(two, "XADD", key, id, "f", "new")
			}
			env.switchMaster(two.Addr)
			c.expect(direct.do("XREAD", "STREAMS", "$", "missing", "5-1", "0"), bulk("after"))
		})
	}
}

func TestXReadLooksUpIDsAgainIfMasterDidNotAnswer(t *testing.T) {
	one, two, three := startRedis(t), startRedis(t), startRedis(t)
	env := newTestEnv(t, one.Addr)
	c := env.dial()
	c.doExpect("*-1\r\n", "XREAD", "BLOCK", "1", "STREAMS", "s", "$")
	env.doOnNode(one, "CLIENT", "PAUSE", "100000", "ALL")
	c.sendCommand("XREAD", "BLOCK", "0", "STREAMS", "s", "$")
	eventually(t, "the command to be sent", func() (sent bool) {
		env.forEachSession(func(s *session) { sent = s.extras().lastEntries != nil })
		return sent
	})
	env.switchMaster(two.Addr)
	env.waitForLastEntries(two)
	env.doOnNode(three, "XADD", "s", "1-1", "f", "v")
	env.switchMaster(three.Addr)
	c.expect(array(array(bulk("s"), array(array(bulk("1-1"), array(bulk("f"), bulk("v")))))))
}

func TestXReadWithoutPermissionForXRevRange(t *testing.T) {
	node := startRedisWithPassword(t, "", strings.Fields("--user reader on >pw ~* +xread")...)
	env := newTestEnv(t, node.Addr)
	env.dial().doExpect(pong, "PING") // loads the command table
	c := env.dial()
	c.doExpect(ok, "AUTH", "reader", "pw")
	for range 3 {
		c.doExpect("*-1\r\n", "XREAD", "BLOCK", "1", "STREAMS", "s", "$")
	}
	c.sendCommand("XREAD", "BLOCK", "0", "STREAMS", "s", "$")
	env.waitForBlockedClients(node, 1)
	env.doOnNode(node, "XADD", "s", "1-1", "f", "v")
	c.expect(array(array(bulk("s"), array(array(bulk("1-1"), array(bulk("f"), bulk("v")))))))
	if stats, err := node.Info(env.ctx, "commandstats"); err != nil || !strings.Contains(stats["cmdstat_xrevrange"], "rejected_calls=1,") {
		t.Errorf("XREVRANGE: %q, %v; want one rejected call", stats["cmdstat_xrevrange"], err)
	}
}

// holdfast's own commands must not become part of a transaction, or consume CLIENT CACHING.
func TestXReadFromLatestIDRepliesLikeRedis(t *testing.T) {
	node := startRedis(t)
	env := newTestEnv(t, node.Addr)
	env.doOnNode(node, "SET", "string", "v")
	env.doOnNode(node, "XADD", "s", "1-1", "f", "v")
	c, direct := env.dial(), dialTo(t, node.Addr)
	commands := []string{"XREAD BLOCK 1 STREAMS s string $ $", "XREAD BLOCK 1 STREAMS s s $", "XREAD BLOCK x STREAMS s $", "XREAD BLOCK 1 STREAMS s s $ 0",
		"MULTI", "XREAD BLOCK 0 STREAMS s $", "EXEC"}
	c.send(encodePipeline(commands...))
	direct.send(encodePipeline(commands...))
	for range commands {
		c.expect(direct.read())
	}
}
