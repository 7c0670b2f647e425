package proxy

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"holdfast/config"
	"holdfast/internal/testkit/redistest"
	"holdfast/proxy/command"
)

// endlessScript runs until SCRIPT KILL stops it.
var endlessScript = string(command.Encode("EVAL", "while true do end", "0"))

// On direct connections, other clients get -BUSY during a long script and can kill it. The same
// must be true through holdfast, however soon a command follows the script. Only a script that was
// sent behind it may wait for it.
func TestEndlessScriptDoesNotStallOtherClients(t *testing.T) {
	node := startRedis(t, "--busy-reply-threshold", "50")
	env := newTestEnv(t, node.Addr)
	env.dial().doExpect(bulk("f"), "FUNCTION", "LOAD", "#!lua name=f\nredis.register_function('f', function() return 1 end)")
	for _, request := range [][]string{{"PING"}, {"SET k v"}, {"MULTI", "SET k v", "EXEC"}} {
		scriptClient, behind, others, later := env.dial(), env.dial(), env.dialMany(5), env.dial()
		for _, c := range append(others, later, behind, scriptClient) {
			c.doExpect(integer(1), "EVAL", "return 1", "0")
		}
		for _, c := range others[1:] {
			c.doExpect("$-1\r\n", "GET", "nothing")
		}
		scriptClient.send(endlessScript)
		behind.sendCommand("EVAL", "return 2", "0")
		for _, c := range others {
			c.send(encodePipeline(request...))
		}
		for _, c := range others {
			for !strings.Contains(c.readLast(len(request)), "BUSY ") { // it ran before the script started
				c.send(encodePipeline(request...))
			}
		}
		env.awaitStalledScripts()
		for _, script := range []string{"EVAL return_1 0", "EVALSHA 0 0", "EVAL_RO return_1 0", "FCALL f 0", "FCALL_RO f 0", "fcall f 0"} {
			later.send(encodeCommand(script))
			later.expectPrefix("-BUSY ")
		}
		others[0].doExpect(ok, "SCRIPT", "KILL")
		scriptClient.expectPrefix("-ERR ")
		scriptClient.doExpect(pong, "PING")
		if got := behind.read(); got != integer(2) && !strings.HasPrefix(got, "-BUSY ") {
			t.Errorf("the script behind the endless one = %q, want its result or -BUSY", got)
		}
	}
}

// readLast reads n replies and returns the last.
func (c *client) readLast(n int) (reply string) {
	for range n {
		reply = c.read()
	}
	return reply
}

// awaitStalledScripts waits until no script is sent behind those in flight.
func (env *testEnv) awaitStalledScripts() {
	eventually(env.t, "the scripts in flight to stall", func() bool {
		stalled := true
		env.proxy.forEachSession(func(l *loop, s *session) {
			stalled = stalled && (s.pending == nil || !s.upstream.isShared() || s.upstream.isStalled(l.now))
		})
		return stalled
	})
}

// While a script runs, SELECT fails on a new upstream. Clients that need one must get -BUSY, and
// SCRIPT KILL must still work.
func TestBusyErrorReachesClientsWaitingForUpstream(t *testing.T) {
	node := startRedis(t, "--busy-reply-threshold", "50")
	env := newTestEnv(t, node.Addr)
	scriptClient, killer, others := env.dial(), env.dial(), env.dialMany(5)
	for _, c := range append(others, killer) {
		c.doExpect(ok, "SELECT", "3")
		c.doExpect(integer(1), "EVAL", "return 1", "0")
	}
	scriptClient.doExpect(integer(1), "EVAL", "return 1", "0")
	env.runOnLoop(env.proxy.loops[0], func(l *loop) { l.pruneSpares(l.backends[0], true) })
	scriptClient.send(endlessScript)
	direct := dialTo(t, node.Addr)
	eventually(t, "a busy server", func() bool { return strings.HasPrefix(direct.do("PING"), "-BUSY ") })
	for i, request := range []string{"GET k", "EVAL return_1 0", "MULTI", "SUBSCRIBE ch", "FUNCTION LIST"} {
		others[i].send(encodeCommand(request))
		// MULTI succeeds if a spare upstream is available.
		if got := others[i].read(); defaultListenerMode == config.Shared && !strings.HasPrefix(got, "-BUSY ") && (request != "MULTI" || got != ok) {
			t.Errorf("%s = %q, want -BUSY", request, got)
		}
	}
	killer.doExpect(ok, "SCRIPT", "KILL")
	scriptClient.expectPrefix("-ERR ")
	killer.doExpect("$-1\r\n", "GET", "k")
	others[0].doExpect("$-1\r\n", "GET", "k")
}

// Scripts share an upstream, however many clients run them, and pin no client. Each
// client's commands run in order.
func TestScriptsShareFewUpstreams(t *testing.T) {
	skipUnlessShared(t)
	disableStallRerouting(t)
	node := startRedis(t)
	env := newTestEnv(t, node.Addr)
	incr := string(command.Encode("EVAL", "return redis.call('incr', KEYS[1])", "1", "n"))
	all := env.dialManyAndSend(200, func(i int) string {
		return encodePipeline(fmt.Sprintf("SET k%d 1", i), fmt.Sprintf("INCR k%d", i)) + incr + encodePipeline(fmt.Sprintf("INCR k%d", i), fmt.Sprintf("GET k%d", i)) + incr
	})
	for _, c := range all {
		c.expect(ok, integer(2))
		c.expectPrefix(":")
		c.expect(integer(3), bulk("3"))
		c.expectPrefix(":")
	}
	if got := env.doOnNode(node, "GET", "n"); got != fmt.Sprint(2*len(all)) {
		t.Errorf("%v of %d scripts ran", got, 2*len(all))
	}
	if st := env.counters(); st.UpstreamsOpened > 4 || len(env.pinCounts()) > 0 {
		t.Errorf("opened %d upstreams, want at most 4; pins = %v, want none", st.UpstreamsOpened, env.pinCounts())
	}
	eventually(t, "the script upstream to be released", func() bool { return env.proxy.Stats().Shared <= 1 && env.numSpares() > 0 })
}

func TestReadOnlyScriptLeavesPausedScript(t *testing.T) {
	node := startRedis(t)
	env, admin := newTestEnv(t, node.Addr), dialTo(t, node.Addr)
	writer, reader := env.dial(), env.dial()
	pingTwice(writer, reader)
	writer.doExpect(integer(0), "EVAL", "return 0", "0")
	admin.doExpect(ok, "CLIENT", "PAUSE", "600000", "WRITE")
	writer.sendCommand("EVAL", "return 1", "0")
	env.awaitSent(1)
	other, answered := env.dial(), env.counters().Answered
	reader.sendCommand("EVAL_RO", "return 2", "0")
	eventually(t, "the read-only script to be answered", func() bool {
		other.doExpect(pong, "PING") // shows that no script keeps the node busy
		answered++
		return env.counters().Answered > answered
	})
	reader.expect(integer(2))
	admin.doExpect(ok, "CLIENT", "UNPAUSE")
	writer.expect(integer(1))
}

// A client that has held input must keep waiting after its last reply. Otherwise nothing stops its
// wait timer, and a much later command expires at once.
func TestHeldInputKeepsWaitingAfterScriptReply(t *testing.T) {
	skipUnlessShared(t)
	disableStallRerouting(t)
	env, a, _ := newTwoNodeEnv(t, withLongFence, func(cfg *config.Config) { cfg.Hold.MaxWait = config.Duration(time.Hour) })
	evalGate := env.gateCommand(a, "EVAL", redistest.OK)
	a.Handle("SET", redistest.OK)
	c, set := env.dial(), encodeCommand("SET k v")
	c.send(encodeCommand("EVAL x 0"))
	env.awaitCommand(a, "EVAL")
	env.fenceMaster()
	c.send(set + set[:10])
	eventually(t, "the command to wait", func() bool { return !env.waitStart().IsZero() })
	since := env.waitStart()
	evalGate.open()
	c.expect(ok)
	if got := env.waitStart(); got != since {
		t.Errorf("after the script's reply the wait starts at %v, want %v", got, since)
	}
	env.abortFailover()
	c.expect(ok)
	eventually(t, "the wait to end", func() bool { return env.waitStart().IsZero() })
	c.send(set[10:])
	c.expect(ok)
}
