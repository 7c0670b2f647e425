package proxy

import (
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"holdfast/config"
	"holdfast/internal/testkit/redistest"
	"holdfast/sentinel"
)

// emulateTransactions makes a scripted node queue commands after MULTI, as Redis does.
func emulateTransactions(n *redistest.ScriptedNode) {
	replyWith := redistest.Raw
	var mu sync.Mutex
	txLen := map[int]int{} // by connection id: 1 for MULTI plus 1 per queued command
	locked := func(h redistest.Handler) redistest.Handler {
		return func(c *redistest.Conn, args []string) {
			mu.Lock()
			defer mu.Unlock()
			h(c, args)
		}
	}
	n.Handle("MULTI", locked(func(c *redistest.Conn, args []string) {
		txLen[c.ID()] = 1
		replyWith(ok)(c, args)
	}))
	queue := func(outsideTx redistest.Handler) redistest.Handler {
		return locked(func(c *redistest.Conn, args []string) {
			if txLen[c.ID()] == 0 {
				outsideTx(c, args)
				return
			}
			txLen[c.ID()]++
			replyWith(queued)(c, args)
		})
	}
	n.Handle("SET", queue(replyWith(ok)))
	n.Handle("GET", queue(replyWith("$-1\r\n")))
	n.Handle("INCR", queue(replyWith(":1\r\n")))
	n.Handle("WAIT", queue(replyWith(":1\r\n")))
	n.Handle("HOLDFAST.QUEUE.NOT.KEPT", locked(func(c *redistest.Conn, args []string) {
		txLen[c.ID()] = -1 << 20
		replyWith("-ERR unknown command\r\n")(c, args)
	}))
	n.Handle("EXEC", locked(func(c *redistest.Conn, args []string) {
		length := txLen[c.ID()]
		delete(txLen, c.ID())
		switch {
		case length == 0:
			replyWith("-ERR EXEC without MULTI\r\n")(c, args)
		case length < 0:
			replyWith("-EXECABORT Transaction discarded because of previous errors.\r\n")(c, args)
		default:
			replyWith(array(slices.Repeat([]string{ok}, length-1)...))(c, args)
		}
	}))
	n.Handle("DISCARD", locked(func(c *redistest.Conn, args []string) {
		if txLen[c.ID()] == 0 {
			replyWith("-ERR DISCARD without MULTI\r\n")(c, args)
			return
		}
		delete(txLen, c.ID())
		replyWith(ok)(c, args)
	}))
}

// newTransactionalEnv is like newTwoNodeEnv, but both nodes emulate transactions.
func newTransactionalEnv(t *testing.T, overrides ...func(*config.Config)) (env *testEnv, a, b *redistest.ScriptedNode) {
	env, a, b = newTwoNodeEnv(t, overrides...)
	emulateTransactions(a)
	emulateTransactions(b)
	return env, a, b
}

func TestOpenTransactionIsReplayed(t *testing.T) {
	env, a, b := newTransactionalEnv(t)
	c := env.dial()
	c.send(encodePipeline("MULTI", "SET k 1"))
	c.expect(ok, queued)
	env.switchMaster(b.Addr())
	c.send(encodePipeline("SET k 2", "EXEC"))
	c.expect(queued, array(ok, ok))
	if got := receivedCommands(b); !slices.Equal(got, []string{"MULTI", "SET k 1", "SET k 2", "EXEC"}) {
		t.Errorf("the new master received %q", got)
	}
	if got := receivedCommands(a); !slices.Equal(got, []string{"MULTI", "SET k 1"}) {
		t.Errorf("the old master received %q", got)
	}
	c.doExpect(ok, "SET", "k", "3") // outside of any transaction
}

// TestMultiInFlightIsResent checks that a transaction is resent in full if its EXEC was not sent,
// because none of it can have run.
func TestMultiInFlightIsResent(t *testing.T) {
	for _, hangingCmd := range []string{"MULTI", "SET"} {
		t.Run(hangingCmd, func(t *testing.T) {
			env, a, b := newTransactionalEnv(t)
			a.Handle(hangingCmd, redistest.Hang)
			c := env.dial()
			c.send(encodePipeline("MULTI", "SET k 1"))
			env.awaitCommand(a, hangingCmd)
			env.fenceMaster()
			c.send(encodePipeline("SET k 2", "EXEC", "GET k"))
			env.switchMaster(b.Addr())
			c.expect(ok, queued, queued, array(ok, ok), "$-1\r\n")
			if got := receivedCommands(b); !slices.Equal(got, []string{"MULTI", "SET k 1", "SET k 2", "EXEC", "GET k"}) {
				t.Errorf("the new master received %q", got)
			}
		})
	}
}

func TestExecInFlightIsUncertain(t *testing.T) {
	for name, first := range map[string]string{
		"separate":  encodePipeline("MULTI", "SET k 1"),
		"pipelined": "",
	} {
		t.Run(name, func(t *testing.T) {
			env, a, b := newTransactionalEnv(t)
			a.Handle("EXEC", redistest.Hang)
			c := env.dial()
			if first != "" {
				c.send(first)
				c.expect(ok, queued)
				c.send(encodePipeline("EXEC", "SET k 2"))
			} else {
				c.send(encodePipeline("MULTI", "SET k 1", "EXEC", "SET k 2"))
				c.expect(ok, queued)
			}
			env.awaitCommand(a, "EXEC")
			env.switchMaster(b.Addr())
			c.expectPrefix("-UNCERTAIN ")   // EXEC
			c.expectPrefix("-UNCERTAIN ")   // SET k 2
			c.doExpect(ok, "SET", "k", "3") // not queued: the transaction is over
			if got := receivedCommands(b); !slices.Equal(got, []string{"SET k 3"}) {
				t.Errorf("the new master received %q", got)
			}
		})
	}
}

// TestWatchOfUncertainTransactionIsNotResent checks that the WATCH cannot abort a later transaction.
func TestWatchOfUncertainTransactionIsNotResent(t *testing.T) {
	env, a, b := newTransactionalEnv(t)
	a.Handle("WATCH", redistest.Hang)
	c := env.dial()
	c.send(encodePipeline("WATCH k", "MULTI", "SET k 1", "EXEC"))
	env.awaitCommand(a, "WATCH")
	env.switchMaster(b.Addr())
	for range 4 {
		c.expectPrefix("-UNCERTAIN ")
	}
	c.doExpect(ok, "SET", "k", "2")
	if got := receivedCommands(b); !slices.Equal(got, []string{"SET k 2"}) {
		t.Errorf("the new master received %q", got)
	}
}

// TestReadOnlyTransactionIsResent checks that a read-only transaction is never uncertain, even when
// it is pipelined with one that writes.
func TestReadOnlyTransactionIsResent(t *testing.T) {
	env, a, b := newTransactionalEnv(t)
	a.Handle("EXEC", redistest.Hang)
	c := env.dial()
	c.doExpect(ok, "MULTI")
	c.doExpect(queued, "GET", "k")
	c.send(encodePipeline("GET l", "EXEC", "MULTI", "SET k 1", "EXEC", "MULTI", "GET m", "EXEC", "GET n"))
	c.expect(queued)
	env.awaitCommand(a, "EXEC")
	env.switchMaster(b.Addr())
	c.expect(array(ok, ok))
	for range 3 {
		c.expectPrefix("-UNCERTAIN ")
	}
	c.expect(ok, queued, array(ok), "$-1\r\n")
	if got := receivedCommands(b); !slices.Equal(got, []string{"MULTI", "GET k", "GET l", "EXEC", "MULTI", "GET m", "EXEC", "GET n"}) {
		t.Errorf("the new master received %q", got)
	}
}

func TestWholeTransactionInFlightIsUncertain(t *testing.T) {
	env, a, b := newTransactionalEnv(t)
	a.Handle("MULTI", redistest.Hang)
	c := env.dial()
	c.send(encodePipeline("MULTI", "SET k 1", "EXEC"))
	env.awaitCommand(a, "MULTI")
	env.switchMaster(b.Addr())
	for range 3 {
		c.expectPrefix("-UNCERTAIN ")
	}
	c.doExpect(ok, "SET", "k", "3")
	if got := receivedCommands(b); !slices.Equal(got, []string{"SET k 3"}) {
		t.Errorf("the new master received %q", got)
	}
}

func TestLostWatchMakesExecNull(t *testing.T) {
	for _, proto := range []string{"2", "3"} {
		t.Run("RESP"+proto, func(t *testing.T) {
			env, _, b := newTransactionalEnv(t)
			null := map[string]string{"2": "*-1\r\n", "3": "_\r\n"}[proto]
			c := env.dial()
			c.do("HELLO", proto)
			c.doExpect(ok, "WATCH", "k")
			env.switchMaster(b.Addr())
			c.send(encodePipeline("MULTI", "SET k 1", "EXEC"))
			c.expect(ok, queued, null)
			c.send(encodePipeline("MULTI", "SET k 2", "EXEC"))
			c.expect(ok, queued, array(ok))
			for _, line := range receivedCommands(b) {
				if strings.HasPrefix(line, "WATCH") {
					t.Error("WATCH was replayed, which would hide changes made in the meantime")
				}
			}
		})
	}
}

func TestUnwatchClearsLostWatch(t *testing.T) {
	for _, end := range []string{"UNWATCH", "MULTI DISCARD"} {
		t.Run(end, func(t *testing.T) {
			env, _, b := newTransactionalEnv(t)
			c := env.dial()
			c.doExpect(ok, "WATCH", "k")
			env.switchMaster(b.Addr())
			for _, name := range strings.Fields(end) {
				c.doExpect(ok, name)
			}
			c.send(encodePipeline("MULTI", "SET k 1", "EXEC"))
			c.expect(ok, queued, array(ok))
		})
	}
}

// TestRefusedExecWithWatchReturnsNull covers a transaction that a demoted master refuses. Its WATCH
// is lost with that connection, so EXEC must return null instead of running on the new master.
func TestRefusedExecWithWatchReturnsNull(t *testing.T) {
	env, a, b := newTransactionalEnv(t)
	c := env.dial()
	c.doExpect(ok, "WATCH", "k")
	c.doExpect(ok, "MULTI")
	a.Update(func(st *redistest.NodeState) { st.Role = "slave" })
	a.Handle("SET", redistest.Error("READONLY You can't write against a read only replica."))
	a.Handle("EXEC", redistest.Error("EXECABORT Transaction discarded because of previous errors."))
	c.send(encodePipeline("SET k 1", "EXEC", "INCR n"))
	env.waitForView("in doubt", func(v *sentinel.View) bool { return v.State == sentinel.Doubt })
	env.switchMaster(b.Addr())
	c.expect(queued, "*-1\r\n", integer(1))
	for _, line := range receivedCommands(b) {
		if line == "EXEC" {
			t.Error("EXEC ran on the new master although its WATCH was lost")
		}
	}
}

// TestRefusedTransactionIsResentInFull covers a replica that refuses a queued command and so aborts
// the transaction. All of it must run on the new master.
func TestRefusedTransactionIsResentInFull(t *testing.T) {
	env, a, b := newTransactionalEnv(t)
	a.Update(func(st *redistest.NodeState) { st.Role = "slave" })
	a.Handle("SET", redistest.Error("READONLY You can't write against a read only replica."))
	a.Handle("EXEC", redistest.Error("EXECABORT Transaction discarded because of previous errors."))
	c := env.dial()
	c.send(encodePipeline("MULTI", "GET k", "SET k 1", "INCR n", "EXEC", "GET k"))
	env.waitForView("in doubt", func(v *sentinel.View) bool { return v.State == sentinel.Doubt })
	env.switchMaster(b.Addr())
	c.expect(ok, queued, queued, queued, array(ok, ok, ok), "$-1\r\n")
	if got := receivedCommands(b); !slices.Equal(got, []string{"MULTI", "GET k", "SET k 1", "INCR n", "EXEC", "GET k"}) {
		t.Errorf("the new master received %q", got)
	}
}

// TestTransactionAfterRefusalIsResent checks that a transaction already started on the demoted node
// starts again from MULTI on the new master.
func TestTransactionAfterRefusalIsResent(t *testing.T) {
	env, a, b := newTransactionalEnv(t)
	c := env.dial()
	c.doExpect(pong, "PING")
	a.Update(func(st *redistest.NodeState) { st.Role = "slave" })
	a.Handle("SET", redistest.Error("READONLY You can't write against a read only replica."))
	a.Handle("EXEC", redistest.Error("EXECABORT Transaction discarded because of previous errors."))
	c.send(encodePipeline("SET k 0", "MULTI", "GET k", "SET k 1", "EXEC", "SELECT 0", "MULTI", "GET k"))
	env.waitForView("in doubt", func(v *sentinel.View) bool { return v.State == sentinel.Doubt })
	env.switchMaster(b.Addr())
	c.expect(ok, ok, queued, queued, array(ok, ok), ok, ok, queued)
	c.doExpect(array(ok), "EXEC")
	if got := receivedCommands(b); !slices.Equal(got, []string{"SET k 0", "MULTI", "GET k", "SET k 1", "EXEC", "SELECT 0", "MULTI", "GET k", "EXEC"}) {
		t.Errorf("the new master received %q", got)
	}
}

// TestExecRefusedByReplicaIsResent covers a node that is demoted after it has queued the whole
// transaction. The EXEC error then contains the reason.
func TestExecRefusedByReplicaIsResent(t *testing.T) {
	env, a, b := newTransactionalEnv(t)
	c := env.dial()
	c.send(encodePipeline("MULTI", "SET k 1"))
	c.expect(ok, queued)
	a.Update(func(st *redistest.NodeState) { st.Role = "slave" })
	a.Handle("EXEC", redistest.Error("EXECABORT Transaction discarded because of: READONLY You can't write against a read only replica."))
	c.sendCommand("EXEC")
	env.waitForView("in doubt", func(v *sentinel.View) bool { return v.State == sentinel.Doubt })
	env.switchMaster(b.Addr())
	c.expect(array(ok))
}

// TestExpiredCommandAbortsTransaction checks that the rest of a transaction does not run after one
// of its commands has expired.
func TestExpiredCommandAbortsTransaction(t *testing.T) {
	env, _, b := newTransactionalEnv(t, func(cfg *config.Config) { cfg.Hold.MaxWait = config.Duration(50e6) })
	c := env.dial()
	c.send(encodePipeline("MULTI", "SET k 1"))
	c.expect(ok, queued)
	env.fenceMaster()
	c.sendCommand("SET", "k", "2")
	c.expectPrefix("-MASTERDOWN ")
	env.switchMaster(b.Addr())
	c.sendCommand("EXEC")
	c.expectPrefix("-EXECABORT ")
	c.doExpect(ok, "SET", "k", "3")
}

// TestRefusedCommandAbortsTransaction covers a command that holdfast refuses, and that the node
// therefore never sees.
func TestRefusedCommandAbortsTransaction(t *testing.T) {
	env, _, _ := newTransactionalEnv(t)
	c := env.dial()
	c.send(encodePipeline("MULTI", "SET k 1", "SYNC", "SET k 2", "EXEC", "GET k"))
	c.expect(ok, queued)
	c.expectPrefix("-ERR replication commands")
	c.expect(queued)
	c.expectPrefix("-EXECABORT ")
	c.expect("$-1\r\n")
}

func TestInterruptedCommandAbortsTransaction(t *testing.T) {
	env, a, b := newTransactionalEnv(t)
	c := env.dial()
	c.send(encodePipeline("MULTI", "SET k 1"))
	c.expect(ok, queued)
	c.send("*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$200000\r\n" + strings.Repeat("x", 100000))
	eventually(t, "the command to be streaming", func() bool {
		streamed := false
		env.runOnLoop(env.proxy.loops[0], func(l *loop) {
			for _, slot := range l.slots {
				streamed = streamed || slot.session != nil && slot.session.in.partial == partialStreamed
			}
		})
		return streamed
	})
	env.switchMaster(b.Addr())
	c.send(strings.Repeat("x", 100000) + "\r\n")
	c.expectPrefix("-MASTERDOWN ")
	c.sendCommand("EXEC")
	c.expectPrefix("-EXECABORT ")
	if got := receivedCommands(a); slices.Contains(got, "EXEC") {
		t.Errorf("the old master received %q", got)
	}
}

// TestOversizedTransactionAbortsAfterFailover covers a transaction over limits.replay_bytes. It
// cannot be replayed in full, and must never run in part.
func TestOversizedTransactionAbortsAfterFailover(t *testing.T) {
	env, _, b := newTransactionalEnv(t, func(cfg *config.Config) { cfg.Limits.ReplayBytes = 1 << 10 })
	c := env.dial()
	c.doExpect(ok, "MULTI")
	for range 30 {
		c.doExpect(queued, "SET", "k", strings.Repeat("x", 100))
	}
	env.switchMaster(b.Addr())
	c.sendCommand("EXEC")
	c.expectPrefix("-EXECABORT ")
	c.doExpect(ok, "SET", "k", "3")
}

// TestSelectInOversizedTransactionIsNotLost checks that after a failover the client is either in
// the selected database or closed.
func TestSelectInOversizedTransactionIsNotLost(t *testing.T) {
	one, two := startRedis(t), startRedis(t)
	env := newTestEnv(t, one.Addr, func(cfg *config.Config) { cfg.Limits.ReplayBytes = 1 << 10 })
	c := env.dial()
	c.doExpect(ok, "MULTI")
	c.doExpect(queued, "SELECT", "3")
	for range 30 {
		c.doExpect(queued, "SET", "k", strings.Repeat("x", 100))
	}
	c.sendCommand("EXEC")
	c.expectPrefix("*31\r\n")
	env.switchMaster(two.Addr)
	c.send(encodeCommand("CLIENT INFO"))
	if reply, err := c.tryRead(); err == nil && !strings.Contains(reply, " db=3 ") {
		t.Errorf("CLIENT INFO = %q, want db=3 or a closed connection", reply)
	}
}

// TestWatchEndsWithAnUncertainExec checks that EXEC ends the WATCH whatever its outcome, so the
// next transaction is unaffected.
func TestWatchEndsWithAnUncertainExec(t *testing.T) {
	env, a, b := newTransactionalEnv(t)
	c := env.dial()
	c.doExpect(ok, "WATCH", "k")
	a.Handle("MULTI", redistest.Hang)
	c.send(encodePipeline("MULTI", "SET k 1", "EXEC"))
	env.awaitCommand(a, "MULTI")
	env.switchMaster(b.Addr())
	for range 3 {
		c.expectPrefix("-UNCERTAIN ")
	}
	c.send(encodePipeline("MULTI", "SET k 2", "EXEC"))
	c.expect(ok, queued, array(ok))
}

// TestExecWithoutMultiKeepsTheLostWatch checks that a failed EXEC outside a transaction does not
// clear a lost WATCH.
func TestExecWithoutMultiKeepsTheLostWatch(t *testing.T) {
	env, _, b := newTransactionalEnv(t)
	c := env.dial()
	c.doExpect(ok, "WATCH", "k")
	env.switchMaster(b.Addr())
	c.doExpect("-ERR EXEC without MULTI\r\n", "EXEC")
	c.send(encodePipeline("MULTI", "SET k 1", "EXEC"))
	c.expect(ok, queued, "*-1\r\n")
}

// TestErrorInARefusedTransactionAbortsIt covers a refused transaction that also contains an invalid
// command. None of it may run on any node.
func TestErrorInARefusedTransactionAbortsIt(t *testing.T) {
	env, a, b := newTransactionalEnv(t)
	c := env.dial()
	c.doExpect(ok, "MULTI")
	a.Update(func(st *redistest.NodeState) { st.Role = "slave" })
	a.Handle("SET", redistest.Error("READONLY You can't write against a read only replica."))
	a.Handle("EXEC", redistest.Error("EXECABORT Transaction discarded because of previous errors."))
	c.send(encodePipeline("SET k 1", "HOLDFAST.QUEUE.NOT.KEPT", "EXEC", "GET k")) // neither node knows the second command
	env.waitForView("in doubt", func(v *sentinel.View) bool { return v.State == sentinel.Doubt })
	env.switchMaster(b.Addr())
	c.expect(queued)
	c.expectPrefix("-")
	c.expectPrefix("-EXECABORT ")
	c.expect("$-1\r\n")
}

// TestExecReplyWithExtraResults checks that holdfast tolerates an EXEC reply with more results than
// queued commands.
func TestExecReplyWithExtraResults(t *testing.T) {
	node := redistest.NewScriptedNode(t)
	node.Handle("MULTI", redistest.OK)
	node.Handle("CLIENT", redistest.Raw(queued))
	node.Handle("EXEC", redistest.Raw(array(ok, ok, ok)))
	env := newTestEnv(t, node.Addr())
	c := env.dial()
	c.send(encodePipeline("MULTI", "CLIENT NO-EVICT on", "EXEC"))
	c.expect(ok, queued, array(ok, ok, ok))
	env.dial().doExpect(pong, "PING")
}

// TestTransactionWaitsForAReadyMaster covers a new master that temporarily refuses writes. The
// client has already seen QUEUED, so a refusal during the replay must not abort the transaction.
func TestTransactionWaitsForAReadyMaster(t *testing.T) {
	one, two := startRedis(t), startRedis(t, "--min-replicas-to-write", "1")
	env := newTestEnv(t, one.Addr)
	c := env.dial()
	c.doExpect(ok, "MULTI")
	c.doExpect(queued, "SET", "k", "v")
	env.switchMaster(two.Addr)
	c.sendCommand("EXEC")
	c.expectNoReply(200 * time.Millisecond)
	env.doOnNode(two, "CONFIG", "SET", "min-replicas-to-write", "0")
	c.expect(array(ok))
}
