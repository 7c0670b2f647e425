package proxy

import (
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"holdfast/config"
	"holdfast/internal/redistest"
	"holdfast/internal/suite"
)

// stalledAre waits until so many shared upstreams are held up.
func (w *world) stalledAre(n int) {
	w.t.Helper()
	eventually(w.t, fmt.Sprint(n, " shared upstreams to be held up"), func() bool {
		stalled := 0
		w.upstreamsOf(func(u *upstream) {
			if u.shared.isStalled(time.Now()) {
				stalled++
			}
		})
		return stalled == n
	})
}

// TestNobodyWaitsBehindAStranger: however many commands hang, each on a shared
// upstream, others go on over another one, and come back when the first has caught up.
func TestNobodyWaitsBehindAStranger(t *testing.T) {
	onlyShared(t)
	w, a, _ := twoNodes(t)
	quick := w.dial()
	quick.want(ok, "SET", "k", "v")
	slow := w.shut(a, "GET", redistest.Raw("$4\r\nslow\r\n"))
	var waiting []*client
	for i := range 12 {
		c := w.dial()
		c.send(line("GET k"))
		eventually(t, "the command to arrive", func() bool { return a.CountCommands("GET") == i+1 })
		waiting = append(waiting, c)
		w.stalledAre(i + 1)
		quick.want(ok, "SET", "k", fmt.Sprint(i))
		w.dial().want(pong, "PING")
	}
	w.unmixed()
	slow.open()
	for _, c := range waiting {
		c.expect(bulk("slow"))
	}
	eventually(t, "all to be back on the first one", func() bool {
		for _, c := range append(waiting, quick) {
			c.want(pong, "PING")
		}
		busy := 0
		w.upstreamsOf(func(u *upstream) {
			if len(u.shared.members) > 1 { // those that said PING once and no more stay where they were
				busy++
			}
		})
		return busy == 1
	})
}

// TestWhoStandsBehindAStrangersCommandGoesOn, unless what he has sent writes: that
// is not sent twice.
func TestWhoStandsBehindAStrangersCommandGoesOn(t *testing.T) {
	onlyShared(t)
	w, a, _ := twoNodes(t)
	all := w.dialMany(20)
	for _, c := range all {
		c.want(pong, "PING")
	}
	writer, culprit := w.dial(), w.dial()
	writer.want(pong, "PING")
	slow := w.shut(a, "GET", redistest.Raw("$4\r\nslow\r\n"))
	culprit.send(lines("GET k", "ECHO mine"))
	w.await(a, "GET")
	writer.send(lines("ECHO 1", "SET k v", "ECHO 2"))
	for i, c := range all {
		c.send(lines(fmt.Sprint("ECHO ", i), "PING"))
	}
	newcomers := w.dialMany(5)
	for _, c := range newcomers {
		c.send(lines("CLIENT SETNAME new", "CLIENT SETINFO lib-name x", "PING"))
	}
	for _, c := range newcomers {
		c.expect(ok, ok, pong)
		c.want(bulk("new"), "CLIENT", "GETNAME")
	}
	for i, c := range all {
		c.expect(bulk(fmt.Sprint(i)), pong)
		c.want(pong, "PING")
	}
	w.unmixed()
	slow.open()
	culprit.expect(bulk("slow"), bulk("mine"))
	writer.expect(bulk("1"), ok, bulk("2"))
	if n := a.CountCommands("SET"); n != 1 {
		t.Errorf("SET was sent %d times", n)
	}
	for i, c := range all {
		c.want(bulk(fmt.Sprint(i)), "ECHO", fmt.Sprint(i)) // and what they had left comes to nobody
	}
}

// TestABusyNodeIsNotAskedTwice: as long as it answers nobody, no more than one client
// goes ahead.
func TestABusyNodeIsNotAskedTwice(t *testing.T) {
	suite.Timing(t, "needs the replies within 50 ms of each other")
	onlyShared(t)
	node := realRedis(t, "--enable-debug-command", "yes")
	w := newWorld(t, node.Addr)
	all := w.dialMany(50)
	for _, c := range all {
		c.want(pong, "PING")
	}
	all[0].cmd("DEBUG", "SLEEP", "0.5")
	for _, c := range all[1:] {
		c.cmd("ECHO", "x")
	}
	for _, c := range all[1:] {
		c.expect(bulk("x"))
	}
	if n := w.counters().Resent; n > 3 {
		t.Errorf("%d commands were sent twice", n)
	}
}

// TestReadsGoOnWhileWritesArePaused: as they do on connections of their own, however
// many clients write, or say what replicas get, too. These wait with each other.
func TestReadsGoOnWhileWritesArePaused(t *testing.T) {
	for _, say := range []string{"INCR n", "PFCOUNT h", "PUBLISH c m"} {
		t.Run(say, func(t *testing.T) {
			node := realRedis(t)
			w := newWorld(t, node.Addr)
			readers, writers := w.dialMany(5), w.dialMany(30)
			readers[0].want(ok, "SET", "k", "v")
			w.do(node, "CLIENT", "PAUSE", "60000", "WRITE")
			for _, c := range writers {
				c.send(line(say))
				for _, r := range readers {
					r.want(bulk("v"), "GET", "k")
				}
				eventually(t, "all answers that are to come to be overdue", func() bool {
					overdue := true
					w.upstreamsOf(func(u *upstream) {
						overdue = overdue && (u.shared.replyOrder.empty() || u.shared.isStalled(time.Now()))
					})
					return overdue
				})
			}
			if n := w.p.Stats().Upstreams; mode == config.Shared && n > len(writers)/2 {
				t.Errorf("%d connections are in use", n)
			}
			w.do(node, "CLIENT", "UNPAUSE")
			for _, c := range writers {
				c.expectPrefix(":")
			}
			if got := w.do(node, "GET", "n"); say == "INCR n" && got != "30" {
				t.Errorf("%v of 30 writes were made", got)
			}
		})
	}
}

// TestManyWhoAskForMuchAreAnsweredOnce: the replies to each of them take long, and all of them
// together much longer; to ask for anything again elsewhere would only add to that.
func TestManyWhoAskForMuchAreAnsweredOnce(t *testing.T) {
	suite.Timing(t, "needs a reply every 50 ms of real time")
	onlyShared(t)
	w := newWorld(t, realRedis(t).Addr)
	value := strings.Repeat("v", 16<<10)
	w.dial().want(ok, "SET", "k", value)
	const each = 100
	all := w.together(30, func(int) string { return strings.Repeat(line("GET k"), each) })
	var reading sync.WaitGroup
	for _, c := range all {
		reading.Go(func() {
			for range each {
				if c.read() != bulk(value) {
					t.Error("a wrong value")
					return
				}
			}
		})
	}
	reading.Wait()
	if n := w.counters().Resent; n > uint64(len(all)*each/2) {
		t.Errorf("%d commands were sent twice", n)
	}
}
