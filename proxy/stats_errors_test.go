package proxy

import "testing"

// TestErrorsAreCountedByCode checks that error replies delivered to the client are counted by their
// code.
func TestErrorsAreCountedByCode(t *testing.T) {
	env := newTestEnv(t, startRedis(t).Addr)
	c := env.dial()
	c.doExpect(ok, "SET", "k", "text")
	for _, cmd := range [][]string{{"LPUSH", "k", "1"}, {"INCR", "k"}, {"INCR", "k"}, {"EVALSHA", "0123456789012345678901234567890123456789", "0"}, {"EVAL", "return redis.error_reply('ODD it is')", "0"}} {
		c.sendCommand(cmd...)
		c.expectPrefix("-")
	}
	got := env.counters().Failed
	for code, want := range map[string]uint64{"WRONGTYPE": 1, "ERR": 2, "NOSCRIPT": 1, "other": 1, "OOM": 0} {
		if n, reported := got[code]; n != want || !reported {
			t.Errorf("got %d errors with code %s, want %d", n, code, want)
		}
	}
}
