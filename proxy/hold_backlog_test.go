package proxy

import (
	"io"
	"strings"
	"testing"
	"time"

	"holdfast/config"
)

// sendAndLeave writes as much of raw as the sockets take, and closes the connection, like a client
// whose timeout is over.
func (c *client) sendAndLeave(raw string) {
	for len(raw) > 0 {
		c.nc.SetWriteDeadline(time.Now().Add(time.Second))
		n, err := io.WriteString(c.nc, raw[:min(len(raw), 64<<10)])
		if raw = raw[n:]; err != nil {
			break
		}
	}
	c.close()
}

// TestCommandsOfAClientThatLeftAreDropped, also if its close stands behind a full socket.
func TestCommandsOfAClientThatLeftAreDropped(t *testing.T) {
	inputs := []string{
		line("SET k " + strings.Repeat("x", 400<<10)),
		strings.Repeat(line("INCR k"), 40000),
		line("MULTI") + strings.Repeat(line("INCR k"), 40000) + line("EXEC"),
		line("SET k old") + line("SET large "+strings.Repeat("x", 12<<20)), // above hold.max_bytes
	}
	for _, m := range []config.Mode{config.Shared, config.Dedicated, config.Tunnel} {
		t.Run(string(m), func(t *testing.T) {
			if m == config.Tunnel && secured {
				t.Skip("a tunnel has no TLS of its own")
			}
			one := realRedis(t)
			w := newWorld(t, one.Addr, longFence, func(cfg *config.Config) { cfg.Listeners[0].Mode, cfg.Hold.MaxBytes = m, 4<<20 })
			var clients []*client
			for range inputs {
				clients = append(clients, w.dial())
				clients[len(clients)-1].want(pong, "PING")
			}
			w.fence()
			w.applied()
			for i, input := range inputs {
				clients[i].sendAndLeave(input)
				w.dial().sendAndLeave(input)
			}
			if m != config.Tunnel { // its connections stay until it is known whether the same master serves
				eventually(t, "the clients to be closed", func() bool { return w.p.Stats().Clients == 0 })
			} else {
				eventually(t, "the clients to be read", func() bool { return w.left() })
			}
			w.abort()
			eventually(t, "the clients to be closed", func() bool { return w.p.Stats().Clients == 0 })
			if n := w.do(one, "DBSIZE"); n != int64(0) {
				t.Errorf("the master has %v keys", n)
			}
		})
	}
}

// left reports whether holdfast has noticed of all its clients that they have closed.
func (w *world) left() bool {
	all := true
	w.onLoop(w.p.loops[0], func(l *loop) {
		for s := range l.allSessions() {
			all = all && s.in.peerClosed
		}
	})
	return all
}

// TestCommandBehindAnUnansweredOneIsDropped if its client leaves while the master is frozen.
func TestCommandBehindAnUnansweredOneIsDropped(t *testing.T) {
	one, two := realRedis(t), realRedis(t)
	w := newWorld(t, one.Addr, longFence)
	c := w.dial()
	c.want(ok, "SET", "a", "0")
	must(t, one.Freeze())
	c.cmd("SET", "a", "1")
	eventually(t, "the command to be sent", func() bool { return w.counters().Accepted == 2 })
	w.fence()
	w.applied()
	c.sendAndLeave(line("SET k old"))
	eventually(t, "the close to be noticed", w.left)
	w.move(two.Addr)
	eventually(t, "the client to be closed", func() bool { return w.p.Stats().Clients == 0 })
	w.dial().want("$-1\r\n", "GET", "k")
}

// TestCommandBehindAnUnansweredOneExpires: a library's retry must not wait for longer than max_wait
// because its first attempt is at a frozen master.
func TestCommandBehindAnUnansweredOneExpires(t *testing.T) {
	one, two := realRedis(t), realRedis(t)
	w := newWorld(t, one.Addr, longFence, func(cfg *config.Config) { cfg.Hold.MaxWait = config.Duration(100 * time.Millisecond) })
	c := w.dial()
	c.want(ok, "SET", "a", "0")
	must(t, one.Freeze())
	c.cmd("INCR", "k")
	eventually(t, "the command to be sent", func() bool { return w.counters().Accepted == 2 })
	w.fence()
	w.applied()
	c.cmd("INCR", "k")
	c.expectPrefix("-UNCERTAIN ")
	c.expectPrefix("-MASTERDOWN ")
	w.move(two.Addr)
	c.want("$-1\r\n", "GET", "k")
}

// TestBacklogRunsInOrder, and is freed.
func TestBacklogRunsInOrder(t *testing.T) {
	w := newWorld(t, realRedis(t).Addr, longFence)
	c := w.dial()
	c.want(pong, "PING")
	w.fence()
	w.applied()
	const n = 20000
	large := strings.Repeat("x", 8<<20)
	c.send(strings.Repeat(line("INCR k"), n) + line("SET large "+large)) // more than the sockets take
	w.abort()
	c.cmd("STRLEN", "large")
	for i := range n {
		c.expect(integer(i + 1))
	}
	c.expect(ok, integer(len(large)))
	w.onLoop(w.p.loops[0], func(l *loop) {
		if l.hold.heldBytes != 0 {
			t.Errorf("%d bytes still count as held", l.hold.heldBytes)
		}
	})
}

// TestBacklogAboveItsBoundIsRefused, and only that of the client with the most.
func TestBacklogAboveItsBoundIsRefused(t *testing.T) {
	w := newWorld(t, realRedis(t).Addr, longFence, func(cfg *config.Config) { cfg.Hold.MaxBytes = 1 << 20 })
	small, large := w.dial(), w.dial()
	small.want(pong, "PING")
	w.fence()
	w.applied()
	small.cmd("SET", "small", strings.Repeat("x", 100<<10))
	large.cmd("SET", "large", strings.Repeat("x", 8<<20))
	if got := large.expectPrefix("-MASTERDOWN "); !strings.Contains(got, "hold.max_bytes") {
		t.Errorf("%q does not name the bound", got)
	}
	w.abort()
	small.expect(ok)
	large.want(integer(1), "DBSIZE")
}

// TestRetryAfterAnExpiryWaitsAgain, however soon it follows the error.
func TestRetryAfterAnExpiryWaitsAgain(t *testing.T) {
	w, _, _ := twoNodes(t, longFence, func(cfg *config.Config) { cfg.Hold.MaxWait = config.Duration(100 * time.Millisecond) })
	c := w.dial()
	c.want(pong, "PING")
	w.fence()
	w.applied()
	for range 10 {
		c.wantPrefix("-MASTERDOWN no master", "SET", "k", "v")
	}
}
