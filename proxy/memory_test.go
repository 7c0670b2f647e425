package proxy

import (
	"bytes"
	"crypto/sha256"
	"fmt"
	"io"
	"runtime"
	"strings"
	"testing"
	"time"

	"holdfast/config"
	"holdfast/internal/testkit/redistest"
	"holdfast/internal/testkit/suite"
	"holdfast/proxy/command"
)

// largestBuffers returns the capacities, in bytes, of the largest input buffer and the largest
// output buffer of any session.
func (env *testEnv) largestBuffers() (in, out int) {
	for _, l := range env.proxy.loops {
		env.runOnLoop(l, func(l *loop) {
			for _, slot := range l.slots {
				if s := slot.session; s != nil {
					out = max(out, cap(s.out.buf))
					in = max(in, cap(s.in.buf))
					if s.pending != nil {
						in = max(in, s.pending.Capacity())
					}
				}
			}
		})
	}
	return in, out
}

// The test sends a huge value in both directions and samples the buffer sizes during the transfer.
func TestHugeValuesAreStreamed(t *testing.T) {
	suite.Slow(t)
	size := 100 << 20
	if testing.Short() {
		size = 20 << 20
	}
	node := startRedis(t)
	env := newTestEnv(t, node.Addr)
	c := env.dial()
	c.doExpect(pong, "PING")
	block := bytes.Repeat([]byte("0123456789abcdef"), 4<<10)
	peak := 0
	sample := func(offset int) {
		if offset%(4<<20) == 0 {
			in, out := env.largestBuffers()
			peak = max(peak, in, out)
		}
	}
	c.send(fmt.Sprintf("*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$%d\r\n", size))
	sum := sha256.New()
	for offset := 0; offset < size; offset += len(block) {
		block[0]++
		sum.Write(block)
		c.send(string(block))
		sample(offset)
	}
	c.send("\r\n")
	c.expect(ok)
	want := sum.Sum(nil)

	sum.Reset()
	c.sendCommand("GET", "k")
	c.nc.SetReadDeadline(time.Now().Add(testTimeout))
	head := make([]byte, len(fmt.Sprintf("$%d\r\n", size)))
	if _, err := io.ReadFull(c.nc, head); err != nil {
		t.Fatal(err)
	}
	for offset := 0; offset < size; offset += len(block) {
		if _, err := io.ReadFull(c.nc, block); err != nil {
			t.Fatal(err)
		}
		sum.Write(block)
		sample(offset)
	}
	if !bytes.Equal(sum.Sum(nil), want) {
		t.Error("GET returned a different value than SET stored")
	}
	c.expectBytes("\r\n")
	if peak > 2<<20 {
		t.Errorf("the session buffered %d bytes of a %d-byte value", peak, size)
	}
	c.doExpect(pong, "PING")
}

// expectBytes reads and checks bytes that are not a complete frame.
func (c *client) expectBytes(want string) {
	c.t.Helper()
	for len(c.unreadInput) < len(want) {
		if err := c.fillBuffer(); err != nil {
			c.t.Fatal(err)
		}
	}
	if got := string(c.unreadInput[:len(want)]); got != want {
		c.t.Fatalf("received %q, want %q", got, want)
	}
	c.unreadInput = c.unreadInput[len(want):]
}

// Redis accepts a whole pipeline and buffers the replies, so a client that sends everything before
// it reads must not get stuck in holdfast either.
func TestPipelineSentBeforeReadingDoesNotDeadlock(t *testing.T) {
	commands, value := 60000, strings.Repeat("v", 1000)
	if testing.Short() {
		commands = 20000
	}
	node := startRedis(t)
	env := newTestEnv(t, node.Addr)
	c := env.dial()
	c.doExpect(ok, "SET", "k", value)
	c.send(strings.Repeat(encodeCommand("GET k")+encodeCommand("INCR n"), commands/2))
	if in, out := env.largestBuffers(); in > 8<<20 || out > 4<<20 {
		t.Errorf("%d bytes of input and %d bytes of output are buffered while the client does not read", in, out)
	}
	for i := range commands / 2 {
		c.expect(bulk(value), integer(i+1))
	}
	c.doExpect(pong, "PING")
}

// Large commands, which are streamed, keep their order among small ones.
func TestLargeCommandsInAPipeline(t *testing.T) {
	node := startRedis(t)
	env := newTestEnv(t, node.Addr)
	c := env.dial()
	var out bytes.Buffer
	for i := range 20 {
		out.Write(command.Encode("SET", fmt.Sprint("k", i), strings.Repeat(fmt.Sprint(i%10), 50000+i*20000)))
		out.WriteString(encodeCommand("INCR n"))
	}
	c.send(out.String())
	for i := range 20 {
		c.expect(ok, integer(i+1))
	}
	for i := range 20 {
		c.doExpect(bulk(strings.Repeat(fmt.Sprint(i%10), 50000+i*20000)), "GET", fmt.Sprint("k", i))
	}
}

// When a client does not read, holdfast stops reading its replies, so the server sees the back
// pressure.
func TestSlowReaderIsThrottledWithoutLoss(t *testing.T) {
	node := startRedis(t)
	env := newTestEnv(t, node.Addr)
	c, d := env.dial(), env.dial()
	big := strings.Repeat("v", 5<<20)
	d.doExpect(ok, "SET", "k", big)
	c.send(strings.Repeat(encodeCommand("GET k"), 8))
	eventually(t, "replies to accumulate", func() bool {
		_, out := env.largestBuffers()
		return out > 1<<20
	})
	d.doExpect(pong, "PING") // other clients are not delayed
	limit := 4 << 20
	if defaultListenerMode == config.Shared {
		limit = 64 << 20 // replies were buffered while d waited behind them
	}
	if _, out := env.largestBuffers(); out > limit {
		t.Errorf("%d bytes are buffered for a client that does not read", out)
	}
	for range 8 {
		c.expect(bulk(big))
	}
	c.doExpect(pong, "PING")
	eventually(t, "the buffer to be released", func() bool {
		_, out := env.largestBuffers()
		return out <= smallBufferSize
	})
}

// Redis disconnects a subscriber that does not read, and so does holdfast. Silently resubscribing
// would hide the lost messages.
func TestSlowSubscriberIsClosed(t *testing.T) {
	skipIfShort(t)
	node := startRedis(t, "--client-output-buffer-limit", "pubsub 2mb 1mb 1")
	env := newTestEnv(t, node.Addr)
	c, d := env.dial(), env.dial()
	c.doExpect(array(bulk("subscribe"), bulk("ch"), integer(1)), "SUBSCRIBE", "ch")
	message := strings.Repeat("m", 10<<10) // Valkey 9 does not count larger messages towards the limit
	eventually(t, "Redis to disconnect the subscriber", func() bool { return d.do("PUBLISH", "ch", message) == integer(0) })
	if _, out := env.largestBuffers(); out > 4<<20 {
		t.Errorf("%d bytes are buffered for a subscriber that does not read", out)
	}
	received := 0
	for {
		frame, err := c.tryRead()
		if err != nil {
			break
		}
		if frame != array(bulk("message"), bulk("ch"), bulk(message)) {
			t.Fatalf("received %q", truncateForLog(frame))
		}
		received++
	}
	d.doExpect(integer(0), "PUBLISH", "ch", "unheard")
	// The close reason is "server" if holdfast had just read everything from the upstream.
	if st := env.counters(); st.Closed["slow"]+st.Closed["server"] != 1 {
		t.Errorf("received %d messages; counters = %+v, want one client closed as slow or by the server", received, st)
	}
}

// Clients that keep sending while there is no master must not grow their session buffers. The
// excess goes to their backlogs, which hold.max_bytes limits, or stays in their sockets.
func TestMemoryOfHeldClientsIsBounded(t *testing.T) {
	node := startRedis(t)
	env := newTestEnv(t, node.Addr, func(cfg *config.Config) {
		cfg.Failover.FenceTimeout = config.Duration(testTimeout)
	})
	var clients []*client
	for range 4 {
		c := env.dial()
		c.doExpect(pong, "PING")
		clients = append(clients, c)
	}
	env.fenceMaster()
	chunk := []byte(strings.Repeat(string(command.Encode("SET", "k", strings.Repeat("v", 1000))), 1000))
	for _, c := range clients {
		c.nc.SetWriteDeadline(time.Now().Add(50 * time.Millisecond))
		for {
			if _, err := c.nc.Write(chunk); err != nil {
				break // the socket is full
			}
		}
	}
	if in, out := env.largestBuffers(); in > 2<<20 || out > 0 {
		t.Errorf("a held client has buffers of %d bytes for input and %d bytes for output", in, out)
	}
	for _, c := range clients {
		c.reset() // a normal close would be queued behind the unread data
	}
}

// A client that is not reading when the master changes must not be closed.
func TestSlowReaderSurvivesFailover(t *testing.T) {
	const commands = 15000
	one, two := startRedis(t), startRedis(t)
	value := strings.Repeat("v", 1000)
	for _, n := range []*redistest.Node{one, two} {
		if _, err := n.Do(t.Context(), "SET", "k", value); err != nil {
			t.Fatal(err)
		}
	}
	env := newTestEnv(t, one.Addr)
	c := env.dial()
	c.send(strings.Repeat(encodeCommand("GET k"), commands))
	eventually(t, "replies to accumulate", func() bool {
		_, out := env.largestBuffers()
		return out > 1<<20
	})
	env.switchMaster(two.Addr)
	for i := range commands {
		if got, err := c.tryRead(); got != bulk(value) {
			t.Fatalf("reply %d: %q, %v; closed: %v", i, truncateForLog(got), err, env.counters().Closed)
		}
	}
	c.doExpect(pong, "PING")
}

// After QUIT or a protocol error, a subscriber gets no further messages, even while it still has
// unread output.
func TestNoMessagesAfterFinalReply(t *testing.T) {
	for finalReply, input := range map[string]string{
		"-ERR Protocol error: invalid multibulk length\r\n": "*x\r\n",
		ok: encodeCommand("QUIT"),
	} {
		node := startRedis(t)
		env := newTestEnv(t, node.Addr)
		c, d := env.dial(), env.dial()
		c.doExpect(array(bulk("subscribe"), bulk("ch"), integer(1)), "SUBSCRIBE", "ch")
		message := strings.Repeat("m", 50<<10)
		hasUnreadOutput := func() bool { _, out := env.largestBuffers(); return out > smallBufferSize }
		eventually(t, "messages to accumulate", func() bool { d.do("PUBLISH", "ch", message); return hasUnreadOutput() })
		c.send(input)
		eventually(t, "the session to start closing", func() bool {
			closing := false
			env.runOnLoop(env.proxy.loops[0], func(l *loop) {
				for _, slot := range l.slots {
					closing = closing || slot.session != nil && slot.session.closure.closing
				}
			})
			return closing
		})
		for range 5 {
			d.do("PUBLISH", "ch", message)
		}
		for {
			frame, err := c.tryRead()
			if err != nil {
				t.Fatalf("never received %q: %v", finalReply, err)
			}
			if frame == finalReply {
				break
			}
			if frame != array(bulk("message"), bulk("ch"), bulk(message)) {
				t.Fatalf("received %q", truncateForLog(frame))
			}
		}
		c.expectClosed()
	}
}

// However long a partial command is, new input must not cause the earlier part to be copied or
// scanned again. Otherwise a client that sends single bytes would delay all others.
func TestPartialCommandIsNotCopiedOnEachRead(t *testing.T) {
	env := newTestEnv(t, startRedis(t).Addr)
	for name, prefix := range map[string]string{
		"many arguments": "*200000\r\n$6\r\nCLIENT\r\n$4\r\nKILL\r\n" + strings.Repeat("$1\r\n1\r\n", 140_000),
		"inline command": "PING " + strings.Repeat("x", 60_000),
	} {
		t.Run(name, func(t *testing.T) {
			c := env.dial()
			c.doExpect(pong, "PING")
			sent := env.clientStats(c).BytesIn
			send := func(chunk string) {
				t.Helper()
				c.send(chunk)
				sent += uint64(len(chunk))
				eventually(t, "the proxy to read the input", func() bool { return env.clientStats(c).BytesIn == sent })
			}
			send(prefix)
			var before, after runtime.MemStats
			runtime.ReadMemStats(&before)
			const chunks = 500
			for range chunks {
				send("$")
			}
			runtime.ReadMemStats(&after)
			if perByte := (after.TotalAlloc - before.TotalAlloc) / chunks; perByte > 20_000 {
				t.Errorf("each input byte allocates %d bytes", perByte)
			}
			c.close()
		})
	}
}

// Handling a command must not copy the rest of the pipeline, even if the rest has to wait for its
// reply.
func TestStalledPipelineIsNotCopiedPerCommand(t *testing.T) {
	suite.Slow(t)
	env := newTestEnv(t, startRedis(t).Addr)
	c := env.dial()
	c.doExpect(ok, "WATCH", "k")
	reply := c.do("HELLO")
	const commands = 10_000
	all := strings.Repeat(encodeCommand("HELLO"), commands)
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	c.send(all)
	c.nc.SetReadDeadline(time.Now().Add(testTimeout))
	if _, err := io.CopyN(io.Discard, c.nc, int64(commands*len(reply))); err != nil {
		t.Fatal(err)
	}
	runtime.ReadMemStats(&after)
	if perCommand := (after.TotalAlloc - before.TotalAlloc) / commands; perCommand > 20_000 {
		t.Errorf("each command allocates %d bytes", perCommand)
	}
}
