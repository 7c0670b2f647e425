package proxy

import (
	"fmt"
	"strings"
	"testing"

	"holdfast/internal/redistest"
)

// newEnvWithReplica is a world before a master with one replica, which has all there is.
func newEnvWithReplica(t *testing.T, server string, args ...string) (env *world, node, replica *redistest.Node) {
	t.Helper()
	cluster := redistest.New(t, redistest.Options{Replicas: 1, Server: server, Args: args})
	node, replica = cluster.Nodes[0], cluster.Nodes[1]
	env = newWorld(t, node.Addr)
	eventually(t, "the replica to be attached", func() bool { return env.do(node, "WAIT", "1", "100") == int64(1) })
	return env, node, replica
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// TestWaitCoversClientsWrites, on whatever connection that was: as long as the
// only replica is frozen nobody has it.
func TestWaitCoversClientsWrites(t *testing.T) {
	for _, server := range redistest.AvailableServers(t) {
		t.Run(server, func(t *testing.T) {
			env, _, replica := newEnvWithReplica(t, server)
			earlyClient := env.dial()
			earlyClient.want(ok, "SET", "other", "1")
			must(t, replica.Freeze())
			for name, commands := range map[string][]string{
				"at once":                 {"SET k v"},
				"read since":              {"SET k v", "GET k", "EXISTS k"},
				"by a script":             {"EVAL redis.call('incr','n') 0"},
				"in a transaction":        {"MULTI", "SET k v", "EXEC"},
				"before another database": {"SET k v", "SELECT 1"},
				"before another protocol": {"SET k v", "HELLO 3"},
				"before it waited":        {"SET k v", "BLPOP nothing 0.01"},
				"while it watches":        {"WATCH k", "SET k v"},
			} {
				c := env.dial()
				for _, words := range commands {
					c.ask(strings.Fields(words)...)
				}
				for range 2 {
					if got := c.ask("WAIT", "1", "60"); got != integer(0) {
						t.Errorf("%s: %q have it", name, got)
					}
					c.want(ok, "SET", "k", "w")
				}
			}
			concurrent := env.together(20, func(i int) string { return lines(fmt.Sprintf("SET k%d v", i), "WAIT 1 60") })
			for i, c := range concurrent {
				if c.expect(ok); c.read() != integer(0) {
					t.Errorf("client %d of many is told that a frozen replica has its write", i)
				}
			}
			must(t, replica.Thaw())
			for _, c := range append(concurrent, earlyClient, env.dial()) {
				c.want(ok, "SET", "k", "v")
				c.want(integer(1), "WAIT", "1", "0")
			}
		})
	}
}

// TestWaitAOFCoversClientsWrites, and its answer has two numbers also when it is
// holdfast's.
func TestWaitAOFCoversClientsWrites(t *testing.T) {
	const none, both = "*2\r\n:0\r\n:0\r\n", "*2\r\n:1\r\n:1\r\n"
	for _, server := range redistest.AvailableServers(t) {
		t.Run(server, func(t *testing.T) {
			env, _, replica := newEnvWithReplica(t, server, "--appendonly", "yes")
			c, d := env.dial(), env.dial()
			if strings.HasPrefix(c.ask("WAITAOF", "0", "0", "1"), "-ERR unknown command") {
				t.Skip("it has no WAITAOF")
			}
			d.want(ok, "SET", "k", "v")
			d.want(both, "WAITAOF", "1", "1", "0")
			must(t, replica.Freeze())
			c.want(ok, "SET", "k", "v")
			c.want("*2\r\n:1\r\n:0\r\n", "WAITAOF", "1", "1", "1500") // its own file has it within a second
			must(t, replica.Thaw())
			c.want(both, "WAITAOF", "1", "1", "0")
			other := redistest.New(t, redistest.Options{Server: server, Args: []string{"--appendonly", "yes"}}).Nodes[0]
			env.move(other.Addr)
			c.want(none, "WAITAOF", "1", "0", "1")
		})
	}
}

// TestWaitWithoutPublishPermission: what lets a WAIT ask about a write on another
// connection is refused him. He is told that nobody has it, rather than that all have;
// and for once, since from then on the writes of his name are made where the WAIT will be.
func TestWaitWithoutPublishPermission(t *testing.T) {
	onlyShared(t)
	for _, server := range redistest.AvailableServers(t) {
		t.Run(server, func(t *testing.T) {
			env, node, replica := newEnvWithReplica(t, server)
			env.do(node, "ACL", "SETUSER", "app", "on", ">pw", "~*", "+@all", "resetchannels")
			first, other := env.dial(), env.dial()
			for _, c := range []*client{first, other} {
				c.want(ok, "AUTH", "app", "pw")
				c.want(ok, "SET", "k", "v")
			}
			first.want(integer(0), "WAIT", "1", "0")
			other.want("$1\r\nv\r\n", "GET", "k")
			all := append(env.dialMany(5), first)
			for _, c := range all {
				c.want(ok, "AUTH", "app", "pw")
				c.want(ok, "SET", "k", "v")
				c.want(integer(1), "WAIT", "1", "0")
			}
			must(t, replica.Freeze())
			for _, c := range all {
				c.want(ok, "SET", "k", "v")
				c.want("$1\r\nv\r\n", "GET", "k")
				c.want(integer(0), "WAIT", "1", "60")
			}
			must(t, replica.Thaw())
		})
	}
}

// TestWaitCoversScriptsAndFunctions: the WAIT after it travels on another connection.
func TestWaitCoversScriptsAndFunctions(t *testing.T) {
	onlyShared(t)
	for _, server := range redistest.AvailableServers(t) {
		t.Run(server, func(t *testing.T) {
			env, _, replica := newEnvWithReplica(t, server)
			c, other := env.dial(), env.dial()
			sha := c.ask("SCRIPT", "LOAD", "return redis.call('incr','n')")[len("$40\r\n"):][:40]
			c.want(bulk("lib"), "FUNCTION", "LOAD", "#!lua name=lib\nredis.register_function('count', function(keys) return redis.call('incr', keys[1]) end)")
			must(t, replica.Freeze())
			for n, script := range [][]string{{"EVAL", "return redis.call('incr','n')", "0"}, {"EVALSHA", sha, "0"}, {"FCALL", "count", "1", "n"}} {
				c := env.dial()
				c.want(integer(n+1), script...)
				other.want(ok, "WATCH", "k") // takes the script's connection
				if got := c.ask("WAIT", "1", "60"); got != integer(0) {
					t.Errorf("%q have what %s has written", got, script[0])
				}
				other.want(ok, "UNWATCH")
			}
		})
	}
}

// TestWaitCoversLargeAndUnknownCommands: none of them is on the next master.
func TestWaitCoversLargeAndUnknownCommands(t *testing.T) {
	for name, tc := range map[string]struct{ value, command string }{
		"large":                   {strings.Repeat("x", 1<<20), "+command"},
		"commands are not listed": {"v", "-command"},
	} {
		t.Run(name, func(t *testing.T) {
			env := newWorld(t, realRedis(t, "--user", "default", "on", "nopass", "~*", "&*", "+@all", tc.command).Addr)
			next := redistest.New(t, redistest.Options{Replicas: 1}).Nodes[0]
			c := env.dial()
			c.want(ok, "SET", "k", tc.value)
			env.move(next.Addr)
			c.want(integer(0), "WAIT", "1", "0")
		})
	}
}

// TestRepeatedWaitReturnsZeroAfterRefusedBarrier: asking again makes no replica have the write.
func TestRepeatedWaitReturnsZeroAfterRefusedBarrier(t *testing.T) {
	onlyShared(t)
	env, node, _ := newEnvWithReplica(t, "")
	env.do(node, "ACL", "SETUSER", "default", "-spublish")
	c := env.dial()
	c.want(ok, "SET", "k", "v")
	env.dial().want(pong, "PING") // keeps the shared connection
	c.send(lines("WAIT 1 0", "WAIT 1 0"))
	c.expect(integer(0), integer(0))
	c.want(integer(0), "WAIT", "1", "0")
	c.want(ok, "SET", "k", "v")
	c.want(integer(1), "WAIT", "1", "0")
}

// TestWaitInSubscribeModeDoesNotPinOthers: that its cover is refused says nothing about the user's rights.
func TestWaitInSubscribeModeDoesNotPinOthers(t *testing.T) {
	onlyShared(t)
	env, _, _ := newEnvWithReplica(t, "")
	c, other := env.dial(), env.dial()
	c.want(ok, "SET", "k", "v")
	other.want(pong, "PING")
	c.ask("SUBSCRIBE", "ch")
	c.wantPrefix("-ERR Can't execute", "WAIT", "1", "0")
	other.want(ok, "SET", "k", "v")
	if pins := env.pins(); pins["blocking"] > 0 {
		t.Errorf("pins: %v", pins)
	}
	c.ask("UNSUBSCRIBE")
	c.want(integer(1), "WAIT", "1", "0")
}
