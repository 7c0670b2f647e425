//go:build sim

package sim

import (
	"strings"
	"testing"
	"time"

	"holdfast/config"
)

// Clients that close their connection before they have all replies.

func TestHalfClosedClientGetsLateReplies(t *testing.T) {
	runInBothModes(t, func(s *scenario) {
		c := s.dialMany(1)[0]
		s.first.Freeze()
		c.send("INCR n", "GET n")
		c.socket.CloseWrite()
		c.expectNoReply(tick)
		s.first.Thaw()
		c.expect(intReply(1), bulkReply("1"))
		c.expectClosed()
	})
}

// holdfast has passed the FIN on to end the pop, so the next command needs a new connection.
func TestHalfClosedSubscriberFinishesCommandsBehindPop(t *testing.T) {
	runInBothModes(t, func(s *scenario) {
		c := s.dial()
		c.send("HELLO 3", "RPUSH q job", "SUBSCRIBE news")
		c.expect("%", intReply(1), ">")
		s.first.Freeze()
		c.send("BLPOP q 0", "INCR n")
		c.socket.CloseWrite()
		c.expectNoReply(tick)
		s.first.Thaw()
		c.expect(arrayReply(bulkReply("q"), bulkReply("job")), intReply(1))
		c.expectClosed()
	})
}

func TestDepartedClientPopsNothing(t *testing.T) {
	runInBothModes(t, func(s *scenario) {
		c := s.dial()
		c.send("BLPOP q 0")
		c.expectNoReply(tick)
		c.socket.Close()
		s.net.Sleep(tick)
		s.onNode(s.first, "RPUSH q job")
		s.dial().doExpect("LPOP q", bulkReply("job"))
		m := s.counters()
		s.require(m.Cut == 1 && m.InFlight == 0, "%d commands are cut and %d in flight, want 1 and 0", m.Cut, m.InFlight)
	})
}

// The FIN arrives only after holdfast has read all that precedes it.
func TestLongHeldPipelineOfDepartedClientIsDropped(t *testing.T) {
	runInBothModes(t, func(s *scenario) {
		c := s.dialMany(1)[0]
		s.fenceMaster()
		c.send("SET k v", "SET large "+strings.Repeat("x", 900<<10))
		c.expectNoReply(time.Second)
		c.socket.Close()
		s.net.Sleep(time.Second)
		s.finishFailover()
		s.net.Sleep(time.Second)
		s.dial().doExpect("GET k", replyNull)
	})
}

func TestReplyOfKilledClientIsDiscarded(t *testing.T) {
	runScenario(t, config.Shared, func(s *scenario) {
		conns := s.dialMany(2)
		s.first.Freeze()
		conns[0].send("ECHO first")
		s.net.Sleep(roundTrips)
		conns[1].send("ECHO second")
		s.net.Sleep(roundTrips)
		s.killClient(conns[0])
		s.first.Thaw()
		conns[1].expect(bulkReply("second"))
	})
}

// The next client gets the descriptor number of the killed one.
func TestUnconfirmedReplyOfKilledClientIsDiscarded(t *testing.T) {
	runInBothModes(t, func(s *scenario) {
		c := s.dial()
		c.doExpect("INCR n", intReply(1))
		s.freezeReplica()
		c.send("INCR n")
		c.expectNoReply(tick)
		s.killClient(c)
		next := s.dial()
		s.second.Thaw()
		next.expectNoReply(time.Second)
		next.doExpect("INCR n", intReply(3))
	}, withListener("acknowledge: 1"))
}

func TestConnectionDialedForKilledClientIsClosed(t *testing.T) {
	runScenario(t, config.Dedicated, func(s *scenario) {
		s.dialMany(1)
		before := s.net.OpenDescriptors()
		s.first.Freeze()
		c := s.dial()
		c.send("PING")
		c.expectNoReply(tick)
		s.killClient(c)
		s.first.Thaw()
		s.net.Sleep(time.Second)
		s.require(s.net.OpenDescriptors() == before, "%d descriptors are open, want %d", s.net.OpenDescriptors(), before)
	})
}

// killClient closes c as an administrator does. After a FIN or a reset, holdfast would keep the
// session until its commands are answered.
func (s *scenario) killClient(c *scriptedConn) {
	s.t.Helper()
	p, address := s.process().proxy, c.socket.LocalAddr().String()
	s.call(func() {
		for _, client := range p.Clients() {
			if client.Address == address {
				p.Kill(client.ID)
			}
		}
	})
	c.expectClosed()
}
