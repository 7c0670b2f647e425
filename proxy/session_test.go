package proxy

import (
	"fmt"
	"net/netip"
	"os"
	"slices"
	"strings"
	"testing"

	"holdfast/config"
)

// TestSessionStateIsRestored checks that the name, database, protocol and other connection settings
// survive a failover between real servers.
func TestSessionStateIsRestored(t *testing.T) {
	one, two := startRedis(t), startRedis(t)
	env := newTestEnv(t, one.Addr)
	c := env.dial()
	c.doExpectPrefix("%7\r\n", "HELLO", "3", "SETNAME", "me")
	c.doExpect(ok, "SELECT", "5")
	c.doExpect(ok, "CLIENT", "NO-EVICT", "on")
	c.doExpect(ok, "CLIENT", "TRACKING", "on", "BCAST", "PREFIX", "p:")
	d := env.dial()
	d.doExpect(ok, "CLIENT", "SETNAME", "other")
	d.doExpect(ok, "SELECT", "3")
	d.doExpect(ok, "SELECT", "0")
	env.switchMaster(two.Addr)
	c.expect(push(bulk("invalidate"), "_\r\n"))
	info := c.do("CLIENT", "INFO")
	for _, part := range []string{" name=me ", " db=5 ", " resp=3", " flags=tBe "} {
		if !strings.Contains(info, part) {
			t.Errorf("CLIENT INFO = %q, want it to contain %q", info, part)
		}
	}
	c.doExpect(ok, "SET", "k", "v")
	c.doExpect("%1\r\n$1\r\na\r\n:1\r\n", "EVAL", "redis.setresp(3); return {map={a=1}}", "0")
	d.doExpect(bulk("other"), "CLIENT", "GETNAME")
	d.doExpect("$-1\r\n", "GET", "k") // d uses another database
	d.doExpect(ok, "SET", "p:1", "v")
	c.expect(push(bulk("invalidate"), array(bulk("p:1"))))
	if got := env.doOnNode(two, "DBSIZE"); got != int64(1) {
		t.Errorf("database 0 has %v keys, want 1", got)
	}
}

// TestOnlyAcceptedStateIsRestored checks that state changes that Redis refused are not replayed.
func TestOnlyAcceptedStateIsRestored(t *testing.T) {
	one, two := startRedis(t), startRedis(t)
	env := newTestEnv(t, one.Addr)
	c := env.dial()
	c.doExpect(ok, "CLIENT", "SETNAME", "good")
	c.doExpectPrefix("-ERR ", "CLIENT", "SETNAME", "not good")
	c.doExpect(ok, "SELECT", "2")
	c.doExpectPrefix("-ERR ", "SELECT", "99")
	c.doExpectPrefix("-NOPROTO ", "HELLO", "4")
	c.send(encodePipeline("MULTI", "SELECT 4", "DISCARD", "MULTI", "SELECT 6", "SELECT 77", "EXEC"))
	c.expect(ok, queued, ok, ok, queued, queued)
	c.expectPrefix("*2\r\n+OK\r\n-ERR ")
	env.switchMaster(two.Addr)
	info := c.do("CLIENT", "INFO")
	for _, part := range []string{" name=good ", " db=6 ", " resp=2"} {
		if !strings.Contains(info, part) {
			t.Errorf("CLIENT INFO = %q, want it to contain %q", info, part)
		}
	}
	c.doExpect("+RESET\r\n", "RESET")
	env.switchMaster(one.Addr)
	info = c.do("CLIENT", "INFO")
	for _, part := range []string{" name= ", " db=0 "} {
		if !strings.Contains(info, part) {
			t.Errorf("after RESET, CLIENT INFO = %q, want it to contain %q", info, part)
		}
	}
}

// TestThousandsOfSubscriptionsAreRestored also checks that the client sees only messages, and no
// second confirmations.
func TestThousandsOfSubscriptionsAreRestored(t *testing.T) {
	const channels = 3000
	for _, proto := range []string{"2", "3"} {
		t.Run("RESP"+proto, func(t *testing.T) {
			one, two := startRedis(t), startRedis(t)
			env := newTestEnv(t, one.Addr)
			c := env.dial()
			c.do("HELLO", proto)
			names := []string{"SUBSCRIBE"}
			for i := range channels {
				names = append(names, fmt.Sprintf("channel-%d", i))
			}
			c.sendCommand(names...)
			c.sendCommand("PSUBSCRIBE", "pattern:*")
			c.sendCommand("SSUBSCRIBE", "shard")
			for range channels + 2 {
				c.read()
			}
			c.sendCommand("UNSUBSCRIBE", "channel-1")
			c.read()
			env.switchMaster(two.Addr)
			eventually(t, "all subscriptions to be restored", func() bool {
				return fmt.Sprint(env.doOnNode(two, "PUBSUB", "NUMSUB", "channel-0", "channel-1", "channel-2999")) == "[channel-0 1 channel-1 0 channel-2999 1]" &&
					env.doOnNode(two, "PUBSUB", "NUMPAT") == int64(1) && fmt.Sprint(env.doOnNode(two, "PUBSUB", "SHARDCHANNELS")) == "[shard]"
			})
			for _, to := range []string{"channel-0", "channel-1500", "channel-2999", "pattern:x"} {
				env.doOnNode(two, "PUBLISH", to, "hello")
			}
			env.doOnNode(two, "SPUBLISH", "shard", "hello")
			frame := array
			if proto == "3" {
				frame = push
			}
			for _, from := range []string{"channel-0", "channel-1500", "channel-2999"} {
				c.expect(frame(bulk("message"), bulk(from), bulk("hello")))
			}
			c.expect(frame(bulk("pmessage"), bulk("pattern:*"), bulk("pattern:x"), bulk("hello")))
			c.expect(frame(bulk("smessage"), bulk("shard"), bulk("hello")))
			c.sendCommand("UNSUBSCRIBE", "channel-0")
			c.expect(frame(bulk("unsubscribe"), bulk("channel-0"), integer(channels+1-2)))
		})
	}
}

// TestMessagesAreDeliveredWhileFenced checks that a fence stops commands, but not messages from the
// old master.
func TestMessagesAreDeliveredWhileFenced(t *testing.T) {
	one, two := startRedis(t), startRedis(t)
	env := newTestEnv(t, one.Addr)
	c := env.dial()
	c.doExpect(array(bulk("subscribe"), bulk("ch"), integer(1)), "SUBSCRIBE", "ch")
	env.fenceMaster()
	env.doOnNode(one, "PUBLISH", "ch", "last")
	c.expect(array(bulk("message"), bulk("ch"), bulk("last")))
	env.switchMaster(two.Addr)
	eventually(t, "the subscription to be restored", func() bool { return env.doOnNode(two, "PUBLISH", "ch", "first") == int64(1) })
	c.expect(array(bulk("message"), bulk("ch"), bulk("first")))
}

func TestMonitorIsRestored(t *testing.T) {
	one, two := startRedis(t), startRedis(t)
	env := newTestEnv(t, one.Addr)
	c := env.dial()
	c.doExpect(ok, "MONITOR")
	env.switchMaster(two.Addr)
	eventually(t, "MONITOR to be restored", func() bool {
		info, err := two.Info(env.ctx, "commandstats")
		return err == nil && info["cmdstat_monitor"] != ""
	})
	env.doOnNode(two, "SET", "k", "v")
	for !strings.Contains(c.expectPrefix("+1"), `"SET" "k" "v"`) {
	}
}

func TestReplyOffIsRestored(t *testing.T) {
	one, two := startRedis(t), startRedis(t)
	env := newTestEnv(t, one.Addr)
	c := env.dial()
	c.send(encodePipeline("SET k 0", "CLIENT REPLY OFF", "SET k 1"))
	c.expect(ok)
	eventually(t, "the write to be applied", func() bool { return env.doOnNode(one, "GET", "k") == "1" })
	env.switchMaster(two.Addr)
	c.send(encodePipeline("SET k 2", "CLIENT REPLY ON", "GET k"))
	c.expect(ok, bulk("2"))
}

// TestScriptsAreLoadedOnNewMaster checks that holdfast reloads scripts, because Redis 7 and later
// do not replicate the script cache.
func TestScriptsAreLoadedOnNewMaster(t *testing.T) {
	one, two := startRedis(t), startRedis(t)
	env := newTestEnv(t, one.Addr)
	c := env.dial()
	c.doExpect(integer(42), "EVAL", "return 42", "0")
	sha := strings.Split(c.do("SCRIPT", "LOAD", "return 43"), "\r\n")[1]
	env.switchMaster(two.Addr)
	c.doExpect(integer(43), "EVALSHA", sha, "0")
	c.doExpect(integer(42), "EVALSHA", "1fa00e76656cc152ad327c13fe365858fd7be306", "0")
}

// TestFailoverClosesClientWithRedirectedTracking covers CLIENT TRACKING REDIRECT, whose target id
// has no meaning on another node.
func TestFailoverClosesClientWithRedirectedTracking(t *testing.T) {
	one, two := startRedis(t), startRedis(t)
	env := newTestEnv(t, one.Addr)
	c, d := env.dial(), env.dial()
	id := strings.Trim(d.do("CLIENT", "ID"), ":\r\n")
	d.doExpect(array(bulk("subscribe"), bulk("__redis__:invalidate"), integer(1)), "SUBSCRIBE", "__redis__:invalidate")
	c.doExpect(ok, "CLIENT", "TRACKING", "on", "REDIRECT", id)
	env.switchMaster(two.Addr)
	c.expectClosed()
	if st := env.counters(); st.Closed["state"] != 1 {
		t.Errorf("counters = %+v, want 1 client closed with reason state", st)
	}
}

// TestManyClientsSurviveFailover uses more clients than maxConcurrentDials.
func TestManyClientsSurviveFailover(t *testing.T) {
	one, two := startRedis(t), startRedis(t)
	for _, loops := range []int{1, 3} {
		t.Run(fmt.Sprint(loops, " loops"), func(t *testing.T) {
			env := newTestEnv(t, one.Addr, func(cfg *config.Config) { cfg.Limits.Loops = loops })
			var clients []*client
			for i := range 3 * maxConcurrentDials {
				c := env.dial()
				c.doExpect(ok, "CLIENT", "SETNAME", fmt.Sprintf("client-%d", i))
				clients = append(clients, c)
			}
			env.fenceMaster()
			for _, c := range clients {
				c.send(encodePipeline("INCR n", "CLIENT GETNAME"))
			}
			env.switchMaster(two.Addr)
			var seen []string
			for i, c := range clients {
				seen = append(seen, c.expectPrefix(":"))
				c.expect(bulk(fmt.Sprintf("client-%d", i)))
			}
			slices.Sort(seen)
			if n := len(slices.Compact(seen)); n != len(clients) {
				t.Errorf("%d clients got %d distinct INCR results", len(clients), n)
			}
			env.doOnNode(two, "DEL", "n")
			if st := env.counters(); st.Closed["client"]+st.Closed["login"]+st.Closed["state"] != 0 {
				t.Errorf("counters = %+v, want no closed clients", st)
			}
		})
	}
}

// TestScriptDebugger runs a Lua debugging session. It starts with a command that requires no
// replies to be outstanding, and ends with an unsolicited reply.
func TestScriptDebugger(t *testing.T) {
	if tlsEverywhere {
		t.Skip("Redis closes a TLS client that starts the debugger")
	}
	env := newTestEnv(t, startRedis(t).Addr)
	first := env.dial() // leaves a spare that has another client name
	first.doExpect(ok, "CLIENT", "SETNAME", "somebody")
	first.doExpect(ok, "MULTI")
	first.doExpect(array(), "EXEC")
	for _, debugMode := range []string{"YES", "SYNC"} {
		c := env.dial()
		c.doExpect(ok, "SCRIPT", "DEBUG", debugMode)
		c.sendCommand("EVAL", "return 7", "0")
		c.expectPrefix("*2\r\n+* Stopped at 1")
		c.doExpect(array("+<endsession>\r\n"), "continue")
		c.expect(integer(7))
		c.expectClosed()
	}
}

// TestUnsubscribeCompletesWithLastConfirmation sends an UNSUBSCRIBE with 65536 channels. If a
// confirmation were taken as the reply to the next command, other clients would get the upstream
// while that reply is still outstanding.
func TestUnsubscribeCompletesWithLastConfirmation(t *testing.T) {
	node := startRedis(t)
	env := newTestEnv(t, node.Addr)
	c, other := env.dial(), env.dial()
	const numChannels = 1 << 16
	c.sendCommand(append([]string{"UNSUBSCRIBE"}, slices.Repeat([]string{"a"}, numChannels)...)...)
	c.sendCommand("BLPOP", "q", "0")
	for range numChannels {
		c.expect(array(bulk("unsubscribe"), bulk("a"), integer(0)))
	}
	other.doExpect(pong, "PING")
	env.doOnNode(node, "RPUSH", "q", "v")
	c.expect(array(bulk("q"), bulk("v")))
}

// TestClosedUpstreamsAvoidTimeWait checks that clients can connect, send RESET, which closes their
// upstream, and disconnect at any rate. The closed upstreams must not occupy local ports in
// TIME_WAIT.
func TestClosedUpstreamsAvoidTimeWait(t *testing.T) {
	node := startRedis(t)
	env := newTestEnv(t, node.Addr)
	before := countTimeWait(t, node.Addr) // left by an earlier node on this port
	const numClients = 50
	for range numClients {
		c := env.dial()
		c.doExpect("+RESET\r\n", "RESET")
		c.doExpect(ok, "WATCH", "k")
		c.nc.Close()
	}
	eventually(t, "all clients to be closed", func() bool { return env.proxy.Stats().Clients == 0 })
	if n := countTimeWait(t, node.Addr) - before; n > numClients/2 {
		t.Errorf("%d connections are in TIME_WAIT", n)
	}
}

// countTimeWait returns the number of connections to addr in TIME_WAIT.
func countTimeWait(t *testing.T, addr string) int {
	t.Helper()
	table, err := os.ReadFile("/proc/net/tcp")
	if err != nil {
		t.Skip(err)
	}
	port := netip.MustParseAddrPort(addr).Port()
	return strings.Count(string(table), fmt.Sprintf(":%04X 06 ", port))
}
