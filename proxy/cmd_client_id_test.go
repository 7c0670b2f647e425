package proxy

import (
	"strconv"
	"strings"
	"testing"

	"holdfast/config"
	"holdfast/internal/redistest"
)

// clientIDFromReply returns the client ID in a reply to HELLO or CLIENT ID.
func idIn(t testing.TB, reply string) string {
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
		one, two := realRedis(t), realRedis(t)
		env := newWorld(t, one.Addr)
		ids := map[string]bool{}
		for range 3 {
			c := env.dial()
			id := idIn(t, c.ask("CLIENT", "ID"))
			if ids[id] {
				t.Fatalf("two clients have the ID %s", id)
			}
			ids[id] = true
			expectSameID := func(words ...string) {
				t.Helper()
				if got := idIn(t, c.ask(words...)); got != id {
					t.Errorf("%v: ID = %s, want %s", words, got, id)
				}
			}
			expectSameID(strings.Fields(hello)...)
			expectSameID("CLIENT", "ID")
			c.send(lines("MULTI", "PING", "CLIENT ID", "CLIENT ID", "EXEC"))
			c.expect(ok, queued, queued, queued, array(pong, ":"+id+"\r\n", ":"+id+"\r\n"))
			c.want(ok, "WATCH", "k")
			expectSameID("client", "id")
			expectSameID("HELLO")
			if info := c.ask("CLIENT", "INFO"); !strings.Contains(info, "id="+id+" addr=") {
				t.Errorf("CLIENT INFO: %q", info)
			}
			env.move(map[string]string{one.Addr: two.Addr, two.Addr: one.Addr}[env.master()])
			expectSameID("CLIENT", "ID")
			c.want("+RESET\r\n", "RESET")
			expectSameID("CLIENT", "ID")
			c.wantPrefix("-ERR ", "CLIENT", "LIST", "ID", "x")
		}
	}
}

func TestClientIDDoesNotPin(t *testing.T) {
	onlyShared(t)
	env := newWorld(t, realRedis(t).Addr)
	env.dial().want(pong, "PING")
	for range 20 {
		idIn(t, env.dial().ask("CLIENT", "ID"))
	}
	if pins := env.pins(); len(pins) != 0 || env.p.Stats().Upstreams > 2 { // the shared upstream and the auth probe's
		t.Errorf("%d upstreams, pins %v; want at most 2 and no pins", env.p.Stats().Upstreams, pins)
	}
}

// forEachLoopCount runs test with all clients on one loop, and with clients on different loops.
func forEachLoopCount(t *testing.T, test func(t *testing.T, override func(*config.Config))) {
	for _, withLoops := range []int{1, 3} {
		t.Run(strconv.Itoa(withLoops)+" loops", func(t *testing.T) {
			test(t, func(cfg *config.Config) { cfg.Limits.Loops = withLoops })
		})
	}
}

func TestClientKillByID(t *testing.T) {
	forEachLoopCount(t, func(t *testing.T, withLoops func(*config.Config)) {
		env := newWorld(t, realRedis(t).Addr, withLoops)
		c, plain, busy := env.dial(), env.dial(), env.dial()
		id, other, third := idIn(t, c.ask("CLIENT", "ID")), idIn(t, plain.ask("CLIENT", "ID")), idIn(t, busy.ask("CLIENT", "ID"))
		busy.want(ok, "MULTI")
		c.want(integer(1), "CLIENT", "KILL", "ID", other)
		plain.expectEnd()
		c.want(integer(1), "CLIENT", "KILL", "ID", third, "SKIPME", "yes")
		busy.expectEnd()
		c.want(integer(0), "CLIENT", "KILL", "ID", other)
		c.want(integer(0), "CLIENT", "KILL", "ID", id)
		c.want(integer(0), "CLIENT", "KILL", "ID", "999999999")
		c.send(lines("CLIENT KILL ID "+id+" SKIPME no", "SET k v"))
		c.expect(integer(1))
		c.expectEnd()
		env.dial().want("$-1\r\n", "GET", "k")
		if st := env.counters(); st.Closed["killed"] != 3 {
			t.Errorf("counters = %+v, want 3 clients killed", st)
		}
	})
}

// TestClientKillFilterMatchesCaller checks that a client can kill itself with a filter. The
// upstream that the node then closes must not have been given to another client.
func TestClientKillFilterMatchesCaller(t *testing.T) {
	env := newWorld(t, realRedis(t).Addr)
	for _, filter := range []string{"TYPE normal SKIPME no", "SKIPME no USER default"} {
		c := env.dial()
		c.want("$-1\r\n", "GET", "k")
		c.cmd(strings.Fields("CLIENT KILL " + filter)...)
		c.expectPrefix(":")
		c.expectEnd()
	}
}

// TestClientKillInTransaction checks that every client named in the transaction is closed, the
// caller last.
func TestClientKillInTransaction(t *testing.T) {
	env := newWorld(t, realRedis(t).Addr)
	c, d, e := env.dial(), env.dial(), env.dial()
	id := func(c *client) string { return idIn(t, c.ask("CLIENT", "ID")) }
	c.send(lines("MULTI", "CLIENT KILL ID "+id(d), "CLIENT KILL ID "+id(e), "CLIENT KILL ID "+id(c)+" SKIPME no", "EXEC", "PING"))
	c.expect(ok, queued, queued, queued, array(integer(1), integer(1), integer(1)))
	for _, c := range []*client{c, d, e} {
		c.expectEnd()
	}
}

// TestClientKillRespectsACL checks that the node's ACL decides whether holdfast closes a client.
func TestClientKillRespectsACL(t *testing.T) {
	node := realRedis(t)
	env := newWorld(t, node.Addr)
	env.do(node, "ACL", "SETUSER", "bob", "on", ">pw", "~*", "+@all", "-client|kill")
	c, d := env.dial(), env.dial()
	id := idIn(t, d.ask("CLIENT", "ID"))
	c.want(ok, "AUTH", "bob", "pw")
	c.wantPrefix("-NOPERM ", "CLIENT", "KILL", "ID", id)
	d.want(pong, "PING")
}

// TestClientIDsAreScopedToMaster checks that a client of one master can neither kill nor refer to
// clients of another master.
func TestClientIDsAreScopedToMaster(t *testing.T) {
	one, two := realRedis(t), realRedis(t)
	env := newWorld(t, one.Addr, func(cfg *config.Config) {
		second := cfg.Listeners[0]
		second.Master = "other"
		cfg.Listeners = append(cfg.Listeners, second)
	})
	env.sentinel.Update(func(st *redistest.SentinelState) {
		st.Masters["other"] = &redistest.MasterState{Addr: two.Addr, Epoch: 1, Quorum: 1, Fields: map[string]string{}}
	})
	c, d := env.dial(), dialTo(t, env.p.Stats().Listeners[1].Address)
	env.clients = append(env.clients, d)
	id := idIn(t, d.ask("CLIENT", "ID"))
	c.want(integer(0), "CLIENT", "KILL", "ID", id)
	c.wantPrefix("-ERR The client ID you want redirect to does not exist", "CLIENT", "TRACKING", "on", "REDIRECT", id)
	d.want(pong, "PING")
}

func TestClientUnblockByID(t *testing.T) {
	forEachLoopCount(t, func(t *testing.T, withLoops func(*config.Config)) {
		node := lockedRedis(t, "pw")
		env := newWorld(t, node.Addr, withLoops)
		c, d := env.dial(), env.dial()
		c.want(ok, "AUTH", "pw")
		d.want(ok, "AUTH", "pw")
		id := idIn(t, c.ask("CLIENT", "ID"))
		d.want(integer(0), "CLIENT", "UNBLOCK", id)
		c.send(line("BLPOP queue 0"))
		env.blocked(node, 1)
		d.want(integer(1), "CLIENT", "UNBLOCK", id)
		c.expect("*-1\r\n")
		c.send(line("BLPOP queue 0"))
		env.blocked(node, 1)
		d.want(integer(1), "CLIENT", "UNBLOCK", id, "ERROR")
		c.expect("-UNBLOCKED client unblocked via CLIENT UNBLOCK\r\n")
	})
}

// TestInvalidationsReachRedirectTarget covers a target that subscribes before tracking is enabled,
// and one that subscribes afterwards.
func TestInvalidationsReachRedirectTarget(t *testing.T) {
	forEachLoopCount(t, func(t *testing.T, withLoops func(*config.Config)) {
		for _, subscribeFirst := range []bool{true, false} {
			node := realRedis(t)
			env := newWorld(t, node.Addr, withLoops)
			c, d := env.dial(), env.dial()
			id := idIn(t, d.ask("CLIENT", "ID"))
			subscribe := func() {
				d.want(array(bulk("subscribe"), bulk("__redis__:invalidate"), integer(1)), "SUBSCRIBE", "__redis__:invalidate")
			}
			if subscribeFirst {
				subscribe()
			}
			c.want(ok, "CLIENT", "TRACKING", "on", "REDIRECT", id)
			if !subscribeFirst {
				subscribe()
			}
			c.want(integer(0)[:1]+id+"\r\n", "CLIENT", "GETREDIR")
			if info := c.ask("CLIENT", "TRACKINGINFO"); !strings.Contains(info, id) {
				t.Errorf("CLIENT TRACKINGINFO: %q", info)
			}
			c.want("$-1\r\n", "GET", "k")
			env.do(node, "SET", "k", "v")
			d.expect(array(bulk("message"), bulk("__redis__:invalidate"), array(bulk("k"))))
			c.wantPrefix("-ERR The client ID you want redirect to does not exist", "CLIENT", "TRACKING", "on", "REDIRECT", "9007199254740991")
		}
	})
}

// TestRedirectTargetStaysPinned checks that the target keeps its upstream even if it was first
// pinned for another reason.
func TestRedirectTargetStaysPinned(t *testing.T) {
	node := realRedis(t)
	env := newWorld(t, node.Addr)
	c, d := env.dial(), env.dial()
	d.ask("HELLO", "3")
	d.want(ok, "WATCH", "x")
	c.want(ok, "CLIENT", "TRACKING", "on", "REDIRECT", idIn(t, d.ask("CLIENT", "ID")))
	c.want("$-1\r\n", "GET", "k")
	d.want(ok, "UNWATCH")
	env.do(node, "SET", "k", "v")
	d.expect(">2\r\n" + bulk("invalidate") + array(bulk("k")))
}
