package proxy

import (
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"holdfast/internal/redistest"
	"holdfast/proxy/command"
)

// serviceTime is for how long a node is busy with a command: some others always wait behind it.
const serviceTime = 200 * time.Microsecond

// TestAnswersOutOfStep: a server answers a command twice, or not at all, while others
// always wait for theirs. Nobody goes on getting what is another's.
func TestAnswersOutOfStep(t *testing.T) {
	onlyShared(t)
	for name, times := range map[string]int{"twice": 2, "never": 0} {
		t.Run(name, func(t *testing.T) {
			w, a, _ := twoNodes(t)
			var slips atomic.Bool
			a.Handle("ECHO", func(c *redistest.Conn, args []string) {
				time.Sleep(serviceTime)
				if answer := bulk(args[1]); slips.CompareAndSwap(true, false) {
					c.WriteRaw([]byte(strings.Repeat(answer, times)))
				} else {
					c.WriteRaw([]byte(answer))
				}
				_ = c.Flush() // else all answers come at once, and then nobody waits
			})
			right := make([]atomic.Int32, 6) // answers in a row, by client
			for i, c := range w.dialMany(len(right)) {
				go func() {
					for n := 0; ; n++ {
						word := fmt.Sprint(i, " ", n)
						c.nc.Write(command.Encode("ECHO", word))
						answer, err := c.next()
						if err != nil {
							return // the test has ended
						}
						if right[i].Add(1); answer != bulk(word) {
							right[i].Store(0)
						}
					}
				}()
			}
			allRight := func() bool {
				for i := range right {
					if right[i].Load() < 100 {
						return false
					}
				}
				return true
			}
			eventually(t, "right answers", allRight)
			slips.Store(true)
			eventually(t, "it to be noticed", func() bool { return w.counters().Unexpected == 1 })
			for i := range right {
				right[i].Store(0)
			}
			eventually(t, "right answers again", allRight)
			w.p.loops[0].backends[0].counters.add(statUnexpectedReplies, -1) // it was wanted
		})
	}
}

// TestDataAreNoIntroduction: a client can store what the master says when it is asked who it
// is. Whoever reads that is given it, and nobody's connection is ended.
func TestDataAreNoIntroduction(t *testing.T) {
	onlyShared(t)
	w := newWorld(t, realRedis(t).Addr)
	readers := w.dialMany(6)
	readers[0].want(ok, "SET", "k", "0")
	var id uint64
	w.onLoop(w.p.loops[0], func(l *loop) {
		for s := range l.allSessions() {
			if s.upstream != nil {
				id = s.upstream.id
			}
		}
	})
	look := fmt.Sprintf("$6\r\nserver\r\n$5\r\nredis\r\n$2\r\nid\r\n:%d\r\n", id)
	readers[0].want(ok, "SET", "k", look)
	var all sync.WaitGroup
	for _, c := range readers {
		all.Go(func() {
			for range 3000 {
				c.want(bulk(look), "GET", "k")
			}
		})
	}
	all.Wait()
	if n := w.counters().UpstreamsLost; id == 0 || n > 0 {
		t.Errorf("connection %d, %d lost", id, n)
	}
}
