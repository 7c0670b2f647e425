package proxy

import (
	"strings"
	"syscall"
	"testing"

	"holdfast/proxy/command"
)

// awaitReadable waits until something has come for the client, and does not read it.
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

// TestCommandsSentBeforeCloseAreExecuted: the end of a client does not overtake what it has sent
// before, whether it has read its replies or not.
func TestCommandsSentBeforeCloseAreExecuted(t *testing.T) {
	const clients = 30
	for name, tc := range map[string]struct {
		unread         string
		last           string
		incrsPerClient int64
	}{
		"behind a reply that is not read":    {line("PING"), strings.Repeat(line("INCR n"), 20), 20},
		"more than is under way at once":     {"", strings.Repeat(line("INCR n"), 1000), 1000},
		"behind a blocking command":          {"", lines("RPUSH q 1", "BLPOP q 1", "INCR n"), 1},
		"behind what changes the connection": {line("PING"), lines("WATCH w", "HELLO 2", "MULTI", "INCR n", "EXEC", "INCR n"), 2},
		"before half a large command":        {"", strings.Repeat(line("INCR n"), 600) + string(command.Encode("SET", "k", strings.Repeat("v", 300<<10)))[:200<<10], 600},
	} {
		t.Run(name, func(t *testing.T) {
			node := realRedis(t)
			env := newWorld(t, node.Addr)
			for range clients {
				if c := env.dial(); tc.unread != "" {
					c.send(tc.unread)
					c.awaitReadable()
				}
			}
			for _, c := range env.clients {
				c.send(tc.last)
				c.close()
			}
			eventually(t, "all to be executed", func() bool { return env.do(node, "INCRBY", "n", "0") == clients*tc.incrsPerClient })
			eventually(t, "all to be let go", func() bool { return env.p.Stats().Clients == 0 })
		})
	}
}
