package proxy

import (
	"strings"
	"testing"
	"time"

	"holdfast/config"
	"holdfast/internal/redistest"
)

// expiring returns a client whose commands soon expire, until the test calls the failover off.
func expiring(t *testing.T) (w *world, c *client) {
	w = newWorld(t, realRedis(t).Addr, longFence, func(cfg *config.Config) { cfg.Hold.MaxWait = config.Duration(300 * time.Millisecond) })
	c = w.dial()
	c.want(pong, "PING")
	w.fence()
	return w, c
}

// TestRestOfAnExpiredPipelineDoesNotRunAlone, however late it arrives.
func TestRestOfAnExpiredPipelineDoesNotRunAlone(t *testing.T) {
	incr, large := line("INCR k"), line("SET k "+strings.Repeat("x", 2*maxBufferedCommand))
	for name, pipeline := range map[string]struct{ first, rest string }{
		"transaction":       {line("MULTI") + incr, incr + line("EXEC")},
		"discarded":         {line("MULTI") + incr, incr + line("DISCARD")},
		"after another":     {lines("MULTI", "EXEC", "MULTI") + incr, incr + line("EXEC")},
		"half a command":    {line("MULTI") + incr[:5], incr[5:] + line("EXEC")},
		"large command":     {line("MULTI") + large[:maxBufferedCommand+9], large[maxBufferedCommand+9:] + incr + line("EXEC")},
		"longer than reads": {line("MULTI") + strings.Repeat(incr, 5000), line("EXEC")},
		"reset":             {line("RESET") + incr[:5], incr[5:]},
		"queued SELECT":     {lines("MULTI", "SELECT 3", "EXEC") + incr[:5], incr[5:]},
		"database":          {line("SELECT 3") + incr[:5], incr[5:]},
	} {
		t.Run(name, func(t *testing.T) {
			w, c := expiring(t)
			c.send(pipeline.first)
			c.expectPrefix("-MASTERDOWN ")
			w.abort()
			c.send(pipeline.rest)
			for range strings.Count(pipeline.first+pipeline.rest, "*") - 1 {
				c.expectPrefix("-MASTERDOWN ")
			}
			if all := pipeline.first + pipeline.rest; strings.Contains(all, "SELECT") || strings.Contains(all, "RESET") {
				c.expectEnd()
				c = w.dial()
			}
			c.want(integer(1), "INCR", "k")
		})
	}
}

// TestClientIsClosedWhenItsStateExpires: libraries ignore the error of such a command, and would go on
// in another database, outside of their transaction, or without their subscription.
func TestClientIsClosedWhenItsStateExpires(t *testing.T) {
	w, other := expiring(t)
	w.abort()
	clients := map[string]*client{}
	for _, words := range []string{
		"SELECT 3", "MULTI", "WATCH k", "UNWATCH", "AUTH default secret", "HELLO 3", "RESET", "CLIENT TRACKING on", "CLIENT SETNAME n",
		"SUBSCRIBE c", "PUNSUBSCRIBE", "MONITOR", "READONLY", "RENAMED-SELECT 3",
	} {
		clients[words] = w.dial()
		clients[words].want(ok, "SELECT", "1")
		clients[words].want(ok, "SET", "k", "v")
	}
	clients["EXEC"] = w.dial()
	clients["EXEC"].send(lines("MULTI", "SELECT 3"))
	clients["EXEC"].expect(ok, queued)
	w.fence()
	clients["SELECT 2"] = w.dial() // as its first command
	for words, c := range clients {
		c.send(line(words))
	}
	other.wantPrefix("-MASTERDOWN ", "GET", "k")
	for _, c := range clients {
		c.expectPrefix("-MASTERDOWN ")
	}
	w.abort()
	for words, c := range clients {
		_, _ = c.nc.Write([]byte(line("INCR n"))) // it may be closed already
		if got, err := c.next(); err == nil {
			t.Errorf("after an expired %s, the next command is answered %q", words, got)
		}
	}
	other.want(integer(1), "INCR", "n")
}

// TestClientIsClosedWhenItsSelectIsUncertain, because its EXEC was not answered.
func TestClientIsClosedWhenItsSelectIsUncertain(t *testing.T) {
	for _, pipelined := range []bool{false, true} {
		one, two := realRedis(t), realRedis(t)
		w := newWorld(t, one.Addr)
		c := w.dial()
		c.want(ok, "MULTI")
		queue := lines("SELECT 3", "INCR k")
		if !pipelined {
			c.send(queue)
			c.expect(queued, queued)
			queue = ""
		}
		must(t, one.Freeze())
		c.send(queue + line("EXEC"))
		eventually(t, "EXEC to be sent", func() bool { return w.counters().Accepted == 4 })
		w.move(two.Addr)
		c.expectEnd()
	}
}

// TestRefusalEndsWithItsTransaction, also in the middle of a pipeline.
func TestRefusalEndsWithItsTransaction(t *testing.T) {
	w, c := expiring(t)
	c.send(lines("MULTI", "INCR k"))
	c.expectPrefix("-MASTERDOWN ")
	c.expectPrefix("-MASTERDOWN ")
	w.abort()
	w.applied()
	c.send(lines("EXEC", "MULTI", "INCR k", "EXEC"))
	c.expectPrefix("-MASTERDOWN ")
	c.expect(ok, queued, array(integer(1)))
}

// TestWhoCannotHearThatItsStateExpiredIsClosed: it would go on in the wrong database.
func TestWhoCannotHearThatItsStateExpiredIsClosed(t *testing.T) {
	w, c := expiring(t)
	w.abort()
	c.cmd("CLIENT", "REPLY", "OFF")
	eventually(t, "replies to be off", func() (off bool) {
		w.p.forEachSession(func(_ *loop, s *session) { off = s.out.replyMode == replyModeOff })
		return off
	})
	w.fence()
	c.cmd("SELECT", "3")
	c.expectEnd()
}

// TestLongPipelineExpiresOnce, and not once for each buffer.
func TestLongPipelineExpiresOnce(t *testing.T) {
	w, c := expiring(t)
	const n = 4000
	c.send(strings.Repeat(line("INCR k"), n))
	for range n {
		c.expectPrefix("-MASTERDOWN ")
	}
	if held := w.counters().Held.Count; held != 1 {
		t.Errorf("it was held %d times", held)
	}
	w.abort()
	c.want(integer(1), "INCR", "k")
}

// TestNothingRunsBehindAMultiThatIsGivenUp because connections keep breaking.
func TestNothingRunsBehindAMultiThatIsGivenUp(t *testing.T) {
	w, a, _ := twoTransactionalNodes(t)
	a.Handle("MULTI", func(c *redistest.Conn, _ []string) {
		c.WriteRaw([]byte("nonsense\r\n"))
		_ = c.Flush()
		<-c.Done()
	})
	c := w.dial()
	c.send(lines("MULTI", "SET k 1"))
	c.expectEnd()
}
