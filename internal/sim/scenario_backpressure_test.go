//go:build sim

package sim

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"holdfast/config"
)

// Sockets that are full, and commands that wait for earlier ones.

func TestPipelinesPassThroughFullSharedSocket(t *testing.T) {
	const rounds = 3
	runScenario(t, config.Shared, func(s *scenario) {
		conns, late := s.dialMany(4), s.dialMany(1)[0]
		text := func(conn, round int) string { return strings.Repeat(fmt.Sprint(conn, ":", round, ","), 100) }
		s.first.Freeze()
		for round := range rounds {
			for i, c := range conns {
				c.send("ECHO " + text(i, round))
			}
			s.net.Sleep(roundTrips)
		}
		late.send("ECHO late") // it has no earlier command whose reply would wake it
		s.net.Sleep(roundTrips)
		s.first.Thaw()
		late.expect(bulkReply("late"))
		for i, c := range conns {
			for round := range rounds {
				c.expect(bulkReply(text(i, round)))
			}
		}
		s.require(s.counters().Resent == 0, "%d commands were sent again", s.counters().Resent)
	}, withSmallBuffers)
}

// The socket has room for the second reply, but too little to be reported as writable.
func TestReplyStaysBehindBufferedOutput(t *testing.T) {
	runInBothModes(t, func(s *scenario) {
		c, value := s.dial(), strings.Repeat("v", 4000)
		c.doExpect("SET k "+value, replyOK)
		resume := c.stopReading()
		c.send("GET k")
		s.net.Sleep(tick)
		start := make([]byte, 100)
		n, _ := c.socket.Read(start)
		c.in = start[:n]
		s.net.Sleep(tick)
		c.send("INCR n")
		s.net.Sleep(tick)
		resume()
		c.expect(bulkReply(value), intReply(1))
	}, withSmallBuffers)
}

func TestThrottledClientGetsRestOfReply(t *testing.T) {
	runInBothModes(t, func(s *scenario) {
		c, value := s.dial(), strings.Repeat("v", 2<<20)
		c.doExpect("SET k "+value, replyOK)
		resume := c.stopReading()
		c.send("GET k")
		s.net.Sleep(time.Second)
		resume()
		c.expect(bulkReply(value))
	}, func(s *settings) { s.sections[1] = "limits: {loops: 1, client_buffer: 1MiB}" })
}

// A command that changes the client's connection, or may block, waits for the earlier replies.
func TestPipelineContinuesAfterEarlierReplies(t *testing.T) {
	runScenario(t, config.Shared, func(s *scenario) {
		c := s.dialMany(1)[0]
		c.send("INCR n", "CLIENT SETNAME app", "INCR n", "SELECT 1", "INCR n", "WATCH n", "INCR n", "BLPOP q 0.1", "INCR n")
		c.expect(intReply(1), replyOK, intReply(2), replyOK, intReply(1), replyOK, intReply(2), "*-1\r\n", intReply(3))
	})
}
