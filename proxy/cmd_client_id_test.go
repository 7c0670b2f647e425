package proxy

import (
	"strconv"
	"strings"
	"sync/atomic"
	"testing"

	"holdfast/config"
	"holdfast/internal/testkit/redistest"
)

// clientIDFromReply returns the client ID in a reply to HELLO or CLIENT ID.
func clientIDFromReply(t testing.TB, reply string) string {
	t.Helper()
	if _, rest, found := strings.Cut(reply, "\r\nid\r\n"); found {
		reply = rest
	}
	id, _, _ := strings.Cut(strings.TrimPrefix(reply, ":"), "\r\n")
	if n, err := strconv.ParseUint(id, 10, 64); err != nil || n < 1<<52 || n >= 1<<53 {
		t.Fatalf("client ID in %q is outside [2^52, 2^53): it may be a server's ID or not exact as a float64", reply)
	}
	return id
}

// TestClientIDIsStable checks that a client keeps one ID for its lifetime, whichever upstream it
// uses and whichever command reports it.
func TestClientIDIsStable(t *testing.T) {
	for _, hello := range []string{"HELLO 2", "HELLO 3"} {
		one, two := startRedis(t), startRedis(t)
		env := newTestEnv(t, one.Addr)
		ids := map[string]bool{}
		for range 3 {
			c := env.dial()
			id := clientIDFromReply(t, c.do("CLIENT", "ID"))
			if ids[id] {
				t.Fatalf("two clients have the ID %s", id)
			}
			ids[id] = true
			expectSameID := func(words ...string) {
				t.Helper()
				if got := clientIDFromReply(t, c.do(words...)); got != id {
					t.Errorf("%v: ID = %s, want %s", words, got, id)
				}
			}
			expectSameID(strings.Fields(hello)...)
			expectSameID("CLIENT", "ID")
			c.send(encodePipeline("MULTI", "PING", "CLIENT ID", "CLIENT ID", "EXEC"))
			c.expect(ok, queued, queued, queued, array(pong, ":"+id+"\r\n", ":"+id+"\r\n"))
			c.doExpect(ok, "WATCH", "k")
			expectSameID("client", "id")
			expectSameID("HELLO")
			if info := c.do("CLIENT", "INFO"); !strings.Contains(info, "id="+id+" addr=") {
				t.Errorf("CLIENT INFO: %q", info)
			}
			env.switchMaster(map[string]string{one.Addr: two.Addr, two.Addr: one.Addr}[env.masterAddr()])
			expectSameID("CLIENT", "ID")
			c.doExpect("+RESET\r\n", "RESET")
			expectSameID("CLIENT", "ID")
			c.doExpectPrefix("-ERR ", "CLIENT", "LIST", "ID", "x")
		}
	}
}

func TestClientIDDoesNotPin(t *testing.T) {
	skipUnlessShared(t)
	env := newTestEnv(t, startRedis(t).Addr)
	env.dial().doExpect(pong, "PING")
	for range 20 {
		clientIDFromReply(t, env.dial().do("CLIENT", "ID"))
	}
	if pins := env.pinCounts(); len(pins) != 0 || env.proxy.Stats().Upstreams > 2 { // the shared upstream and the auth probe's
		t.Errorf("%d upstreams, pins %v; want at most 2 and no pins", env.proxy.Stats().Upstreams, pins)
	}
}

// forEachLoopCount runs test with all clients on one loop, and with clients on different loops.
func forEachLoopCount(t *testing.T, test func(t *testing.T, override func(*config.Config))) {
	for _, numLoops := range []int{1, 3} {
		t.Run(strconv.Itoa(numLoops)+" loops", func(t *testing.T) {
			test(t, func(cfg *config.Config) { cfg.Limits.Loops = numLoops })
		})
	}
}

func TestClientKillByID(t *testing.T) {
	forEachLoopCount(t, func(t *testing.T, withLoops func(*config.Config)) {
		env := newTestEnv(t, startRedis(t).Addr, withLoops)
		c, plain, busy := env.dial(), env.dial(), env.dial()
		id, other, third := clientIDFromReply(t, c.do("CLIENT", "ID")), clientIDFromReply(t, plain.do("CLIENT", "ID")), clientIDFromReply(t, busy.do("CLIENT", "ID"))
		busy.doExpect(ok, "MULTI")
		c.doExpect(integer(1), "CLIENT", "KILL", "ID", other)
		plain.expectClosed()
		c.doExpect(integer(1), "CLIENT", "KILL", "ID", third, "SKIPME", "yes")
		busy.expectClosed()
		c.doExpect(integer(0), "CLIENT", "KILL", "ID", other)
		c.doExpect(integer(0), "CLIENT", "KILL", "ID", id)
		c.doExpect(integer(0), "CLIENT", "KILL", "ID", "999999999")
		c.send(encodePipeline("CLIENT KILL ID "+id+" SKIPME no", "SET k v"))
		c.expect(integer(1))
		c.expectClosed()
		env.dial().doExpect("$-1\r\n", "GET", "k")
		if st := env.counters(); st.Closed["killed"] != 3 {
			t.Errorf("counters = %+v, want 3 clients killed", st)
		}
	})
}

// TestClientKillFilterMatchesCaller checks that a client can kill itself with a filter. The
// upstream that the node then closes must not have been given to another client.
func TestClientKillFilterMatchesCaller(t *testing.T) {
	env := newTestEnv(t, startRedis(t).Addr)
	for _, filter := range []string{"TYPE normal SKIPME no", "SKIPME no USER default"} {
		c := env.dial()
		c.doExpect("$-1\r\n", "GET", "k")
		c.sendCommand(strings.Fields("CLIENT KILL " + filter)...)
		c.expectPrefix(":")
		c.expectClosed()
	}
}

// TestClientKillInTransaction checks that every client named in the transaction is closed, the
// caller last.
func TestClientKillInTransaction(t *testing.T) {
	env := newTestEnv(t, startRedis(t).Addr)
	c, d, e := env.dial(), env.dial(), env.dial()
	id := func(c *client) string { return clientIDFromReply(t, c.do("CLIENT", "ID")) }
	c.send(encodePipeline("MULTI", "CLIENT KILL ID "+id(d), "CLIENT KILL ID "+id(e), "CLIENT KILL ID "+id(c)+" SKIPME no", "EXEC", "PING"))
	c.expect(ok, queued, queued, queued, array(integer(1), integer(1), integer(1)))
	for _, c := range []*client{c, d, e} {
		c.expectClosed()
	}
}

// TestClientKillRespectsACL checks that the node's ACL decides whether holdfast closes a client.
func TestClientKillRespectsACL(t *testing.T) {
	node := startRedis(t)
	env := newTestEnv(t, node.Addr)
	env.doOnNode(node, "ACL", "SETUSER", "bob", "on", ">pw", "~*", "+@all", "-client|kill")
	c, d := env.dial(), env.dial()
	id := clientIDFromReply(t, d.do("CLIENT", "ID"))
	c.doExpect(ok, "AUTH", "bob", "pw")
	c.doExpectPrefix("-NOPERM ", "CLIENT", "KILL", "ID", id)
	d.doExpect(pong, "PING")
}

// TestClientIDsAreScopedToMaster checks that a client of one master can neither kill nor refer to
// clients of another master.
func TestClientIDsAreScopedToMaster(t *testing.T) {
	one, two := startRedis(t), startRedis(t)
	env := newTestEnv(t, one.Addr, func(cfg *config.Config) {
		second := cfg.Listeners[0]
		second.Master = "other"
		cfg.Listeners = append(cfg.Listeners, second)
	})
	env.sentinel.Update(func(st *redistest.SentinelState) {
		st.Masters["other"] = &redistest.MasterState{Addr: two.Addr, Epoch: 1, Quorum: 1, Fields: map[string]string{}}
	})
	c, d := env.dial(), dialTo(t, env.proxy.Stats().Listeners[1].Address)
	env.clients = append(env.clients, d)
	id := clientIDFromReply(t, d.do("CLIENT", "ID"))
	c.doExpect(integer(0), "CLIENT", "KILL", "ID", id)
	c.doExpectPrefix("-ERR The client ID you want redirect to does not exist", "CLIENT", "TRACKING", "on", "REDIRECT", id)
	d.doExpect(pong, "PING")
}

func TestClientUnblockByID(t *testing.T) {
	forEachLoopCount(t, func(t *testing.T, withLoops func(*config.Config)) {
		node := startRedisWithPassword(t, "pw")
		env := newTestEnv(t, node.Addr, withLoops)
		c, d := env.dial(), env.dial()
		c.doExpect(ok, "AUTH", "pw")
		d.doExpect(ok, "AUTH", "pw")
		id := clientIDFromReply(t, c.do("CLIENT", "ID"))
		d.doExpect(integer(0), "CLIENT", "UNBLOCK", id)
		c.send(encodeCommand("BLPOP queue 0"))
		env.waitForBlockedClients(node, 1)
		d.doExpect(integer(1), "CLIENT", "UNBLOCK", id)
		c.expect("*-1\r\n")
		c.send(encodeCommand("BLPOP queue 0"))
		env.waitForBlockedClients(node, 1)
		d.doExpect(integer(1), "CLIENT", "UNBLOCK", id, "ERROR")
		c.expect("-UNBLOCKED client unblocked via CLIENT UNBLOCK\r\n")
	})
}

// TestInvalidationsReachRedirectTarget covers a target that subscribes before tracking is enabled,
// and one that subscribes afterwards.
func TestInvalidationsReachRedirectTarget(t *testing.T) {
	forEachLoopCount(t, func(t *testing.T, withLoops func(*config.Config)) {
		for _, subscribeFirst := range []bool{true, false} {
			node := startRedis(t)
			env := newTestEnv(t, node.Addr, withLoops)
			c, d := env.dial(), env.dial()
			id := clientIDFromReply(t, d.do("CLIENT", "ID"))
			subscribe := func() {
				d.doExpect(array(bulk("subscribe"), bulk("__redis__:invalidate"), integer(1)), "SUBSCRIBE", "__redis__:invalidate")
			}
			if subscribeFirst {
				subscribe()
			}
			c.doExpect(ok, "CLIENT", "TRACKING", "on", "REDIRECT", id)
			if !subscribeFirst {
				subscribe()
			}
			c.doExpect(integer(0)[:1]+id+"\r\n", "CLIENT", "GETREDIR")
			if info := c.do("CLIENT", "TRACKINGINFO"); !strings.Contains(info, id) {
				t.Errorf("CLIENT TRACKINGINFO: %q", info)
			}
			c.doExpect("$-1\r\n", "GET", "k")
			env.doOnNode(node, "SET", "k", "v")
			d.expect(array(bulk("message"), bulk("__redis__:invalidate"), array(bulk("k"))))
			c.doExpectPrefix("-ERR The client ID you want redirect to does not exist", "CLIENT", "TRACKING", "on", "REDIRECT", "9007199254740991")
		}
	})
}

// TestRedirectTargetStaysPinned checks that the target keeps its upstream even if it was first
// pinned for another reason.
func TestRedirectTargetStaysPinned(t *testing.T) {
	node := startRedis(t)
	env := newTestEnv(t, node.Addr)
	c, d := env.dial(), env.dial()
	d.do("HELLO", "3")
	d.doExpect(ok, "WATCH", "x")
	c.doExpect(ok, "CLIENT", "TRACKING", "on", "REDIRECT", clientIDFromReply(t, d.do("CLIENT", "ID")))
	c.doExpect("$-1\r\n", "GET", "k")
	d.doExpect(ok, "UNWATCH")
	env.doOnNode(node, "SET", "k", "v")
	d.expect(">2\r\n" + bulk("invalidate") + array(bulk("k")))
}

// removeHello makes holdfast name its connections to n with CLIENT SETNAME, which a busy node refuses.
func removeHello(n *redistest.ScriptedNode) {
	n.Handle("HELLO", redistest.Error("ERR unknown command 'HELLO'"))
}

// TestClientNameSurvivesBusyNode covers a node that runs a script, and so refuses the CLIENT SETNAME
// with which holdfast passes a connection to another client.
func TestClientNameSurvivesBusyNode(t *testing.T) {
	skipUnlessShared(t)
	env, a, _ := newTwoNodeEnv(t)
	removeHello(a)
	c := env.dial()
	c.doExpect(ok, "CLIENT", "SETNAME", "mine")
	c.doExpect(pong, "PING") // holdfast has restored the shared name, so WATCH can take over the connection
	a.Handle("CLIENT", redistest.Error("BUSY Redis is busy running a script."))
	c.doExpect(ok, "WATCH", "k")
	a.Handle("CLIENT", redistest.Raw(bulk("holdfast")))
	c.doExpect(bulk("mine"), "CLIENT", "GETNAME")

	a.Handle("CLIENT", redistest.Raw(queued))
	a.Handle("EXEC", redistest.Raw(array(bulk("holdfast"), ok, bulk("new"))))
	c.send(encodePipeline("MULTI", "CLIENT GETNAME", "CLIENT SETNAME new", "CLIENT GETNAME", "EXEC"))
	c.expect(ok, queued, queued, queued, array(bulk("mine"), ok, bulk("new")))
}

// TestConnectionWithWrongNameIsNotReused checks that no other client gets such a connection.
func TestConnectionWithWrongNameIsNotReused(t *testing.T) {
	skipUnlessShared(t)
	env, a, _ := newTwoNodeEnv(t)
	removeHello(a)
	c := env.dial()
	c.doExpect(ok, "CLIENT", "SETNAME", "mine")
	c.doExpect(pong, "PING") // holdfast has restored the shared name, so WATCH can take over the connection
	a.Handle("CLIENT", redistest.Error("BUSY Redis is busy running a script."))
	c.doExpect(ok, "WATCH", "k")
	c.doExpect(ok, "UNWATCH")
	env.syncLoops()
	if n := env.proxy.Stats().Upstreams; n != 0 {
		t.Errorf("%d upstreams are open, want 0", n)
	}
}

// TestNameIsRestoredAfterBusyNode covers a node that runs a script while holdfast restores a
// client's name on a new connection.
func TestNameIsRestoredAfterBusyNode(t *testing.T) {
	env, a, b := newTwoNodeEnv(t, func(cfg *config.Config) { cfg.Listeners[0].Mode = config.Dedicated })
	const busy = "BUSY Redis is busy running a script."
	a.Handle("CLIENT", redistest.OK)
	removeHello(b)
	c := env.dial()
	c.doExpect(ok, "CLIENT", "SETNAME", "mine")
	b.Handle("CLIENT", redistest.Error(busy))
	b.Handle("GET", redistest.Error(busy))
	env.switchMaster(b.Addr())
	c.doExpect("-"+busy+"\r\n", "GET", "k")

	var named atomic.Bool
	b.Handle("CLIENT", func(conn *redistest.Conn, args []string) {
		named.Store(args[len(args)-1] == "mine")
		redistest.OK(conn, args)
	})
	c.doExpect(ok, "SET", "k", "v")
	if !named.Load() {
		t.Error("the client's connection has no name")
	}
}
