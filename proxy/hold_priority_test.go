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

// TestStreamReadersReconnectBeforeWriters: who waits with $ is back on the new master before
// anybody writes there, in whatever loop.
func TestStreamReadersReconnectBeforeWriters(t *testing.T) {
	suite.Timing(t, "needs the readers to reconnect within the second that writers wait for them")
	env, c := realCluster(t, config.Promoted, func(cfg *config.Config) { cfg.Limits.Loops = 2 })
	old := c.Nodes[0]
	writer := env.dial()
	writer.want(pong, "PING")
	var readers []*client
	for range 150 {
		r := env.dial()
		r.send(line("XREAD BLOCK 15000 STREAMS s $"))
		readers = append(readers, r)
	}
	env.blocked(old, len(readers))
	failoverErr := make(chan error, 1)
	go func() { failoverErr <- c.Failover(env.ctx) }()
	env.believe("not serving", func(v *sentinel.View) bool { return !v.Serving() })
	id := writer.ask("XADD", "s", "*", "f", "v")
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

// TestFailoverReportWaitsForLoops: not before the loops have heard of it.
func TestFailoverReportWaitsForLoops(t *testing.T) {
	env, a, b := twoNodes(t)
	var clients []*client
	for i := range 20 {
		c := env.dial()
		c.want(ok, "SET", fmt.Sprint(i), "x")
		clients = append(clients, c)
	}
	a.Handle("SET", redistest.Hang)
	uncertain := env.dial()
	uncertain.cmd("SET", "k", "x")
	env.await(a, "SET k x")
	l := env.p.loops[0]
	reports := func() []FailoverReport { return env.p.Stats().Masters[0].Carried }
	loopBlocked, done := make(chan struct{}), make(chan struct{})
	l.post(func(l *loop) {
		close(loopBlocked)
		<-done
	})
	<-loopBlocked
	for i, c := range clients {
		c.cmd("GET", fmt.Sprint(i))
	}
	env.move(b.Addr())
	eventually(t, "the account, or a loop that is awaited", func() bool {
		l.mu.Lock()
		defer l.mu.Unlock()
		return len(l.tasks) > 1 || len(reports()) > 0
	})
	close(done)
	uncertain.expectPrefix("-UNCERTAIN ")
	for _, c := range clients {
		c.expect("$-1\r\n")
	}
	eventually(t, "the account", func() bool { return len(reports()) > 0 })
	if got := reports()[0]; got.From != a.Addr() || got.To != b.Addr() || got.Held != uint64(len(clients)) || got.Uncertain != 1 {
		t.Errorf("%+v", got)
	}
}

// TestStreamReadersReconnectFirstAfterMasterLoss: they are back first, too, when it was
// their connections that ended first.
func TestStreamReadersReconnectFirstAfterMasterLoss(t *testing.T) {
	suite.Timing(t, "needs the readers to reconnect within the second that writers wait for them")
	numReaders := 150
	if secured { // as many handshakes may take longer than writers wait for them, on a busy machine
		numReaders = 20
	}
	for name, loseMaster := range map[string]func(*world, *redistest.Node, string){
		"named": func(*world, *redistest.Node, string) {},
		"demoted": func(env *world, n *redistest.Node, to string) {
			host, port, _ := strings.Cut(to, ":")
			env.do(n, "REPLICAOF", host, port)
			env.blocked(n, 0)
		},
		"killed": func(env *world, n *redistest.Node, to string) { n.Kill() },
	} {
		t.Run(name, func(t *testing.T) {
			one, two := realRedis(t), realRedis(t)
			env := newWorld(t, one.Addr, func(cfg *config.Config) { cfg.Limits.Loops = 2 })
			writers := []*client{env.dial(), env.dial(), env.dial(), env.dial()}
			for _, c := range writers {
				c.want(pong, "PING")
			}
			var readers []*client
			for range numReaders {
				r := env.dial()
				r.send(line("XREAD BLOCK 5000 STREAMS s $"))
				readers = append(readers, r)
			}
			env.blocked(one, len(readers))
			loseMaster(env, one, two.Addr)
			env.name(two.Addr)
			env.serving(two.Addr)
			for _, c := range writers {
				c.cmd("XADD", "s", "*", "f", "v")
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

// TestPriorityReconnectWaitIsBounded: however many they are, and one for less.
func TestPriorityReconnectWaitIsBounded(t *testing.T) {
	start := time.Now()
	for clients, maxWait := range map[int]time.Duration{1: priorityWaitBase + priorityWaitPerSession, 150: priorityWaitBase + 150*priorityWaitPerSession, 100000: maxPriorityWait} {
		v := priorityReconnect{startedAt: start}
		for range clients {
			v.add()
		}
		if v.isOver(start.Add(maxWait - 1)) {
			t.Errorf("%d clients had less than %v", clients, maxWait)
		}
		if !v.isOver(start.Add(maxWait)) {
			t.Errorf("%d clients keep the others for more than %v", clients, maxWait)
		}
	}
}
