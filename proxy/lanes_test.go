package proxy

import (
	"fmt"
	"strings"
	"testing"

	"holdfast/config"
	"holdfast/internal/redistest"
	"holdfast/proxy/command"
)

// endlessScript is a script that only SCRIPT KILL ends.
var endlessScript = string(command.Encode("EVAL", "while true do end", "0"))

// TestEndlessScriptDoesNotStallOtherClients: on a connection of his own everybody is told
// that the server is busy, and can kill the script. So he is here, however soon after
// it he speaks, and whatever he says.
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
			for !strings.HasPrefix(c.read(), "-BUSY ") { // it was there before the script
				c.send(line(request))
			}
		}
		others[0].want(ok, "SCRIPT", "KILL")
		scriptClient.expectPrefix("-ERR ")
		scriptClient.want(pong, "PING")
	}
}

// TestBusyErrorReachesClientsWaitingForUpstream: nobody can select a database on a new one
// then. And who wants to end the script can.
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
		// MULTI is allowed, if a connection stands ready for it.
		if got := others[i].read(); mode == config.Shared && !strings.HasPrefix(got, "-BUSY ") && (request != "MULTI" || got != ok) {
			t.Errorf("%s: %q", request, got)
		}
	}
	killer.want(ok, "SCRIPT", "KILL")
	scriptClient.expectPrefix("-ERR ")
	killer.want("$-1\r\n", "GET", "k")
	others[0].want("$-1\r\n", "GET", "k")
}

// TestScriptsShareFewUpstreams on few connections, however many clients run them, and pin
// nobody. What one client sends is done in its order.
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
		t.Errorf("%v of %d scripts have run", got, 2*len(all))
	}
	if st := env.counters(); st.UpstreamsOpened > maxScriptUpstreams+1 || len(env.pins()) > 0 {
		t.Errorf("%d upstreams were opened, pins %v", st.UpstreamsOpened, env.pins())
	}
	eventually(t, "their connections to be let go", func() bool { return env.p.Stats().Shared <= 1 })
}

// TestScriptUpstreamIsReleasedToWaitingClient, though its client always has another command under way.
func TestScriptUpstreamIsReleasedToWaitingClient(t *testing.T) {
	onlyShared(t)
	nobodyLeaves(t)
	env, a, _ := twoNodes(t)
	evalGate := env.shut(a, "EVAL", redistest.OK)
	a.Handle("GET", redistest.Hang)
	all := env.together(maxScriptUpstreams, func(int) string { return line("EVAL x 0") })
	eventually(t, "all turns to be taken", func() bool { return a.CountCommands("EVAL") == maxScriptUpstreams })
	late := env.dial()
	late.cmd("EVAL", "x", "0")
	eventually(t, "a client that waits for its turn", func() (waiting bool) {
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
