package proxy

import (
	"strings"
	"testing"

	"holdfast/internal/testkit/redistest"
)

// TestErrorReplyBeforeCommandIsComplete covers a command that Redis rejects, closing the
// connection, as soon as it has read the header. holdfast, which is streaming that command, must do
// the same without affecting other clients.
func TestErrorReplyBeforeCommandIsComplete(t *testing.T) {
	protected, limited := startRedisWithPassword(t, "secret"), startRedis(t, "--proto-max-bulk-len", "1mb")
	for name, tc := range map[string]struct {
		server *redistest.Node
		reply  string
	}{
		"before the login":        {protected, "-ERR Protocol error: unauthenticated bulk length\r\n"},
		"over the server's limit": {limited, "-ERR Protocol error: invalid bulk length\r\n"},
	} {
		t.Run(name, func(t *testing.T) {
			env := newTestEnv(t, tc.server.Addr)
			other := env.dial()
			other.do("PING")
			for _, sent := range []int{100_000, 70_000, 300_000} {
				c := env.dial()
				_, _ = c.nc.Write([]byte("*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$5000000\r\n" + strings.Repeat("x", sent))) // The connection may be closed during the write.
				c.expect(tc.reply)
				for range 10 { // The client may still be sending the command.
					if _, err := c.nc.Write(make([]byte, 100_000)); err != nil {
						break
					}
				}
				eventually(t, "the client to be closed", func() bool { return env.proxy.Stats().Clients == 1 })
			}
			other.do("PING")
		})
	}
}
