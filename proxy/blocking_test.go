package proxy

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"holdfast/config"
	"holdfast/internal/testkit/redistest"
	"holdfast/proxy/command"
)

// waitForBlockedClients waits until n reports the given number of blocked clients.
func (env *testEnv) waitForBlockedClients(n *redistest.Node, clients int) {
	env.t.Helper()
	eventually(env.t, fmt.Sprintf("%d blocked clients", clients), func() bool {
		info, err := n.Info(env.ctx, "clients")
		return err == nil && info["blocked_clients"] == fmt.Sprint(clients)
	})
}

// TestNothingIsPoppedForDisconnectedClient checks that a client's blocking command is canceled when
// the client disconnects.
func TestNothingIsPoppedForDisconnectedClient(t *testing.T) {
	node := startRedis(t)
	env := newTestEnv(t, node.Addr)
	for name, disconnect := range map[string]func(*client){"closed": (*client).close, "reset": (*client).reset, "half closed": (*client).closeWrite} {
		for _, input := range []string{encodeCommand("BLPOP queue 0"), encodePipeline("PING", "BLPOP queue 0"),
			encodePipeline("BLPOP queue 0", "HELLO") + string(command.Encode("ECHO", strings.Repeat("x", 1<<20))),
			encodeCommand("BLPOP queue 0") + "*1\r\n!" + strings.Repeat("x", 1<<20)} {
			c := env.dial()
			c.send(input)
			env.waitForBlockedClients(node, 1)
			disconnect(c)
			env.waitForBlockedClients(node, 0)
			env.doOnNode(node, "RPUSH", "queue", "x")
			if got := env.doOnNode(node, "LLEN", "queue"); got != int64(1) {
				t.Errorf("%s: queue length = %v, want 1", name, got)
			}
			env.doOnNode(node, "DEL", "queue")
		}
	}
	eventually(t, "all clients to be closed", func() bool { return env.proxy.Stats().Clients == 0 })
}

// TestBlockedClientDoesNotDelayOthers also checks that commands pipelined after the blocking
// command are answered after it.
func TestBlockedClientDoesNotDelayOthers(t *testing.T) {
	node := startRedis(t)
	env := newTestEnv(t, node.Addr)
	c, d := env.dial(), env.dial()
	c.send(encodePipeline("BLPOP queue 0", "PING"))
	env.waitForBlockedClients(node, 1)
	d.doExpect(integer(1), "RPUSH", "queue", "x")
	c.expect(array(bulk("queue"), bulk("x")), pong)
	c.doExpect("*-1\r\n", "BLPOP", "queue", "0.01")
	c.doExpect("*-1\r\n", "BLMOVE", "queue", "other", "LEFT", "RIGHT", "0.01")
	c.doExpect("*-1\r\n", "XREAD", "BLOCK", "5", "STREAMS", "stream", "$")
}

// TestBlockingCommandIsReissued checks that blocking commands are resent to the new master with
// their remaining timeout.
func TestBlockingCommandIsReissued(t *testing.T) {
	one, two := startRedis(t), startRedis(t)
	env := newTestEnv(t, one.Addr)
	commands := []string{"BLPOP queue 100", "BRPOP queue 100", "BLMOVE queue other LEFT RIGHT 100", "BRPOPLPUSH queue other 0",
		"BLMPOP 100 1 queue LEFT", "BZPOPMIN zset 100", "XREAD BLOCK 100000 STREAMS stream 0", "XREAD COUNT 1 BLOCK 0 STREAMS stream 0"}
	var clients []*client
	for _, cmd := range commands {
		c := env.dial()
		c.send(encodeCommand(cmd))
		clients = append(clients, c)
	}
	env.waitForBlockedClients(one, len(clients))
	env.switchMaster(two.Addr)
	env.waitForBlockedClients(two, len(clients))
	env.waitForBlockedClients(one, 0)
	for range 5 {
		env.doOnNode(two, "RPUSH", "queue", "x")
	}
	env.doOnNode(two, "ZADD", "zset", "1", "x")
	env.doOnNode(two, "XADD", "stream", "1-1", "f", "v")
	for i, c := range clients {
		if got := c.read(); !strings.Contains(got, "x\r\n") && !strings.Contains(got, "1-1") {
			t.Errorf("%s: reply = %q, want the added element", commands[i], got)
		}
	}
	if st := env.counters(); st.Resent != uint64(len(clients)) || st.Refused["uncertain"] != 0 {
		t.Errorf("counters = %+v, want every command resent and none uncertain", st)
	}
}

// TestBlockingCommandIsReissuedAfterDemotion covers a real demotion. The node replies -UNBLOCKED,
// which shows that nothing was popped.
func TestBlockingCommandIsReissuedAfterDemotion(t *testing.T) {
	one, two := startRedis(t), startRedis(t)
	env := newTestEnv(t, one.Addr)
	c := env.dial()
	c.send(encodeCommand("BLPOP queue 0"))
	env.waitForBlockedClients(one, 1)
	host, port, _ := strings.Cut(two.Addr, ":")
	env.doOnNode(one, "REPLICAOF", host, port)
	env.waitForBlockedClients(one, 0)
	env.switchMaster(two.Addr)
	env.waitForBlockedClients(two, 1)
	env.doOnNode(two, "RPUSH", "queue", "x")
	c.expect(array(bulk("queue"), bulk("x")))
}

// TestClientUnblockErrorIsForwarded checks that the error caused by CLIENT UNBLOCK ... ERROR
// reaches the client and is not treated as a refusal by the node.
func TestClientUnblockErrorIsForwarded(t *testing.T) {
	node := startRedis(t)
	env := newTestEnv(t, node.Addr)
	c, d := env.dial(), env.dial()
	id := strings.Trim(c.do("CLIENT", "ID"), ":\r\n")
	c.send(encodeCommand("BLPOP queue 0"))
	env.waitForBlockedClients(node, 1)
	d.doExpect(integer(1), "CLIENT", "UNBLOCK", id, "ERROR")
	c.expect("-UNBLOCKED client unblocked via CLIENT UNBLOCK\r\n")
	c.doExpect(pong, "PING")
}

// TestReissuedCommandUsesRemainingTimeout checks the timeout argument that the new master receives.
func TestReissuedCommandUsesRemainingTimeout(t *testing.T) {
	for name, tc := range map[string]struct {
		flags, words string
		timeoutArg   int
		unit         time.Duration
	}{
		"BLPOP": {array("+write\r\n", "+blocking\r\n"), "BLPOP queue 1000", 2, time.Second},
		"XREAD": {array("+readonly\r\n", "+blocking\r\n"), "XREAD BLOCK 1000000 STREAMS s 0", 2, time.Millisecond},
	} {
		t.Run(name, func(t *testing.T) {
			a, b := redistest.NewScriptedNode(t), redistest.NewScriptedNode(t)
			for _, n := range []*redistest.ScriptedNode{a, b} {
				n.Handle("COMMAND", redistest.Raw(array(array(bulk(strings.ToLower(name)), integer(-3), tc.flags, integer(1), integer(1), integer(1)))))
			}
			a.Handle(name, redistest.Hang)
			b.Handle(name, redistest.Raw("*-1\r\n"))
			env := newTestEnv(t, a.Addr())
			env.scriptedNodes = append(env.scriptedNodes, a, b)
			c := env.dial()
			start := time.Now()
			c.send(encodeCommand(tc.words))
			env.awaitCommand(a, name)
			env.switchMaster(b.Addr())
			c.expect("*-1\r\n")
			elapsed := time.Since(start)
			words := strings.Fields(receivedCommands(b)[0])
			remaining, err := strconv.ParseFloat(words[tc.timeoutArg], 64)
			if waited := 1000*time.Second - time.Duration(remaining*float64(tc.unit)); err != nil || waited <= 0 || waited > elapsed+time.Millisecond {
				t.Errorf("reissued as %q after %v, want the timeout reduced by the time waited", words, elapsed)
			}
		})
	}
}

// TestWaitAfterMasterChange checks that WAIT returns 0 for writes made on a previous master. WAIT
// covers only the writes of its own connection, so on a new connection Redis would report all
// replicas even if the writes were lost.
func TestWaitAfterMasterChange(t *testing.T) {
	env, a, b := newTwoNodeEnv(t)
	for _, n := range []*redistest.ScriptedNode{a, b} {
		n.Handle("WAIT", redistest.Raw(":7\r\n"))
	}
	c, d := env.dial(), env.dial()
	c.doExpect(ok, "SET", "k", "1")
	c.doExpect(integer(7), "WAIT", "1", "0")
	env.switchMaster(b.Addr())
	c.doExpect("$-1\r\n", "GET", "k")
	c.doExpect(integer(0), "WAIT", "1", "0")
	b.Handle("WAIT", redistest.Raw("-ERR not now\r\n"))
	c.doExpect("-ERR not now\r\n", "WAIT", "1", "0")
	b.Handle("WAIT", redistest.Raw(":7\r\n"))
	c.doExpect(ok, "SET", "k", "2")
	c.doExpect(integer(7), "WAIT", "1", "0")
	d.doExpect(integer(7), "WAIT", "1", "0") // d has never used another master.
	a.Handle("WAIT", redistest.Hang)
	env.switchMaster(a.Addr())
	c.doExpect(ok, "SET", "k", "3")
	c.send(encodeCommand("WAIT 1 0"))
	env.awaitCommand(a, "WAIT")
	env.switchMaster(b.Addr())
	c.expect(integer(0))
	b.Handle("WAIT", redistest.Hang)
	before := b.CountCommands("WAIT")
	c.send(encodeCommand("WAIT 0 -1"))
	eventually(t, "WAIT to reach the node", func() bool { return b.CountCommands("WAIT") > before })
	a.Handle("WAIT", redistest.Raw("-ERR timeout is negative\r\n"))
	env.switchMaster(a.Addr())
	c.expect("-ERR timeout is negative\r\n")
}

// TestHeldBlockingCommandIsDroppedOnDisconnect covers a client that disconnects while its blocking
// command waits for a master.
func TestHeldBlockingCommandIsDroppedOnDisconnect(t *testing.T) {
	one, two := startRedis(t), startRedis(t)
	env := newTestEnv(t, one.Addr, func(cfg *config.Config) { cfg.Failover.FenceTimeout = config.Duration(testTimeout) })
	c := env.dial()
	c.doExpect(pong, "PING")
	env.fenceMaster()
	c.send(encodeCommand("BLPOP queue 0"))
	eventually(t, "the client to be held", func() bool { return env.proxy.Stats().Masters[0].Waiting == 1 })
	c.close()
	eventually(t, "the client to be closed", func() bool { return env.proxy.Stats().Clients == 0 })
	env.switchMaster(two.Addr)
	env.dial().doExpect(integer(1), "RPUSH", "queue", "x")
	if got := env.doOnNode(two, "LLEN", "queue"); !slices.Contains([]any{int64(1)}, got) {
		t.Errorf("queue length = %v, want 1", got)
	}
}

// TestReissueBlockingDisabled checks that, with reissuing turned off, only read-only blocking
// commands are resent.
func TestReissueBlockingDisabled(t *testing.T) {
	one, two := startRedis(t), startRedis(t)
	env := newTestEnv(t, one.Addr, func(cfg *config.Config) { cfg.Failover.ReissueBlocking = false })
	commands := []string{"BLPOP queue 100", "BLMOVE queue other LEFT RIGHT 0", "BZPOPMIN zset 100", "XREADGROUP GROUP g c BLOCK 0 STREAMS stream >", "XREAD BLOCK 0 STREAMS stream $"}
	env.doOnNode(one, "XGROUP", "CREATE", "stream", "g", "$", "MKSTREAM")
	var clients []*client
	for _, cmd := range commands {
		c := env.dial()
		c.send(encodeCommand(cmd))
		clients = append(clients, c)
	}
	env.waitForBlockedClients(one, len(clients))
	env.switchMaster(two.Addr)
	reader := len(clients) - 1
	for i, c := range clients[:reader] {
		if got := c.read(); !strings.HasPrefix(got, "-UNCERTAIN ") {
			t.Errorf("%s: reply = %q, want -UNCERTAIN", commands[i], got)
		}
	}
	env.waitForBlockedClients(two, 1)
	env.doOnNode(two, "XADD", "stream", "1-1", "f", "v")
	if got := clients[reader].read(); !strings.Contains(got, "1-1") {
		t.Errorf("XREAD reply = %q, want entry 1-1", got)
	}
}

// TestClientAdminCommandsAreNotResent covers CLIENT subcommands that affect other clients. The old
// master may have executed them.
func TestClientAdminCommandsAreNotResent(t *testing.T) {
	for cmd, args := range map[string]string{"CLIENT PAUSE": " 0", "CLIENT KILL": " ID 999", "CLIENT UNBLOCK": " 999", "CLIENT UNPAUSE": ""} {
		t.Run(cmd, func(t *testing.T) {
			env, a, b := newTwoNodeEnv(t)
			c := env.dial()
			c.doExpect(pong, "PING")
			a.Handle(cmd, redistest.Hang)
			c.send(encodeCommand(cmd + args))
			env.awaitCommand(a, cmd)
			env.switchMaster(b.Addr())
			c.expectPrefix("-UNCERTAIN ")
			if got := receivedCommands(b); len(got) > 0 {
				t.Errorf("the new master received %q, want nothing", got)
			}
		})
	}
}
