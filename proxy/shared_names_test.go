package proxy

import (
	"fmt"
	"strings"
	"testing"

	"holdfast/config"
	"holdfast/internal/redistest"
	"holdfast/proxy/command"
)

// localCommandPipelines are commands of which holdfast answers some itself.
var localCommandPipelines = []string{
	lines("CLIENT GETNAME", "CLIENT SETNAME me", "CLIENT GETNAME"),
	lines("CLIENT SETNAME me", "CLIENT SETNAME you", "client getname", "CLIENT getName"),
	string(command.Encode("CLIENT", "SETNAME", "")) + lines("CLIENT GETNAME"),
	lines("CLIENT SETNAME me") + string(command.Encode("CLIENT", "SETNAME", "")) + lines("CLIENT GETNAME"),
	string(command.Encode("CLIENT", "SETNAME", "not allowed")) + lines("CLIENT GETNAME"),
	string(command.Encode("CLIENT", "SETNAME", "new\nline")) + lines("CLIENT GETNAME"),
	string(command.Encode("CLIENT", "SETNAME", "\x7f")) + lines("CLIENT GETNAME"),
	string(command.Encode("CLIENT", "SETNAME", "ümlaut")) + lines("CLIENT GETNAME"),
	string(command.Encode("CLIENT", "SETNAME", "!\"#~")) + lines("CLIENT GETNAME"),
	lines("CLIENT SETNAME", "CLIENT SETNAME a b", "CLIENT GETNAME a", "CLIENT", "CLIENT NOSUCH", "CLIENT GETNAME"),
	lines("CLIENT SETINFO lib-name x", "CLIENT SETINFO lib-ver 1", "CLIENT SETINFO nonsense x", "CLIENT SETINFO", "CLIENT SETINFO lib-name", "CLIENT GETNAME"),
	string(command.Encode("CLIENT", "SETINFO", "lib-name", "not allowed")) + string(command.Encode("CLIENT", "SETINFO", "LIB-VER", "a b")),
	lines("HELLO 3", "CLIENT GETNAME", "CLIENT SETNAME x", "CLIENT GETNAME", "HELLO 2", "CLIENT GETNAME", "RESET", "CLIENT GETNAME"),
	lines("HELLO 3 SETNAME me", "CLIENT GETNAME", "RESET", "CLIENT GETNAME", "HELLO 3", "CLIENT GETNAME"),
	lines("MULTI", "CLIENT SETNAME me", "CLIENT GETNAME", "EXEC", "CLIENT GETNAME"),
	lines("MULTI", "CLIENT SETNAME me", "DISCARD", "CLIENT GETNAME"),
	lines("CLIENT SETNAME me", "MULTI", "CLIENT GETNAME", "EXEC"),
	lines("CLIENT SETNAME me", "WATCH k", "CLIENT GETNAME", "CLIENT SETNAME you", "UNWATCH", "CLIENT GETNAME"),
	lines("SUBSCRIBE ch", "CLIENT GETNAME", "UNSUBSCRIBE ch", "CLIENT GETNAME"),
	"CLIENT SETNAME me\r\nCLIENT GETNAME\r\n" + lines("CLIENT GETNAME"),
	lines("SELECT 1", "SELECT 0", "SELECT 1", "SET k v", "SELECT 0", "GET k", "SELECT 1", "GET k"),
	lines("SELECT", "SELECT 1 2", "SELECT x", "SELECT -1", "SELECT 99", "SELECT 16", "SELECT 15", "SELECT 99999999999999999999"),
	lines("SELECT 2", "SET k two", "SELECT 3", "SET k three", "GET k", "SELECT 02", "GET k", "SELECT +3", "GET k"),
	string(command.Encode("SELECT", " 2")) + string(command.Encode("SELECT", "")) + string(command.Encode("SELECT", "2 ")),
	lines("SELECT 1", "SET k v", "SELECT 0", "MULTI", "SELECT 1", "GET k", "EXEC", "GET k"),
	lines("HELLO 3", "SELECT 1", "HELLO 2", "SET k v", "HELLO 3", "GET k", "GET nothing"),
}

// TestSyntheticRepliesMatchRedis: to the byte.
func TestSyntheticRepliesMatchRedis(t *testing.T) {
	direct, proxied := realRedis(t), realRedis(t)
	env := newWorld(t, proxied.Addr)
	for _, db := range []string{"0", "1", "2", "3"} { // shared upstreams are there
		c := env.dial()
		c.want(ok, "SELECT", db)
		c.want(pong, "PING")
	}
	for _, pipeline := range localCommandPipelines {
		for _, n := range []*redistest.Node{direct, proxied} {
			env.do(n, "FLUSHALL")
		}
		seq := newTalk(0)
		seq.said = [][]byte{[]byte(pipeline), command.Encode("QUIT")}
		want, err := seq.with(t, direct.Addr)
		if err != nil {
			t.Fatalf("%q: the server itself: %v", pipeline, err)
		}
		got, err := seq.with(t, env.addr)
		if got != want || err != nil {
			t.Errorf("%q:\ndirect %q\n proxy %q %v", pipeline, cropped(want), cropped(got), err)
		}
	}
}

// TestSyntheticRepliesMatchRedisBeforeLogin: a server that wants a login answers nothing else
// before, whoever speaks for it.
func TestSyntheticRepliesMatchRedisBeforeLogin(t *testing.T) {
	direct, proxied := lockedRedis(t, "secret"), lockedRedis(t, "secret")
	for name, change := range map[string]func(*config.Config){
		"without a login of its own": func(*config.Config) {},
		"with one":                   func(cfg *config.Config) { cfg.Redis.Password = "secret" },
	} {
		t.Run(name, func(t *testing.T) {
			env := newWorld(t, proxied.Addr, change)
			loggedIn := env.dial()
			loggedIn.want(ok, "AUTH", "secret")
			loggedIn.want(pong, "PING")
			for _, pipeline := range []string{
				lines("CLIENT SETNAME me", "CLIENT GETNAME", "SELECT 0", "SELECT 1", "PING", "GET k"),
				lines("AUTH secret", "CLIENT GETNAME", "CLIENT SETNAME me", "SELECT 1", "CLIENT GETNAME", "PING"),
				lines("CLIENT SETNAME me", "AUTH secret", "CLIENT GETNAME", "SELECT 1", "SELECT 0", "GET k"),
				lines("AUTH secret", "PING", "RESET", "PING", "CLIENT GETNAME", "SELECT 0", "AUTH secret", "GET k"),
				lines("HELLO 3", "HELLO 3 AUTH default secret", "CLIENT GETNAME", "HELLO 2", "CLIENT GETNAME", "GET k"),
				lines("AUTH wrong", "AUTH secret", "AUTH wrong", "PING"),
				"CLIENT SETNAME me\r\nPING\r\n" + lines("AUTH secret", "PING"),
			} {
				seq := newTalk(0)
				seq.said = [][]byte{[]byte(pipeline), command.Encode("QUIT")}
				want, err := seq.with(t, direct.Addr)
				if err != nil {
					t.Fatalf("%q: the server itself: %v", pipeline, err)
				}
				got, err := seq.with(t, env.addr)
				if got != want || err != nil {
					t.Errorf("%q:\ndirect %q\n proxy %q %v", pipeline, cropped(want), cropped(got), err)
				}
			}
		})
	}
}

// TestNameIsAppliedWhenPinned: Redis knows it where it can be asked for it, and
// keeps it through a failover.
func TestNameIsAppliedWhenPinned(t *testing.T) {
	one, two := realRedis(t), realRedis(t)
	env := newWorld(t, one.Addr)
	c, other := env.dial(), env.dial()
	other.want(ok, "CLIENT", "SETNAME", "other")
	c.want(ok, "CLIENT", "SETNAME", "me")
	if onShared := env.own() == 0; mode == config.Shared && !onShared {
		t.Error("a name alone has pinned its client")
	}
	checkName := func(c *client, name string) {
		t.Helper()
		c.send(lines("MULTI", "CLIENT INFO", "EXEC"))
		c.expect(ok, queued)
		if got := c.read(); !strings.Contains(got, " name="+name+" ") {
			t.Errorf("%q is not called %q", got, name)
		}
	}
	checkName(c, "me")
	checkName(other, "other")
	env.move(two.Addr)
	checkName(c, "me")
	checkName(other, "other")
	c.want(bulk("me"), "CLIENT", "GETNAME")
	c.want("+RESET\r\n", "RESET")
	checkName(c, "")
	c.want("$-1\r\n", "CLIENT", "GETNAME")
}

// TestACLAppliesToLocallyHandledCommands: what a user may not do, or no longer, is refused though
// others of that user have done it.
func TestACLAppliesToLocallyHandledCommands(t *testing.T) {
	onlyShared(t)
	node := lockedRedis(t, "", strings.Fields("--user u on >pw ~* +@all")...)
	env := newWorld(t, node.Addr)
	c, d := env.dial(), env.dial()
	for _, c := range []*client{c, d} {
		c.want(ok, "AUTH", "u", "pw")
		c.want(ok, "CLIENT", "SETNAME", "me")
		c.want(ok, "SELECT", "3")
	}
	d.want(ok, "SELECT", "0")
	env.do(node, "ACL", "SETUSER", "u", "-client", "-select")
	d.wantPrefix("-NOPERM ", "CLIENT", "SETNAME", "you")
	d.wantPrefix("-NOPERM ", "CLIENT", "GETNAME")
	d.wantPrefix("-NOPERM ", "CLIENT", "ID")
	d.wantPrefix("-NOPERM ", "SELECT", "3")
	d.wantPrefix("-NOPERM ", "SELECT", "4")
	d.want(ok, "SET", "k", "in 0")
	c.want("$-1\r\n", "GET", "k")
	d.want(bulk("in 0"), "GET", "k")
	if pinned := env.own(); pinned != 0 {
		t.Errorf("%d sessions are pinned by %v", pinned, env.pins())
	}
	env.unmixed()
}

// TestSharedConnectionsAreNamedHoldfast, whoever uses them, and those that are the
// client's own like the client.
func TestSharedConnectionsAreNamedHoldfast(t *testing.T) {
	onlyShared(t)
	node := realRedis(t)
	env := newWorld(t, node.Addr)
	for _, name := range []string{"one", "two"} {
		c := env.dial()
		c.want(ok, "CLIENT", "SETNAME", name)
		c.want(pong, "PING")
		c.want(ok, "SELECT", "1")
		if env.clientListLine(node, "holdfast") == "" || env.clientListLine(node, name) != "" {
			t.Errorf("connections are called %v", env.do(node, "CLIENT", "LIST"))
		}
		c.want(ok, "WATCH", "k")
		if env.clientListLine(node, name) == "" {
			t.Errorf("none is called %s of %v", name, env.do(node, "CLIENT", "LIST"))
		}
		c.want(ok, "UNWATCH")
	}
}

// TestClientSetInfoIsAppliedWhenPinned: since 7.2 the library's name is kept too.
func TestClientSetInfoIsAppliedWhenPinned(t *testing.T) {
	onlyShared(t)
	env, a, _ := twoNodes(t)
	table := func(c *redistest.Conn, _ []string) {
		c.WriteRaw([]byte("*3\r\n" + commandRow("get", "+readonly") + commandRow("set", "+write") +
			"*10\r\n" + bulk("client") + ":-2\r\n*0\r\n:0\r\n:0\r\n:0\r\n*0\r\n*0\r\n*0\r\n*2\r\n" + commandRow("client|setinfo", "+noscript") + commandRow("client|setname", "+noscript")))
	}
	a.Handle("COMMAND", table)
	c := env.dial()
	c.send(lines("CLIENT SETNAME me", "CLIENT SETINFO lib-name lib", "CLIENT SETINFO LIB-VER 1.0"))
	c.expect(ok, ok, ok)
	if pinned := env.own(); pinned != 0 {
		t.Errorf("%d sessions are pinned by %v", pinned, env.pins())
	}
	c.want(ok, "MULTI")
	var received []string
	for _, cmd := range a.Commands() {
		if cmd.Args[0] == "CLIENT" && len(cmd.Args) > 2 {
			received = append(received, strings.Join(cmd.Args[1:], " "))
		}
	}
	for _, want := range []string{"SETNAME me", "SETINFO lib-name lib", "SETINFO LIB-VER 1.0"} {
		if n := strings.Count(strings.Join(received, "\n"), want); n != 2 {
			t.Errorf("the node was told %q %d times, not when it was said and on the client's own connection: %q", want, n, received)
		}
	}
}

// commandRow is one command as COMMAND tells it.
func commandRow(name string, flags ...string) string {
	f := fmt.Sprintf("*%d\r\n", len(flags))
	for _, flag := range flags {
		f += flag + "\r\n"
	}
	return "*6\r\n" + bulk(name) + ":-2\r\n" + f + ":0\r\n:0\r\n:0\r\n"
}
