package proxy

import (
	"testing"
	"time"

	"holdfast/durations"
)

// countSlowerThan returns how many samples in c took longer than d.
func countSlowerThan(c durations.Counts, d time.Duration) (n uint64) {
	for i, edge := range durations.BucketBounds {
		if edge > d {
			n += c.Each[i]
		}
	}
	return n + c.Each[len(durations.BucketBounds)]
}

// TestLatencySeparatesHoldFromNodeTime checks that hold time counts toward a command's total
// latency, but not toward the node's.
func TestLatencySeparatesHoldFromNodeTime(t *testing.T) {
	const wait = 200 * time.Millisecond // a bucket boundary
	env, _, b := newTwoNodeEnv(t)
	c := env.dial()
	for range 10 {
		c.doExpect(ok, "SET", "k", "1")
	}
	eventually(t, "10 commands to be timed", func() bool { n := env.counters(); return n.Whole.Count >= 10 && n.Node.Count >= 10 })
	before, held := env.latencies(), env.counters().Held
	env.fenceMaster()
	c.send(encodeCommand("SET k 2") + encodeCommand("GET k") + encodeCommand("GET k"))
	eventually(t, "the client to be held long enough", func() bool { return time.Since(env.waitingSince()) > wait })
	env.switchMaster(b.Addr())
	c.expect(ok, bulk("2"), bulk("2"))
	after := env.latencies()
	total, node := after.total.Since(before.total), after.node.Since(before.node)
	held = env.counters().Held.Since(held)
	if countSlowerThan(total, wait) != 1 || total.Count > 2 || countSlowerThan(held, wait) != 1 { // the client may be held again, for an exclusive upstream
		t.Errorf("total latency = %+v, hold time = %+v; want one slow sample in each", total, held)
	}
	if node.Count != total.Count || node.Seconds >= total.Seconds-wait.Seconds()/2 {
		t.Errorf("total latency is %v s and node latency %v s; want the hold time excluded from the latter", total.Seconds, node.Seconds)
	}
}

func (env *testEnv) latencies() (stats latencyStats) {
	env.runOnLoop(env.proxy.loops[0], func(l *loop) { stats = l.backends[0].latency })
	return stats
}

// waitingSince returns when a held client began to wait, or the current time if none is held.
func (env *testEnv) waitingSince() (since time.Time) {
	since = time.Now()
	env.runOnLoop(env.proxy.loops[0], func(l *loop) {
		for s := range l.allSessions() {
			if !s.wait.since.IsZero() {
				since = s.wait.since
			}
		}
	})
	return since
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
