package proxy

import (
	"testing"
	"time"

	"holdfast/durations"
)

// countSlowerThan is how many took longer than that.
func countSlowerThan(c durations.Counts, d time.Duration) (n uint64) {
	for i, edge := range durations.Edges {
		if edge > d {
			n += c.Each[i]
		}
	}
	return n + c.Each[len(durations.Edges)]
}

// TestLatencySeparatesHoldFromNodeTime: each command that a client waits for, with the time for which it is held,
// of which the node is not to blame.
func TestLatencySeparatesHoldFromNodeTime(t *testing.T) {
	const wait = 200 * time.Millisecond // an edge
	env, _, b := twoNodes(t)
	c := env.dial()
	for range 10 {
		c.want(ok, "SET", "k", "1")
	}
	eventually(t, "as many to be told of", func() bool { n := env.counters(); return n.Whole.Count >= 10 && n.Node.Count >= 10 })
	before, held := env.latencies(), env.counters().Held
	env.fence()
	c.send(line("SET k 2") + line("GET k") + line("GET k"))
	eventually(t, "it to have waited", func() bool { return time.Since(env.waitingSince()) > wait })
	env.move(b.Addr())
	c.expect(ok, bulk("2"), bulk("2"))
	after := env.latencies()
	total, node := after.total.Since(before.total), after.node.Since(before.node)
	held = env.counters().Held.Since(held)
	if countSlowerThan(total, wait) != 1 || total.Count > 2 || countSlowerThan(held, wait) != 1 { // it may then wait again, for a connection of its own
		t.Errorf("commands took %+v, held %+v", total, held)
	}
	if node.Count != total.Count || node.Seconds >= total.Seconds-wait.Seconds()/2 {
		t.Errorf("of %v s, %v s are the node's", total.Seconds, node.Seconds)
	}
}

func (env *world) latencies() (stats latencyStats) {
	env.onLoop(env.p.loops[0], func(l *loop) { stats = l.backends[0].latency })
	return stats
}

// waitingSince is since when a client waits for a master; the time of asking: none does.
func (env *world) waitingSince() (since time.Time) {
	since = time.Now()
	env.onLoop(env.p.loops[0], func(l *loop) {
		for s := range l.allSessions() {
			if !s.wait.since.IsZero() {
				since = s.wait.since
			}
		}
	})
	return since
}

// TestLatencyExcludesBlockingAndSilentCommands: neither a command that is meant to wait, nor one whose answer nobody hears.
func TestLatencyExcludesBlockingAndSilentCommands(t *testing.T) {
	env := newWorld(t, realRedis(t).Addr)
	c, other := env.dial(), env.dial()
	c.cmd("BLPOP", "list", "0")
	eventually(t, "it to wait", func() bool { return env.counters().InFlight == 1 })
	other.want(":1\r\n", "RPUSH", "list", "a")
	c.expect("*2\r\n" + bulk("list") + bulk("a"))
	if n := env.latencies().total.Count; n != 1 {
		t.Errorf("%d were timed, and RPUSH is one", n)
	}
	c.cmd("CLIENT", "REPLY", "OFF")
	c.cmd("SET", "k", "1")
	c.want(ok, "CLIENT", "REPLY", "ON")
	c.want(bulk("1"), "GET", "k")
	if n := env.latencies().total.Count; n != 3 {
		t.Errorf("%d were timed; two more have an answer that is heard", n)
	}
}
