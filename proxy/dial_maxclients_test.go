package proxy

import (
	"fmt"
	"strings"
	"testing"
)

// TestSharedUpstreamHasPriorityAtMaxClients fills a node up to maxclients with pinned clients.
// Clients that can share an upstream must still be served, and the proxy must report why the others
// are not.
func TestSharedUpstreamHasPriorityAtMaxClients(t *testing.T) {
	skipIfShort(t)
	skipUnlessShared(t)
	node := startRedis(t, "--maxclients", "20")
	env := newTestEnv(t, node.Addr)
	for name, pinCommand := range map[string]string{"idle": "WATCH k", "subscribed": "SUBSCRIBE ch", "blocked": "BLPOP nothing 0"} {
		t.Run(name, func(t *testing.T) {
			pinned := env.dialMany(30)
			for _, c := range pinned {
				c.send(encodeCommand(pinCommand))
			}
			eventually(t, "the node to be full", func() bool { return strings.Contains(env.proxy.Stats().Masters[0].Trouble, "maxclients") })
			for i, c := range env.dialMany(50) {
				c.doExpect(bulk(fmt.Sprint(i)), "ECHO", fmt.Sprint(i))
				c.close()
			}
			for _, c := range pinned {
				c.close()
			}
			eventually(t, "all clients to be closed", func() bool { return env.proxy.Stats().Clients == 0 })
			c := env.dial()
			c.doExpect(ok, "MULTI")
			c.doExpect(array(), "EXEC")
			c.close()
		})
	}
}

// TestSlowClientDoesNotBlockLastUpstream checks that a client that does not read cannot block
// others, even if no further upstream can be opened.
func TestSlowClientDoesNotBlockLastUpstream(t *testing.T) {
	skipUnlessShared(t)
	for _, setting := range []string{"maxclients", "requirepass"} {
		t.Run(setting, func(t *testing.T) {
			node := startRedis(t)
			env := newTestEnv(t, node.Addr)
			slow, other := env.dial(), env.dial()
			slow.doExpect(integer(1<<20+1), "SETRANGE", "k", fmt.Sprint(1<<20), "x")
			other.doExpect(pong, "PING")
			env.doOnNode(node, "CONFIG", "SET", setting, "1")
			slow.send(strings.Repeat(encodeCommand("GET k"), 40))
			eventually(t, "the shared connection to stall", func() (stalled bool) {
				env.proxy.forEachSession(func(l *loop, s *session) {
					l.placement.pruneSpares(s.backend, true)
					stalled = stalled || s.sharedState() != nil && s.upstream.throttled && s.sharedState().isStalled(l.now)
				})
				return stalled
			})
			other.doExpect(pong, "PING")
		})
	}
}
