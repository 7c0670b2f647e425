package proxy

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"holdfast/config"
	"holdfast/internal/testkit/redistest"
	"holdfast/proxy/command"
	"holdfast/proxy/internal/sys"
)

func TestCommandsAreHeldWhileFenced(t *testing.T) {
	env, a, b := newTwoNodeEnv(t)
	c := env.dial()
	c.doExpect(ok, "SET", "k", "1")
	env.fenceMaster()
	c.sendCommand("SET", "k", "2")
	c.sendCommand("GET", "k")
	eventually(t, "the client to be held", func() bool { return env.proxy.Stats().Masters[0].Waiting == 1 })
	env.switchMaster(b.Addr())
	c.expect(ok, bulk("2"))
	if got := receivedCommands(a); !slices.Equal(got, []string{"SET k 1"}) {
		t.Errorf("the old master received %q", got)
	}
}

func TestDisconnectedHeldClientIsClosed(t *testing.T) {
	env, _, _ := newTwoNodeEnv(t)
	c, d := env.dial(), env.dial()
	for _, c := range []*client{c, d} {
		c.doExpect(ok, "SET", "k", "1")
	}
	env.fenceMaster()
	c.sendCommand("SET", "k", "2")
	d.sendCommand("SET", "k", "2")
	eventually(t, "both clients to be held", func() bool { return env.proxy.Stats().Masters[0].Waiting == 2 })
	c.close()
	d.reset()
	eventually(t, "both clients to be closed", func() bool { return env.proxy.Stats().Clients == 0 })
}

// Clients that are connecting to a hung master switch to the new one as soon as it exists, without
// waiting for their dials to time out.
func TestDialsToHungMasterAreAbandoned(t *testing.T) {
	env, a, b := newTwoNodeEnv(t, func(cfg *config.Config) {
		cfg.Sentinel.Timeout = config.Duration(10 * testTimeout)
		cfg.Failover.FenceTimeout = config.Duration(10 * testTimeout)
		cfg.Listeners[0].Mode = config.Dedicated
	})
	a.SetSilent(true)
	var clients []*client
	for range maxConcurrentDials + 10 {
		c := env.dial()
		c.send(encodeCommand("SET k 1"))
		clients = append(clients, c)
	}
	eventually(t, "the limit of concurrent dials to be reached", func() bool { return env.activeDials() == maxConcurrentDials })
	env.switchMaster(b.Addr())
	for _, c := range clients {
		c.expect(ok)
	}
	eventually(t, "all dials to finish", func() bool { return env.activeDials() == 0 })
}

func (env *testEnv) activeDials() (n int) {
	for _, l := range env.proxy.loops {
		env.runOnLoop(l, func(l *loop) { n += l.activeDials })
	}
	return n
}

// The master stalls in the middle of a large reply, and no other master becomes available.
func TestUnfinishedLargeReplyClosesClient(t *testing.T) {
	for _, fencedFirst := range []bool{false, true} {
		env, a, _ := newTwoNodeEnv(t, withLongFence, func(cfg *config.Config) { cfg.Hold.MaxWait = config.Duration(100 * time.Millisecond) })
		sendFirstPart, _ := replyInTwoParts(a, "GET", bulk(strings.Repeat("x", 2*maxBufferedReply)))
		c := env.dial()
		c.sendCommand("GET", "k")
		env.awaitCommand(a, "GET")
		if fencedFirst {
			env.fenceMaster()
		}
		close(sendFirstPart)
		for len(c.unreadInput) <= maxBufferedReply {
			must(t, c.fillBuffer())
		}
		if !fencedFirst {
			env.fenceMaster()
		}
		c.unreadInput = nil
		c.expectClosed()
		if n := env.counters().Closed["half_reply"]; n != 1 {
			t.Errorf("Closed[half_reply] = %d, want 1", n)
		}
	}
}

// A large command is not retained, so it cannot be resent. Only part of it reached the old master,
// so it was certainly not executed.
func TestInterruptedLargeCommandIsNotExecuted(t *testing.T) {
	env, a, b := newTwoNodeEnv(t)
	c := env.dial()
	c.doExpect(ok, "SET", "k", "1")
	half := strings.Repeat("x", 1<<20)
	c.send(fmt.Sprintf("*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$%d\r\n", 2*len(half)) + half)
	eventually(t, "part of the command to be sent", func() bool {
		streaming := false
		env.runOnLoop(env.proxy.loops[0], func(l *loop) {
			for _, slot := range l.slots {
				streaming = streaming || slot.session != nil && slot.session.in.partial == partialStreamed
			}
		})
		return streaming
	})
	env.switchMaster(b.Addr())
	c.send(half + "\r\n" + encodeCommand("GET k"))
	if got := c.expectPrefix("-MASTERDOWN "); !strings.Contains(got, "not executed") {
		t.Errorf("error %q does not say that the command was not executed", got)
	}
	c.expect("$-1\r\n")
	if a.Data()["k"] != "1" || len(receivedCommands(b)) != 1 {
		t.Errorf("the old master has %q, the new one received %q", a.Data()["k"], receivedCommands(b))
	}
}

// The whole command reached the old master, so it may have been executed.
func TestUnansweredLargeCommandIsUncertain(t *testing.T) {
	env, a, b := newTwoNodeEnv(t)
	a.Handle("SET", redistest.Hang)
	c := env.dial()
	c.send(string(command.Encode("SET", "k", strings.Repeat("x", 300000))) + encodeCommand("GET k"))
	env.awaitCommand(a, "SET")
	env.switchMaster(b.Addr())
	c.expectPrefix("-UNCERTAIN ")
	c.expect("$-1\r\n")
}

// A large command that arrives while there is no master is held and later sent in full.
func TestLargeCommandIsHeldIntact(t *testing.T) {
	env, _, b := newTwoNodeEnv(t)
	c := env.dial()
	c.doExpect(ok, "SET", "k", "1")
	env.fenceMaster()
	env.waitForViewApplied()
	value := strings.Repeat("x", 300000)
	c.sendCommand("SET", "k", value)
	c.sendCommand("GET", "k")
	env.switchMaster(b.Addr())
	c.expect(ok, bulk(value))
}

// If other commands follow a large command in the same write, its last bytes may stay in the
// pending queue. They must not be resent as a command, even if they look like one.
func TestTailOfLargeCommandIsNotResent(t *testing.T) {
	for _, inMulti := range []bool{false, true} {
		env, a, b := newTransactionalEnv(t)
		a.Handle("SET", redistest.Hang)
		c := env.dial()
		if inMulti {
			c.doExpect(ok, "MULTI")
		}
		value := strings.Repeat("\r\nGET tail\r\n", 40000)
		c.send(string(command.Encode("SET", "k", value)) + encodePipeline("GET a", "GET b"))
		env.awaitCommand(a, "SET")
		env.switchMaster(b.Addr())
		c.expectPrefix("-UNCERTAIN ")
		for range 2 {
			c.read()
		}
		for _, line := range receivedCommands(b) {
			if strings.Contains(line, "tail") {
				t.Fatalf("the new master received %q", truncateForLog(line))
			}
		}
		c.close()
	}
}

// The tick timer fires during a round that started before the tick was due, and its wakeup is
// merged with the one for a task. The tick must still run.
func TestTickIsNotLost(t *testing.T) {
	env, _, _ := newTwoNodeEnv(t, func(cfg *config.Config) {
		cfg.Hold.MaxWait = config.Duration(10 * tickInterval)
		cfg.Failover.FenceTimeout = config.Duration(2 * testTimeout)
	})
	c := env.dial()
	c.doExpect(pong, "PING")
	env.fenceMaster()
	c.send(encodeCommand("SET k 1"))
	eventually(t, "the client to be held", func() bool { return env.proxy.Stats().Masters[0].Waiting == 1 })
	env.runOnLoop(env.proxy.loops[0], func(l *loop) {
		l.resetTimer()
		l.timer.Stop()
		<-time.After(time.Until(l.nextTickAt.Time()))
		l.signal() // simulate the timer
		l.dispatch(l.wakeFD, 0, sys.EventRead)
	})
	c.expectPrefix("-MASTERDOWN ")
}
