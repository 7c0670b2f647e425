package proxy

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"holdfast/config"
	"holdfast/internal/redistest"
	"holdfast/internal/suite"
	"holdfast/sentinel"
)

// Clients blocked in XREAD with the id $ must reach the new master before any writer does, on any
// loop. Otherwise they miss entries.
func TestStreamReadersReconnectBeforeWriters(t *testing.T) {
	suite.Timing(t, "the readers must reconnect within the one second that writers wait for them")
	env, c := newClusterEnv(t, config.Promoted, func(cfg *config.Config) { cfg.Limits.Loops = 2 })
	old := c.Nodes[0]
	writer := env.dial()
	writer.doExpect(pong, "PING")
	var readers []*client
	for range 150 {
		r := env.dial()
		r.send(encodeCommand("XREAD BLOCK 15000 STREAMS s $"))
		readers = append(readers, r)
	}
	env.waitForBlockedClients(old, len(readers))
	failoverErr := make(chan error, 1)
	go func() { failoverErr <- c.Failover(env.ctx) }()
	env.waitForView("not serving", func(v *sentinel.View) bool { return !v.Serving() })
	id := writer.do("XADD", "s", "*", "f", "v")
	if err := <-failoverErr; err != nil {
		t.Fatal(err)
	}
	missed := 0
	for _, r := range readers {
		if !strings.Contains(r.read(), id) {
			missed++
		}
	}
	if missed > 0 {
		t.Errorf("%d of %d readers missed the entry", missed, len(readers))
	}
}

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
	env.switchMaster(b.Addr())
	eventually(t, "the failover report, or its task to be queued on the loop", func() bool {
		l.mu.Lock()
		defer l.mu.Unlock()
		return len(l.tasks) > 1 || len(reports()) > 0
	})
	close(done)
	uncertain.expectPrefix("-UNCERTAIN ")
	for _, c := range clients {
		c.expect("$-1\r\n")
	}
	eventually(t, "the failover report", func() bool { return len(reports()) > 0 })
	if got := reports()[0]; got.From != a.Addr() || got.To != b.Addr() || got.Held != uint64(len(clients)) || got.Uncertain != 1 {
		t.Errorf("report = %+v, want a failover from a to b with all clients held and one uncertain write", got)
	}
}

// Blocked readers also reconnect first if their upstreams close before the View changes.
func TestStreamReadersReconnectFirstAfterMasterLoss(t *testing.T) {
	suite.Timing(t, "the readers must reconnect within the one second that writers wait for them")
	numReaders := 150
	if tlsEverywhere { // on a busy machine, 150 TLS handshakes may take longer than writers wait
		numReaders = 20
	}
	for name, loseMaster := range map[string]func(*testEnv, *redistest.Node, string){
		"still running": func(*testEnv, *redistest.Node, string) {},
		"demoted": func(env *testEnv, n *redistest.Node, to string) {
			host, port, _ := strings.Cut(to, ":")
			env.doOnNode(n, "REPLICAOF", host, port)
			env.waitForBlockedClients(n, 0)
		},
		"killed": func(env *testEnv, n *redistest.Node, to string) { n.Kill() },
	} {
		t.Run(name, func(t *testing.T) {
			one, two := startRedis(t), startRedis(t)
			env := newTestEnv(t, one.Addr, func(cfg *config.Config) { cfg.Limits.Loops = 2 })
			writers := []*client{env.dial(), env.dial(), env.dial(), env.dial()}
			for _, c := range writers {
				c.doExpect(pong, "PING")
			}
			var readers []*client
			for range numReaders {
				r := env.dial()
				r.send(encodeCommand("XREAD BLOCK 5000 STREAMS s $"))
				readers = append(readers, r)
			}
			env.waitForBlockedClients(one, len(readers))
			loseMaster(env, one, two.Addr)
			env.announceMaster(two.Addr)
			env.waitUntilServing(two.Addr)
			for _, c := range writers {
				c.sendCommand("XADD", "s", "*", "f", "v")
			}
			first := writers[0].read()
			for _, c := range writers[1:] {
				first = min(first, c.read())
			}
			missed := 0
			for _, r := range readers {
				if !strings.Contains(r.read(), first) {
					missed++
				}
			}
			if missed > 0 {
				t.Errorf("%d of %d readers missed the first entry", missed, len(readers))
			}
		})
	}
}

// Other clients wait longer the more priority clients there are, but never more than
// maxPriorityWait.
func TestPriorityReconnectWaitIsBounded(t *testing.T) {
	start := time.Now()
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
