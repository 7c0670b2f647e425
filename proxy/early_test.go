package proxy

import (
	"strings"
	"testing"

	"holdfast/internal/redistest"
)

// TestErrorReplyBeforeCommandIsComplete: Redis says what is wrong with a command as
// soon as it has read its header, and ends the connection. So does holdfast, which
// is passing that command on; others notice nothing.
func TestErrorReplyBeforeCommandIsComplete(t *testing.T) {
	protected, limited := lockedRedis(t, "secret"), realRedis(t, "--proto-max-bulk-len", "1mb")
	for name, tc := range map[string]struct {
		server *redistest.Node
		reply  string
	}{
		"before the login": {protected, "-ERR Protocol error: unauthenticated bulk length\r\n"},
		"a server's limit": {limited, "-ERR Protocol error: invalid bulk length\r\n"},
	} {
		t.Run(name, func(t *testing.T) {
			env := newWorld(t, tc.server.Addr)
			other := env.dial()
			other.ask("PING")
			for _, sent := range []int{100_000, 70_000, 300_000} {
				c := env.dial()
				_, _ = c.nc.Write([]byte("*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$5000000\r\n" + strings.Repeat("x", sent))) // it may be ended in the middle
				c.expect(tc.reply)
				for range 10 { // it may be in the middle of it
					if _, err := c.nc.Write(make([]byte, 100_000)); err != nil {
						break
					}
				}
				eventually(t, "its end", func() bool { return env.p.Stats().Clients == 1 })
			}
			other.ask("PING")
		})
	}
}
