//go:build sim

package sim

import (
	"testing"
	"time"
)

func TestStalledProxyHeaderTimesOut(t *testing.T) {
	const header = "PROXY TCP4 192.0.2.7 10.0.0.1 40000 6379\r\n"
	runInBothModes(t, func(s *scenario) {
		start := s.net.Now()
		idle, stalled, active := s.dial(), s.dial(), s.dial()
		idle.sendRaw(header)
		stalled.sendRaw(header[:20])
		active.sendRaw(header)
		active.doExpect("PING", replyPong)
		stalled.expectClosed()
		s.expectTimeout(start, 5*time.Second)
		st := s.stats().Listeners[0]
		s.require(st.Denied == 0 && st.BadProxyHeaders == 1, "Denied = %d, BadProxyHeaders = %d; want 0 and 1", st.Denied, st.BadProxyHeaders)
		idle.doExpect("PING", replyPong)
	}, withListener("networks: [192.0.2.0/24], proxy_protocol: [10.0.0.1]"))
}

func TestDrainEndsAtItsDeadline(t *testing.T) {
	runInBothModes(t, func(s *scenario) {
		blocked, inMulti, inCommand := s.dial(), s.dial(), s.dialMany(1)[0]
		blocked.send("BLPOP queue 0")
		inMulti.doExpect("MULTI", replyOK)
		inCommand.sendRaw("*1\r\n$4\r\nPI")
		s.net.Sleep(roundTrips)
		start := s.net.Now()
		s.call(s.process().drain)
		for _, c := range []*scriptedConn{blocked, inMulti} {
			c.expectClosed()
			s.expectTimeout(start, 100*ms)
		}
		s.call(func() { <-s.process().drained })
		st := s.counters()
		s.require(st.Closed["drain_deadline"] >= 2 && st.Cut == 1, "Closed = %v, Cut = %d; want at least 2 clients closed at the deadline and 1 command dropped", st.Closed, st.Cut)
		s.net.Sleep(roundTrips)
		s.onNode(s.first, "RPUSH queue x")
		s.require(s.onNode(s.first, "LLEN queue") == intReply(1), "the BLPOP still waits on the node")
	}, withSection("drain: {timeout: 100ms}"))
}
