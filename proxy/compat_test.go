package proxy

import (
	"fmt"
	"slices"
	"strings"
	"syscall"
	"testing"

	"holdfast/internal/testkit/redistest"
	"holdfast/proxy/command"
	"holdfast/proxy/internal/sys"
)

// startRedis starts one real server without Sentinels.
func startRedis(t testing.TB, args ...string) *redistest.Node {
	t.Helper()
	return redistest.New(t, redistest.Options{Args: args}).Nodes[0]
}

// doOnNode runs a command directly on n, bypassing the proxy.
func (env *testEnv) doOnNode(n *redistest.Node, args ...any) any {
	env.t.Helper()
	reply, err := n.Do(env.ctx, args...)
	if err != nil {
		env.t.Fatalf("%v: %v", args, err)
	}
	return reply
}

func TestLongPipeline(t *testing.T) {
	env := newTestEnv(t, startRedis(t).Addr)
	c := env.dial()
	var out strings.Builder
	for range 1000 {
		out.Write(command.Encode("INCR", "n"))
	}
	c.send(out.String())
	for i := range 1000 {
		c.expect(integer(i + 1))
	}
}

func TestInlineCommands(t *testing.T) {
	env := newTestEnv(t, startRedis(t).Addr)
	c := env.dial()
	c.send("PING\r\nPING\n\r\n  SET \"a key\" 'it\\'s' \r\nGET \"a key\"\r\n*0\r\nnonsense\r\n")
	c.expect(pong, pong, ok, bulk("it's"))
	c.expectPrefix("-ERR unknown command 'nonsense'")
	c.send(strings.Repeat("x", 70<<10))
	c.expect("-ERR Protocol error: too big inline request\r\n")
	c.expectClosed()
}

func TestProtocolErrorsMatchRedis(t *testing.T) {
	env := newTestEnv(t, startRedis(t).Addr)
	for request, want := range map[string]string{
		"*x\r\n":                         "-ERR Protocol error: invalid multibulk length\r\n",
		"*2147483648\r\n":                "-ERR Protocol error: invalid multibulk length\r\n",
		"*1\r\n+PING\r\n":                "-ERR Protocol error: expected '$', got '+'\r\n",
		"*1\r\n$-1\r\n":                  "-ERR Protocol error: invalid bulk length\r\n",
		"*1\r\n$536870913\r\n":           "-ERR Protocol error: invalid bulk length\r\n",
		"SET k \"v\r\n":                  "-ERR Protocol error: unbalanced quotes in request\r\n",
		"*" + strings.Repeat("1", 70000): "-ERR Protocol error: too big mbulk count string\r\n",
	} {
		c := env.dial()
		c.send("PING\r\n" + request)
		c.expect(pong, want)
		c.expectClosed()
	}
	if st := env.counters(); st.Refused["protocol"] != st.Accepted-st.Answered {
		t.Errorf("counters = %+v, want every unanswered command refused for protocol", st)
	}
}

// TestMaxBulkLenComesFromNode checks that the node's proto-max-bulk-len applies, whether it is
// below or above the default.
func TestMaxBulkLenComesFromNode(t *testing.T) {
	for limit, refused := range map[string]bool{"1mb": true, "2gb": false} {
		env := newTestEnv(t, startRedis(t, "--proto-max-bulk-len", limit).Addr)
		c := env.dial()
		c.doExpect(pong, "PING")
		c.send("*2\r\n$4\r\nECHO\r\n$600000000\r\n")
		if refused {
			c.expect("-ERR Protocol error: invalid bulk length\r\n")
		} else {
			c.closeWrite() // The request is valid so far.
		}
		c.expectClosed()
	}
}

// TestProtocolErrorInsideALargeCommand covers a command whose start was already forwarded when the
// rest turns out to be malformed.
func TestProtocolErrorInsideALargeCommand(t *testing.T) {
	node := startRedis(t)
	env := newTestEnv(t, node.Addr)
	c := env.dial()
	c.doExpect(pong, "PING")
	c.send(encodeCommand("GET nothing") + "*3\r\n$3\r\nSET\r\n$100000\r\n" + strings.Repeat("k", 100000) + "\r\n!nonsense\r\n")
	c.expect("$-1\r\n", "-ERR Protocol error: expected '$', got '!'\r\n")
	c.expectClosed()
	eventually(t, "the session and its upstream to be closed", func() bool {
		st := env.proxy.Stats()
		return st.Clients == 0 && st.Upstreams == st.Shared+env.numSpares()
	})
	c = env.dial()
	c.send(encodePipeline("MULTI", "GET k", "EXEC")) // This uses a spare upstream.
	c.expect(ok, queued, array("$-1\r\n"))
}

func TestHalfClosedClientIsAnswered(t *testing.T) {
	node := startRedis(t)
	env := newTestEnv(t, node.Addr)
	for name, prelude := range map[string]string{"a fresh connection": "", "a used connection": encodeCommand("PING")} {
		for range 20 {
			c := env.dial()
			if prelude != "" {
				c.send(prelude)
				c.expect(pong)
			}
			c.send(encodePipeline("SET k v", "GET k"))
			c.closeWrite()
			for _, want := range []string{ok, bulk("v")} {
				if got, err := c.tryRead(); got != want {
					t.Fatalf("%s: unexpected reply %q, error %v", name, got, err)
				}
			}
			c.expectClosed()
		}
	}
	c := env.dial()
	c.send(encodePipeline("SET k v", "HELLO 3", "GET nothing", "AUTH x", "PING"))
	c.closeWrite()
	c.expect(ok)
	c.expectPrefix("%7\r\n")
	c.expect("_\r\n")
	c.expectPrefix("-ERR AUTH ")
	c.expect(pong)
	c.expectClosed()
	c = env.dial()
	c.send(strings.Repeat(encodeCommand("INCR n"), 5000))
	c.closeWrite()
	for i := range 5000 {
		c.expect(integer(i + 1))
	}
	c.expectClosed()
	eventually(t, "all clients to be closed", func() bool { return env.proxy.Stats().Clients == 0 })
}

// TestCommandBeforeHalfCloseIsSent covers a half-close that is detected in the same round
// in which the client gets its upstream. The command arrived first, so it must be executed.
func TestCommandBeforeHalfCloseIsSent(t *testing.T) {
	skipUnlessShared(t)
	env := newTestEnv(t, startRedis(t).Addr)
	c := env.dial()
	eventually(t, "the client to be accepted", func() bool { return env.proxy.Stats().Listeners[0].Clients == 1 })
	ready, sent, done := make(chan struct{}), make(chan struct{}), make(chan struct{})
	go env.runOnLoop(env.proxy.loops[0], func(l *loop) {
		close(ready)
		<-sent
		s := l.onlySession()
		l.onClientEvent(s, sys.EventRead&^sys.EventPeerClosed)
		eventually(t, "the upstream to be attached", func() bool { l.runTasks(); l.resumeDeferred(); return s.phase == phaseAttached })
		c.closeWrite()
		eventually(t, "the client's half-close", func() bool {
			_, _, err := syscall.Recvfrom(s.fd, make([]byte, 1), syscall.MSG_PEEK)
			return err == nil
		})
		l.onClientEvent(s, sys.EventRead&^sys.EventHangup)
		close(done)
	})
	<-ready
	c.send(encodeCommand("SET k v"))
	close(sent)
	<-done
	c.expect(ok)
	c.expectClosed()
}

// onlySession returns the session of a loop that has at most one, or nil.
func (l *loop) onlySession() *session {
	for _, slot := range l.slots {
		if slot.session != nil {
			return slot.session
		}
	}
	return nil
}

func TestMonitor(t *testing.T) {
	env := newTestEnv(t, startRedis(t).Addr)
	c, d := env.dial(), env.dial()
	c.doExpect(ok, "MONITOR")
	d.doExpect(ok, "SET", "k", "+1")
	for !strings.Contains(c.expectPrefix("+1"), `"SET" "k" "+1"`) { // holdfast's internal commands are reported too.
	}
	c.sendCommand("PING") // The client's own commands are reported before or after their replies.
	both := []string{c.read(), c.read()}
	if slices.Sort(both); !strings.Contains(both[0], `"PING"`) || both[1] != pong {
		t.Errorf("received %q, want the monitor line for PING and PONG", both)
	}
	c.sendCommand("RESET")
	for c.read() != "+RESET\r\n" {
	}
	d.doExpect(ok, "SET", "k", "v")
	c.doExpect(bulk("v"), "GET", "k")
	c.send(encodePipeline("MONITOR", "MONITOR", "ECHO 1", "QUIT")) // Redis does not reply to the second MONITOR.
	var replies []string
	for len(replies) < 3 {
		if frame := c.read(); frame[0] != '+' || frame == ok {
			replies = append(replies, frame)
		}
	}
	if !slices.Equal(replies, []string{ok, bulk("1"), ok}) {
		t.Errorf("replies = %q, want OK, 1, OK", replies)
	}
	c.expectClosed()
}

func TestReplicationIsRefused(t *testing.T) {
	env := newTestEnv(t, startRedis(t).Addr)
	c := env.dial()
	for _, args := range [][]string{{"SYNC"}, {"psync", "?", "-1"}, {"REPLCONF", "ACK", "1"}} {
		c.sendCommand(args...)
		c.expectPrefix("-ERR replication commands are not forwarded")
	}
	c.doExpect(pong, "PING")
	if st := env.counters(); st.Refused["policy"] != 3 {
		t.Errorf("counters = %+v, want 3 commands refused for policy", st)
	}
}

// TestReplySkipInAPipeline mixes suppressed and answered commands in one buffer.
func TestReplySkipInAPipeline(t *testing.T) {
	env := newTestEnv(t, startRedis(t).Addr)
	c := env.dial()
	for i := range 200 {
		c.send(encodePipeline("SET k v", "CLIENT REPLY SKIP", "INCR n", "GET k", "CLIENT REPLY OFF", "INCR n", "INCR n", "CLIENT REPLY ON", "GET n", "HELLO 2"))
		c.expect(ok, bulk("v"), ok, bulk(fmt.Sprint(3*(i+1))))
		c.expectPrefix("*14\r\n")
	}
	c.doExpect(ok, "QUIT")
	c.expectClosed()
}

func TestLargeCommandUnderReplyOff(t *testing.T) {
	env := newTestEnv(t, startRedis(t).Addr)
	c := env.dial()
	c.send(encodeCommand("CLIENT REPLY OFF"))
	c.sendCommand("SET", "k", strings.Repeat("x", 300000))
	c.send(encodeCommand("CLIENT REPLY ON"))
	c.expect(ok)
	c.send(encodeCommand("CLIENT REPLY SKIP"))
	c.sendCommand("SET", "k2", strings.Repeat("y", 300000))
	c.doExpect(integer(300000), "STRLEN", "k2")
	c.sendCommand("HELLO", "3")
	c.expectPrefix("%7\r\n")
}

func TestRepliesDespiteClientReplyOff(t *testing.T) {
	env := newTestEnv(t, startRedis(t).Addr)
	for name, tc := range map[string]struct {
		send string
		want []string
	}{
		"RESET":        {encodePipeline("CLIENT REPLY OFF", "RESET", "PING"), []string{"+RESET\r\n", pong}},
		"SUBSCRIBE":    {encodePipeline("CLIENT REPLY OFF", "SUBSCRIBE ch"), []string{array(bulk("subscribe"), bulk("ch"), integer(1))}},
		"a subscriber": {encodePipeline("SUBSCRIBE ch", "CLIENT REPLY OFF", "PING"), []string{array(bulk("subscribe"), bulk("ch"), integer(1)), "-ERR Can't execute 'client|reply': only (P|S)SUBSCRIBE / (P|S)UNSUBSCRIBE / PING / QUIT / RESET are allowed in this context\r\n", array(bulk("pong"), bulk(""))}},
		"in MULTI": {encodePipeline("MULTI", "CLIENT REPLY OFF", "EXEC", "PING"), []string{ok, "-ERR Command 'client|reply' not allowed inside a transaction\r\n",
			"-EXECABORT Transaction discarded because of previous errors.\r\n", pong}},
	} {
		t.Run(name, func(t *testing.T) {
			c := env.dial()
			c.t = t
			c.send(tc.send)
			c.expect(tc.want...)
			c.send(encodeCommand("QUIT"))
			c.nc.CloseWrite()
			for c.fillBuffer() == nil {
			}
			if rest := string(c.unreadInput); rest != ok && rest != "" {
				t.Errorf("received %q after QUIT, want OK or nothing", rest)
			}
		})
	}
	env.checkAccounting()
}

// TestLoginInsideMulti checks that a login is queued like any other command, as in Redis.
func TestLoginInsideMulti(t *testing.T) {
	env := newTestEnv(t, startRedis(t).Addr)
	c := env.dial()
	c.send(encodePipeline("MULTI", "HELLO 3", "AUTH default x", "EXEC", "PING"))
	c.expect(ok, queued, queued)
	c.expectPrefix("*2\r\n%7\r\n")
	c.expect(pong)
	c.doExpect("_\r\n", "GET", "nothing")
}

func TestSubscribeInsideMulti(t *testing.T) {
	env := newTestEnv(t, startRedis(t).Addr)
	c, d := env.dial(), env.dial()
	c.send(encodePipeline("MULTI", "SUBSCRIBE ch", "EXEC"))
	c.expect(ok, queued, array(array(bulk("subscribe"), bulk("ch"), integer(1))))
	d.doExpect(integer(1), "PUBLISH", "ch", "hello")
	c.expect(array(bulk("message"), bulk("ch"), bulk("hello")))
}

func TestUnsubscribeFromAll(t *testing.T) {
	for _, proto := range []string{"2", "3"} {
		t.Run("RESP"+proto, func(t *testing.T) {
			env := newTestEnv(t, startRedis(t).Addr)
			c := env.dial()
			c.do("HELLO", proto)
			c.send(encodePipeline("SUBSCRIBE a b c", "PSUBSCRIBE x* y*", "SSUBSCRIBE s", "UNSUBSCRIBE", "PUNSUBSCRIBE", "SUNSUBSCRIBE", "UNSUBSCRIBE", "PING"))
			for range 6 + 6 + 1 {
				c.read()
			}
			c.expect(pong)
			c.doExpect(ok, "SET", "k", "v")
			env.checkAccounting()
		})
	}
}
