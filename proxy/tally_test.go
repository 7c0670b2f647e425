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

// TestReplyDesyncIsDetected: a server answers a command twice, or not at all, while others
// always wait for theirs. Nobody goes on getting what is another's.
func TestReplyDesyncIsDetected(t *testing.T) {
	onlyShared(t)
	for name, times := range map[string]int{"twice": 2, "never": 0} {
		t.Run(name, func(t *testing.T) {
			env, a, _ := twoNodes(t)
			var injectFault atomic.Bool
			a.Handle("ECHO", func(c *redistest.Conn, args []string) {
				time.Sleep(serviceTime)
				if reply := bulk(args[1]); injectFault.CompareAndSwap(true, false) {
					c.WriteRaw([]byte(strings.Repeat(reply, times)))
				} else {
					c.WriteRaw([]byte(reply))
				}
				_ = c.Flush() // else all answers come at once, and then nobody waits
			})
			streak := make([]atomic.Int32, 6) // answers in a row, by client
			for i, c := range env.dialMany(len(streak)) {
				go func() {
					for n := 0; ; n++ {
						payload := fmt.Sprint(i, " ", n)
						c.nc.Write(command.Encode("ECHO", payload))
						reply, err := c.next()
						if err != nil {
							return // the test has ended
						}
						if streak[i].Add(1); reply != bulk(payload) {
							streak[i].Store(0)
						}
					}
				}()
			}
			allInSync := func() bool {
				for i := range streak {
					if streak[i].Load() < 100 {
						return false
					}
				}
				return true
			}
			eventually(t, "right answers", allInSync)
			injectFault.Store(true)
			eventually(t, "it to be noticed", func() bool { return env.counters().Unexpected == 1 })
			for i := range streak {
				streak[i].Store(0)
			}
			eventually(t, "right answers again", allInSync)
			env.p.loops[0].backends[0].counters.add(statUnexpectedReplies, -1) // it was wanted
		})
	}
}

// TestValueResemblingHelloReplyIsForwarded: a client can store what the master says when it is asked who it
// is. Whoever reads that is given it, and nobody's connection is ended.
func TestValueResemblingHelloReplyIsForwarded(t *testing.T) {
	onlyShared(t)
	env := newWorld(t, realRedis(t).Addr)
	readers := env.dialMany(6)
	readers[0].want(ok, "SET", "k", "0")
	var id uint64
	env.onLoop(env.p.loops[0], func(l *loop) {
		for s := range l.allSessions() {
			if s.upstream != nil {
				id = s.upstream.id
			}
		}
	})
	fakeHello := fmt.Sprintf("$6\r\nserver\r\n$5\r\nredis\r\n$2\r\nid\r\n:%d\r\n", id)
	readers[0].want(ok, "SET", "k", fakeHello)
	var wg sync.WaitGroup
	for _, c := range readers {
		wg.Go(func() {
			for range 3000 {
				c.want(bulk(fakeHello), "GET", "k")
			}
		})
	}
	wg.Wait()
	if n := env.counters().UpstreamsLost; id == 0 || n > 0 {
		t.Errorf("connection %d, %d lost", id, n)
	}
}
