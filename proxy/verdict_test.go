package proxy

import (
	"strings"
	"syscall"
	"testing"
	"time"

	"holdfast/config"
	"holdfast/proxy/command"
	"holdfast/sentinel"
)

// TestClientWhoseConnectionTheServerEnds is ended, too, if the master is well: an
// administrator must be able to get rid of one, and what it waited for is not taken in
// its name.
func TestClientWhoseConnectionTheServerEnds(t *testing.T) {
	node := realRedis(t)
	w := newWorld(t, node.Addr)
	other := w.dial()
	other.want(pong, "PING")
	var clients []*client
	for _, said := range []string{line("BLMOVE src dst LEFT RIGHT 0"), line("BLPOP src 0"), line("BLPOP src 0") + "*1\r\n!\r\n"} {
		c := w.dial()
		c.send(said)
		clients = append(clients, c)
	}
	w.blocked(node, 3)
	tx, sub := w.dial(), w.dial()
	tx.want(ok, "MULTI")
	tx.want(queued, "SET", "k", "v")
	sub.want(array(bulk("subscribe"), bulk("ch"), integer(1)), "SUBSCRIBE", "ch")
	w.do(node, "CLIENT", "KILL", "TYPE", "normal")
	w.do(node, "CLIENT", "KILL", "TYPE", "pubsub")
	for _, c := range append(clients, tx, sub) {
		c.expectEnd()
	}
	w.do(node, "RPUSH", "src", "a")
	if got := w.do(node, "LLEN", "src"); got != int64(1) {
		t.Errorf("%v elements are left of one", got)
	}
	if mode == "shared" {
		other.want("$-1\r\n", "GET", "k")
	}
	if st := w.counters(); st.Closed["server"] < 4 {
		t.Errorf("%v", st.Closed)
	}
}

// TestClientThatOnlySendsLearnsOfItsEnd, though nothing is read for it any more.
func TestClientThatOnlySendsLearnsOfItsEnd(t *testing.T) {
	node := realRedis(t)
	w := newWorld(t, node.Addr, func(cfg *config.Config) { cfg.Listeners[0].Mode = config.Dedicated })
	w.dial().want(ok, "SET", "k", strings.Repeat("v", 1<<20))
	c := w.dial()
	c.send(strings.Repeat(line("GET k"), 16))
	c.nc.SetWriteDeadline(time.Time{})
	ended := make(chan error)
	go func() {
		for {
			if _, err := c.nc.Write(command.Encode("SET", "other", strings.Repeat("v", 1<<20))); err != nil {
				ended <- err
				return
			}
		}
	}()
	eventually(t, "the client to be held back", func() bool { return w.throttled() == 1 })
	w.do(node, "CLIENT", "KILL", "TYPE", "normal")
	select {
	case <-ended:
	case <-time.After(patience):
		t.Error("it was left to send for ever")
		c.nc.Close()
		<-ended
	}
}

// TestClientWhoseConnectionEndsWithItsMaster is kept: that is a failover.
func TestClientWhoseConnectionEndsWithItsMaster(t *testing.T) {
	one, two := realRedis(t), realRedis(t)
	w := newWorld(t, one.Addr)
	c := w.dial()
	c.send(line("BLPOP queue 0"))
	w.blocked(one, 1)
	one.Kill()
	w.believe("doubt", func(v *sentinel.View) bool { return v.State == sentinel.Doubt })
	w.move(two.Addr)
	w.blocked(two, 1)
	w.do(two, "RPUSH", "queue", "x")
	c.expect(array(bulk("queue"), bulk("x")))
}

// TestClientWhoseConnectionASentinelEnds is kept: the leader of a coordinated failover closes all
// connections of the new master when it notices the promotion. Some clients may be there by then.
func TestClientWhoseConnectionASentinelEnds(t *testing.T) {
	one, two := realRedis(t), realRedis(t)
	w := newWorld(t, one.Addr, func(cfg *config.Config) { cfg.Failover.Release = config.Promoted })
	c, tx := w.dial(), w.dial()
	c.send(line("BLPOP queue 0"))
	w.blocked(one, 1)
	tx.want(ok, "MULTI")
	tx.want(queued, "SET", "k", "v")
	w.move(two.Addr)
	w.blocked(two, 1)
	w.do(two, "CLIENT", "KILL", "TYPE", "normal")
	w.blocked(two, 1)
	tx.want(array(ok), "EXEC")
	w.do(two, "RPUSH", "queue", "x")
	c.expect(array(bulk("queue"), bulk("x")))
}

// TestClientIsKilledRightAfterAFailover: that a failover was just now keeps nobody in.
func TestClientIsKilledRightAfterAFailover(t *testing.T) {
	one, two := realRedis(t), realRedis(t)
	w := newWorld(t, one.Addr)
	c := w.dial()
	c.send(line("BLPOP queue 0"))
	w.move(two.Addr)
	w.blocked(two, 1)
	w.do(two, "CLIENT", "KILL", "TYPE", "normal")
	c.expectEnd()
}

// TestOutputLimitEndsItsClient, at the latest with the second reply in a row, and no
// other: on a connection of its own it would be ended with the first.
func TestOutputLimitEndsItsClient(t *testing.T) {
	node := realRedis(t, "--client-output-buffer-limit", "normal 200kb 0 0")
	w := newWorld(t, node.Addr)
	w.do(node, "SET", "large", strings.Repeat("x", 3<<20))
	greedy := w.dial()
	others := []*client{w.dial(), w.dial(), w.dial()}
	for _, c := range others {
		c.want(ok, "SET", "k", "v")
	}
	greedy.send(line("GET large"))
	for greedy.fill() == nil {
	}
	for _, c := range others {
		c.want(ok, "SET", "k", "v")
	}
	if st := w.counters(); st.UpstreamsLost > 1 || st.Refused["uncertain"] != 0 {
		t.Errorf("%d upstreams were lost, %v", st.UpstreamsLost, st.Refused)
	}
}

// TestWhatIsWrittenToADeadMasterWasNotExecuted: a loop may find a client's command
// before it finds the end of the master's connection. The client had nothing under way
// when that died, and is told nothing else.
func TestWhatIsWrittenToADeadMasterWasNotExecuted(t *testing.T) {
	one, two := realRedis(t), realRedis(t)
	w := newWorld(t, one.Addr, func(cfg *config.Config) { cfg.Listeners[0].Mode = config.Dedicated })
	c := w.dial()
	c.want(integer(1), "INCR", "n")
	entered, dead := make(chan struct{}), make(chan struct{})
	w.p.loops[0].post(func(l *loop) {
		close(entered)
		<-dead
		for _, slot := range l.slots {
			if slot.session != nil {
				l.requests.onClientEvent(slot.session, evRead&^evPeerClosed)
			}
		}
	})
	<-entered
	one.Kill()
	c.send(lines("INCR n", "APPEND k v"))
	close(dead)
	w.move(two.Addr)
	if secured { // nobody can say how much of a record was taken, unless the connection refuses it
		for range 2 {
			if got := c.read(); got != integer(1) && !strings.HasPrefix(got, "-UNCERTAIN ") {
				t.Errorf("received %q", got)
			}
		}
		return
	}
	c.expect(integer(1), integer(1))
}

// TestNoConnectionToANodeIsSilentForLong: nothing on the way need say that it has
// forgotten one.
func TestNoConnectionToANodeIsSilentForLong(t *testing.T) {
	w := newWorld(t, realRedis(t).Addr)
	w.dial().want(pong, "PING")
	w.dial().want(ok, "MULTI")
	found := 0
	for _, l := range w.p.loops {
		w.onLoop(l, func(l *loop) {
			for fd, slot := range l.slots {
				if slot.upstream == nil {
					continue
				}
				found++
				if got, err := syscall.GetsockoptInt(fd, syscall.IPPROTO_TCP, 18); err != nil || got != int(tcpUserTimeout.Milliseconds()) {
					t.Errorf("a connection may be silent for %d ms, %v", got, err)
				}
			}
		})
	}
	if found == 0 {
		t.Error("there is none")
	}
}
