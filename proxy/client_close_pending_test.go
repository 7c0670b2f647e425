package proxy

import (
	"strings"
	"syscall"
	"testing"

	"holdfast/proxy/command"
)

// awaitReadable waits until the client has data to read, without consuming it.
func (c *client) awaitReadable() {
	c.t.Helper()
	raw, err := c.nc.tcp.SyscallConn()
	if err != nil {
		c.t.Fatal(err)
	}
	err = raw.Read(func(fd uintptr) bool {
		_, _, err := syscall.Recvfrom(int(fd), make([]byte, 1), syscall.MSG_PEEK)
		return err != syscall.EAGAIN
	})
	if err != nil {
		c.t.Fatal(err)
	}
}

// Commands that a client sent before closing are executed, whether or not it has read its replies.
func TestCommandsSentBeforeCloseAreExecuted(t *testing.T) {
	const clients = 30
	for name, tc := range map[string]struct {
		unreadRequest  string
		finalRequests  string
		incrsPerClient int64
	}{
		"after an unread reply":                       {encodeCommand("PING"), strings.Repeat(encodeCommand("INCR n"), 20), 20},
		"more than the in-flight limit":               {"", strings.Repeat(encodeCommand("INCR n"), 1000), 1000},
		"after a blocking command":                    {"", encodePipeline("RPUSH q 1", "BLPOP q 1", "INCR n"), 1},
		"after commands that change connection state": {encodeCommand("PING"), encodePipeline("WATCH w", "HELLO 2", "MULTI", "INCR n", "EXEC", "INCR n"), 2},
		"before a partial large command":              {"", strings.Repeat(encodeCommand("INCR n"), 600) + string(command.Encode("SET", "k", strings.Repeat("v", 300<<10)))[:200<<10], 600},
	} {
		t.Run(name, func(t *testing.T) {
			node := startRedis(t)
			env := newTestEnv(t, node.Addr)
			for range clients {
				if c := env.dial(); tc.unreadRequest != "" {
					c.send(tc.unreadRequest)
					c.awaitReadable()
				}
			}
			for _, c := range env.clients {
				c.send(tc.finalRequests)
				c.close()
			}
			eventually(t, "all commands to be executed", func() bool { return env.doOnNode(node, "INCRBY", "n", "0") == clients*tc.incrsPerClient })
			eventually(t, "all clients to be closed", func() bool { return env.proxy.Stats().Clients == 0 })
		})
	}
}
