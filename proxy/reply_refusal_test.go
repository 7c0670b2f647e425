package proxy

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"holdfast/config"
	"holdfast/internal/redistest"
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
			env, a, b := twoNodes(t)
			c := env.dial()
			c.want(ok, "SET", "k", "1")
			a.Update(func(st *redistest.NodeState) { st.Role = "slave" })
			a.Handle("SET", redistest.Error(refusal))
			c.cmd("SET", "k", "2")
			c.cmd("SET", "k", "3")
			env.believe("doubt", func(v *sentinel.View) bool { return v.State == sentinel.Doubt })
			env.move(b.Addr())
			c.expect(ok, ok)
			if got := heard(b); !slices.Equal(got, []string{"SET k 2", "SET k 3"}) {
				t.Errorf("the new master received %q", got)
			}
			if st := env.counters(); st.Refused["uncertain"] != 0 {
				t.Errorf("%d commands were reported as uncertain, want 0: none was executed", st.Refused["uncertain"])
			}
		})
	}
}

func TestRepliesAfterRefusalAreDiscarded(t *testing.T) {
	env, a, b := twoNodes(t)
	c := env.dial()
	c.want(ok, "SET", "k", "1")
	a.Update(func(st *redistest.NodeState) { st.Role = "slave" })
	c.send(lines("SET k 2", "INCR n", "GET k", "ECHO x", "SET k 3"))
	env.believe("doubt", func(v *sentinel.View) bool { return v.State == sentinel.Doubt })
	env.move(b.Addr())
	c.expect(ok)
	c.expectPrefix("-UNCERTAIN ")
	c.expect(bulk("2"), bulk("x"), ok)
	if got := heard(b); !slices.Equal(got, []string{"SET k 2", "GET k", "ECHO x", "SET k 3"}) {
		t.Errorf("the new master received %q", got)
	}
}

func TestLoadingNodeIsRetriedWithBackoff(t *testing.T) {
	long(t)
	env, a, _ := twoNodes(t, func(cfg *config.Config) { cfg.Hold.MaxWait = config.Duration(400e6) })
	a.Handle("SET", redistest.Error("LOADING Redis is loading the dataset in memory"))
	c := env.dial()
	c.send(line("SET k 1"))
	reply := c.expectPrefix("-")
	if !strings.HasPrefix(reply, "-LOADING ") && !strings.HasPrefix(reply, "-MASTERDOWN ") {
		t.Errorf("reply = %q, want -LOADING or -MASTERDOWN", reply)
	}
	if n := len(heard(a)); n > 12 {
		t.Errorf("the command was sent %d times in 400ms, want at most 12", n)
	}
	a.Handle("SET", redistest.OK)
	c.want(ok, "SET", "k", "2")
}

// TestScriptErrorIsNotTreatedAsRefusal checks that script errors are forwarded unchanged. A script
// can choose its error text, so the text proves neither the node's role nor that nothing was
// written.
func TestScriptErrorIsNotTreatedAsRefusal(t *testing.T) {
	node := realRedis(t)
	env := newWorld(t, node.Addr)
	c := env.dial()
	texts := append([]string{"READONLY says the script", "LOADING Redis is loading the dataset in memory", "REDIRECT 127.0.0.1:1",
		"NOREPLICAS Not enough good replicas to write."}, slices.Sorted(maps.Keys(refusalByMessage))...)
	env.do(node, "FUNCTION", "LOAD", "#!lua name=l\nredis.register_function('f', function(keys, args) redis.call('incr', 'n') return redis.error_reply(args[1]) end)")
	for i, text := range texts {
		body := "redis.call('incr', 'n') return redis.error_reply(ARGV[1])"
		c.send(string(command.Encode("EVAL", body, "0", text)) + line("ECHO x"))
		c.expect("-"+text+"\r\n", bulk("x"))
		c.send(string(command.Encode("FCALL", "f", "0", text)) + line("INCR m"))
		c.expect("-"+text+"\r\n", integer(2*i+1))
		c.send(line("MULTI") + string(command.Encode("EVAL", body, "0", text)) + lines("INCR m", "EXEC"))
		c.expect(ok, queued, queued, array("-"+text+"\r\n", integer(2*i+2)))
	}
	if n := env.do(node, "GET", "n"); n != fmt.Sprint(3*len(texts)) {
		t.Errorf("%d scripts were executed %v times", 3*len(texts), n)
	}
	if st := env.counters(); st.Resent != 0 || st.UpstreamsLost != 0 {
		t.Errorf("counters = %+v, want no resent commands or lost upstreams", st)
	}
}

// TestModuleErrorIsNotTreatedAsRefusal checks the same for a module command that is not in the
// command table.
func TestModuleErrorIsNotTreatedAsRefusal(t *testing.T) {
	env, a, _ := twoNodes(t)
	const text = "READONLY You can't write against a read only replica."
	a.Handle("M.DO", redistest.Error(text))
	env.dial().want("-"+text+"\r\n", "M.DO", "it")
	if n := a.CountCommands("M.DO"); n != 1 {
		t.Errorf("M.DO was sent %d times, want 1", n)
	}
}

// TestNoReplicasErrorAfterFailoverIsRetried checks that -NOREPLICAS from a newly promoted master is
// retried, because its replicas are still connecting.
func TestNoReplicasErrorAfterFailoverIsRetried(t *testing.T) {
	env, a, b := twoNodes(t)
	noReplicas := redistest.Error("NOREPLICAS Not enough good replicas to write.")
	b.Handle("SET", noReplicas)
	b.Handle("EXEC", redistest.Error("EXECABORT Transaction discarded because of: NOREPLICAS Not enough good replicas to write."))
	b.Handle("LPUSH", redistest.Raw(queued))
	c, d, tx := env.dial(), env.dial(), env.dial()
	for _, c := range []*client{c, d, tx} {
		c.want(ok, "SET", "k", "1")
	}
	env.move(b.Addr())
	c.send(lines("SET k 2", "GET k", "PING"))
	tx.send(lines("MULTI", "LPUSH l x", "EXEC"))
	env.await(b, "EXEC")
	for range 3 {
		env.await(b, "SET") // SET is retried repeatedly
	}
	d.want("$-1\r\n", "GET", "k") // reads continue on the same connection
	if mode == config.Shared && env.p.Stats().Shared != 1 {
		t.Errorf("%d shared upstreams, want 1", env.p.Stats().Shared)
	}
	b.Handle("SET", nil)
	b.Handle("SET", redistest.OK)
	b.Handle("EXEC", redistest.Raw(array(integer(1))))
	c.expect(ok, "$-1\r\n", pong)
	tx.expect(ok, queued, array(integer(1)))
	if st := env.counters(); st.Refused["uncertain"]+st.Refused["expired"] != 0 {
		t.Errorf("counters = %+v, want no uncertain or expired commands", st)
	}
	env.move(a.Addr())
	a.Handle("SET", noReplicas)
	c.cmd("SET", "k", "3")
	env.await(a, "SET")
	a.Handle("SET", redistest.OK)
	c.expect(ok)
}

// TestPipelineAfterUnblockedCommandIsResent covers a demoted node, which unblocks a blocked client
// and reads nothing more from it. The commands pipelined after the blocking one must run on the new
// master.
func TestPipelineAfterUnblockedCommandIsResent(t *testing.T) {
	old, next := realRedis(t), realRedis(t)
	env := newWorld(t, old.Addr)
	c := env.dial()
	c.send(lines("BLPOP q 0", "SET k 1", "INCR n"))
	eventually(t, "the client to block", func() bool { return strings.Contains(fmt.Sprint(env.do(old, "INFO", "clients")), "blocked_clients:1") })
	host, port, _ := strings.Cut(next.Addr, ":")
	env.do(old, "REPLICAOF", host, port)
	env.move(next.Addr)
	env.do(next, "RPUSH", "q", "x")
	c.expect(array(bulk("q"), bulk("x")), ok, integer(1))
}

// TestNoReplicasErrorIsForwardedAfterMaxWait checks that the client gets the master's error if the
// master still has no replicas after hold.max_wait.
func TestNoReplicasErrorIsForwardedAfterMaxWait(t *testing.T) {
	env, _, b := twoNodes(t, func(cfg *config.Config) { cfg.Hold.MaxWait = config.Duration(4 * noReplicasRetryDelay) })
	b.Handle("SET", redistest.Error("NOREPLICAS Not enough good replicas to write."))
	c := env.dial()
	c.want(ok, "SET", "k", "1")
	env.move(b.Addr())
	c.want("-NOREPLICAS Not enough good replicas to write.\r\n", "SET", "k", "2")
}

func TestNoReplicasErrorIsForwardedWithoutFailover(t *testing.T) {
	env := newWorld(t, realRedis(t, "--min-replicas-to-write", "1").Addr)
	c := env.dial()
	c.want("-NOREPLICAS Not enough good replicas to write.\r\n", "SET", "k", "v")
	c.want("$-1\r\n", "GET", "k")
}

func TestNoReplicasErrorWhileFencedIsRetried(t *testing.T) {
	env, a, b := twoNodes(t, func(cfg *config.Config) { cfg.Failover.FenceTimeout = config.Duration(patience) })
	sendReply := make(chan struct{})
	a.Handle("SET", func(c *redistest.Conn, args []string) {
		select {
		case <-sendReply:
		case <-c.Done():
		}
		c.WriteError("NOREPLICAS Not enough good replicas to write.")
	})
	c := env.dial()
	c.send(line("SET k 1"))
	env.await(a, "SET")
	env.fence()
	close(sendReply)
	eventually(t, "the upstream to close after the refusal", func() bool { return env.p.Stats().Upstreams == 0 })
	env.move(b.Addr())
	c.expect(ok)
}

func TestMalformedReplyMakesWriteUncertain(t *testing.T) {
	env, a, b := twoNodes(t)
	a.Handle("SET", redistest.Raw("HTTP/1.1 400 Bad Request\r\n\r\n"))
	c := env.dial()
	c.send(lines("SET k 1"))
	c.expectPrefix("-UNCERTAIN ")
	env.move(b.Addr())
	c.want(ok, "SET", "k", "2")
}

func TestUnsolicitedReplyIsNotForwarded(t *testing.T) {
	for _, mode := range []config.Mode{config.Shared, config.Dedicated} {
		t.Run(string(mode), func(t *testing.T) {
			env, a, _ := twoNodes(t, func(cfg *config.Config) { cfg.Listeners[0].Mode = mode })
			a.Handle("SET", redistest.Raw(ok+ok))
			c := env.dial()
			c.send(lines("SET k 1"))
			c.expect(ok)
			if mode == config.Shared {
				// The extra reply belongs to no known command. It must not be taken as the reply to
				// this one.
				c.want("$-1\r\n", "GET", "k2")
			} else {
				c.expectEnd()
			}
			if st := env.counters(); st.Unexpected != 1 {
				t.Errorf("counters = %+v, want 1 unexpected reply", st)
			}
			env.onLoop(env.p.loops[0], func(l *loop) { l.backends[0].counters.values[statUnexpectedReplies].Store(0) }) // expected here; cleanup would report it
		})
	}
}

// TestRepeatedUpstreamDisconnectClosesClient covers a master that drops the connection on every
// attempt at a command. The sender is eventually closed, as on a direct connection, and other
// clients are unaffected.
func TestRepeatedUpstreamDisconnectClosesClient(t *testing.T) {
	env, a, _ := twoNodes(t)
	a.Handle("GET", redistest.Disconnect)
	c, other := env.dial(), env.dial()
	other.want(pong, "PING")
	c.send(lines("GET k", "PING"))
	c.expectEnd()
	other.want(pong, "PING")
	if n := a.CountCommands("GET"); n > 2 {
		t.Errorf("GET was sent %d times, want at most 2", n)
	}
}

func TestNodeWithReplicaRoleGetsNoCommands(t *testing.T) {
	env, _, b := twoNodes(t)
	c := env.dial()
	c.want(ok, "SET", "k", "1")
	b.Update(func(st *redistest.NodeState) { st.Role = "slave" })
	env.name(b.Addr())
	env.believe("non-serving with the new master", func(v *sentinel.View) bool { return v.Master == b.Addr() && !v.Serving() })
	c.send(line("SET k 2"))
	eventually(t, "the client to be held", func() bool { return env.p.Stats().Masters[0].Waiting == 1 })
	if got := heard(b); len(got) > 0 {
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
			env := newWorld(t, a.Addr())
			env.nodes = append(env.nodes, a, b)
			env.believe("serving with an unverified role", func(v *sentinel.View) bool { return v.Serving() && !v.Proven })
			a.Update(func(st *redistest.NodeState) { st.Role = "slave" })
			c := env.dial()
			c.send(line(login) + line("SET k 1"))
			eventually(t, "the role check to fail", func() bool { return env.counters().RoleDenied > 0 })
			env.name(b.Addr())
			if got := c.read(); got != ok && !strings.Contains(got, bulk("role")+bulk("master")) {
				t.Errorf("login reply = %q, want OK or role master", got)
			}
			c.expect(ok)
			if got := heard(a); slices.Contains(got, "SET k 1") {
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
	one, two := realRedis(t), realRedis(t)
	env := newWorld(t, one.Addr)
	c := env.dial()
	c.want(ok, "SET", "k", "1")
	host, port, _ := strings.Cut(two.Addr, ":")
	env.do(one, "REPLICAOF", host, port)
	c.send(lines("SET k 2", "SUBSCRIBE a b", "PING"))
	env.believe("doubt", func(v *sentinel.View) bool { return v.State == sentinel.Doubt })
	env.move(two.Addr)
	c.expect(ok, array(bulk("subscribe"), bulk("a"), integer(1)), array(bulk("subscribe"), bulk("b"), integer(2)), array(bulk("pong"), bulk("")))
}

// TestReplayBytesLimitsResentCommands checks that commands beyond limits.replay_bytes get
// -UNCERTAIN instead of being resent.
func TestReplayBytesLimitsResentCommands(t *testing.T) {
	env, a, b := twoNodes(t, func(cfg *config.Config) { cfg.Limits.ReplayBytes = 4 << 10 })
	a.Handle("GET", redistest.Hang)
	c := env.dial()
	c.want(pong, "PING")
	key := strings.Repeat("k", 2<<10)
	for range 4 {
		c.cmd("GET", key)
	}
	env.await(a, "GET")
	eventually(t, "all commands to be sent", func() bool { return env.counters().Accepted == 5 && env.allSent() })
	env.move(b.Addr())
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
	env, _, b := twoNodes(t, func(cfg *config.Config) {
		cfg.Listeners[0].Mode = config.Dedicated
		cfg.Hold.MaxWait, cfg.Failover.FenceTimeout = config.Duration(time.Second), config.Duration(2*patience)
	})
	c := env.dial()
	c.want(pong, "PING")
	b.Handle("SET", redistest.Error("NOREPLICAS Not enough good replicas to write."))
	env.move(b.Addr())
	c.cmd("SET", "k", "v")
	env.await(b, "SET")
	env.fence()
	c.expectPrefix("-MASTERDOWN")
}
