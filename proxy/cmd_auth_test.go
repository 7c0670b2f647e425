package proxy

import (
	"strings"
	"testing"

	"holdfast/config"
	"holdfast/internal/testkit/redistest"
	"holdfast/proxy/command"
)

// startRedisWithPassword starts one real server that requires a password.
func startRedisWithPassword(t *testing.T, password string, args ...string) *redistest.Node {
	t.Helper()
	return redistest.New(t, redistest.Options{Password: password, Args: args}).Nodes[0]
}

func withListenerPassword(cfg *config.Config) { cfg.Listeners[0].Password = "secret" }

// TestListenerPasswordIsLikeRequirepass checks that a listener with a password gives the same
// replies, byte for byte, as a Redis server with that password.
func TestListenerPasswordIsLikeRequirepass(t *testing.T) {
	direct, proxied := startRedisWithPassword(t, "secret"), startRedis(t)
	env := newTestEnv(t, proxied.Addr, withListenerPassword)
	login := encodeCommand("AUTH secret")
	for name, input := range map[string]string{
		"no login":                  encodePipeline("GET k", "PING", "MULTI", "SUBSCRIBE ch", "COMMAND", "CLIENT SETNAME x"),
		"a wrong password":          encodePipeline("AUTH wrong", "AUTH default wrong", "AUTH somebody secret", "GET k", "AUTH secret", "SET k v", "GET k"),
		"the right password":        login + encodePipeline("PING", "AUTH secret", "AUTH wrong", "PING"),
		"with a user name":          encodePipeline("AUTH default secret", "PING"),
		"wrong number of arguments": encodePipeline("AUTH", "AUTH a b c", "PING"),
		"HELLO":                     encodePipeline("HELLO", "HELLO 3", "HELLO 2", "HELLO 3 AUTH default wrong", "HELLO 3 AUTH default secret", "GET nothing", "HELLO 2"),
		"HELLO with a bad version":  encodePipeline("HELLO 4", "HELLO x", "HELLO 4 AUTH default secret", "PING"),
		"HELLO with more options":   encodePipeline("HELLO 3 AUTH default secret SETNAME me", "CLIENT GETNAME", "HELLO 3 NONSENSE"),
		"HELLO with a syntax error": encodePipeline("HELLO 3 NONSENSE", "HELLO 3 AUTH default", "HELLO 3 SETNAME", "PING"),
		"RESET":                     encodePipeline("RESET") + login + encodePipeline("SELECT 3", "SET k three", "RESET", "GET k", "AUTH secret", "GET k"),
		"QUIT":                      "",
		"inline":                    "AUTH secret\r\nPING\r\n\r\n",
		"many arguments":            encodePipeline("MGET 1 2 3 4 5 6 7 8 9 10"),
		"a long argument":           string(command.Encode("ECHO", strings.Repeat("x", 20000))),
		"within the limits":         encodePipeline("MGET 1 2 3 4 5 6 7 8 9") + string(command.Encode("ECHO", strings.Repeat("x", 16384))),
		"no limits after login":     login + encodePipeline("MGET 1 2 3 4 5 6 7 8 9 10") + string(command.Encode("ECHO", strings.Repeat("x", 100000))),
		"a subscriber":              login + encodePipeline("SUBSCRIBE ch", "AUTH secret", "AUTH", "HELLO 3", "HELLO x", "UNSUBSCRIBE", "AUTH secret", "GET k"),
		"a pipeline":                encodePipeline("GET k") + login + encodePipeline("SET k v", "GET k", "HELLO 3", "GET k"),
	} {
		for _, n := range []*redistest.Node{direct, proxied} {
			env.doOnNode(n, "FLUSHALL")
		}
		seq := newCommandSeq(0)
		seq.requests = [][]byte{[]byte(input), command.Encode("QUIT")}
		want, err := seq.runAgainst(t, direct.Addr)
		want = strings.ReplaceAll(want, "the HELLO AUTH", "the HELLO <proto> AUTH") // the wording since Redis 7.2
		if err != nil && !strings.Contains(want, "Protocol error") {                // After a protocol error, a TCP reset may discard the remaining replies.
			t.Fatalf("%s: direct connection: %v", name, err)
		}
		got, err := seq.runAgainst(t, env.addr)
		if got != want || err != nil && !strings.Contains(want, "Protocol error") {
			t.Errorf("%s:\ndirect %q\n proxy %q %v", name, truncateForLog(want), truncateForLog(got), err)
		}
	}
	for _, addr := range []string{direct.Addr, env.addr} {
		c := dialTo(t, addr)
		c.doExpect(ok, "AUTH", "secret")
		c.doExpect("+RESET\r\n", "RESET") // Sent alone: Valkey 9 would parse the rest of the packet with the old limits.
		c.sendCommand("MGET", "1", "2", "3", "4", "5", "6", "7", "8", "9", "10")
		c.expectPrefix("-ERR Protocol error: unauthenticated multibulk length")
	}
}

// TestUnauthenticatedClientsOpenNoUpstream checks that a client that has not sent the listener's
// password reaches no node.
func TestUnauthenticatedClientsOpenNoUpstream(t *testing.T) {
	env, a, _ := newTwoNodeEnv(t, withListenerPassword)
	before := len(a.Commands())
	for range 10 {
		c := env.dial()
		c.do("AUTH", "wrong")
		c.do("HELLO", "3")
		c.do("SET", "k", "v")
	}
	env.runOnLoop(env.proxy.loops[0], func(l *loop) {
		if got := l.accounting().upstreams; got != 0 {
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
	node := startRedisWithPassword(t, "theirs")
	env := newTestEnv(t, node.Addr, withListenerPassword, func(cfg *config.Config) { cfg.Redis.Password = "theirs" })
	c := env.dial()
	c.doExpectPrefix("-NOAUTH ", "SET", "k", "v")
	c.doExpect(ok, "AUTH", "secret")
	c.doExpect(ok, "SET", "k", "v")
	c.doExpect("+RESET\r\n", "RESET")
	c.doExpectPrefix("-NOAUTH ", "GET", "k")
	c.doExpectPrefix("%7\r\n", "HELLO", "3", "AUTH", "default", "secret")
	c.doExpect(bulk("v"), "GET", "k")
}

func TestTrustedClientsNeedNoPassword(t *testing.T) {
	node := startRedisWithPassword(t, "theirs")
	env := newTestEnv(t, node.Addr, func(cfg *config.Config) {
		cfg.Redis.Password, cfg.Listeners[0].Trust = "theirs", true
	})
	c := env.dial()
	c.doExpect(ok, "SET", "k", "v")
	c.doExpect("+RESET\r\n", "RESET")
	c.doExpect(bulk("v"), "GET", "k")
	c.doExpect(ok, "AUTH", "theirs")
	c.doExpectPrefix("-WRONGPASS ", "AUTH", "wrong")
}

// TestClientsAuthenticateThemselves covers a proxy that has no credentials, or does not use them
// for clients.
func TestClientsAuthenticateThemselves(t *testing.T) {
	for _, proxyPassword := range []config.Secret{"", "theirs"} {
		node := startRedisWithPassword(t, "theirs", strings.Fields("--user alice on >hers ~a:* +@all")...)
		env := newTestEnv(t, node.Addr, func(cfg *config.Config) { cfg.Redis.Password = proxyPassword })
		c := env.dial()
		c.doExpect("-NOAUTH Authentication required.\r\n", "GET", "k")
		c.doExpectPrefix("-WRONGPASS ", "AUTH", "wrong")
		c.doExpectPrefix("-WRONGPASS ", "AUTH", "alice", "wrong")
		c.doExpectPrefix("-NOAUTH HELLO", "HELLO", "3")
		c.doExpect(ok, "AUTH", "alice", "hers")
		c.doExpect(bulk("alice"), "ACL", "WHOAMI")
		c.doExpect(ok, "SET", "a:k", "v")
		c.doExpectPrefix("-NOPERM ", "SET", "b:k", "v")
		c.doExpect(ok, "AUTH", "theirs")
		c.doExpect(bulk("default"), "ACL", "WHOAMI")
		c.doExpectPrefix("%7\r\n", "HELLO", "3", "AUTH", "alice", "hers", "SETNAME", "me")
		c.doExpect(bulk("alice"), "ACL", "WHOAMI")
		c.send(encodePipeline("GET a:k", "AUTH default theirs", "ACL WHOAMI", "AUTH alice wrong", "ACL WHOAMI", "RESET", "ACL WHOAMI"))
		c.expect(bulk("v"), ok, bulk("default"))
		c.expectPrefix("-WRONGPASS ")
		c.expect(bulk("default"), "+RESET\r\n")
		c.expectPrefix("-NOAUTH ")
	}
}

// TestLoginIsReplayedAfterFailover checks that each client's login is repeated on the new master.
// ACLs are not replicated, so a client whose user does not exist there is closed.
func TestLoginIsReplayedAfterFailover(t *testing.T) {
	one := startRedisWithPassword(t, "theirs", strings.Fields("--user alice on >hers ~* +@all --user bob on >his ~* +@all")...)
	two := startRedisWithPassword(t, "theirs", strings.Fields("--user alice on >hers ~* +@all")...)
	env := newTestEnv(t, one.Addr, func(cfg *config.Config) { cfg.Redis.Password = "theirs" })
	alice, bob, anonymous, admin := env.dial(), env.dial(), env.dial(), env.dial()
	alice.doExpect(ok, "AUTH", "alice", "hers")
	bob.doExpectPrefix("%7\r\n", "HELLO", "3", "AUTH", "bob", "his")
	admin.doExpect(ok, "AUTH", "theirs")
	anonymous.doExpectPrefix("-NOAUTH ", "PING")
	env.switchMaster(two.Addr)
	alice.doExpect(bulk("alice"), "ACL", "WHOAMI")
	admin.doExpect(bulk("default"), "ACL", "WHOAMI")
	anonymous.doExpectPrefix("-NOAUTH ", "PING")
	bob.sendCommand("PING")
	bob.expectClosed()
	if st := env.counters(); st.Closed["login"] != 1 {
		t.Errorf("counters = %+v, want 1 client closed for login", st)
	}
}

// TestStateSetUnderPreviousUserIsRestored checks that connection state survives a failover even if
// neither the client's current user nor its previous user is still allowed to set it.
func TestStateSetUnderPreviousUserIsRestored(t *testing.T) {
	acl := strings.Fields("--user bob on >pw ~* &* +@all -select -subscribe -client|tracking")
	one, two := startRedisWithPassword(t, "", acl...), startRedisWithPassword(t, "", acl...)
	env := newTestEnv(t, one.Addr)
	c, subscriber := env.dial(), env.dial()
	c.doExpect(ok, "SELECT", "9")
	c.doExpect(ok, "CLIENT", "SETNAME", "me")
	c.doExpect(ok, "AUTH", "bob", "pw")
	subscriber.doExpectPrefix("%7", "HELLO", "3")
	subscriber.doExpect(ok, "SELECT", "5")
	subscriber.doExpect(ok, "CLIENT", "TRACKING", "on", "BCAST")
	subscriber.doExpect(push(bulk("subscribe"), bulk("ch"), integer(1)), "SUBSCRIBE", "ch")
	subscriber.doExpect(ok, "AUTH", "bob", "pw")
	checkState := func() {
		t.Helper()
		c.send(encodePipeline("MULTI", "CLIENT INFO", "EXEC"))
		c.expect(ok, queued)
		if info := c.read(); !strings.Contains(info, " db=9 ") || !strings.Contains(info, " user=bob ") || !strings.Contains(info, " name=me ") {
			t.Errorf("CLIENT INFO = %q, want db=9, user=bob and name=me", info)
		}
		c.doExpectPrefix("-NOPERM ", "SELECT", "9")
	}
	checkState()
	env.switchMaster(two.Addr)
	checkState()
	subscriber.expect(invalidateAllPush)
	env.doOnNode(two, "PUBLISH", "ch", "x")
	subscriber.expect(push(bulk("message"), bulk("ch"), bulk("x")))
	if info := subscriber.do("CLIENT", "INFO"); !strings.Contains(info, " db=5 ") || !strings.Contains(info, " user=bob ") {
		t.Errorf("CLIENT INFO = %q, want db=5 and user=bob", info)
	}
	env.doOnNode(one, "ACL", "SETUSER", "bob", "+@all")
	env.doOnNode(one, "CONFIG", "SET", "requirepass", "secret") // SELECT now requires a login there.
	env.switchMaster(one.Addr)
	c.doExpect("$-1\r\n", "GET", "k")
	if info := c.do("CLIENT", "INFO"); !strings.Contains(info, " db=9 ") || !strings.Contains(info, " user=bob ") {
		t.Errorf("CLIENT INFO = %q, want db=9 and user=bob", info)
	}
}

// TestSilentlyRefusedLoginReturnsWrongPass covers newer servers, which do not reply to a failed
// login while they have pending messages for the client. The client must not wait forever.
func TestSilentlyRefusedLoginReturnsWrongPass(t *testing.T) {
	env, a, _ := newTwoNodeEnv(t)
	a.Handle("AUTH", func(*redistest.Conn, []string) {})
	c := env.dial()
	c.doExpectPrefix("%", "HELLO", "3")
	c.doExpect(push(bulk("subscribe"), bulk("ch"), integer(1)), "SUBSCRIBE", "ch")
	c.send(encodePipeline("AUTH default wrong", "ECHO x"))
	c.expect(textWrongPass, bulk("x"))
	a.Handle("AUTH", redistest.OK)
	c.send(encodePipeline("AUTH default right", "ECHO x"))
	c.expect(ok, bulk("x"))
}

// TestServerInfoIsLoadedWithClientLogin covers clients that all log in themselves, on connections
// that holdfast opened without a login.
func TestServerInfoIsLoadedWithClientLogin(t *testing.T) {
	for _, login := range []string{"AUTH theirs", "HELLO 2 AUTH default theirs"} {
		t.Run(login, func(t *testing.T) {
			one, two := startRedisWithPassword(t, "theirs"), startRedisWithPassword(t, "theirs")
			env := newTestEnv(t, one.Addr, func(cfg *config.Config) { cfg.Redis.Password = "theirs" })
			logIn := func() *client {
				c := env.dial()
				c.send(encodeCommand(login))
				c.read()
				return c
			}
			c := logIn()
			c.doExpect(integer(42), "EVAL", "return 42", "0")
			if len(env.proxy.ServerInfos()) == 0 {
				t.Error("the command table is not loaded, so an unanswered read would get -UNCERTAIN")
			}
			env.switchMaster(two.Addr)
			logIn().doExpect(integer(42), "EVALSHA", "1fa00e76656cc152ad327c13fe365858fd7be306", "0")
		})
	}
}

// No script is cached here: the script watcher would load the server info in the background.
func TestServerInfoOfNewMasterIsLoadedWithClientLogin(t *testing.T) {
	for _, login := range []string{"AUTH theirs", "HELLO 2 AUTH default theirs"} {
		t.Run(login, func(t *testing.T) {
			one := startRedisWithPassword(t, "theirs", "--proto-max-bulk-len", "1mb")
			two := startRedisWithPassword(t, "theirs", "--proto-max-bulk-len", "2mb")
			env := newTestEnv(t, one.Addr, func(cfg *config.Config) { cfg.Redis.Password = "theirs" })
			expectLimit := func(want int64) {
				t.Helper()
				c := env.dial()
				c.send(encodeCommand(login))
				c.read()
				c.doExpect(ok, "SET", "k", "v")
				if got := env.proxy.ServerInfos()[masterName].MaxBulk; got != want {
					t.Errorf("argument size limit = %d, want %d", got, want)
				}
			}
			expectLimit(1 << 20)
			env.switchMaster(two.Addr)
			expectLimit(2 << 20)
		})
	}
}
