package proxy

import (
	"fmt"
	"strings"
	"testing"

	"holdfast/internal/testkit/suite"
	"holdfast/proxy/command"
)

// TestHugePipelineDoesNotDeadlock covers a client that sends everything before it reads. Redis
// accepts a pipeline of any length and buffers the replies, so such a client must not hang.
func TestHugePipelineDoesNotDeadlock(t *testing.T) {
	suite.Slow(t)
	skipIfShort(t)
	if tlsEverywhere {
		t.Skip("Redis 7 closes a TLS connection that stays unread for long (SSL_write: bad length)")
	}
	for _, size := range []int{100, 20000} {
		t.Run(fmt.Sprint(size), func(t *testing.T) {
			node := startRedis(t)
			env := newTestEnv(t, node.Addr)
			value := strings.Repeat("v", size)
			env.dial().doExpect(ok, "SET", "k", value)
			c, d := env.dial(), env.dial()
			n := 30 << 20 / size
			filler := strings.Repeat("f", max(10, 60<<20/n))
			get := string(command.Encode("GET", "k")) + string(command.Encode("ECHO", filler))
			c.send(strings.Repeat(get, n))
			d.doExpect(pong, "PING")
			for range n {
				c.expect(bulk(value), bulk(filler))
			}
		})
	}
}
