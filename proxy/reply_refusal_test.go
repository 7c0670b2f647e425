package proxy

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"holdfast/config"
	"holdfast/internal/testkit/redistest"
	"holdfast/proxy/command"
	"holdfast/sentinel"
)

func TestRefusedWriteIsResent(t *testing.T) {
	for _, refusal := range []string{
		"READONLY You can't write against a read only replica.",
		"LOADING Redis is loading the dataset in memory",
		"MASTERDOWN Link with MASTER is down and replica-serve-stale-data is set to 'no'.",
		"REDIRECT 127.0.0.1:1",
	} {
		t.Run(strings.Fields(refusal)[0], func(t *testing.T) {
			env, a, b := newTwoNodeEnv(t)
			c := env.dial()
			c.doExpect(ok, "SET", "k", "1")
			a.Update(func(st *redistest.NodeState) { st.Role = "slave" })
			a.Handle("SET", redistest.Error(refusal))
			c.sendCommand("SET", "k", "2")
			c.sendCommand("SET", "k", "3")
			env.waitForView("in doubt", func(v *sentinel.View) bool { return v.State == sentinel.Doubt })
			env.switchMaster(b.Addr())
			c.expect(ok, ok)
			if got := receivedCommands(b); !slices.Equal(got, []string{"SET k 2", "SET k 3"}) {
				t.Errorf("the new master received %q", got)
			}
			if st := env.counters(); st.Refused["uncertain"] != 0 {
				t.Errorf("%d commands were reported as uncertain, want 0: none was executed", st.Refused["uncertain"])
			}
		})
	}
}

func TestRepliesAfterRefusalAreDiscarded(t *testing.T) {
	env, a, b := newTwoNodeEnv(t)
	c := env.dial()
	c.doExpect(ok, "SET", "k", "1")
	a.Update(func(st *redistest.NodeState) { st.Role = "slave" })
	c.send(encodePipeline("SET k 2", "INCR n", "GET k", "ECHO x", "SET k 3"))
	env.waitForView("in doubt", func(v *sentinel.View) bool { return v.State == sentinel.Doubt })
	env.switchMaster(b.Addr())
	c.expect(ok)
	c.expectPrefix("-UNCERTAIN ")
	c.expect(bulk("2"), bulk("x"), ok)
	if got := receivedCommands(b); !slices.Equal(got, []string{"SET k 2", "GET k", "ECHO x", "SET k 3"}) {
		t.Errorf("the new master received %q", got)
	}
}

func TestLoadingNodeIsRetriedWithBackoff(t *testing.T) {
	skipIfShort(t)
	env, a, _ := newTwoNodeEnv(t, func(cfg *config.Config) { cfg.Hold.MaxWait = config.Duration(400e6) })
	a.Handle("SET", redistest.Error("LOADING Redis is loading the dataset in memory"))
	c := env.dial()
	c.send(encodeCommand("SET k 1"))
	reply := c.expectPrefix("-")
	if !strings.HasPrefix(reply, "-LOADING ") && !strings.HasPrefix(reply, "-MASTERDOWN ") {
		t.Errorf("reply = %q, want -LOADING or -MASTERDOWN", reply)
	}
	if n := len(receivedCommands(a)); n > 12 {
		t.Errorf("the command was sent %d times in 400ms, want at most 12", n)
	}
	a.Handle("SET", redistest.OK)
	c.doExpect(ok, "SET", "k", "2")
}

// TestScriptErrorIsNotTreatedAsRefusal checks that script errors are forwarded unchanged. A script
// can choose its error text, so the text proves neither the node's role nor that nothing was
// written.
func TestScriptErrorIsNotTreatedAsRefusal(t *testing.T) {
	node := startRedis(t)
	env := newTestEnv(t, node.Addr)
	c := env.dial()
	texts := []string{"READONLY says the script", "LOADING Redis is loading the dataset in memory", "REDIRECT 127.0.0.1:1",
		"NOREPLICAS Not enough good replicas to write.",
		"ERR Transaction contains write commands but instance is now a read-only replica. EXEC aborted.",
		"MASTERDOWN Link with MASTER is down and replica-serve-stale-data is set to 'no'.",
		"READONLY You can't write against a read only replica.",
		"UNBLOCKED force unblock from blocking operation, instance state changed (master -> replica?)",
	}
	env.doOnNode(node, "FUNCTION", "LOAD", "#!lua name=l\nredis.register_function('f', function(keys, args) redis.call('incr', 'n') return redis.error_reply(args[1]) end)")
	for i, text := range texts {
		body := "redis.call('incr', 'n') return redis.error_reply(ARGV[1])"
		c.send(string(command.Encode("EVAL", body, "0", text)) + encodeCommand("ECHO x"))
		c.expect("-"+text+"\r\n", bulk("x"))
		c.send(string(command.Encode("FCALL", "f", "0", text)) + encodeCommand("INCR m"))
		c.expect("-"+text+"\r\n", integer(2*i+1))
		c.send(encodeCommand("MULTI") + string(command.Encode("EVAL", body, "0", text)) + encodePipeline("INCR m", "EXEC"))
		c.expect(ok, queued, queued, array("-"+text+"\r\n", integer(2*i+2)))
	}
	if n := env.doOnNode(node, "GET", "n"); n != fmt.Sprint(3*len(texts)) {
		t.Errorf("%d scripts were executed %v times", 3*len(texts), n)
	}
	if st := env.counters(); st.Resent != 0 || st.UpstreamsLost != 0 {
		t.Errorf("counters = %+v, want no resent commands or lost upstreams", st)
	}
}

// TestModuleErrorIsNotTreatedAsRefusal checks the same for a module command that is not in the
// command table.
func TestModuleErrorIsNotTreatedAsRefusal(t *testing.T) {
	env, a, _ := newTwoNodeEnv(t)
	const text = "READONLY You can't write against a read only replica."
	a.Handle("M.DO", redistest.Error(text))
	env.dial().doExpect("-"+text+"\r\n", "M.DO", "it")
	if n := a.CountCommands("M.DO"); n != 1 {
		t.Errorf("M.DO was sent %d times, want 1", n)
	}
}

// TestNoReplicasErrorAfterFailoverIsRetried checks that -NOREPLICAS from a newly promoted master is
// retried, because its replicas are still connecting.
func TestNoReplicasErrorAfterFailoverIsRetried(t *testing.T) {
	env, a, b := newTwoNodeEnv(t)
	noReplicas := redistest.Error("NOREPLICAS Not enough good replicas to write.")
	b.Handle("SET", noReplicas)
	b.Handle("EXEC", redistest.Error("EXECABORT Transaction discarded because of: NOREPLICAS Not enough good replicas to write."))
	b.Handle("LPUSH", redistest.Raw(queued))
	c, d, tx := env.dial(), env.dial(), env.dial()
	for _, c := range []*client{c, d, tx} {
		c.doExpect(ok, "SET", "k", "1")
	}
	env.switchMaster(b.Addr())
	c.send(encodePipeline("SET k 2", "GET k", "PING"))
	tx.send(encodePipeline("MULTI", "LPUSH l x", "EXEC"))
	env.awaitCommand(b, "EXEC")
	for range 3 {
		env.awaitCommand(b, "SET") // SET is retried repeatedly
	}
	d.doExpect("$-1\r\n", "GET", "k") // reads continue on the same connection
	if defaultListenerMode == config.Shared && env.proxy.Stats().Shared != 1 {
		t.Errorf("%d shared upstreams, want 1", env.proxy.Stats().Shared)
	}
	b.Handle("SET", nil)
	b.Handle("SET", redistest.OK)
	b.Handle("EXEC", redistest.Raw(array(integer(1))))
	c.expect(ok, "$-1\r\n", pong)
	tx.expect(ok, queued, array(integer(1)))
	if st := env.counters(); st.Refused["uncertain"]+st.Refused["expired"] != 0 {
		t.Errorf("counters = %+v, want no uncertain or expired commands", st)
	}
	env.switchMaster(a.Addr())
	a.Handle("SET", noReplicas)
	c.sendCommand("SET", "k", "3")
	env.awaitCommand(a, "SET")
	a.Handle("SET", redistest.OK)
	c.expect(ok)
}

// TestPipelineAfterUnblockedCommandIsResent covers a demoted node, which unblocks a blocked client
// and reads nothing more from it. The commands pipelined after the blocking one must run on the new
// master.
func TestPipelineAfterUnblockedCommandIsResent(t *testing.T) {
	old, next := startRedis(t), startRedis(t)
	env := newTestEnv(t, old.Addr)
	c := env.dial()
	c.send(encodePipeline("BLPOP q 0", "SET k 1", "INCR n"))
	eventually(t, "the client to block", func() bool {
		return strings.Contains(fmt.Sprint(env.doOnNode(old, "INFO", "clients")), "blocked_clients:1")
	})
	host, port, _ := strings.Cut(next.Addr, ":")
	env.doOnNode(old, "REPLICAOF", host, port)
	env.switchMaster(next.Addr)
	env.doOnNode(next, "RPUSH", "q", "x")
	c.expect(array(bulk("q"), bulk("x")), ok, integer(1))
}

func TestNoReplicasErrorIsForwardedWithoutFailover(t *testing.T) {
	env := newTestEnv(t, startRedis(t, "--min-replicas-to-write", "1").Addr)
	c := env.dial()
	c.doExpect("-NOREPLICAS Not enough good replicas to write.\r\n", "SET", "k", "v")
	c.doExpect("$-1\r\n", "GET", "k")
}

func TestNoReplicasErrorWhileFencedIsRetried(t *testing.T) {
	env, a, b := newTwoNodeEnv(t, func(cfg *config.Config) { cfg.Failover.FenceTimeout = config.Duration(testTimeout) })
	sendReply := make(chan struct{})
	a.Handle("SET", func(c *redistest.Conn, args []string) {
		select {
		case <-sendReply:
		case <-c.Done():
		}
		c.WriteError("NOREPLICAS Not enough good replicas to write.")
	})
	c := env.dial()
	c.send(encodeCommand("SET k 1"))
	env.awaitCommand(a, "SET")
	env.fenceMaster()
	close(sendReply)
	eventually(t, "the upstream to close after the refusal", func() bool { return env.proxy.Stats().Upstreams == 0 })
	env.switchMaster(b.Addr())
	c.expect(ok)
}

func TestMalformedReplyMakesWriteUncertain(t *testing.T) {
	env, a, b := newTwoNodeEnv(t)
	a.Handle("SET", redistest.Raw("HTTP/1.1 400 Bad Request\r\n\r\n"))
	c := env.dial()
	c.send(encodePipeline("SET k 1"))
	c.expectPrefix("-UNCERTAIN ")
	env.switchMaster(b.Addr())
	c.doExpect(ok, "SET", "k", "2")
}

func TestUnsolicitedReplyIsNotForwarded(t *testing.T) {
	for _, mode := range []config.Mode{config.Shared, config.Dedicated} {
		t.Run(string(mode), func(t *testing.T) {
			env, a, _ := newTwoNodeEnv(t, func(cfg *config.Config) { cfg.Listeners[0].Mode = mode })
			a.Handle("SET", redistest.Raw(ok+ok))
			c := env.dial()
			c.send(encodePipeline("SET k 1"))
			c.expect(ok)
			if mode == config.Shared {
				// The extra reply belongs to no known command. It must not be taken as the reply to
				// this one.
				c.doExpect("$-1\r\n", "GET", "k2")
			} else {
				c.expectClosed()
			}
			if st := env.counters(); st.Unexpected != 1 {
				t.Errorf("counters = %+v, want 1 unexpected reply", st)
			}
			env.runOnLoop(env.proxy.loops[0], func(l *loop) { l.backends[0].counters.values[statUnexpectedReplies].Store(0) }) // expected here; cleanup would report it
		})
	}
}

// TestRepeatedUpstreamDisconnectClosesClient covers a master that drops the connection on every
// attempt at a command. The sender is eventually closed, as on a direct connection, and other
// clients are unaffected.
func TestRepeatedUpstreamDisconnectClosesClient(t *testing.T) {
	env, a, _ := newTwoNodeEnv(t)
	a.Handle("GET", redistest.Disconnect)
	c, other := env.dial(), env.dial()
	other.doExpect(pong, "PING")
	c.send(encodePipeline("GET k", "PING"))
	c.expectClosed()
	other.doExpect(pong, "PING")
	if n := a.CountCommands("GET"); n > 2 {
		t.Errorf("GET was sent %d times, want at most 2", n)
	}
}

func TestNodeWithReplicaRoleGetsNoCommands(t *testing.T) {
	env, _, b := newTwoNodeEnv(t)
	c := env.dial()
	c.doExpect(ok, "SET", "k", "1")
	b.Update(func(st *redistest.NodeState) { st.Role = "slave" })
	env.announceMaster(b.Addr())
	env.waitForView("non-serving with the new master", func(v *sentinel.View) bool { return v.Master == b.Addr() && !v.Serving() })
	c.send(encodeCommand("SET k 2"))
	eventually(t, "the client to be held", func() bool { return env.proxy.Stats().Masters[0].Waiting == 1 })
	if got := receivedCommands(b); len(got) > 0 {
		t.Errorf("a replica received %q", got)
	}
	b.Update(func(st *redistest.NodeState) { st.Role = "master" })
	c.expect(ok)
}

func TestRoleIsVerifiedAfterClientLogin(t *testing.T) {
	for _, login := range []string{"AUTH secret", "HELLO 2 AUTH default secret"} {
		t.Run(login, func(t *testing.T) {
			a, b := redistest.NewScriptedNode(t), redistest.NewScriptedNode(t)
			for _, n := range []*redistest.ScriptedNode{a, b} {
				n.RequireAuth("", "secret")
			}
			env := newTestEnv(t, a.Addr())
			env.scriptedNodes = append(env.scriptedNodes, a, b)
			env.waitForView("serving with an unverified role", func(v *sentinel.View) bool { return v.Serving() && !v.Proven })
			a.Update(func(st *redistest.NodeState) { st.Role = "slave" })
			c := env.dial()
			c.send(encodeCommand(login) + encodeCommand("SET k 1"))
			eventually(t, "the role check to fail", func() bool { return env.counters().RoleDenied > 0 })
			env.announceMaster(b.Addr())
			if got := c.read(); got != ok && !strings.Contains(got, bulk("role")+bulk("master")) {
				t.Errorf("login reply = %q, want OK or role master", got)
			}
			c.expect(ok)
			if got := receivedCommands(a); slices.Contains(got, "SET k 1") {
				t.Errorf("a replica received %q", got)
			}
			if got := b.Data()["k"]; got != "1" {
				t.Errorf("k = %q on the new master, want 1", got)
			}
		})
	}
}

// TestSubscribeAfterRefusalIsConfirmedOnce checks that a SUBSCRIBE pipelined after a refused write
// is confirmed once, after the reply to the write.
func TestSubscribeAfterRefusalIsConfirmedOnce(t *testing.T) {
	one, two := startRedis(t), startRedis(t)
	env := newTestEnv(t, one.Addr)
	c := env.dial()
	c.doExpect(ok, "SET", "k", "1")
	host, port, _ := strings.Cut(two.Addr, ":")
	env.doOnNode(one, "REPLICAOF", host, port)
	c.send(encodePipeline("SET k 2", "SUBSCRIBE a b", "PING"))
	env.waitForView("in doubt", func(v *sentinel.View) bool { return v.State == sentinel.Doubt })
	env.switchMaster(two.Addr)
	c.expect(ok, array(bulk("subscribe"), bulk("a"), integer(1)), array(bulk("subscribe"), bulk("b"), integer(2)), array(bulk("pong"), bulk("")))
}

// TestReplayBytesLimitsResentCommands checks that commands beyond limits.replay_bytes get
// -UNCERTAIN instead of being resent.
func TestReplayBytesLimitsResentCommands(t *testing.T) {
	env, a, b := newTwoNodeEnv(t, func(cfg *config.Config) { cfg.Limits.ReplayBytes = 4 << 10 })
	a.Handle("GET", redistest.Hang)
	c := env.dial()
	c.doExpect(pong, "PING")
	key := strings.Repeat("k", 2<<10)
	for range 4 {
		c.sendCommand("GET", key)
	}
	env.awaitCommand(a, "GET")
	eventually(t, "all commands to be sent", func() bool { return env.counters().Accepted == 5 && env.allSent() })
	env.switchMaster(b.Addr())
	uncertain := 0
	for range 4 {
		if strings.HasPrefix(c.read(), "-UNCERTAIN ") {
			uncertain++
		}
	}
	if uncertain < 2 {
		t.Errorf("%d of 4 commands of 2 KB were uncertain, want at least 2 with a 4 KB limit", uncertain)
	}
}

// TestNoReplicasRetryExpiresDuringFailover checks that hold.max_wait also applies to a command that
// is waiting for a retry after -NOREPLICAS.
func TestNoReplicasRetryExpiresDuringFailover(t *testing.T) {
	env, _, b := newTwoNodeEnv(t, func(cfg *config.Config) {
		cfg.Listeners[0].Mode = config.Dedicated
		cfg.Hold.MaxWait, cfg.Failover.FenceTimeout = config.Duration(time.Second), config.Duration(2*testTimeout)
	})
	c := env.dial()
	c.doExpect(pong, "PING")
	b.Handle("SET", redistest.Error("NOREPLICAS Not enough good replicas to write."))
	env.switchMaster(b.Addr())
	c.sendCommand("SET", "k", "v")
	env.awaitCommand(b, "SET")
	env.fenceMaster()
	c.expectPrefix("-MASTERDOWN")
}

// TestNoReplicasRetryAfterPartlyWrittenCommand checks that a refused command is not resent into the
// middle of a later one.
func TestNoReplicasRetryAfterPartlyWrittenCommand(t *testing.T) {
	env, _, b := newTwoNodeEnv(t, func(cfg *config.Config) { cfg.Hold.MaxWait = config.Duration(10 * testTimeout) })
	c := env.dial()
	c.doExpect(pong, "PING")
	env.switchMaster(b.Addr())
	c.doExpect(ok, "WATCH", "k") // for an exclusive upstream
	gate := env.gateCommand(b, "INCR", func(c *redistest.Conn, _ []string) {
		b.Handle("INCR", redistest.Raw(integer(1)))
		c.WriteError("NOREPLICAS Not enough good replicas to write.")
	})
	env.ignoreSilence()
	set := encodeCommand("SET k " + strings.Repeat("v", 4*maxBufferedCommand))
	c.send(encodeCommand("INCR n") + set[:2*maxBufferedCommand])
	eventually(t, "SET to be streamed", func() (streamed bool) {
		env.runOnExclusiveUpstream(func(_ *upstream, s *session) { streamed = s.in.partial == partialStreamed })
		return streamed
	})
	gate.open()
	c.expect(integer(1))
	c.send(set[2*maxBufferedCommand:])
	c.expectPrefix("-MASTERDOWN ")
	c.doExpect(pong, "PING")
}

// TestNoReplicasRetryAfterAbortedFailover checks that a refused command is resent if the last reply
// of its pipeline arrives while the master is fenced, and that master then serves again.
func TestNoReplicasRetryAfterAbortedFailover(t *testing.T) {
	env, _, b := newTwoNodeEnv(t, withLongFence, func(cfg *config.Config) {
		cfg.Listeners[0].Mode, cfg.Hold.MaxWait = config.Dedicated, config.Duration(10*testTimeout)
	})
	c := env.dial()
	c.doExpect(pong, "PING")
	env.switchMaster(b.Addr())
	b.Handle("INCR", func(c *redistest.Conn, _ []string) {
		b.Handle("INCR", redistest.Raw(integer(1)))
		c.WriteError("NOREPLICAS Not enough good replicas to write.")
	})
	gate := env.gateCommand(b, "GET", redistest.Raw(bulk("v")))
	awaitReplies := func(n int, state upstreamState) {
		t.Helper()
		eventually(t, "the node's replies", func() (arrived bool) {
			env.runOnExclusiveUpstream(func(u *upstream, s *session) {
				refused := 0
				for e := range s.pending.All() {
					if e == s.pending.Current() {
						break
					}
					refused++
				}
				arrived = u.state == state && s.pending.HasRetries() && refused == n
			})
			return arrived
		})
	}
	c.send(encodePipeline("INCR n", "GET k"))
	awaitReplies(1, upstreamOpen)
	env.fenceMaster()
	awaitReplies(1, upstreamSuspended)
	gate.open()
	awaitReplies(2, upstreamSuspended)
	env.abortFailover()
	c.expect(integer(1))
	c.expect(bulk("v"))
}

// TestWaitOnDemotedMasterReturnsZero covers a WAIT that is the first command to find the master
// demoted.
func TestWaitOnDemotedMasterReturnsZero(t *testing.T) {
	for cmd, want := range map[string]string{"WAIT 1 100": integer(0), "WAITAOF 0 1 100": array(integer(0), integer(0))} {
		name := strings.Fields(cmd)[0]
		t.Run(name, func(t *testing.T) {
			env, a, _ := newTwoNodeEnv(t)
			c := env.dial()
			c.doExpect(ok, "SET", "k", "1")
			a.Handle(name, redistest.Error("ERR "+name+" cannot be used with replica instances. Please also note that writes to replicas are just local and are not propagated."))
			c.send(encodeCommand(cmd))
			c.expect(want)
		})
	}
}

// promoteAgain makes the master report that it has been a replica, and waits until holdfast notices.
func (env *testEnv) promoteAgain(master *redistest.ScriptedNode) {
	env.t.Helper()
	before := env.tracker.View()
	master.Update(func(st *redistest.NodeState) { st.PrevID = strings.Repeat("1", 40) })
	env.tracker.Doubt(before, "test")
	env.waitForView("a new View", func(v *sentinel.View) bool { return v != before })
	env.waitUntilServing(master.Addr())
}

// TestWaitAfterReturnOfFormerMasterReturnsZero covers a master that may have lost the write while it
// was a replica, whether or not holdfast has seen the other master.
func TestWaitAfterReturnOfFormerMasterReturnsZero(t *testing.T) {
	for _, seen := range []bool{true, false} {
		t.Run(fmt.Sprint("seen=", seen), func(t *testing.T) {
			env, a, b := newTwoNodeEnv(t)
			a.Handle("WAIT", redistest.Raw(integer(1)))
			c := env.dial()
			c.doExpect(ok, "SET", "k", "1")
			if seen {
				env.switchMaster(b.Addr())
				c.doExpect(pong, "PING")
				a.Update(func(st *redistest.NodeState) { st.PrevID = strings.Repeat("1", 40) })
				env.switchMaster(a.Addr())
			} else {
				env.promoteAgain(a)
			}
			c.doExpect(integer(0), "WAIT", "1", "100")
		})
	}
}

// TestReadOnlyTransactionOutlastsRefusals checks that refusals of an earlier write do not count as
// connections that the transaction has broken.
func TestReadOnlyTransactionOutlastsRefusals(t *testing.T) {
	env, a, _ := newTransactionalEnv(t, func(cfg *config.Config) {
		cfg.Listeners[0].Mode, cfg.Hold.MaxWait = config.Dedicated, config.Duration(testTimeout)
	})
	refusals := slices.Repeat([]redistest.Handler{redistest.Error("LOADING Redis is loading the dataset in memory")}, maxResendAttempts+1)
	a.Handle("SET", redistest.Sequence(append(refusals, redistest.OK)...))
	c := env.dial()
	c.send(encodePipeline("SET other v", "MULTI", "GET k", "EXEC"))
	c.expect(ok, ok, queued, array(ok))
}

// TestAttemptsOfExpiredCommandAreForgotten checks that they do not prevent the next command from
// being resent.
func TestAttemptsOfExpiredCommandAreForgotten(t *testing.T) {
	env, a, b := newTwoNodeEnv(t, withLongFence, func(cfg *config.Config) { cfg.Hold.MaxWait = config.Duration(time.Second) })
	a.Handle("SET", redistest.Error("LOADING Redis is loading the dataset in memory"))
	c := env.dial()
	c.sendCommand("SET", "k", "v")
	for range maxResendAttempts + 1 {
		env.awaitCommand(a, "SET")
	}
	env.fenceMaster()
	c.expectPrefix("-MASTERDOWN ")

	b.Handle("GET", redistest.Hang)
	env.switchMaster(b.Addr())
	c.sendCommand("GET", "k")
	env.awaitCommand(b, "GET")
	env.switchMaster(a.Addr())
	c.expect("$-1\r\n")
}

// TestNoReplicasRetryPrecedesBlockingCommand checks that a refused write is resent although the next
// command of its pipeline would block until that write has run.
func TestNoReplicasRetryPrecedesBlockingCommand(t *testing.T) {
	old, next := startRedis(t), startRedis(t, "--min-replicas-to-write", "1")
	env := newTestEnv(t, old.Addr, func(cfg *config.Config) {
		cfg.Listeners[0].Mode, cfg.Hold.MaxWait = config.Dedicated, config.Duration(10*testTimeout)
	})
	c := env.dial()
	c.doExpect(pong, "PING")
	env.switchMaster(next.Addr)
	c.send(encodePipeline("XADD s 1-1 f v", "XREAD BLOCK 0 STREAMS s 0"))
	eventually(t, "the write to be resent", func() bool { return env.counters().Resent > 0 })
	env.doOnNode(next, "CONFIG", "SET", "min-replicas-to-write", "0")
	c.expect(bulk("1-1"), array(array(bulk("s"), array(array(bulk("1-1"), array(bulk("f"), bulk("v")))))))
}
