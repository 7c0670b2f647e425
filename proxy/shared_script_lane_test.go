package proxy

import (
	"fmt"
	"strings"
	"testing"

	"holdfast/config"
	"holdfast/internal/redistest"
	"holdfast/proxy/command"
)

// endlessScript runs until SCRIPT KILL stops it.
var endlessScript = string(command.Encode("EVAL", "while true do end", "0"))

// On direct connections, other clients get -BUSY during a long script and can kill it. The same
// must be true through holdfast, for any command and however soon it follows the script.
func TestEndlessScriptDoesNotStallOtherClients(t *testing.T) {
	node := realRedis(t, "--busy-reply-threshold", "50")
	env := newWorld(t, node.Addr)
	env.dial().want(bulk("f"), "FUNCTION", "LOAD", "#!lua name=f\nredis.register_function('f', function() return 1 end)")
	for _, request := range []string{"PING", "SET k v", "EVAL return_1 0", "EVALSHA 0 0", "EVAL_RO return_1 0", "FCALL f 0", "FCALL_RO f 0", "fcall f 0"} {
		scriptClient, others := env.dial(), []*client(nil)
		for range 5 {
			c := env.dial()
			c.want("$-1\r\n", "GET", "nothing")
			others = append(others, c)
		}
		scriptClient.want(integer(1), "EVAL", "return 1", "0")
		scriptClient.send(endlessScript)
		for _, c := range others {
			c.send(line(request))
		}
		for _, c := range others {
			for !strings.HasPrefix(c.read(), "-BUSY ") { // the command ran before the script started
				c.send(line(request))
			}
		}
		others[0].want(ok, "SCRIPT", "KILL")
		scriptClient.expectPrefix("-ERR ")
		scriptClient.want(pong, "PING")
	}
}

// While a script runs, SELECT fails on a new upstream. Clients that need one must get -BUSY, and
// SCRIPT KILL must still work.
func TestBusyErrorReachesClientsWaitingForUpstream(t *testing.T) {
	node := realRedis(t, "--busy-reply-threshold", "50")
	env := newWorld(t, node.Addr)
	scriptClient, killer, others := env.dial(), env.dial(), env.dialMany(5)
	for _, c := range append(others, killer) {
		c.want(ok, "SELECT", "3")
		c.want(integer(1), "EVAL", "return 1", "0")
	}
	scriptClient.want(integer(1), "EVAL", "return 1", "0")
	env.onLoop(env.p.loops[0], func(l *loop) { l.placement.pruneSpares(l.backends[0], true) })
	scriptClient.send(endlessScript)
	direct := dialTo(t, node.Addr)
	eventually(t, "a busy server", func() bool { return strings.HasPrefix(direct.ask("PING"), "-BUSY ") })
	for i, request := range []string{"GET k", "EVAL return_1 0", "MULTI", "SUBSCRIBE ch", "FUNCTION LIST"} {
		others[i].send(line(request))
		// MULTI succeeds if a spare upstream is available.
		if got := others[i].read(); mode == config.Shared && !strings.HasPrefix(got, "-BUSY ") && (request != "MULTI" || got != ok) {
			t.Errorf("%s = %q, want -BUSY", request, got)
		}
	}
	killer.want(ok, "SCRIPT", "KILL")
	scriptClient.expectPrefix("-ERR ")
	killer.want("$-1\r\n", "GET", "k")
	others[0].want("$-1\r\n", "GET", "k")
}

// Scripts take turns on a few upstreams, however many clients run them, and pin no client. Each
// client's commands run in order.
func TestScriptsShareFewUpstreams(t *testing.T) {
	onlyShared(t)
	node := realRedis(t)
	env := newWorld(t, node.Addr)
	incr := string(command.Encode("EVAL", "return redis.call('incr', KEYS[1])", "1", "n"))
	all := env.together(3*maxScriptUpstreams, func(i int) string {
		return lines(fmt.Sprintf("SET k%d 1", i), fmt.Sprintf("INCR k%d", i)) + incr + lines(fmt.Sprintf("INCR k%d", i), fmt.Sprintf("GET k%d", i)) + incr
	})
	for _, c := range all {
		c.expect(ok, integer(2))
		c.expectPrefix(":")
		c.expect(integer(3), bulk("3"))
		c.expectPrefix(":")
	}
	if got := env.do(node, "GET", "n"); got != fmt.Sprint(2*len(all)) {
		t.Errorf("%v of %d scripts ran", got, 2*len(all))
	}
	if st := env.counters(); st.UpstreamsOpened > maxScriptUpstreams+1 || len(env.pins()) > 0 {
		t.Errorf("opened %d upstreams, want at most maxScriptUpstreams+1; pins = %v, want none", st.UpstreamsOpened, env.pins())
	}
	eventually(t, "the script upstreams to be released", func() bool { return env.p.Stats().Shared <= 1 })
}

// A waiting client gets a script upstream even if its current user always has another command in
// flight.
func TestScriptUpstreamIsReleasedToWaitingClient(t *testing.T) {
	onlyShared(t)
	nobodyLeaves(t)
	env, a, _ := twoNodes(t)
	evalGate := env.shut(a, "EVAL", redistest.OK)
	a.Handle("GET", redistest.Hang)
	all := env.together(maxScriptUpstreams, func(int) string { return line("EVAL x 0") })
	eventually(t, "all script upstreams to be in use", func() bool { return a.CountCommands("EVAL") == maxScriptUpstreams })
	late := env.dial()
	late.cmd("EVAL", "x", "0")
	eventually(t, "a client to wait for a script upstream", func() (waiting bool) {
		env.p.forEachSession(func(_ *loop, s *session) {
			waiting = waiting || s.phase == phaseWaiting && s.membership.lane == laneScripts
		})
		return waiting
	})
	for _, c := range all {
		c.cmd("GET", "k")
	}
	env.settled()
	evalGate.open()
	late.expect(ok)
	a.Handle("GET", redistest.OK)
	a.CloseConns()
}
