package proxy

import (
	"strconv"
	"strings"
	"testing"

	"holdfast/config"
	"holdfast/internal/redistest"
)

// idIn is the id in a reply to HELLO or CLIENT ID.
func idIn(t testing.TB, reply string) string {
	t.Helper()
	if _, rest, found := strings.Cut(reply, "\r\nid\r\n"); found {
		reply = rest
	}
	id, _, _ := strings.Cut(strings.TrimPrefix(reply, ":"), "\r\n")
	if n, err := strconv.ParseUint(id, 10, 64); err != nil || n < 1<<52 || n >= 1<<53 {
		t.Fatalf("an id that a server may have given, or that is no exact float64: %q", reply)
	}
	return id
}

// TestAClientHasOneID for its life, whatever connection it has to the node and
// whoever tells it.
func TestAClientHasOneID(t *testing.T) {
	for _, say := range []string{"HELLO 2", "HELLO 3"} {
		one, two := realRedis(t), realRedis(t)
		w := newWorld(t, one.Addr)
		ids := map[string]bool{}
		for range 3 {
			c := w.dial()
			id := idIn(t, c.ask("CLIENT", "ID"))
			if ids[id] {
				t.Fatalf("%s is two clients'", id)
			}
			ids[id] = true
			same := func(words ...string) {
				t.Helper()
				if got := idIn(t, c.ask(words...)); got != id {
					t.Errorf("%v: %s, and %s before", words, got, id)
				}
			}
			same(strings.Fields(say)...)
			same("CLIENT", "ID")
			c.send(lines("MULTI", "PING", "CLIENT ID", "CLIENT ID", "EXEC"))
			c.expect(ok, queued, queued, queued, array(pong, ":"+id+"\r\n", ":"+id+"\r\n"))
			c.want(ok, "WATCH", "k")
			same("client", "id")
			same("HELLO")
			if info := c.ask("CLIENT", "INFO"); !strings.Contains(info, "id="+id+" addr=") {
				t.Errorf("CLIENT INFO: %q", info)
			}
			w.move(map[string]string{one.Addr: two.Addr, two.Addr: one.Addr}[w.master()])
			same("CLIENT", "ID")
			c.want("+RESET\r\n", "RESET")
			same("CLIENT", "ID")
			c.wantPrefix("-ERR ", "CLIENT", "LIST", "ID", "x")
		}
	}
}

func TestAskingForTheIDPinsNobody(t *testing.T) {
	onlyShared(t)
	w := newWorld(t, realRedis(t).Addr)
	w.dial().want(pong, "PING")
	for range 20 {
		idIn(t, w.dial().ask("CLIENT", "ID"))
	}
	if pins := w.pins(); len(pins) != 0 || w.p.Stats().Upstreams > 2 { // the one that they share, and who asks whether they may
		t.Errorf("%d upstreams, pins %v", w.p.Stats().Upstreams, pins)
	}
}

// overLoops has a test with clients that are in the same loop, and in others.
func overLoops(t *testing.T, do func(t *testing.T, change func(*config.Config))) {
	for _, loops := range []int{1, 3} {
		t.Run(strconv.Itoa(loops)+" loops", func(t *testing.T) {
			do(t, func(cfg *config.Config) { cfg.Limits.Loops = loops })
		})
	}
}

func TestClientsAreKilledByTheirID(t *testing.T) {
	overLoops(t, func(t *testing.T, loops func(*config.Config)) {
		w := newWorld(t, realRedis(t).Addr, loops)
		c, plain, busy := w.dial(), w.dial(), w.dial()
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
		w.dial().want("$-1\r\n", "GET", "k")
		if st := w.counters(); st.Closed["killed"] != 3 {
			t.Errorf("%+v", st)
		}
	})
}

// TestClientsEndThemselves by filters that fit themselves, too: what the node closes then is
// not to be somebody else's connection by that time.
func TestClientsEndThemselves(t *testing.T) {
	w := newWorld(t, realRedis(t).Addr)
	for _, filter := range []string{"TYPE normal SKIPME no", "SKIPME no USER default"} {
		c := w.dial()
		c.want("$-1\r\n", "GET", "k")
		c.cmd(strings.Fields("CLIENT KILL " + filter)...)
		c.expectPrefix(":")
		c.expectEnd()
	}
}

// TestClientsAreKilledInATransaction, each that it names, and last the one that says so.
func TestClientsAreKilledInATransaction(t *testing.T) {
	w := newWorld(t, realRedis(t).Addr)
	c, d, e := w.dial(), w.dial(), w.dial()
	id := func(c *client) string { return idIn(t, c.ask("CLIENT", "ID")) }
	c.send(lines("MULTI", "CLIENT KILL ID "+id(d), "CLIENT KILL ID "+id(e), "CLIENT KILL ID "+id(c)+" SKIPME no", "EXEC", "PING"))
	c.expect(ok, queued, queued, queued, array(integer(1), integer(1), integer(1)))
	for _, c := range []*client{c, d, e} {
		c.expectEnd()
	}
}

// TestWhoMayNotKillDoesNot: what is done here is the node's to allow.
func TestWhoMayNotKillDoesNot(t *testing.T) {
	node := realRedis(t)
	w := newWorld(t, node.Addr)
	w.do(node, "ACL", "SETUSER", "bob", "on", ">pw", "~*", "+@all", "-client|kill")
	c, d := w.dial(), w.dial()
	id := idIn(t, d.ask("CLIENT", "ID"))
	c.want(ok, "AUTH", "bob", "pw")
	c.wantPrefix("-NOPERM ", "CLIENT", "KILL", "ID", id)
	d.want(pong, "PING")
}

// TestAnothersClientsAreNobodysHere: a client of one master has no say over those of
// another, nor a name for them.
func TestAnothersClientsAreNobodysHere(t *testing.T) {
	one, two := realRedis(t), realRedis(t)
	w := newWorld(t, one.Addr, func(cfg *config.Config) {
		more := cfg.Listeners[0]
		more.Master = "other"
		cfg.Listeners = append(cfg.Listeners, more)
	})
	w.sentinel.Update(func(st *redistest.SentinelState) {
		st.Masters["other"] = &redistest.MasterState{Addr: two.Addr, Epoch: 1, Quorum: 1, Fields: map[string]string{}}
	})
	c, d := w.dial(), dialTo(t, w.p.Stats().Listeners[1].Address)
	w.clients = append(w.clients, d)
	id := idIn(t, d.ask("CLIENT", "ID"))
	c.want(integer(0), "CLIENT", "KILL", "ID", id)
	c.wantPrefix("-ERR The client ID you want redirect to does not exist", "CLIENT", "TRACKING", "on", "REDIRECT", id)
	d.want(pong, "PING")
}

func TestClientsAreUnblockedByTheirID(t *testing.T) {
	overLoops(t, func(t *testing.T, loops func(*config.Config)) {
		node := lockedRedis(t, "pw")
		w := newWorld(t, node.Addr, loops)
		c, d := w.dial(), w.dial()
		c.want(ok, "AUTH", "pw")
		d.want(ok, "AUTH", "pw")
		id := idIn(t, c.ask("CLIENT", "ID"))
		d.want(integer(0), "CLIENT", "UNBLOCK", id)
		c.send(line("BLPOP queue 0"))
		w.blocked(node, 1)
		d.want(integer(1), "CLIENT", "UNBLOCK", id)
		c.expect("*-1\r\n")
		c.send(line("BLPOP queue 0"))
		w.blocked(node, 1)
		d.want(integer(1), "CLIENT", "UNBLOCK", id, "ERROR")
		c.expect("-UNBLOCKED client unblocked via CLIENT UNBLOCK\r\n")
	})
}

// TestInvalidationsGoToTheClientThatWasNamed, whether it listens already or not yet.
func TestInvalidationsGoToTheClientThatWasNamed(t *testing.T) {
	overLoops(t, func(t *testing.T, loops func(*config.Config)) {
		for _, first := range []bool{true, false} {
			node := realRedis(t)
			w := newWorld(t, node.Addr, loops)
			c, d := w.dial(), w.dial()
			id := idIn(t, d.ask("CLIENT", "ID"))
			listen := func() {
				d.want(array(bulk("subscribe"), bulk("__redis__:invalidate"), integer(1)), "SUBSCRIBE", "__redis__:invalidate")
			}
			if first {
				listen()
			}
			c.want(ok, "CLIENT", "TRACKING", "on", "REDIRECT", id)
			if !first {
				listen()
			}
			c.want(integer(0)[:1]+id+"\r\n", "CLIENT", "GETREDIR")
			if info := c.ask("CLIENT", "TRACKINGINFO"); !strings.Contains(info, id) {
				t.Errorf("CLIENT TRACKINGINFO: %q", info)
			}
			c.want("$-1\r\n", "GET", "k")
			w.do(node, "SET", "k", "v")
			d.expect(array(bulk("message"), bulk("__redis__:invalidate"), array(bulk("k"))))
			c.wantPrefix("-ERR The client ID you want redirect to does not exist", "CLIENT", "TRACKING", "on", "REDIRECT", "9007199254740991")
		}
	})
}

// TestWhoGetsInvalidationsKeepsItsConnection, though it had that for another reason.
func TestWhoGetsInvalidationsKeepsItsConnection(t *testing.T) {
	node := realRedis(t)
	w := newWorld(t, node.Addr)
	c, d := w.dial(), w.dial()
	d.ask("HELLO", "3")
	d.want(ok, "WATCH", "x")
	c.want(ok, "CLIENT", "TRACKING", "on", "REDIRECT", idIn(t, d.ask("CLIENT", "ID")))
	c.want("$-1\r\n", "GET", "k")
	d.want(ok, "UNWATCH")
	w.do(node, "SET", "k", "v")
	d.expect(">2\r\n" + bulk("invalidate") + array(bulk("k")))
}
