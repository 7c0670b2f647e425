package proxy

import (
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"holdfast/config"
	"holdfast/proxy/command"
	"holdfast/proxy/internal/sys"
	"holdfast/sentinel"
)

// TestClientIsClosedWhenServerKillsUpstream checks that killing an upstream on a healthy master
// also closes its client. An administrator must be able to disconnect a client, and its blocking
// command must not be resent and pop an element.
func TestClientIsClosedWhenServerKillsUpstream(t *testing.T) {
	node := startRedis(t)
	env := newTestEnv(t, node.Addr)
	other := env.dial()
	other.doExpect(pong, "PING")
	var clients []*client
	for _, request := range []string{encodeCommand("BLMOVE src dst LEFT RIGHT 0"), encodeCommand("BLPOP src 0"), encodeCommand("BLPOP src 0") + "*1\r\n!\r\n"} {
		c := env.dial()
		c.send(request)
		clients = append(clients, c)
	}
	env.waitForBlockedClients(node, 3)
	tx, sub := env.dial(), env.dial()
	tx.doExpect(ok, "MULTI")
	tx.doExpect(queued, "SET", "k", "v")
	sub.doExpect(array(bulk("subscribe"), bulk("ch"), integer(1)), "SUBSCRIBE", "ch")
	env.doOnNode(node, "CLIENT", "KILL", "TYPE", "normal")
	env.doOnNode(node, "CLIENT", "KILL", "TYPE", "pubsub")
	for _, c := range append(clients, tx, sub) {
		c.expectClosed()
	}
	env.doOnNode(node, "RPUSH", "src", "a")
	if got := env.doOnNode(node, "LLEN", "src"); got != int64(1) {
		t.Errorf("the list has %v elements, want 1", got)
	}
	if defaultListenerMode == "shared" {
		other.doExpect("$-1\r\n", "GET", "k")
	}
	if st := env.counters(); st.Closed["server"] < 4 {
		t.Errorf("closed clients = %v, want at least 4 with reason server", st.Closed)
	}
}

// TestThrottledClientIsClosedWhenServerKillsUpstream checks that the close is detected although
// holdfast has stopped reading the upstream.
func TestThrottledClientIsClosedWhenServerKillsUpstream(t *testing.T) {
	node := startRedis(t)
	env := newTestEnv(t, node.Addr, func(cfg *config.Config) { cfg.Listeners[0].Mode = config.Dedicated })
	env.dial().doExpect(ok, "SET", "k", strings.Repeat("v", 1<<20))
	c := env.dial()
	c.send(strings.Repeat(encodeCommand("GET k"), 16))
	c.nc.SetWriteDeadline(time.Time{})
	writeErr := make(chan error)
	go func() {
		for {
			if _, err := c.nc.Write(command.Encode("SET", "other", strings.Repeat("v", 1<<20))); err != nil {
				writeErr <- err
				return
			}
		}
	}()
	eventually(t, "the upstream to be throttled", func() bool { return env.numThrottled() == 1 })
	env.doOnNode(node, "CLIENT", "KILL", "TYPE", "normal")
	select {
	case <-writeErr:
	case <-time.After(testTimeout):
		t.Error("the client was not closed")
		c.nc.Close()
		<-writeErr
	}
}

// TestClientSurvivesUpstreamLostWithMaster checks that a client stays connected when its upstream
// closes because the master died.
func TestClientSurvivesUpstreamLostWithMaster(t *testing.T) {
	one, two := startRedis(t), startRedis(t)
	env := newTestEnv(t, one.Addr)
	c := env.dial()
	c.send(encodeCommand("BLPOP queue 0"))
	env.waitForBlockedClients(one, 1)
	one.Kill()
	env.waitForView("in doubt", func(v *sentinel.View) bool { return v.State == sentinel.Doubt })
	env.switchMaster(two.Addr)
	env.waitForBlockedClients(two, 1)
	env.doOnNode(two, "RPUSH", "queue", "x")
	c.expect(array(bulk("queue"), bulk("x")))
}

// TestClientSurvivesUpstreamKilledBySentinel covers a coordinated failover. Its leader kills all
// connections of the new master when it notices the promotion, and some clients may be attached
// there by then.
func TestClientSurvivesUpstreamKilledBySentinel(t *testing.T) {
	one, two := startRedis(t), startRedis(t)
	env := newTestEnv(t, one.Addr, func(cfg *config.Config) { cfg.Failover.Release = config.Promoted })
	c, tx := env.dial(), env.dial()
	c.send(encodeCommand("BLPOP queue 0"))
	env.waitForBlockedClients(one, 1)
	tx.doExpect(ok, "MULTI")
	tx.doExpect(queued, "SET", "k", "v")
	env.switchMaster(two.Addr)
	env.waitForBlockedClients(two, 1)
	env.doOnNode(two, "CLIENT", "KILL", "TYPE", "normal")
	env.waitForBlockedClients(two, 1)
	tx.doExpect(array(ok), "EXEC")
	env.doOnNode(two, "RPUSH", "queue", "x")
	c.expect(array(bulk("queue"), bulk("x")))
}

// TestClientSurvivesKillThatIsNoticedLate covers a loop that learns that the same master serves
// again before it learns that Sentinel closed the upstream during the failover.
func TestClientSurvivesKillThatIsNoticedLate(t *testing.T) {
	node := startRedis(t)
	env := newTestEnv(t, node.Addr, func(cfg *config.Config) { cfg.Limits.Loops = 1 })
	c := env.dial()
	c.send(encodeCommand("BLPOP queue 0"))
	env.waitForBlockedClients(node, 1)
	paused, proceed := make(chan int), make(chan struct{})
	resume := sync.OnceFunc(func() { close(proceed) })
	defer resume()
	env.proxy.loops[0].post(func(l *loop) {
		s := l.onlySession()
		paused <- s.upstream.fd
		<-proceed
		l.onView(0, s.backend.master.tracker.View(), s.backend.priority)
	})
	fd := <-paused
	tracker := env.proxy.masters[0].tracker
	env.setFailoverState("select_slave")
	env.sentinel.Publish("+elected-leader", "master "+masterName+" "+strings.Replace(node.Addr, ":", " ", 1))
	eventually(t, "the fence", func() bool { return !tracker.View().Serving() })
	env.doOnNode(node, "CLIENT", "KILL", "TYPE", "normal")
	eventually(t, "the close to arrive", func() bool { return sys.PeerClosed(fd) })
	env.setFailoverState("")
	env.sentinel.Publish("-failover-abort-no-good-slave", "master "+masterName+" "+strings.Replace(node.Addr, ":", " ", 1))
	eventually(t, "the master to serve again", func() bool { return tracker.View().Serving() })
	resume()
	env.waitForBlockedClients(node, 1)
	env.doOnNode(node, "RPUSH", "queue", "x")
	c.expect(array(bulk("queue"), bulk("x")))
}

// TestClientIsKilledRightAfterAFailover checks that a recent failover does not protect a client
// from CLIENT KILL.
func TestClientIsKilledRightAfterAFailover(t *testing.T) {
	one, two := startRedis(t), startRedis(t)
	env := newTestEnv(t, one.Addr)
	c := env.dial()
	c.send(encodeCommand("BLPOP queue 0"))
	env.switchMaster(two.Addr)
	env.waitForBlockedClients(two, 1)
	env.doOnNode(two, "CLIENT", "KILL", "TYPE", "normal")
	c.expectClosed()
}

// TestServerOutputLimitClosesOnlyOffendingClient covers a reply that exceeds Redis's output buffer
// limit, so that Redis closes the upstream. Only the client that requested it may be closed, at the
// latest when its resent command exceeds the limit again.
func TestServerOutputLimitClosesOnlyOffendingClient(t *testing.T) {
	node := startRedis(t, "--client-output-buffer-limit", "normal 200kb 0 0")
	env := newTestEnv(t, node.Addr)
	env.doOnNode(node, "SET", "large", strings.Repeat("x", 3<<20))
	greedy := env.dial()
	others := []*client{env.dial(), env.dial(), env.dial()}
	for _, c := range others {
		c.doExpect(ok, "SET", "k", "v")
	}
	greedy.send(encodeCommand("GET large"))
	for greedy.fillBuffer() == nil {
	}
	for _, c := range others {
		c.doExpect(ok, "SET", "k", "v")
	}
	if st := env.counters(); st.UpstreamsLost > 1 || st.Refused["uncertain"] != 0 {
		t.Errorf("%d upstreams were lost, refused = %v; want at most 1 and no uncertain commands", st.UpstreamsLost, st.Refused)
	}
}

// TestCommandsWrittenToDeadMasterAreResent covers a loop that reads a client's command before it
// notices that the master's connection has closed. The command was not in flight when the master
// died, so it must not be reported as uncertain.
func TestCommandsWrittenToDeadMasterAreResent(t *testing.T) {
	one, two := startRedis(t), startRedis(t)
	env := newTestEnv(t, one.Addr, func(cfg *config.Config) { cfg.Listeners[0].Mode = config.Dedicated })
	c := env.dial()
	c.doExpect(integer(1), "INCR", "n")
	entered, killed := make(chan struct{}), make(chan struct{})
	env.proxy.loops[0].post(func(l *loop) {
		close(entered)
		<-killed
		for _, slot := range l.slots {
			if slot.session != nil {
				l.onClientEvent(slot.session, sys.EventRead&^sys.EventPeerClosed)
			}
		}
	})
	<-entered
	one.Kill()
	c.send(encodePipeline("INCR n", "APPEND k v"))
	close(killed)
	env.switchMaster(two.Addr)
	if tlsEverywhere { // with TLS, how much of a record arrived is unknown unless the write fails
		for range 2 {
			if got := c.read(); got != integer(1) && !strings.HasPrefix(got, "-UNCERTAIN ") {
				t.Errorf("reply = %q, want 1 or -UNCERTAIN", got)
			}
		}
		return
	}
	c.expect(integer(1), integer(1))
}

// TestUpstreamsSetTCPUserTimeout checks that every upstream has TCP_USER_TIMEOUT, because a
// middlebox may drop a connection silently.
func TestUpstreamsSetTCPUserTimeout(t *testing.T) {
	env := newTestEnv(t, startRedis(t).Addr)
	env.dial().doExpect(pong, "PING")
	env.dial().doExpect(ok, "MULTI")
	found := 0
	for _, l := range env.proxy.loops {
		env.runOnLoop(l, func(l *loop) {
			for fd, slot := range l.slots {
				if slot.upstream == nil {
					continue
				}
				found++
				if got, err := syscall.GetsockoptInt(fd, syscall.IPPROTO_TCP, 18); err != nil || got != int(tcpUserTimeout.Milliseconds()) {
					t.Errorf("TCP_USER_TIMEOUT = %d ms, %v; want tcpUserTimeout", got, err)
				}
			}
		})
	}
	if found == 0 {
		t.Error("no upstream was found")
	}
}

// A second Sentinel's promotion changes nothing but the node's command statistics.
func TestClientSurvivesRepeatedPromotion(t *testing.T) {
	node := startRedis(t)
	env := newTestEnv(t, node.Addr)
	c := env.dial()
	c.send(encodeCommand("BLPOP queue 0"))
	env.waitForBlockedClients(node, 1)
	env.doOnNode(node, "SLAVEOF", "NO", "ONE")
	env.doOnNode(node, "CLIENT", "KILL", "TYPE", "normal")
	env.doOnNode(node, "RPUSH", "queue", "x")
	c.expect(array(bulk("queue"), bulk("x")))
}
