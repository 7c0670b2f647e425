package proxy

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"holdfast/internal/testkit/redistest"
	"holdfast/proxy/command"
	"holdfast/proxy/internal/snapshot"
)

func TestWholeTransactionsShareAnUpstream(t *testing.T) {
	skipUnlessShared(t)
	disableStallRerouting(t)
	env := newTestEnv(t, startRedis(t).Addr)
	env.dial().doExpect(pong, "PING") // loads the command table
	script := string(command.Encode("EVAL", "return redis.call('get', KEYS[1])", "1", "n"))
	clients := env.dialMany(50)
	for _, c := range clients {
		c.doExpect(pong, "PING")
	}
	for i, c := range clients {
		last := encodeCommand("GET n")
		if i%2 == 0 {
			last = script
		}
		c.send(encodePipeline(fmt.Sprint("ECHO before", i), "MULTI", fmt.Sprint("SET n ", i), "INCR n") + last + encodePipeline("EXEC", fmt.Sprint("ECHO after", i)))
	}
	for i, c := range clients {
		c.expect(bulk(fmt.Sprint("before", i)), ok, queued, queued, queued, "*3\r\n"+ok+integer(i+1)+bulk(fmt.Sprint(i+1)), bulk(fmt.Sprint("after", i)))
	}
	if pins := env.pinCounts(); len(pins) > 0 {
		t.Errorf("pins = %v, want none", pins)
	}
}

func TestOtherTransactionsPinTheirClient(t *testing.T) {
	skipUnlessShared(t)
	node := startRedis(t)
	env, direct := newTestEnv(t, node.Addr), dialTo(t, node.Addr)
	env.dial().doExpect(pong, "PING")
	for i, commands := range [][]string{
		{"MULTI", "SELECT 1", "EXEC"},
		{"MULTI", "BLPOP nothing 0", "EXEC"},
		{"MULTI", "CLIENT SETNAME x", "EXEC"},
		{"MULTI", "SCAN 0", "EXEC"},
		{"MULTI", "MULTI", "EXEC"},
		{"MULTI", "NOSUCHCOMMAND", "EXEC"},
		{"MULTI", "GET k", "DISCARD"},
		{"MULTI", "GET k", "EXEC now", "DISCARD"},
		{"MULTI", "SET k v", "EXEC", "WAIT 0 0"},
		slices.Concat([]string{"ECHO first", "MULTI"}, slices.Repeat([]string{"GET k"}, maxSharedTransaction+1), []string{"EXEC"}),
		{"MULTI", "GET k"},
	} {
		c := env.dial()
		c.doExpect(pong, "PING")
		c.send(encodePipeline(commands...))
		direct.send(encodePipeline(commands...))
		for range commands {
			c.expect(direct.read())
		}
		if got := env.pinCounts()["transaction"]; got != uint64(i+1) {
			t.Fatalf("%q: %d transactions have pinned their client, want %d", commands, got, i+1)
		}
	}
}

// Whatever the server refuses, the client gets the replies of a direct connection, and the next command on
// the shared one is executed.
func TestRefusalLeavesNoTransactionOpen(t *testing.T) {
	skipUnlessShared(t)
	for _, server := range redistest.AvailableServers(t) {
		t.Run(server, func(t *testing.T) {
			node := redistest.New(t, redistest.Options{Server: server}).Nodes[0]
			env := newTestEnv(t, node.Addr)
			for _, denied := range []string{"multi", "exec", "set"} {
				env.doOnNode(node, "ACL", "SETUSER", denied, "on", ">word", "~*", "+@all", "-"+denied)
				c, other, direct := env.dial(), env.dial(), dialTo(t, node.Addr)
				for _, c := range []*client{c, other, direct} {
					c.doExpect(ok, "AUTH", denied, "word")
					c.doExpect(pong, "PING")
				}
				request := encodePipeline("MULTI", "SET k v", "EXEC", "ECHO mine")
				c.send(request)
				other.doExpect(bulk("other"), "ECHO", "other")
				direct.send(request)
				c.expect(direct.read(), direct.read(), direct.read(), direct.read())
				other.doExpect(bulk("again"), "ECHO", "again")
			}
			if st := env.counters(); st.UpstreamsLost != 0 || st.Pins["transaction"] != 0 {
				t.Errorf("%d upstreams were lost and %d transactions pinned, want none", st.UpstreamsLost, st.Pins["transaction"])
			}
		})
	}
}

func TestTransactionPinsIfExecIsRenamed(t *testing.T) {
	env := newTestEnv(t, startRedis(t, "--rename-command", "EXEC", "").Addr)
	c, other := env.dial(), env.dial()
	c.doExpect(pong, "PING")
	c.send(encodePipeline("MULTI", "SET k v", "EXEC"))
	c.expect(ok, queued)
	c.expectPrefix("-ERR unknown command")
	other.doExpect(pong, "PING")
	c.doExpect(queued, "PING")
	if lost := env.counters().UpstreamsLost; lost != 0 {
		t.Errorf("%d upstreams were lost, want none", lost)
	}
}

// No known server does this. The client's next command is queued, as on a direct connection.
func TestTransactionLeftOpenClosesSharedUpstream(t *testing.T) {
	skipUnlessShared(t)
	disableStallRerouting(t)
	for _, leaves := range []bool{false, true} {
		t.Run(fmt.Sprint("client leaves=", leaves), func(t *testing.T) {
			env, a, _ := newTransactionalEnv(t)
			gate := env.gateCommand(a, "EXEC", redistest.Error("ERR not now"))
			c, other := env.dial(), env.dial()
			c.doExpect(pong, "PING")
			other.doExpect(pong, "PING")
			c.send(encodePipeline("MULTI", "SET k v", "EXEC"))
			c.expect(ok, queued)
			other.sendCommand("GET", "k")
			env.awaitSent(2)
			if leaves {
				env.proxy.forEachSession(func(l *loop, s *session) {
					if s.state.InMulti() {
						l.closeSession(s, closeClientGone)
					}
				})
			}
			gate.open()
			other.expect("$-1\r\n")
			if !leaves {
				c.expect("-ERR not now\r\n")
				c.doExpect(queued, "GET", "k")
			}
			next, pins := env.dial(), env.pinCounts()["transaction"]
			next.doExpect(pong, "PING")
			next.send(encodePipeline("MULTI", "EXEC"))
			next.expect(ok, "-ERR not now\r\n")
			if got := env.pinCounts()["transaction"]; got != pins+1 {
				t.Errorf("the next transaction has pinned %d clients, want 1", got-pins)
			}
		})
	}
}

// The socket takes only a part of a transaction, and then its client is closed.
func TestClientLeavesWithinItsTransaction(t *testing.T) {
	skipUnlessShared(t)
	env := newTestEnv(t, startRedis(t).Addr)
	request := encodePipeline("MULTI", "SET k v", "EXEC")
	for written := 1; written <= strings.LastIndex(request, "*"); written += 7 {
		c, other := env.dial(), env.dial()
		c.doExpect(pong, "PING")
		other.doExpect(pong, "PING")
		env.proxy.forEachSession(func(l *loop, s *session) {
			if u := s.upstream; s.endpoints().Peer.String() == c.nc.LocalAddr().String() {
				l.processInput(s, []byte(request), 0)
				n, _ := l.submit(u, s.pending.Unsent()[:written])
				l.accountWritten(u, n)
				l.closeSession(s, closeClientGone)
			}
		})
		c.expectClosed()
		other.doExpect("$-1\r\n", "GET", "k")
	}
}

// Earlier releases would write it to a shared upstream like any other commands.
func TestUnsentTransactionIsHandedOverWithPin(t *testing.T) {
	skipUnlessShared(t)
	env, _, _ := newTwoNodeEnv(t)
	env.dial().doExpect(pong, "PING")
	var detached Client
	env.proxy.forEachSession(func(l *loop, s *session) {
		l.detach(s)
		l.enqueue(s, command.Multi, command.Encode("MULTI"))
		l.enqueue(s, command.Exec, command.Encode("EXEC"))
		detached, _ = l.detachSession(s)
	})
	snap, err := snapshot.Decode(detached.Form)
	if err != nil || snap.Pin != command.PinMulti {
		t.Errorf("Decode = %+v, %v; want the pin %v", snap, err, command.PinMulti)
	}
	if err := env.proxy.Adopt(detached); err != nil {
		t.Fatal(err)
	}
	env.syncLoops()
}
