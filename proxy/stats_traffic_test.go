package proxy

import "testing"

// TestListenerTrafficCounters checks that commands are counted by class, on both shared and
// exclusive upstreams.
func TestListenerTrafficCounters(t *testing.T) {
	env := newTestEnv(t, startRedis(t).Addr)
	c := env.dial()
	c.doExpect(ok, "SET", "k", "v")
	c.doExpect(bulk("v"), "GET", "k")
	c.doExpect(":1\r\n", "RPUSH", "list", "x")
	c.doExpect(array(bulk("list"), bulk("x")), "BLPOP", "list", "0")
	c.doExpect(ok, "MULTI")
	c.doExpect("+QUEUED\r\n", "GET", "k")
	c.doExpect(array(bulk("v")), "EXEC")
	want := Traffic{Connections: 1, Commands: 7, Reads: 2, Writes: 2, Blocking: 1}
	eventually(t, "all commands to be counted", func() bool {
		got := env.proxy.Stats().Listeners[0].Traffic
		in, out := got.BytesIn, got.BytesOut
		got.BytesIn, got.BytesOut = 0, 0
		return got == want && in > 0 && out > 0
	})
}
