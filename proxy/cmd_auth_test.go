package proxy

import (
	"strings"
	"testing"

	"holdfast/config"
	"holdfast/internal/redistest"
	"holdfast/proxy/command"
)

// startRedisWithPassword starts one real server that requires a password.
func lockedRedis(t *testing.T, password string, args ...string) *redistest.Node {
	t.Helper()
	return redistest.New(t, redistest.Options{Password: password, Args: args}).Nodes[0]
}

func withPassword(cfg *config.Config) { cfg.Listeners[0].Password = "secret" }

// TestListenerPasswordIsLikeRequirepass checks that a listener with a password gives the same
// replies, byte for byte, as a Redis server with that password.
func TestListenerPasswordIsLikeRequirepass(t *testing.T) {
	direct, proxied := lockedRedis(t, "secret"), realRedis(t)
	env := newWorld(t, proxied.Addr, withPassword)
	login := line("AUTH secret")
	for name, input := range map[string]string{
		"no login":                  lines("GET k", "PING", "MULTI", "SUBSCRIBE ch", "COMMAND", "CLIENT SETNAME x"),
		"a wrong password":          lines("AUTH wrong", "AUTH default wrong", "AUTH somebody secret", "GET k", "AUTH secret", "SET k v", "GET k"),
		"the right password":        login + lines("PING", "AUTH secret", "AUTH wrong", "PING"),
		"with a user name":          lines("AUTH default secret", "PING"),
		"wrong number of arguments": lines("AUTH", "AUTH a b c", "PING"),
		"HELLO":                     lines("HELLO", "HELLO 3", "HELLO 2", "HELLO 3 AUTH default wrong", "HELLO 3 AUTH default secret", "GET nothing", "HELLO 2"),
		"HELLO with a bad version":  lines("HELLO 4", "HELLO x", "HELLO 4 AUTH default secret", "PING"),
		"HELLO with more options":   lines("HELLO 3 AUTH default secret SETNAME me", "CLIENT GETNAME", "HELLO 3 NONSENSE"),
		"HELLO with a syntax error": lines("HELLO 3 NONSENSE", "HELLO 3 AUTH default", "HELLO 3 SETNAME", "PING"),
		"RESET":                     lines("RESET") + login + lines("SELECT 3", "SET k three", "RESET", "GET k", "AUTH secret", "GET k"),
		"QUIT":                      "",
		"inline":                    "AUTH secret\r\nPING\r\n\r\n",
		"many arguments":            lines("MGET 1 2 3 4 5 6 7 8 9 10"),
		"a long argument":           string(command.Encode("ECHO", strings.Repeat("x", 20000))),
		"within the limits":         lines("MGET 1 2 3 4 5 6 7 8 9") + string(command.Encode("ECHO", strings.Repeat("x", 16384))),
		"no limits after login":     login + lines("MGET 1 2 3 4 5 6 7 8 9 10") + string(command.Encode("ECHO", strings.Repeat("x", 100000))),
		"a subscriber":              login + lines("SUBSCRIBE ch", "AUTH secret", "AUTH", "HELLO 3", "HELLO x", "UNSUBSCRIBE", "AUTH secret", "GET k"),
		"a pipeline":                lines("GET k") + login + lines("SET k v", "GET k", "HELLO 3", "GET k"),
	} {
		for _, n := range []*redistest.Node{direct, proxied} {
			env.do(n, "FLUSHALL")
		}
		k := newTalk(0)
		k.said = [][]byte{[]byte(input), command.Encode("QUIT")}
		want, err := k.with(t, direct.Addr)
		want = strings.ReplaceAll(want, "the HELLO AUTH", "the HELLO <proto> AUTH") // the wording since Redis 7.2
		if err != nil && !strings.Contains(want, "Protocol error") {                // After a protocol error, a TCP reset may discard the remaining replies.
			t.Fatalf("%s: direct connection: %v", name, err)
		}
		got, err := k.with(t, env.addr)
		if got != want || err != nil && !strings.Contains(want, "Protocol error") {
			t.Errorf("%s:\ndirect %q\n proxy %q %v", name, cropped(want), cropped(got), err)
		}
	}
	for _, addr := range []string{direct.Addr, env.addr} {
		c := dialTo(t, addr)
		c.want(ok, "AUTH", "secret")
		c.want("+RESET\r\n", "RESET") // Sent alone: Valkey 9 would parse the rest of the packet with the old limits.
		c.cmd("MGET", "1", "2", "3", "4", "5", "6", "7", "8", "9", "10")
		c.expectPrefix("-ERR Protocol error: unauthenticated multibulk length")
	}
}

// TestUnauthenticatedClientsOpenNoUpstream checks that a client that has not sent the listener's
// password reaches no node.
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
			t.Errorf("%d upstreams for unauthenticated clients, want 0", got)
		}
	})
	for _, cmd := range a.Commands()[before:] {
		if line := strings.Join(cmd.Args, " "); line != "PING" && !strings.HasPrefix(line, "INFO") && !strings.HasPrefix(line, "HELLO") && !strings.HasPrefix(line, "CLIENT") {
			t.Errorf("the node unexpectedly received %q", line)
		}
	}
	if st := env.counters(); st.Refused["auth"] != 30 {
		t.Errorf("counters = %+v, want 30 commands refused for auth", st)
	}
}

// TestListenerPasswordDiffersFromRedisPassword checks that clients log in with the listener's
// password, while holdfast logs in to the server with a different one.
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

// TestClientsAuthenticateThemselves covers a proxy that has no credentials, or does not use them
// for clients.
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

// TestLoginIsReplayedAfterFailover checks that each client's login is repeated on the new master.
// ACLs are not replicated, so a client whose user does not exist there is closed.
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
		t.Errorf("counters = %+v, want 1 client closed for login", st)
	}
}

// TestStateSetUnderPreviousUserIsRestored checks that connection state survives a failover even if
// neither the client's current user nor its previous user is still allowed to set it.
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
			t.Errorf("CLIENT INFO = %q, want db=9, user=bob and name=me", info)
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
		t.Errorf("CLIENT INFO = %q, want db=5 and user=bob", info)
	}
	env.do(one, "ACL", "SETUSER", "bob", "+@all")
	env.do(one, "CONFIG", "SET", "requirepass", "secret") // SELECT now requires a login there.
	env.move(one.Addr)
	c.want("$-1\r\n", "GET", "k")
	if info := c.ask("CLIENT", "INFO"); !strings.Contains(info, " db=9 ") || !strings.Contains(info, " user=bob ") {
		t.Errorf("CLIENT INFO = %q, want db=9 and user=bob", info)
	}
}

// TestSilentlyRefusedLoginReturnsWrongPass covers newer servers, which do not reply to a failed
// login while they have pending messages for the client. The client must not wait forever.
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
