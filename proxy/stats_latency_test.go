package proxy

import (
	"testing"
)

func (env *testEnv) latencies() (stats latencyStats) {
	env.runOnLoop(env.proxy.loops[0], func(l *loop) { stats = l.backends[0].latency })
	return stats
}

// TestLatencyExcludesBlockingAndSilentCommands checks that blocking commands and commands under
// CLIENT REPLY OFF are not timed.
func TestLatencyExcludesBlockingAndSilentCommands(t *testing.T) {
	env := newTestEnv(t, startRedis(t).Addr)
	c, other := env.dial(), env.dial()
	c.sendCommand("BLPOP", "list", "0")
	eventually(t, "BLPOP to be in flight", func() bool { return env.counters().InFlight == 1 })
	other.doExpect(":1\r\n", "RPUSH", "list", "a")
	c.expect("*2\r\n" + bulk("list") + bulk("a"))
	if n := env.latencies().total.Count; n != 1 {
		t.Errorf("%d commands were timed, want 1 (RPUSH)", n)
	}
	c.sendCommand("CLIENT", "REPLY", "OFF")
	c.sendCommand("SET", "k", "1")
	c.doExpect(ok, "CLIENT", "REPLY", "ON")
	c.doExpect(bulk("1"), "GET", "k")
	if n := env.latencies().total.Count; n != 3 {
		t.Errorf("%d commands were timed, want 3 (RPUSH, CLIENT REPLY ON and GET)", n)
	}
}
