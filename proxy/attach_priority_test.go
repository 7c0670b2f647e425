package proxy

import (
	"fmt"
	"testing"
	"time"

	"holdfast/internal/testkit/redistest"
)

// The FailoverReport must not be recorded before the loops have applied the new View.
func TestFailoverReportWaitsForLoops(t *testing.T) {
	env, a, b := newTwoNodeEnv(t)
	var clients []*client
	for i := range 20 {
		c := env.dial()
		c.doExpect(ok, "SET", fmt.Sprint(i), "x")
		clients = append(clients, c)
	}
	a.Handle("SET", redistest.Hang)
	uncertain := env.dial()
	uncertain.sendCommand("SET", "k", "x")
	env.awaitCommand(a, "SET k x")
	l := env.proxy.loops[0]
	reports := func() []FailoverReport { return env.proxy.Stats().Masters[0].Carried }
	loopBlocked, done := make(chan struct{}), make(chan struct{})
	l.post(func(l *loop) {
		close(loopBlocked)
		<-done
	})
	<-loopBlocked
	for i, c := range clients {
		c.sendCommand("GET", fmt.Sprint(i))
	}
	env.announceMaster(b.Addr())
	env.waitForServingView(b.Addr())
	eventually(t, "the failover report, or its task to be queued on the loop", func() bool {
		l.mu.Lock()
		defer l.mu.Unlock()
		return len(l.tasks) > 1 || len(reports()) > 0
	})
	// No client would be held if the new master's connection were ready within the loop's round.
	clientsHeld := make(chan struct{})
	b.OnRead(func(c *redistest.Conn, _ []byte) {
		select {
		case <-clientsHeld:
		case <-c.Done():
		}
	})
	close(done)
	eventually(t, "the clients to be held", func() bool { return int(env.proxy.listeners[0].master.waiting.Load()) >= len(clients) })
	close(clientsHeld)
	uncertain.expectPrefix("-UNCERTAIN ")
	for _, c := range clients {
		c.expect("$-1\r\n")
	}
	eventually(t, "the failover report", func() bool { return len(reports()) > 0 })
	if got := reports()[0]; got.From != a.Addr() || got.To != b.Addr() || got.Held != uint64(len(clients)) || got.Uncertain != 1 {
		t.Errorf("report = %+v, want a failover from a to b with all clients held and one uncertain write", got)
	}
}

// Other clients wait longer the more priority clients there are, but never more than
// maxPriorityWait.
func TestPriorityReconnectWaitIsBounded(t *testing.T) {
	start := readClock()
	for clients, maxWait := range map[int]time.Duration{1: priorityWaitBase + priorityWaitPerSession, 150: priorityWaitBase + 150*priorityWaitPerSession, 100000: maxPriorityWait} {
		reconnect := priorityReconnect{startedAt: start}
		for range clients {
			reconnect.add()
		}
		if reconnect.isOver(start.Add(maxWait - 1)) {
			t.Errorf("the wait for %d priority clients is shorter than %v", clients, maxWait)
		}
		if !reconnect.isOver(start.Add(maxWait)) {
			t.Errorf("the wait for %d priority clients is longer than %v", clients, maxWait)
		}
	}
}
