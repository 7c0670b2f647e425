package proxy

import (
	"fmt"
	"strings"
	"testing"

	"holdfast/config"
	"holdfast/internal/testkit/redistest"
)

// TestDisconnectDuringLargeReplyDoesNotAffectOthers disconnects a client in the middle of its
// reply. The rest of that reply must be discarded, and later replies must reach their clients.
func TestDisconnectDuringLargeReplyDoesNotAffectOthers(t *testing.T) {
	disableStallRerouting(t)
	for _, size := range []int{1000, maxBufferedReply - 10, maxBufferedReply + 10, 1 << 20, 5 << 20} {
		t.Run(fmt.Sprint(size), func(t *testing.T) {
			env, a, _ := newTwoNodeEnv(t)
			env.ignoreSilence()
			value := strings.Repeat("m", size)
			halfSent, sendRest := make(chan struct{}), make(chan struct{})
			a.Handle("GET", func(c *redistest.Conn, args []string) {
				frame := bulk(value)
				c.WriteRaw([]byte(frame[:len(frame)/2]))
				if c.Flush() != nil {
					return
				}
				close(halfSent)
				select {
				case <-sendRest:
				case <-c.Done():
				}
				c.WriteRaw([]byte(frame[len(frame)/2:]))
			})
			c := env.dial()
			c.send(encodePipeline("GET k", "ECHO mine"))
			<-halfSent
			others := env.dialManyAndSend(10, func(i int) string { return encodePipeline(fmt.Sprint("ECHO ", i), fmt.Sprintf("SET k%d %d", i, i)) })
			eventually(t, "all commands to be in flight", func() bool { return env.counters().Accepted >= 22 && !env.hasUnsentCommands() })
			c.reset()
			eventually(t, "the client to be closed", func() bool { return env.proxy.Stats().Clients == len(others) })
			close(sendRest)
			for i, o := range others {
				o.expect(bulk(fmt.Sprint(i)), ok)
			}
			if st := env.counters(); st.Unexpected > 0 || st.Refused["uncertain"] > 0 {
				t.Errorf("counters = %+v, want no unexpected replies or uncertain commands", st)
			}
		})
	}
}

// TestLargeRepliesReachRightClient interleaves large replies with other clients' small ones.
func TestLargeRepliesReachRightClient(t *testing.T) {
	node := startRedis(t)
	env := newTestEnv(t, node.Addr)
	sizes := []int{0, 1, maxBufferedReply - 20, maxBufferedReply, maxBufferedReply + 1, readBufferSize - 30, readBufferSize, readBufferSize + 1, 1 << 20}
	for i, n := range sizes {
		env.dial().doExpect(ok, "SET", fmt.Sprint("k", i), strings.Repeat(fmt.Sprint(i%10), n))
	}
	stop, results := make(chan struct{}), make(chan string)
	const numWorkers = 4
	for i := range numWorkers {
		go env.runCounterWorkload(env.dial(), fmt.Sprint("n", i), stop, results)
	}
	for round := range 20 {
		c := env.dial()
		c.doExpect(pong, "PING")
		var cmds []string
		for i := range sizes {
			cmds = append(cmds, fmt.Sprint("GET k", i), fmt.Sprint("ECHO ", round))
		}
		c.send(encodePipeline(cmds...))
		for i, n := range sizes {
			c.expect(bulk(strings.Repeat(fmt.Sprint(i%10), n)), bulk(fmt.Sprint(round)))
		}
	}
	close(stop)
	for range numWorkers {
		if failure := <-results; failure != "" {
			t.Error(failure)
		}
	}
}

// TestSlowReaderDoesNotDelayOthers checks that a client that does not read delays no other client,
// and gets all its replies once it reads.
func TestSlowReaderDoesNotDelayOthers(t *testing.T) {
	node := startRedis(t)
	env := newTestEnv(t, node.Addr, func(cfg *config.Config) { cfg.Limits.ClientBuffer = 64 << 10 })
	value := strings.Repeat("v", 60000) // small enough never to pin the client
	env.dial().doExpect(ok, "SET", "k", value)
	slow, quick := env.dial(), env.dial()
	quick.doExpect(pong, "PING")
	const numRequests = 300
	slow.send(strings.Repeat(encodeCommand("GET k"), numRequests))
	eventually(t, "the slow client's socket to fill", func() bool { _, out := env.largestBuffers(); return out > 64<<10 })
	for i := range 200 {
		quick.doExpect(integer(i+1), "INCR", "n")
	}
	for range 3 { // new clients are served too
		env.dial().doExpect(pong, "PING")
	}
	for i := range numRequests {
		if got := slow.read(); got != bulk(value) {
			t.Fatalf("reply %d = %q, want the stored value", i, truncateForLog(got))
		}
	}
	slow.doExpect(pong, "PING")
	if st := env.counters(); st.Closed["slow"] > 0 {
		t.Errorf("closed clients = %+v, want none closed as slow", st.Closed)
	}
}

// TestSlowReaderThrottlesItsUpstream checks that back pressure reaches Redis when a slow client is
// alone on its upstream.
func TestSlowReaderThrottlesItsUpstream(t *testing.T) {
	node := startRedis(t)
	env := newTestEnv(t, node.Addr, func(cfg *config.Config) { cfg.Limits.ClientBuffer = 64 << 10 })
	value := strings.Repeat("v", 60000)
	slow := env.dial()
	slow.doExpect(ok, "SET", "k", value)
	const numRequests = 1500
	go slow.nc.Write([]byte(strings.Repeat(encodeCommand("GET k"), numRequests)))
	eventually(t, "the slow client's socket to fill", func() bool { _, out := env.largestBuffers(); return out > 64<<10 })
	if _, out := env.largestBuffers(); out > 16<<20 {
		t.Errorf("%d bytes are buffered for the slow client, want at most 16 MiB", out)
	}
	for i := range numRequests {
		if got := slow.read(); got != bulk(value) {
			t.Fatalf("reply %d = %q, want the stored value", i, truncateForLog(got))
		}
	}
}

// TestDrainOfSharedSessions checks that a drain answers commands in flight, closes idle clients and
// leaves no upstream open.
func TestDrainOfSharedSessions(t *testing.T) {
	disableStallRerouting(t)
	env, a, _ := newTwoNodeEnv(t, withLongDrainTimeout)
	idle := env.dial()
	idle.doExpect(ok, "SET", "k", "v")
	gate := env.gateCommand(a, "GET", redistest.Raw("$4\r\nslow\r\n"))
	clients := env.dialManyAndSend(8, func(i int) string { return encodePipeline("GET k", fmt.Sprint("ECHO ", i)) })
	eventually(t, "all commands to be in flight", func() bool { return env.counters().Accepted >= 17 && !env.hasUnsentCommands() })
	done := env.startDrain()
	gate.open()
	idle.expectClosed()
	for i, c := range clients {
		c.expect(bulk("slow"), bulk(fmt.Sprint(i)))
		c.expectClosed()
	}
	env.waitForDrain(done)
	if st := env.proxy.Stats(); st.Shared != 0 || st.Upstreams != 0 {
		t.Errorf("%d upstreams, %d shared; want none", st.Upstreams, st.Shared)
	}
}

// TestHalfClosedSharedClientGetsReplies also checks that the half-close affects no other client.
func TestHalfClosedSharedClientGetsReplies(t *testing.T) {
	env := newTestEnv(t, startRedis(t).Addr)
	bystander := env.dial()
	bystander.doExpect(pong, "PING")
	for i := range 20 {
		c := env.dial()
		c.send(encodePipeline("SET k "+fmt.Sprint(i), "GET k", "INCR n", "ECHO end"))
		c.closeWrite()
		c.expect(ok, bulk(fmt.Sprint(i)), integer(i+1), bulk("end"))
		c.expectClosed()
		bystander.doExpect(pong, "PING")
	}
}
