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
				t.Errorf("%d commands that were certainly not executed are uncertain", st.Refused["uncertain"])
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
		t.Errorf("given up with %q", reply)
	}
	if n := len(heard(a)); n > 12 {
		t.Errorf("the command was tried %d times in less than half a second", n)
	}
	a.Handle("SET", redistest.OK)
	c.want(ok, "SET", "k", "2")
}

// TestScriptErrorIsNotTreatedAsRefusal: an error whose text a client can choose says
// nothing of the node, nor that nothing was written before it. It is given as it is.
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
		t.Errorf("%+v", st)
	}
}

// TestModuleErrorIsNotTreatedAsRefusal, and a command that nobody knows.
func TestModuleErrorIsNotTreatedAsRefusal(t *testing.T) {
	env, a, _ := twoNodes(t)
	const text = "READONLY You can't write against a read only replica."
	a.Handle("M.DO", redistest.Error(text))
	env.dial().want("-"+text+"\r\n", "M.DO", "it")
	if n := a.CountCommands("M.DO"); n != 1 {
		t.Errorf("it was sent %d times", n)
	}
}

// TestNoReplicasErrorAfterFailoverIsRetried: the replicas of a master that was just promoted
// are still on their way to it.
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
		env.await(b, "SET") // again and again
	}
	d.want("$-1\r\n", "GET", "k") // reads go on, on the same connection
	if mode == config.Shared && env.p.Stats().Shared != 1 {
		t.Errorf("%d shared upstreams", env.p.Stats().Shared)
	}
	b.Handle("SET", nil)
	b.Handle("SET", redistest.OK)
	b.Handle("EXEC", redistest.Raw(array(integer(1))))
	c.expect(ok, "$-1\r\n", pong)
	tx.expect(ok, queued, array(integer(1)))
	if st := env.counters(); st.Refused["uncertain"]+st.Refused["expired"] != 0 {
		t.Errorf("%+v", st)
	}
	env.move(a.Addr())
	a.Handle("SET", noReplicas)
	c.cmd("SET", "k", "3")
	env.await(a, "SET")
	a.Handle("SET", redistest.OK)
	c.expect(ok)
}

// TestPipelineAfterUnblockedCommandIsResent: a node that loses its role lets go of who waits, and reads no
// more from him: what he had sent behind that is executed by the next one.
func TestPipelineAfterUnblockedCommandIsResent(t *testing.T) {
	old, next := realRedis(t), realRedis(t)
	env := newWorld(t, old.Addr)
	c := env.dial()
	c.send(lines("BLPOP q 0", "SET k 1", "INCR n"))
	eventually(t, "it to wait", func() bool { return strings.Contains(fmt.Sprint(env.do(old, "INFO", "clients")), "blocked_clients:1") })
	host, port, _ := strings.Cut(next.Addr, ":")
	env.do(old, "REPLICAOF", host, port)
	env.move(next.Addr)
	env.do(next, "RPUSH", "q", "x")
	c.expect(array(bulk("q"), bulk("x")), ok, integer(1))
}

// TestNoReplicasErrorIsForwardedAfterMaxWait: a master that goes on without replicas says
// so itself.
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
	eventually(t, "the refusal", func() bool { return env.p.Stats().Upstreams == 0 })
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
				// Nobody knows whose it is; what is certain is that it is not this one's.
				c.want("$-1\r\n", "GET", "k2")
			} else {
				c.expectEnd()
			}
			if st := env.counters(); st.Unexpected != 1 {
				t.Errorf("%+v", st)
			}
			env.onLoop(env.p.loops[0], func(l *loop) { l.backends[0].counters.values[statUnexpectedReplies].Store(0) }) // as the test meant
		})
	}
}

// TestRepeatedUpstreamDisconnectClosesClient for a command ends its client in the end, as
// on a direct connection, and nobody else.
func TestRepeatedUpstreamDisconnectClosesClient(t *testing.T) {
	env, a, _ := twoNodes(t)
	a.Handle("GET", redistest.Disconnect)
	c, other := env.dial(), env.dial()
	other.want(pong, "PING")
	c.send(lines("GET k", "PING"))
	c.expectEnd()
	other.want(pong, "PING")
	if n := a.CountCommands("GET"); n > 2 {
		t.Errorf("it was sent %d times", n)
	}
}

func TestNodeWithReplicaRoleGetsNoCommands(t *testing.T) {
	env, _, b := twoNodes(t)
	c := env.dial()
	c.want(ok, "SET", "k", "1")
	b.Update(func(st *redistest.NodeState) { st.Role = "slave" })
	env.name(b.Addr())
	env.believe("naming it without serving", func(v *sentinel.View) bool { return v.Master == b.Addr() && !v.Serving() })
	c.send(line("SET k 2"))
	eventually(t, "a client that waits", func() bool { return env.p.Stats().Masters[0].Waiting == 1 })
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
			env.believe("serving without a proof", func(v *sentinel.View) bool { return v.Serving() && !v.Proven })
			a.Update(func(st *redistest.NodeState) { st.Role = "slave" })
			c := env.dial()
			c.send(line(login) + line("SET k 1"))
			eventually(t, "the denial", func() bool { return env.counters().RoleDenied > 0 })
			env.name(b.Addr())
			if got := c.read(); got != ok && !strings.Contains(got, bulk("role")+bulk("master")) {
				t.Errorf("the login is answered %q", got)
			}
			c.expect(ok)
			if got := heard(a); slices.Contains(got, "SET k 1") {
				t.Errorf("a replica received %q", got)
			}
			if got := b.Data()["k"]; got != "1" {
				t.Errorf("the master has k=%q", got)
			}
		})
	}
}

// TestSubscribeAfterRefusalIsConfirmedOnce: it is confirmed once, after the answer to what stood
// before it.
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

// TestReplayBytesLimitsResentCommands: what is beyond is answered, and not sent again.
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
	eventually(t, "all to be sent", func() bool { return env.counters().Accepted == 5 && env.allSent() })
	env.move(b.Addr())
	uncertain := 0
	for range 4 {
		if strings.HasPrefix(c.read(), "-UNCERTAIN ") {
			uncertain++
		}
	}
	if uncertain < 2 {
		t.Errorf("%d of 4 commands of 2 KB were forgotten, and 4 KB may be kept", uncertain)
	}
}

// TestNoReplicasRetryExpiresDuringFailover: a command that it has refused and will get again soon waits no
// longer for the next master than any other.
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
