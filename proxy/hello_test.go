package proxy

import (
	"fmt"
	"strings"
	"testing"

	"holdfast/config"
)

// maskHelloID is a reply to HELLO without what tells clients apart.
func maskHelloID(t *testing.T, reply string) string {
	t.Helper()
	before, rest, found := strings.Cut(reply, "\r\nid\r\n:")
	_, after, _ := strings.Cut(rest, "\r\n")
	if !found {
		t.Fatalf("no greeting: %q", reply)
	}
	return before + "\r\nid\r\n:?\r\n" + after
}

// TestHelloRepliesMatchNode, whoever gives them.
func TestHelloRepliesMatchNode(t *testing.T) {
	node := realRedis(t)
	env := newWorld(t, node.Addr)
	for range 3 {
		c, direct := env.dial(), dialTo(t, node.Addr)
		for _, request := range []string{"HELLO", "HELLO 3", "HELLO 3 SETNAME me", "HELLO", "HELLO 2", "hello 3 setname you"} {
			c.send(line(request))
			direct.send(line(request))
			if got, want := maskHelloID(t, c.read()), maskHelloID(t, direct.read()); got != want {
				t.Errorf("%s: %q, and %q directly", request, got, want)
			}
		}
		c.want(bulk("you"), "CLIENT", "GETNAME")
		for _, request := range []string{"HELLO 4", "HELLO x", "HELLO 3 SETNAME", "HELLO 3 AUTH a"} {
			c.send(line(request))
			direct.send(line(request))
			c.expect(direct.read())
		}
		c.cmd("HELLO", "3", "SETNAME", "not allowed")
		direct.cmd("HELLO", "3", "SETNAME", "not allowed")
		c.expect(direct.read())
		c.want("_\r\n", "GET", "nothing")
	}
}

// TestHelloAndAuthReuseUpstreams once one client was let in: neither a connection to the node
// nor a word on one. With logins of their own clients use one after the other.
func TestHelloAndAuthReuseUpstreams(t *testing.T) {
	onlyShared(t)
	for name, tt := range map[string]struct {
		password, hello string
		change          func(*config.Config)
	}{
		"no password":             {"", "HELLO 3", func(*config.Config) {}},
		"the listener's password": {"", "HELLO 3 AUTH default secret", withPassword},
		"a password":              {"pw", "HELLO 3 AUTH default pw", func(*config.Config) {}},
		"an old way to log in":    {"pw", "AUTH pw", func(*config.Config) {}},
	} {
		t.Run(name, func(t *testing.T) {
			node := realRedis(t)
			if tt.password != "" {
				node = lockedRedis(t, tt.password)
			}
			env := newWorld(t, node.Addr, tt.change)
			for i := range 20 {
				c := env.dial()
				c.send(lines(tt.hello, "CLIENT SETINFO LIB-NAME x", fmt.Sprint("SET k ", i), "GET k"))
				c.read()
				c.read()
				c.expect(ok, bulk(fmt.Sprint(i)))
			}
			if st := env.p.Stats(); st.Upstreams > 2 {
				t.Errorf("%d upstreams; pins %v", st.Upstreams, env.pins())
			}
		})
	}
}

// TestRevokedPasswordIsRefused though there are connections that it has opened.
func TestRevokedPasswordIsRefused(t *testing.T) {
	node := realRedis(t)
	env := newWorld(t, node.Addr)
	env.do(node, "ACL", "SETUSER", "bob", "on", ">old", "~*", "+@all")
	for _, hello := range []string{"HELLO 3 AUTH bob old", "AUTH bob old"} {
		c := env.dial()
		c.send(line(hello))
		c.read()
		c.wantPrefix("$", "ACL", "WHOAMI")
	}
	env.do(node, "ACL", "SETUSER", "bob", "<old", ">new")
	for _, hello := range []string{"HELLO 3 AUTH bob old", "AUTH bob old"} {
		c := env.dial()
		c.send(lines(hello, "ACL WHOAMI"))
		c.expectPrefix("-WRONGPASS ")
		c.expect(bulk("default"))
	}
}

// TestTrackingOptInDoesNotPin until something is cached: rueidis does it on all connections.
func TestTrackingOptInDoesNotPin(t *testing.T) {
	node := realRedis(t)
	env := newWorld(t, node.Addr)
	const trackingOn = "CLIENT TRACKING ON OPTIN"
	for range 5 {
		c := env.dial()
		c.send(lines("HELLO 3", trackingOn, "SET k v", "GET k"))
		c.expectPrefix("%7\r\n")
		c.expect(ok, ok, bulk("v"))
	}
	if pins := env.pins(); pins["client"] != 0 {
		t.Errorf("pins %v", pins)
	}
	for name, readCached := range map[string]func(c *client){
		"plainly": func(c *client) {
			c.send(lines("CLIENT CACHING YES", "GET k"))
			c.expect(ok, bulk("v"))
		},
		"with a transaction": func(c *client) {
			c.send(lines("CLIENT CACHING YES", "MULTI", "GET k", "EXEC"))
			c.expect(ok, ok, queued, array(bulk("v")))
		},
		"in a transaction": func(c *client) {
			c.send(lines("MULTI", "CLIENT CACHING YES", "GET k", "EXEC"))
			if frame := c.expectPrefix(""); frame != ok {
				t.Errorf("MULTI: %q", frame)
			}
			if frame := c.read(); frame != queued && frame != push(bulk("invalidate"), "_\r\n") {
				t.Errorf("CACHING: %q", frame)
			}
			for !strings.HasPrefix(c.read(), "*2") {
			}
		},
	} {
		c := env.dial()
		c.wantPrefix("%7\r\n", "HELLO", "3")
		c.want(ok, strings.Fields(trackingOn)...)
		env.do(node, "DEL", "other")
		c.want("_\r\n", "GET", "other")
		readCached(c)
		env.do(node, "SET", "other", "x") // was read before caching, and nobody hears of it
		env.do(node, "SET", "k", "v")
		if got := c.read(); got != push(bulk("invalidate"), array(bulk("k"))) {
			t.Errorf("%s: %q", name, got)
		}
		c.want(ok, "CLIENT", "TRACKING", "OFF")
		c.want(bulk("v"), "GET", "k")
	}
}

// TestFlushInvalidationIsNotAStrayReply: a server tells every connection in tracking mode that all keys
// have gone, also one that many clients share.
func TestFlushInvalidationIsNotAStrayReply(t *testing.T) {
	node := realRedis(t)
	env := newWorld(t, node.Addr)
	c := env.dial()
	c.wantPrefix("%7\r\n", "HELLO", "3")
	c.want(ok, "SET", "k", "v")
	c.want(ok, "CLIENT", "TRACKING", "ON", "OPTIN")
	for range 3 {
		c.want(ok, "SET", "k", "v")
		env.do(node, "FLUSHALL")
		if mode == config.Dedicated {
			c.expect(push(bulk("invalidate"), "_\r\n"))
		}
		c.want("_\r\n", "GET", "k")
	}
	if st := env.counters(); st.Unexpected != 0 || st.UpstreamsLost != 0 {
		t.Errorf("%+v", st)
	}
}

// TestConcurrentLoginsKeepUsersSeparate: connections that others have logged in on are used for logins, and
// nobody is ever anybody else.
func TestConcurrentLoginsKeepUsersSeparate(t *testing.T) {
	node := realRedis(t)
	env := newWorld(t, node.Addr, func(cfg *config.Config) { cfg.Limits.Loops = 2 })
	for _, user := range []string{"ann", "bob"} {
		env.do(node, "ACL", "SETUSER", user, "on", ">"+user, "~*", "+@all")
	}
	var clients []*client
	var hellos []string
	for i := range 300 {
		c := env.dial()
		hello := []string{"AUTH ann ann", "HELLO 3 AUTH bob bob", "AUTH ann bob", "HELLO 2 AUTH bob ann", "AUTH bob bob", "HELLO 3"}[i%6]
		c.send(lines(hello, "ACL WHOAMI"))
		clients, hellos = append(clients, c), append(hellos, hello)
		if i%40 == 0 {
			c.close() // in the middle of it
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
			t.Errorf("%s: refused %v", hellos[i], refused)
		}
		c.expect(bulk(want))
	}
}
