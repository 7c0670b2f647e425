package proxy

import (
	"testing"
	"time"

	"holdfast/durations"
)

// atLeast is how many took longer than that.
func atLeast(c durations.Counts, d time.Duration) (n uint64) {
	for i, edge := range durations.Edges {
		if edge > d {
			n += c.Each[i]
		}
	}
	return n + c.Each[len(durations.Edges)]
}

// TestClientsAreTimed: each command that a client waits for, with the time for which it is held,
// of which the node is not to blame.
func TestClientsAreTimed(t *testing.T) {
	const wait = 200 * time.Millisecond // an edge
	w, _, b := twoNodes(t)
	c := w.dial()
	for range 10 {
		c.want(ok, "SET", "k", "1")
	}
	eventually(t, "as many to be told of", func() bool { n := w.counters(); return n.Whole.Count >= 10 && n.Node.Count >= 10 })
	before, held := w.times(), w.counters().Held
	w.fence()
	c.send(line("SET k 2") + line("GET k") + line("GET k"))
	eventually(t, "it to have waited", func() bool { return time.Since(w.waitingSince()) > wait })
	w.move(b.Addr())
	c.expect(ok, bulk("2"), bulk("2"))
	now := w.times()
	whole, node := now.total.Since(before.total), now.node.Since(before.node)
	held = w.counters().Held.Since(held)
	if atLeast(whole, wait) != 1 || whole.Count > 2 || atLeast(held, wait) != 1 { // it may then wait again, for a connection of its own
		t.Errorf("commands took %+v, held %+v", whole, held)
	}
	if node.Count != whole.Count || node.Seconds >= whole.Seconds-wait.Seconds()/2 {
		t.Errorf("of %v s, %v s are the node's", whole.Seconds, node.Seconds)
	}
}

func (w *world) times() (all latencyStats) {
	w.onLoop(w.p.loops[0], func(l *loop) { all = l.backends[0].latency })
	return all
}

// waitingSince is since when a client waits for a master; the time of asking: none does.
func (w *world) waitingSince() (since time.Time) {
	since = time.Now()
	w.onLoop(w.p.loops[0], func(l *loop) {
		for s := range l.allSessions() {
			if !s.wait.since.IsZero() {
				since = s.wait.since
			}
		}
	})
	return since
}

// TestWhoIsNotTimed: neither a command that is meant to wait, nor one whose answer nobody hears.
func TestWhoIsNotTimed(t *testing.T) {
	w := newWorld(t, realRedis(t).Addr)
	c, other := w.dial(), w.dial()
	c.cmd("BLPOP", "list", "0")
	eventually(t, "it to wait", func() bool { return w.counters().InFlight == 1 })
	other.want(":1\r\n", "RPUSH", "list", "a")
	c.expect("*2\r\n" + bulk("list") + bulk("a"))
	if n := w.times().total.Count; n != 1 {
		t.Errorf("%d were timed, and RPUSH is one", n)
	}
	c.cmd("CLIENT", "REPLY", "OFF")
	c.cmd("SET", "k", "1")
	c.want(ok, "CLIENT", "REPLY", "ON")
	c.want(bulk("1"), "GET", "k")
	if n := w.times().total.Count; n != 3 {
		t.Errorf("%d were timed; two more have an answer that is heard", n)
	}
}
