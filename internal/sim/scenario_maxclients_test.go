//go:build sim

package sim

import (
	"strconv"
	"strings"
	"testing"
	"time"

	"holdfast/config"
	"holdfast/internal/sim/simnet"
)

// fillNode makes n refuse connections while it has the given number.
func (s *scenario) fillNode(n *node, conns int) {
	n.SetConfig("maxclients", strconv.Itoa(conns))
}

// subscribeWithoutReading returns a subscriber for which holdfast has a message that does not fit
// into its socket.
func (s *scenario) subscribeWithoutReading(channel, message string) (c *scriptedConn, resume func()) {
	c = s.dial()
	c.doExpect("SUBSCRIBE "+channel, "*3")
	resume = c.stopReading()
	s.onNode(s.first, "PUBLISH "+channel+" "+message)
	s.net.Sleep(100 * ms)
	return c, resume
}

// A subscriber that is closed to make room for a shared connection first gets its messages.
func TestFullMasterCutsNoMessage(t *testing.T) {
	runScenario(t, config.Shared, func(s *scenario) {
		message := strings.Repeat("m", 3000)
		subscriber, resume := s.subscribeWithoutReading("news", message)
		s.fillNode(s.first, len(s.first.Conns()))
		s.dial().doExpect("SET k v", replyOK)
		resume()
		subscriber.expect(arrayReply(bulkReply("message"), bulkReply("news"), bulkReply(message)))
		subscriber.expectClosed()
		s.require(s.counters().Closed["maxclients"] == 1, "Closed = %v, want one client closed with maxclients", s.counters().Closed)
	}, withSmallBuffers)
}

// A subscriber that is receiving a large message keeps its connection if another can give up its own.
func TestFullMasterSparesClientWithPartialMessage(t *testing.T) {
	runScenario(t, config.Shared, func(s *scenario) {
		other, message := s.dial(), strings.Repeat("m", 200<<10)
		other.doExpect("SUBSCRIBE events", "*3")
		subscriber, resume := s.subscribeWithoutReading("news", message)
		s.fillNode(s.first, len(s.first.Conns()))
		s.dial().doExpect("SET k v", replyOK)
		resume()
		subscriber.expect(arrayReply(bulkReply("message"), bulkReply("news"), bulkReply(message)))
		other.expectClosed()
	}, withSmallBuffers, func(s *settings) { s.sections[1] = "limits: {loops: 1, client_buffer: 4KiB}" })
}

// A held command may turn out to need its own connection, once its client has a shared one.
func TestFullMasterDoesNotRestartWait(t *testing.T) {
	const maxWait = 2 * time.Second
	runScenario(t, config.Shared, func(s *scenario) {
		conns := s.dialMany(2)
		c, other := conns[0], conns[1]
		s.fenceMaster()
		start := s.net.Now()
		other.send("SET k 3")
		c.send("BLPOP queue 0")
		s.net.Sleep(maxWait / 2)
		s.process().sim.OnWatch = func(*simnet.Socket) { s.fillNode(s.second, 1) } // as soon as the shared connection is open
		s.finishFailover()
		other.expect(replyOK)
		c.expect("-MASTERDOWN ")
		s.expectTimeout(start, maxWait)
		held := s.counters().Holds
		s.require(held == 2, "%d holds are counted, want one for each client", held)
	}, withMaxWait(maxWait))
}

// The reply to a write that was just sent is worth waiting for.
func TestFullMasterSparesWriteInFlight(t *testing.T) {
	runScenario(t, config.Shared, func(s *scenario) {
		writer := s.dial()
		writer.doExpect("WATCH k", replyOK)
		subscriber := s.dial()
		subscriber.doExpect("SUBSCRIBE news", "*3")
		s.fillNode(s.first, len(s.first.Conns()))
		s.first.PauseWrites(100 * ms)
		writer.send("INCR n", "WAIT 0 100")
		s.dial().doExpect("GET k", replyNull)
		writer.expect(intReply(1))
		subscriber.expectNoReply(0)
	})
}

func TestFullMasterTakesConnectionOfBusyClient(t *testing.T) {
	runScenario(t, config.Shared, func(s *scenario) {
		busy := s.dial()
		busy.doExpect("WATCH k", replyOK)
		s.fillNode(s.first, len(s.first.Conns()))
		c := s.dial()
		for i := range 2000 {
			if busy.send("INCR n"); i == 100 {
				c.send("GET k")
			}
			s.net.Sleep(100 * time.Microsecond)
		}
		s.require(len(c.frames) == 1, "the shared client has no reply while the other keeps sending")
		s.fillNode(s.first, 100)
		for i := range 2000 {
			busy.expect(intReply(i + 1))
		}
	}, func(s *settings) { s.network.Latency = 2 * ms })
}

// A subscription must not be confirmed on a connection that is about to be closed.
func TestFullMasterLeavesNoSubscriberWithoutConnection(t *testing.T) {
	for delay := time.Duration(0); delay < 10*ms; delay += ms / 2 {
		runScenario(t, config.Shared, func(s *scenario) {
			c := s.dial()
			c.doExpect("WATCH k", replyOK)
			s.fillNode(s.first, len(s.first.Conns()))
			other := s.dial()
			s.net.After(delay, func() { c.send("SUBSCRIBE news") })
			other.doExpect("GET k", replyNull)
			s.fillNode(s.first, 100)
			s.net.Sleep(3 * time.Second)
			s.require(s.counters().Closed["missed_messages"] == 0, "after %v: the subscriber stayed without a connection", delay)
		}, func(s *settings) { s.network.Latency = 2 * ms })
	}
}
