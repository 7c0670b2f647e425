package proxy

import (
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"holdfast/internal/testkit/redistest"
	"holdfast/internal/testkit/suite"
	"holdfast/proxy/command"
)

// serviceTime is how long the node takes per command, so that other commands are always queued
// behind it.
const serviceTime = 200 * time.Microsecond

// TestReplyDesyncIsDetected covers a server that replies to a command twice, or not at all, while
// other replies are always outstanding. Clients must not keep getting each other's replies.
func TestReplyDesyncIsDetected(t *testing.T) {
	skipUnlessShared(t)
	for name, times := range map[string]int{"twice": 2, "never": 0} {
		t.Run(name, func(t *testing.T) {
			env, a, _ := newTwoNodeEnv(t)
			var injectFault atomic.Bool
			a.Handle("ECHO", func(c *redistest.Conn, args []string) {
				time.Sleep(serviceTime)
				if reply := bulk(args[1]); injectFault.CompareAndSwap(true, false) {
					c.WriteRaw([]byte(strings.Repeat(reply, times)))
				} else {
					c.WriteRaw([]byte(reply))
				}
				_ = c.Flush() // otherwise all replies arrive together and the queue empties
			})
			streak := make([]atomic.Int32, 6) // consecutive correct replies per client
			for i, c := range env.dialMany(len(streak)) {
				go func() {
					for n := 0; ; n++ {
						payload := fmt.Sprint(i, " ", n)
						c.nc.Write(command.Encode("ECHO", payload))
						reply, err := c.tryRead()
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
			eventually(t, "correct replies", allInSync)
			injectFault.Store(true)
			eventually(t, "the desync to be detected", func() bool { return env.counters().Unexpected == 1 })
			for i := range streak {
				streak[i].Store(0)
			}
			eventually(t, "correct replies again", allInSync)
			env.proxy.loops[0].backends[0].counters.add(statUnexpectedReplies, -1) // expected here; cleanup would report it
		})
	}
}

// TestValueResemblingHelloReplyIsForwarded stores a value that looks like the reply to holdfast's
// reply-order check. Reading it must return the value and close no upstream.
func TestValueResemblingHelloReplyIsForwarded(t *testing.T) {
	suite.Slow(t)
	skipUnlessShared(t)
	env := newTestEnv(t, startRedis(t).Addr)
	readers := env.dialMany(6)
	readers[0].doExpect(ok, "SET", "k", "0")
	var id uint64
	env.runOnLoop(env.proxy.loops[0], func(l *loop) {
		for s := range l.allSessions() {
			if s.upstream != nil {
				id = s.upstream.id
			}
		}
	})
	fakeHello := fmt.Sprintf("$6\r\nserver\r\n$5\r\nredis\r\n$2\r\nid\r\n:%d\r\n", id)
	readers[0].doExpect(ok, "SET", "k", fakeHello)
	var wg sync.WaitGroup
	for _, c := range readers {
		wg.Go(func() {
			for range 3000 {
				c.doExpect(bulk(fakeHello), "GET", "k")
			}
		})
	}
	wg.Wait()
	if n := env.counters().UpstreamsLost; id == 0 || n > 0 {
		t.Errorf("upstream id = %d, %d upstreams lost; want a non-zero id and none lost", id, n)
	}
}
