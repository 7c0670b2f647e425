package proxy

import (
	"testing"
	"time"

	"holdfast/config"
	"holdfast/internal/testkit/redistest"
	"holdfast/proxy/internal/inflight"
)

// newFencedClient returns a client of a fenced master. Its commands expire quickly until the test
// aborts the failover.
func newFencedClient(t *testing.T) (env *testEnv, c *client) {
	env = newTestEnv(t, startRedis(t).Addr, withLongFence, func(cfg *config.Config) { cfg.Hold.MaxWait = config.Duration(300 * time.Millisecond) })
	c = env.dial()
	c.doExpect(pong, "PING")
	env.fenceMaster()
	return env, c
}

// TestExpiredStatefulCommandClosesClient checks that a client is closed when a command that changes
// its connection state expires. Client libraries ignore such errors, and would continue in the
// wrong database, outside their transaction or without their subscription.
func TestExpiredStatefulCommandClosesClient(t *testing.T) {
	env, other := newFencedClient(t)
	env.abortFailover()
	clients := map[string]*client{}
	for _, cmd := range []string{
		"SELECT 3", "MULTI", "WATCH k", "UNWATCH", "AUTH default secret", "HELLO 3 AUTH default secret", "RESET", "CLIENT TRACKING on", "CLIENT SETNAME n",
		"SUBSCRIBE c", "PUNSUBSCRIBE", "MONITOR", "READONLY", "RENAMED-SELECT 3",
	} {
		clients[cmd] = env.dial()
		clients[cmd].doExpect(ok, "SELECT", "1")
		clients[cmd].doExpect(ok, "SET", "k", "v")
	}
	clients["EXEC"] = env.dial()
	clients["EXEC"].send(encodePipeline("MULTI", "SELECT 3"))
	clients["EXEC"].expect(ok, queued)
	env.fenceMaster()
	clients["SELECT 2"] = env.dial() // as its first command
	for cmd, c := range clients {
		c.send(encodeCommand(cmd))
	}
	other.doExpectPrefix("-MASTERDOWN ", "GET", "k")
	for _, c := range clients {
		c.expectPrefix("-MASTERDOWN ")
	}
	env.abortFailover()
	for cmd, c := range clients {
		_, _ = c.nc.Write([]byte(encodeCommand("INCR n"))) // it may be closed already
		if got, err := c.tryRead(); err == nil {
			t.Errorf("after %s expired, the next command got %q; want a closed connection", cmd, got)
		}
	}
	other.doExpect(integer(1), "INCR", "n")
}

// TestClientIsClosedWhenItsSelectIsUncertain covers a SELECT in a transaction whose EXEC gets no
// reply.
func TestClientIsClosedWhenItsSelectIsUncertain(t *testing.T) {
	for _, pipelined := range []bool{false, true} {
		one, two := startRedis(t), startRedis(t)
		env := newTestEnv(t, one.Addr)
		c := env.dial()
		c.doExpect(ok, "MULTI")
		queue := encodePipeline("SELECT 3", "INCR k")
		if !pipelined {
			c.send(queue)
			c.expect(queued, queued)
			queue = ""
		}
		must(t, one.Freeze())
		c.send(queue + encodeCommand("EXEC"))
		eventually(t, "EXEC to be sent", func() bool { return env.counters().Accepted == 4 && env.allSent() })
		env.switchMaster(two.Addr)
		c.expectClosed()
	}
}

// TestAbandonedMultiClosesClient checks that when holdfast gives up on a MULTI because upstreams
// keep failing, the commands after it do not run.
func TestAbandonedMultiClosesClient(t *testing.T) {
	env, a, _ := newTransactionalEnv(t)
	a.Handle("MULTI", func(c *redistest.Conn, _ []string) {
		c.WriteRaw([]byte("nonsense\r\n"))
		_ = c.Flush()
		<-c.Done()
	})
	c := env.dial()
	c.send(encodePipeline("MULTI", "SET k 1"))
	c.expectClosed()
}

// TestRefusedExecDiscardsReplayedTransaction covers an EXEC that is refused while its MULTI is being
// replayed on a new connection. Later commands must not be queued in that transaction.
func TestRefusedExecDiscardsReplayedTransaction(t *testing.T) {
	env, _, b := newTwoNodeEnv(t)
	c := env.dial()
	c.doExpect(ok, "MULTI")
	gate := env.gateCommand(b, "MULTI", func(c *redistest.Conn, args []string) {
		redistest.OK(c, args)
		_ = c.Flush()
		<-c.Done() // a later command on this connection gets no reply
	})
	env.switchMaster(b.Addr())
	c.sendCommand("EXEC")
	env.awaitCommand(b, "MULTI")
	env.proxy.forEachSession(func(l *loop, s *session) { l.rejectWaiting(s, inflight.ReplyHoldFull) })
	c.expectPrefix("-MASTERDOWN ")
	c.sendCommand("INCR", "n")
	gate.open()
	c.expect(integer(1))
}
