package proxy

import (
	"strings"
	"testing"
	"time"

	"holdfast/config"
	"holdfast/internal/redistest"
)

// newFencedClient returns a client of a fenced master. Its commands expire quickly until the test
// aborts the failover.
func newFencedClient(t *testing.T) (env *world, c *client) {
	env = newWorld(t, realRedis(t).Addr, longFence, func(cfg *config.Config) { cfg.Hold.MaxWait = config.Duration(300 * time.Millisecond) })
	c = env.dial()
	c.want(pong, "PING")
	env.fence()
	return env, c
}

// TestRestOfExpiredPipelineIsRefused checks that the rest of a pipeline is not executed after its
// start has expired, however late the rest arrives.
func TestRestOfExpiredPipelineIsRefused(t *testing.T) {
	incr, large := line("INCR k"), line("SET k "+strings.Repeat("x", 2*maxBufferedCommand))
	for name, pipeline := range map[string]struct{ first, rest string }{
		"transaction":          {line("MULTI") + incr, incr + line("EXEC")},
		"discarded":            {line("MULTI") + incr, incr + line("DISCARD")},
		"second transaction":   {lines("MULTI", "EXEC", "MULTI") + incr, incr + line("EXEC")},
		"half a command":       {line("MULTI") + incr[:5], incr[5:] + line("EXEC")},
		"large command":        {line("MULTI") + large[:maxBufferedCommand+9], large[maxBufferedCommand+9:] + incr + line("EXEC")},
		"several socket reads": {line("MULTI") + strings.Repeat(incr, 5000), line("EXEC")},
		"reset":                {line("RESET") + incr[:5], incr[5:]},
		"queued SELECT":        {lines("MULTI", "SELECT 3", "EXEC") + incr[:5], incr[5:]},
		"database":             {line("SELECT 3") + incr[:5], incr[5:]},
	} {
		t.Run(name, func(t *testing.T) {
			env, c := newFencedClient(t)
			c.send(pipeline.first)
			c.expectPrefix("-MASTERDOWN ")
			env.abort()
			c.send(pipeline.rest)
			for range strings.Count(pipeline.first+pipeline.rest, "*") - 1 {
				c.expectPrefix("-MASTERDOWN ")
			}
			if all := pipeline.first + pipeline.rest; strings.Contains(all, "SELECT") || strings.Contains(all, "RESET") {
				c.expectEnd()
				c = env.dial()
			}
			c.want(integer(1), "INCR", "k")
		})
	}
}

// TestExpiredStatefulCommandClosesClient checks that a client is closed when a command that changes
// its connection state expires. Client libraries ignore such errors, and would continue in the
// wrong database, outside their transaction or without their subscription.
func TestExpiredStatefulCommandClosesClient(t *testing.T) {
	env, other := newFencedClient(t)
	env.abort()
	clients := map[string]*client{}
	for _, cmd := range []string{
		"SELECT 3", "MULTI", "WATCH k", "UNWATCH", "AUTH default secret", "HELLO 3", "RESET", "CLIENT TRACKING on", "CLIENT SETNAME n",
		"SUBSCRIBE c", "PUNSUBSCRIBE", "MONITOR", "READONLY", "RENAMED-SELECT 3",
	} {
		clients[cmd] = env.dial()
		clients[cmd].want(ok, "SELECT", "1")
		clients[cmd].want(ok, "SET", "k", "v")
	}
	clients["EXEC"] = env.dial()
	clients["EXEC"].send(lines("MULTI", "SELECT 3"))
	clients["EXEC"].expect(ok, queued)
	env.fence()
	clients["SELECT 2"] = env.dial() // as its first command
	for cmd, c := range clients {
		c.send(line(cmd))
	}
	other.wantPrefix("-MASTERDOWN ", "GET", "k")
	for _, c := range clients {
		c.expectPrefix("-MASTERDOWN ")
	}
	env.abort()
	for cmd, c := range clients {
		_, _ = c.nc.Write([]byte(line("INCR n"))) // it may be closed already
		if got, err := c.next(); err == nil {
			t.Errorf("after %s expired, the next command got %q; want a closed connection", cmd, got)
		}
	}
	other.want(integer(1), "INCR", "n")
}

// TestClientIsClosedWhenItsSelectIsUncertain covers a SELECT in a transaction whose EXEC gets no
// reply.
func TestClientIsClosedWhenItsSelectIsUncertain(t *testing.T) {
	for _, pipelined := range []bool{false, true} {
		one, two := realRedis(t), realRedis(t)
		env := newWorld(t, one.Addr)
		c := env.dial()
		c.want(ok, "MULTI")
		queue := lines("SELECT 3", "INCR k")
		if !pipelined {
			c.send(queue)
			c.expect(queued, queued)
			queue = ""
		}
		must(t, one.Freeze())
		c.send(queue + line("EXEC"))
		eventually(t, "EXEC to be sent", func() bool { return env.counters().Accepted == 4 })
		env.move(two.Addr)
		c.expectEnd()
	}
}

// TestPipelineAbortEndsWithTransaction checks that commands after the EXEC of an expired
// transaction run, even in the same pipeline.
func TestPipelineAbortEndsWithTransaction(t *testing.T) {
	env, c := newFencedClient(t)
	c.send(lines("MULTI", "INCR k"))
	c.expectPrefix("-MASTERDOWN ")
	c.expectPrefix("-MASTERDOWN ")
	env.abort()
	env.applied()
	c.send(lines("EXEC", "MULTI", "INCR k", "EXEC"))
	c.expectPrefix("-MASTERDOWN ")
	c.expect(ok, queued, array(integer(1)))
}

// TestExpiredSelectClosesClientWithRepliesOff covers a client that cannot see the error and would
// continue in the wrong database.
func TestExpiredSelectClosesClientWithRepliesOff(t *testing.T) {
	env, c := newFencedClient(t)
	env.abort()
	c.cmd("CLIENT", "REPLY", "OFF")
	eventually(t, "replies to be off", func() (off bool) {
		env.p.forEachSession(func(_ *loop, s *session) { off = s.out.replyMode == replyModeOff })
		return off
	})
	env.fence()
	c.cmd("SELECT", "3")
	c.expectEnd()
}

// TestLongPipelineExpiresOnce checks that a long pipeline is held once, not once per read buffer.
func TestLongPipelineExpiresOnce(t *testing.T) {
	env, c := newFencedClient(t)
	const n = 4000
	c.send(strings.Repeat(line("INCR k"), n))
	for range n {
		c.expectPrefix("-MASTERDOWN ")
	}
	if held := env.counters().Held.Count; held != 1 {
		t.Errorf("the pipeline was held %d times, want 1", held)
	}
	env.abort()
	c.want(integer(1), "INCR", "k")
}

// TestAbandonedMultiClosesClient checks that when holdfast gives up on a MULTI because upstreams
// keep failing, the commands after it do not run.
func TestAbandonedMultiClosesClient(t *testing.T) {
	env, a, _ := twoTransactionalNodes(t)
	a.Handle("MULTI", func(c *redistest.Conn, _ []string) {
		c.WriteRaw([]byte("nonsense\r\n"))
		_ = c.Flush()
		<-c.Done()
	})
	c := env.dial()
	c.send(lines("MULTI", "SET k 1"))
	c.expectEnd()
}
