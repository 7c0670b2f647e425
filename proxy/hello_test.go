package proxy

import (
	"fmt"
	"strings"
	"testing"

	"holdfast/config"
)

// maskHelloID replaces the client id in a HELLO reply with "?".
func maskHelloID(t *testing.T, reply string) string {
	t.Helper()
	before, rest, found := strings.Cut(reply, "\r\nid\r\n:")
	_, after, _ := strings.Cut(rest, "\r\n")
	if !found {
		t.Fatalf("not a HELLO reply: %q", reply)
	}
	return before + "\r\nid\r\n:?\r\n" + after
}

// Replies to HELLO match those of a direct connection, whether holdfast or the node produces them.
func TestHelloRepliesMatchNode(t *testing.T) {
	node := startRedis(t)
	env := newTestEnv(t, node.Addr)
	for range 3 {
		c, direct := env.dial(), dialTo(t, node.Addr)
		for _, request := range []string{"HELLO", "HELLO 3", "HELLO 3 SETNAME me", "HELLO", "HELLO 2", "hello 3 setname you"} {
			c.send(encodeCommand(request))
			direct.send(encodeCommand(request))
			if got, want := maskHelloID(t, c.read()), maskHelloID(t, direct.read()); got != want {
				t.Errorf("%s = %q, want %q as on a direct connection", request, got, want)
			}
		}
		c.doExpect(bulk("you"), "CLIENT", "GETNAME")
		for _, request := range []string{"HELLO 4", "HELLO x", "HELLO 3 SETNAME", "HELLO 3 AUTH a"} {
			c.send(encodeCommand(request))
			direct.send(encodeCommand(request))
			c.expect(direct.read())
		}
		c.sendCommand("HELLO", "3", "SETNAME", "not allowed")
		direct.sendCommand("HELLO", "3", "SETNAME", "not allowed")
		c.expect(direct.read())
		c.doExpect("_\r\n", "GET", "nothing")
	}
}

// Once one client has logged in, later clients need no new upstream for HELLO or AUTH. Clients with
// their own credentials log in one after another on the same upstream.
func TestHelloAndAuthReuseUpstreams(t *testing.T) {
	skipUnlessShared(t)
	for name, tt := range map[string]struct {
		password, hello string
		override        func(*config.Config)
	}{
		"no password":               {"", "HELLO 3", func(*config.Config) {}},
		"listener password":         {"", "HELLO 3 AUTH default secret", withListenerPassword},
		"Redis password with HELLO": {"pw", "HELLO 3 AUTH default pw", func(*config.Config) {}},
		"Redis password with AUTH":  {"pw", "AUTH pw", func(*config.Config) {}},
	} {
		t.Run(name, func(t *testing.T) {
			node := startRedis(t)
			if tt.password != "" {
				node = startRedisWithPassword(t, tt.password)
			}
			env := newTestEnv(t, node.Addr, tt.override)
			for i := range 20 {
				c := env.dial()
				c.send(encodePipeline(tt.hello, "CLIENT SETINFO LIB-NAME x", fmt.Sprint("SET k ", i), "GET k"))
				c.read()
				c.read()
				c.expect(ok, bulk(fmt.Sprint(i)))
			}
			want := 2
			if tt.password != "" {
				want++ // the first client stays on the shared upstream that loaded the server info
			}
			if st := env.proxy.Stats(); st.Upstreams > want {
				t.Errorf("Upstreams = %d, want at most %d; pins: %v", st.Upstreams, want, env.pinCounts())
			}
		})
	}
}

// A revoked password is refused even while upstreams that logged in with it are still open.
func TestRevokedPasswordIsRefused(t *testing.T) {
	node := startRedis(t)
	env := newTestEnv(t, node.Addr)
	env.doOnNode(node, "ACL", "SETUSER", "bob", "on", ">old", "~*", "+@all")
	for _, hello := range []string{"HELLO 3 AUTH bob old", "AUTH bob old"} {
		c := env.dial()
		c.send(encodeCommand(hello))
		c.read()
		c.doExpectPrefix("$", "ACL", "WHOAMI")
	}
	env.doOnNode(node, "ACL", "SETUSER", "bob", "<old", ">new")
	for _, hello := range []string{"HELLO 3 AUTH bob old", "AUTH bob old"} {
		c := env.dial()
		c.send(encodePipeline(hello, "ACL WHOAMI"))
		c.expectPrefix("-WRONGPASS ")
		c.expect(bulk("default"))
	}
}

// CLIENT TRACKING ON OPTIN does not pin a client until it caches something. rueidis sends it on
// every connection.
func TestTrackingOptInDoesNotPin(t *testing.T) {
	node := startRedis(t)
	env := newTestEnv(t, node.Addr)
	const trackingOn = "CLIENT TRACKING ON OPTIN"
	for range 5 {
		c := env.dial()
		c.send(encodePipeline("HELLO 3", trackingOn, "SET k v", "GET k"))
		c.expectPrefix("%7\r\n")
		c.expect(ok, ok, bulk("v"))
	}
	if pins := env.pinCounts(); pins["client"] != 0 {
		t.Errorf("pins = %v, want none for client", pins)
	}
	for name, readCached := range map[string]func(c *client){
		"without a transaction": func(c *client) {
			c.send(encodePipeline("CLIENT CACHING YES", "GET k"))
			c.expect(ok, bulk("v"))
		},
		"before a transaction": func(c *client) {
			c.send(encodePipeline("CLIENT CACHING YES", "MULTI", "GET k", "EXEC"))
			c.expect(ok, ok, queued, array(bulk("v")))
		},
		"in a transaction": func(c *client) {
			c.send(encodePipeline("MULTI", "CLIENT CACHING YES", "GET k", "EXEC"))
			if frame := c.expectPrefix(""); frame != ok {
				t.Errorf("MULTI = %q, want OK", frame)
			}
			if frame := c.read(); frame != queued && frame != push(bulk("invalidate"), "_\r\n") {
				t.Errorf("CLIENT CACHING = %q, want QUEUED or an invalidation", frame)
			}
			for !strings.HasPrefix(c.read(), "*2") {
			}
		},
	} {
		c := env.dial()
		c.doExpectPrefix("%7\r\n", "HELLO", "3")
		c.doExpect(ok, strings.Fields(trackingOn)...)
		env.doOnNode(node, "DEL", "other")
		c.doExpect("_\r\n", "GET", "other")
		readCached(c)
		env.doOnNode(node, "SET", "other", "x") // read before CLIENT CACHING, so no invalidation is sent
		env.doOnNode(node, "SET", "k", "v")
		if got := c.read(); got != push(bulk("invalidate"), array(bulk("k"))) {
			t.Errorf("%s: received %q, want an invalidation of k", name, got)
		}
		c.doExpect(ok, "CLIENT", "TRACKING", "OFF")
		c.doExpect(bulk("v"), "GET", "k")
	}
}

// After FLUSHALL, the server sends an invalidation to every connection with tracking enabled,
// including a shared one.
func TestFlushInvalidationIsNotAStrayReply(t *testing.T) {
	node := startRedis(t)
	env := newTestEnv(t, node.Addr)
	c := env.dial()
	c.doExpectPrefix("%7\r\n", "HELLO", "3")
	c.doExpect(ok, "SET", "k", "v")
	c.doExpect(ok, "CLIENT", "TRACKING", "ON", "OPTIN")
	for range 3 {
		c.doExpect(ok, "SET", "k", "v")
		env.doOnNode(node, "FLUSHALL")
		if defaultListenerMode == config.Dedicated {
			c.expect(push(bulk("invalidate"), "_\r\n"))
		}
		c.doExpect("_\r\n", "GET", "k")
	}
	if st := env.counters(); st.Unexpected != 0 || st.UpstreamsLost != 0 {
		t.Errorf("counters = %+v, want no unexpected reply and no lost upstream", st)
	}
}

// Logins reuse upstreams on which other clients have logged in. No client may end up as another
// user.
func TestConcurrentLoginsKeepUsersSeparate(t *testing.T) {
	node := startRedis(t)
	env := newTestEnv(t, node.Addr, func(cfg *config.Config) { cfg.Limits.Loops = 2 })
	for _, user := range []string{"ann", "bob"} {
		env.doOnNode(node, "ACL", "SETUSER", user, "on", ">"+user, "~*", "+@all")
	}
	var clients []*client
	var hellos []string
	for i := range 300 {
		c := env.dial()
		hello := []string{"AUTH ann ann", "HELLO 3 AUTH bob bob", "AUTH ann bob", "HELLO 2 AUTH bob ann", "AUTH bob bob", "HELLO 3"}[i%6]
		c.send(encodePipeline(hello, "ACL WHOAMI"))
		clients, hellos = append(clients, c), append(hellos, hello)
		if i%40 == 0 {
			c.close() // in the middle of the login
		}
	}
	for i, c := range clients {
		if i%40 == 0 {
			continue
		}
		want := "default"
		if words := strings.Fields(hellos[i]); words[len(words)-1] == words[max(0, len(words)-2)] {
			want = words[len(words)-1]
		}
		if refused := strings.HasPrefix(c.read(), "-WRONGPASS "); refused != (want == "default" && hellos[i] != "HELLO 3") {
			t.Errorf("%s: refused = %v, want the opposite", hellos[i], refused)
		}
		c.expect(bulk(want))
	}
}
