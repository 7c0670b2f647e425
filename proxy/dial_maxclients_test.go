package proxy

import (
	"fmt"
	"strings"
	"testing"
)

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
					l.pruneSpares(s.backend, true)
					stalled = stalled || s.sharedState() != nil && s.upstream.throttled && s.upstream.isStalled(l.now)
				})
				return stalled
			})
			other.doExpect(pong, "PING")
		})
	}
}
