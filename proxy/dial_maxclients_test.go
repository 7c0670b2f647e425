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
	long(t)
	onlyShared(t)
	node := realRedis(t, "--maxclients", "20")
	env := newWorld(t, node.Addr)
	for name, pinCommand := range map[string]string{"idle": "WATCH k", "subscribed": "SUBSCRIBE ch", "blocked": "BLPOP nothing 0"} {
		t.Run(name, func(t *testing.T) {
			pinned := env.dialMany(30)
			for _, c := range pinned {
				c.send(line(pinCommand))
			}
			eventually(t, "the node to be full", func() bool { return strings.Contains(env.p.Stats().Masters[0].Trouble, "maxclients") })
			for i, c := range env.dialMany(50) {
				c.want(bulk(fmt.Sprint(i)), "ECHO", fmt.Sprint(i))
				c.close()
			}
			for _, c := range pinned {
				c.close()
			}
			eventually(t, "all clients to be closed", func() bool { return env.p.Stats().Clients == 0 })
			c := env.dial()
			c.want(ok, "MULTI")
			c.want(array(), "EXEC")
			c.close()
		})
	}
}

// TestSlowClientDoesNotBlockLastUpstream checks that a client that does not read cannot block
// others, even if no further upstream can be opened.
func TestSlowClientDoesNotBlockLastUpstream(t *testing.T) {
	onlyShared(t)
	for _, setting := range []string{"maxclients", "requirepass"} {
		t.Run(setting, func(t *testing.T) {
			node := realRedis(t)
			env := newWorld(t, node.Addr)
			slow, other := env.dial(), env.dial()
			slow.want(integer(1<<20+1), "SETRANGE", "k", fmt.Sprint(1<<20), "x")
			other.want(pong, "PING")
			env.do(node, "CONFIG", "SET", setting, "1")
			slow.send(strings.Repeat(line("GET k"), 40))
			eventually(t, "the shared connection to stall", func() (stalled bool) {
				env.p.forEachSession(func(l *loop, s *session) {
					l.placement.pruneSpares(s.backend, true)
					stalled = stalled || s.sharedState() != nil && s.upstream.throttled && s.sharedState().isStalled(l.now)
				})
				return stalled
			})
			other.want(pong, "PING")
		})
	}
}
