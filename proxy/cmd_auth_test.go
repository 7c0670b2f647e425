package proxy

import (
	"strings"
	"testing"

	"holdfast/config"
	"holdfast/internal/redistest"
	"holdfast/proxy/command"
)

// lockedRedis is one real server that wants a password.
func lockedRedis(t *testing.T, password string, args ...string) *redistest.Node {
	t.Helper()
	return redistest.New(t, redistest.Options{Password: password, Args: args}).Nodes[0]
}

func withPassword(cfg *config.Config) { cfg.Listeners[0].Password = "secret" }

// TestListenerPasswordIsLikeRequirepass: a listener with a password, and a Redis
// with the same one, say the same to a client, byte for byte.
func TestListenerPasswordIsLikeRequirepass(t *testing.T) {
	direct, proxied := lockedRedis(t, "secret"), realRedis(t)
	env := newWorld(t, proxied.Addr, withPassword)
	login := line("AUTH secret")
	for name, input := range map[string]string{
		"nothing presented":     lines("GET k", "PING", "MULTI", "SUBSCRIBE ch", "COMMAND", "CLIENT SETNAME x"),
		"a wrong password":      lines("AUTH wrong", "AUTH default wrong", "AUTH somebody secret", "GET k", "AUTH secret", "SET k v", "GET k"),
		"the right one":         login + lines("PING", "AUTH secret", "AUTH wrong", "PING"),
		"by name":               lines("AUTH default secret", "PING"),
		"usage":                 lines("AUTH", "AUTH a b c", "PING"),
		"HELLO":                 lines("HELLO", "HELLO 3", "HELLO 2", "HELLO 3 AUTH default wrong", "HELLO 3 AUTH default secret", "GET nothing", "HELLO 2"),
		"HELLO, a version":      lines("HELLO 4", "HELLO x", "HELLO 4 AUTH default secret", "PING"),
		"HELLO, more":           lines("HELLO 3 AUTH default secret SETNAME me", "CLIENT GETNAME", "HELLO 3 NONSENSE"),
		"HELLO, a syntax error": lines("HELLO 3 NONSENSE", "HELLO 3 AUTH default", "HELLO 3 SETNAME", "PING"),
		"RESET":                 lines("RESET") + login + lines("SELECT 3", "SET k three", "RESET", "GET k", "AUTH secret", "GET k"),
		"QUIT":                  "",
		"inline":                "AUTH secret\r\nPING\r\n\r\n",
		"many arguments":        lines("MGET 1 2 3 4 5 6 7 8 9 10"),
		"a long argument":       string(command.Encode("ECHO", strings.Repeat("x", 20000))),
		"within the limits":     lines("MGET 1 2 3 4 5 6 7 8 9") + string(command.Encode("ECHO", strings.Repeat("x", 16384))),
		"without limits then":   login + lines("MGET 1 2 3 4 5 6 7 8 9 10") + string(command.Encode("ECHO", strings.Repeat("x", 100000))),
		"a subscriber":          login + lines("SUBSCRIBE ch", "AUTH secret", "AUTH", "HELLO 3", "HELLO x", "UNSUBSCRIBE", "AUTH secret", "GET k"),
		"a pipeline":            lines("GET k") + login + lines("SET k v", "GET k", "HELLO 3", "GET k"),
	} {
		for _, n := range []*redistest.Node{direct, proxied} {
			env.do(n, "FLUSHALL")
		}
		k := newTalk(0)
		k.said = [][]byte{[]byte(input), command.Encode("QUIT")}
		want, err := k.with(t, direct.Addr)
		want = strings.ReplaceAll(want, "the HELLO AUTH", "the HELLO <proto> AUTH") // since 7.2
		if err != nil && !strings.Contains(want, "Protocol error") {                // of which the rest may be lost with a reset
			t.Fatalf("%s: the server itself: %v", name, err)
		}
		got, err := k.with(t, env.addr)
		if got != want || err != nil && !strings.Contains(want, "Protocol error") {
			t.Errorf("%s:\ndirect %q\n proxy %q %v", name, cropped(want), cropped(got), err)
		}
	}
	for _, addr := range []string{direct.Addr, env.addr} {
		c := dialTo(t, addr)
		c.want(ok, "AUTH", "secret")
		c.want("+RESET\r\n", "RESET") // Valkey 9 has read what comes with it by the limits of before
		c.cmd("MGET", "1", "2", "3", "4", "5", "6", "7", "8", "9", "10")
		c.expectPrefix("-ERR Protocol error: unauthenticated multibulk length")
	}
}

// TestUnauthenticatedClientsOpenNoUpstream: who has not presented the password reaches no node.
func TestUnauthenticatedClientsOpenNoUpstream(t *testing.T) {
	env, a, _ := twoNodes(t, withPassword)
	before := len(a.Commands())
	for range 10 {
		c := env.dial()
		c.ask("AUTH", "wrong")
		c.ask("HELLO", "3")
		c.ask("SET", "k", "v")
	}
	env.onLoop(env.p.loops[0], func(l *loop) {
		if got := l.books().upstreams; got != 0 {
			t.Errorf("%d upstreams for strangers", got)
		}
	})
	for _, cmd := range a.Commands()[before:] {
		if line := strings.Join(cmd.Args, " "); line != "PING" && !strings.HasPrefix(line, "INFO") && !strings.HasPrefix(line, "HELLO") && !strings.HasPrefix(line, "CLIENT") {
			t.Errorf("the node received %q", line)
		}
	}
	if st := env.counters(); st.Refused["auth"] != 30 {
		t.Errorf("%+v", st)
	}
}

// TestListenerPasswordDiffersFromRedisPassword: clients show holdfast's password, and
// holdfast shows its own to a server that has another.
func TestListenerPasswordDiffersFromRedisPassword(t *testing.T) {
	node := lockedRedis(t, "theirs")
	env := newWorld(t, node.Addr, withPassword, func(cfg *config.Config) { cfg.Redis.Password = "theirs" })
	c := env.dial()
	c.wantPrefix("-NOAUTH ", "SET", "k", "v")
	c.want(ok, "AUTH", "secret")
	c.want(ok, "SET", "k", "v")
	c.want("+RESET\r\n", "RESET")
	c.wantPrefix("-NOAUTH ", "GET", "k")
	c.wantPrefix("%7\r\n", "HELLO", "3", "AUTH", "default", "secret")
	c.want(bulk("v"), "GET", "k")
}

func TestTrustedClientsNeedNoPassword(t *testing.T) {
	node := lockedRedis(t, "theirs")
	env := newWorld(t, node.Addr, func(cfg *config.Config) {
		cfg.Redis.Password, cfg.Listeners[0].Trust = "theirs", true
	})
	c := env.dial()
	c.want(ok, "SET", "k", "v")
	c.want("+RESET\r\n", "RESET")
	c.want(bulk("v"), "GET", "k")
	c.want(ok, "AUTH", "theirs")
	c.wantPrefix("-WRONGPASS ", "AUTH", "wrong")
}

// TestClientsAuthenticateThemselves: holdfast has no login, or does not lend it.
func TestClientsAuthenticateThemselves(t *testing.T) {
	for _, proxyPassword := range []config.Secret{"", "theirs"} {
		node := lockedRedis(t, "theirs", strings.Fields("--user alice on >hers ~a:* +@all")...)
		env := newWorld(t, node.Addr, func(cfg *config.Config) { cfg.Redis.Password = proxyPassword })
		c := env.dial()
		c.want("-NOAUTH Authentication required.\r\n", "GET", "k")
		c.wantPrefix("-WRONGPASS ", "AUTH", "wrong")
		c.wantPrefix("-WRONGPASS ", "AUTH", "alice", "wrong")
		c.wantPrefix("-NOAUTH HELLO", "HELLO", "3")
		c.want(ok, "AUTH", "alice", "hers")
		c.want(bulk("alice"), "ACL", "WHOAMI")
		c.want(ok, "SET", "a:k", "v")
		c.wantPrefix("-NOPERM ", "SET", "b:k", "v")
		c.want(ok, "AUTH", "theirs")
		c.want(bulk("default"), "ACL", "WHOAMI")
		c.wantPrefix("%7\r\n", "HELLO", "3", "AUTH", "alice", "hers", "SETNAME", "me")
		c.want(bulk("alice"), "ACL", "WHOAMI")
		c.send(lines("GET a:k", "AUTH default theirs", "ACL WHOAMI", "AUTH alice wrong", "ACL WHOAMI", "RESET", "ACL WHOAMI"))
		c.expect(bulk("v"), ok, bulk("default"))
		c.expectPrefix("-WRONGPASS ")
		c.expect(bulk("default"), "+RESET\r\n")
		c.expectPrefix("-NOAUTH ")
	}
}

// TestLoginIsCarried: the next node is told who the client is; ACLs are not
// replicated, and who is unknown there cannot be kept.
func TestLoginIsCarried(t *testing.T) {
	one := lockedRedis(t, "theirs", strings.Fields("--user alice on >hers ~* +@all --user bob on >his ~* +@all")...)
	two := lockedRedis(t, "theirs", strings.Fields("--user alice on >hers ~* +@all")...)
	env := newWorld(t, one.Addr, func(cfg *config.Config) { cfg.Redis.Password = "theirs" })
	alice, bob, anonymous, admin := env.dial(), env.dial(), env.dial(), env.dial()
	alice.want(ok, "AUTH", "alice", "hers")
	bob.wantPrefix("%7\r\n", "HELLO", "3", "AUTH", "bob", "his")
	admin.want(ok, "AUTH", "theirs")
	anonymous.wantPrefix("-NOAUTH ", "PING")
	env.move(two.Addr)
	alice.want(bulk("alice"), "ACL", "WHOAMI")
	admin.want(bulk("default"), "ACL", "WHOAMI")
	anonymous.wantPrefix("-NOAUTH ", "PING")
	bob.cmd("PING")
	bob.expectEnd()
	if st := env.counters(); st.Closed["login"] != 1 {
		t.Errorf("%+v", st)
	}
}

// TestWhatWasDoneAsSomebodyElseIsKept though its client may not do it as who it is now, and
// though who it was may not any more.
func TestWhatWasDoneAsSomebodyElseIsKept(t *testing.T) {
	acl := strings.Fields("--user bob on >pw ~* &* +@all -select -subscribe -client|tracking")
	one, two := lockedRedis(t, "", acl...), lockedRedis(t, "", acl...)
	env := newWorld(t, one.Addr)
	c, subscriber := env.dial(), env.dial()
	c.want(ok, "SELECT", "9")
	c.want(ok, "CLIENT", "SETNAME", "me")
	c.want(ok, "AUTH", "bob", "pw")
	subscriber.wantPrefix("%7", "HELLO", "3")
	subscriber.want(ok, "SELECT", "5")
	subscriber.want(ok, "CLIENT", "TRACKING", "on", "BCAST")
	subscriber.want(push(bulk("subscribe"), bulk("ch"), integer(1)), "SUBSCRIBE", "ch")
	subscriber.want(ok, "AUTH", "bob", "pw")
	checkState := func() {
		t.Helper()
		c.send(lines("MULTI", "CLIENT INFO", "EXEC"))
		c.expect(ok, queued)
		if info := c.read(); !strings.Contains(info, " db=9 ") || !strings.Contains(info, " user=bob ") || !strings.Contains(info, " name=me ") {
			t.Errorf("%q", info)
		}
		c.wantPrefix("-NOPERM ", "SELECT", "9")
	}
	checkState()
	env.move(two.Addr)
	checkState()
	subscriber.expect(forgetAll)
	env.do(two, "PUBLISH", "ch", "x")
	subscriber.expect(push(bulk("message"), bulk("ch"), bulk("x")))
	if info := subscriber.ask("CLIENT", "INFO"); !strings.Contains(info, " db=5 ") || !strings.Contains(info, " user=bob ") {
		t.Errorf("%q", info)
	}
	env.do(one, "ACL", "SETUSER", "bob", "+@all")
	env.do(one, "CONFIG", "SET", "requirepass", "secret") // nobody may select there without a login
	env.move(one.Addr)
	c.want("$-1\r\n", "GET", "k")
	if info := c.ask("CLIENT", "INFO"); !strings.Contains(info, " db=9 ") || !strings.Contains(info, " user=bob ") {
		t.Errorf("%q", info)
	}
}

// TestSilentlyRefusedLoginReturnsWrongPass: newer servers say nothing to a wrong login while they
// have messages for the client. It is not to wait for ever.
func TestSilentlyRefusedLoginReturnsWrongPass(t *testing.T) {
	env, a, _ := twoNodes(t)
	a.Handle("AUTH", func(*redistest.Conn, []string) {})
	c := env.dial()
	c.wantPrefix("%", "HELLO", "3")
	c.want(push(bulk("subscribe"), bulk("ch"), integer(1)), "SUBSCRIBE", "ch")
	c.send(lines("AUTH default wrong", "ECHO x"))
	c.expect(textWrongPass, bulk("x"))
	a.Handle("AUTH", redistest.OK)
	c.send(lines("AUTH default right", "ECHO x"))
	c.expect(ok, bulk("x"))
}
