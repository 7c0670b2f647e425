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

// TestReadersOfAStreamMissNothing: who waits with $ is back on the new master before
// anybody writes there, in whatever loop.
func TestReadersOfAStreamMissNothing(t *testing.T) {
	suite.Timing(t, "needs the readers to reconnect within the second that writers wait for them")
	w, c := realCluster(t, config.Promoted, func(cfg *config.Config) { cfg.Limits.Loops = 2 })
	old := c.Nodes[0]
	writer := w.dial()
	writer.want(pong, "PING")
	var readers []*client
	for range 150 {
		r := w.dial()
		r.send(line("XREAD BLOCK 15000 STREAMS s $"))
		readers = append(readers, r)
	}
	w.blocked(old, len(readers))
	failed := make(chan error, 1)
	go func() { failed <- c.Failover(w.ctx) }()
	w.believe("not serving", func(v *sentinel.View) bool { return !v.Serving() })
	id := writer.ask("XADD", "s", "*", "f", "v")
	if err := <-failed; err != nil {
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

// TestAccountOfAFailoverIsTakenAtItsEnd: not before the loops have heard of it.
func TestAccountOfAFailoverIsTakenAtItsEnd(t *testing.T) {
	w, a, b := twoNodes(t)
	var clients []*client
	for i := range 20 {
		c := w.dial()
		c.want(ok, "SET", fmt.Sprint(i), "x")
		clients = append(clients, c)
	}
	a.Handle("SET", redistest.Hang)
	unsure := w.dial()
	unsure.cmd("SET", "k", "x")
	w.await(a, "SET k x")
	l := w.p.loops[0]
	carried := func() []FailoverReport { return w.p.Stats().Masters[0].Carried }
	entered, done := make(chan struct{}), make(chan struct{})
	l.post(func(l *loop) {
		close(entered)
		<-done
	})
	<-entered
	for i, c := range clients {
		c.cmd("GET", fmt.Sprint(i))
	}
	w.move(b.Addr())
	eventually(t, "the account, or a loop that is awaited", func() bool {
		l.mu.Lock()
		defer l.mu.Unlock()
		return len(l.tasks) > 1 || len(carried()) > 0
	})
	close(done)
	unsure.expectPrefix("-UNCERTAIN ")
	for _, c := range clients {
		c.expect("$-1\r\n")
	}
	eventually(t, "the account", func() bool { return len(carried()) > 0 })
	if got := carried()[0]; got.From != a.Addr() || got.To != b.Addr() || got.Held != uint64(len(clients)) || got.Uncertain != 1 {
		t.Errorf("%+v", got)
	}
}

// TestReadersMissNothingHoweverTheMasterIsLost: they are back first, too, when it was
// their connections that ended first.
func TestReadersMissNothingHoweverTheMasterIsLost(t *testing.T) {
	suite.Timing(t, "needs the readers to reconnect within the second that writers wait for them")
	many := 150
	if secured { // as many handshakes may take longer than writers wait for them, on a busy machine
		many = 20
	}
	for name, lose := range map[string]func(*world, *redistest.Node, string){
		"named": func(*world, *redistest.Node, string) {},
		"demoted": func(w *world, n *redistest.Node, to string) {
			host, port, _ := strings.Cut(to, ":")
			w.do(n, "REPLICAOF", host, port)
			w.blocked(n, 0)
		},
		"killed": func(w *world, n *redistest.Node, to string) { n.Kill() },
	} {
		t.Run(name, func(t *testing.T) {
			one, two := realRedis(t), realRedis(t)
			w := newWorld(t, one.Addr, func(cfg *config.Config) { cfg.Limits.Loops = 2 })
			writers := []*client{w.dial(), w.dial(), w.dial(), w.dial()}
			for _, c := range writers {
				c.want(pong, "PING")
			}
			var readers []*client
			for range many {
				r := w.dial()
				r.send(line("XREAD BLOCK 5000 STREAMS s $"))
				readers = append(readers, r)
			}
			w.blocked(one, len(readers))
			lose(w, one, two.Addr)
			w.name(two.Addr)
			w.serving(two.Addr)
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

// TestVanguardKeepsOthersForASecondAtMost: however many they are, and one for less.
func TestVanguardKeepsOthersForASecondAtMost(t *testing.T) {
	begun := time.Now()
	for clients, most := range map[int]time.Duration{1: priorityWaitBase + priorityWaitPerSession, 150: priorityWaitBase + 150*priorityWaitPerSession, 100000: maxPriorityWait} {
		v := priorityReconnect{startedAt: begun}
		for range clients {
			v.add()
		}
		if v.isOver(begun.Add(most - 1)) {
			t.Errorf("%d clients had less than %v", clients, most)
		}
		if !v.isOver(begun.Add(most)) {
			t.Errorf("%d clients keep the others for more than %v", clients, most)
		}
	}
}
