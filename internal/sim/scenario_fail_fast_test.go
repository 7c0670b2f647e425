//go:build sim

package sim

import (
	"strings"
	"testing"
	"time"

	"holdfast/config"
)

const (
	failFastAfter = 2 * time.Second
	textFailFast  = `-MASTERDOWN no master for "` + masterName + `" for over 2s (fail_fast_after)`
)

var withFailFast = withListener("fail_fast_after: 2s")

// expectElapsed checks the time since start.
func (s *scenario) expectElapsed(start, least, most time.Duration) {
	s.t.Helper()
	elapsed := s.net.Now() - start
	s.require(least <= elapsed && elapsed <= most, "%v have passed, want %v to %v", elapsed, least, most)
}

// expectFailingFast checks that old and new clients get errors without waiting for a tick.
func (s *scenario) expectFailingFast(c *scriptedConn) {
	s.t.Helper()
	start := s.net.Now()
	for _, command := range []string{"GET k", "SET k late", "PING", "BLPOP q 0"} {
		c.doExpect(command, textFailFast)
	}
	for _, command := range []string{"GET k", "AUTH secret", "HELLO 3", "SELECT 1"} {
		s.dial().doExpect(command, textFailFast)
	}
	s.expectElapsed(start, 0, tick/2)
	s.require(s.stats().Listeners[0].FailingFast, "the status does not show it")
}

func TestFailFastWithoutMaster(t *testing.T) {
	runInBothModes(t, func(s *scenario) {
		c := s.dial()
		c.doExpect("SET k 1", "+OK")
		s.fenceMaster()
		start := s.net.Now() - roundTrips
		s.net.Sleep(time.Second)
		c.doExpect("SET k held", textFailFast)
		s.expectElapsed(start, failFastAfter-tick, failFastAfter+2*tick)
		s.expectFailingFast(c)
		s.finishFailover()
		c.doExpect("GET k", "$1\r\n1")
		s.require(!s.stats().Listeners[0].FailingFast, "the status still shows it")
	}, withFailFast)
}

func TestFailFastWithFrozenMaster(t *testing.T) {
	runInBothModes(t, func(s *scenario) {
		reader, writer, patient := s.dial(), s.dial(), s.dialListener(1)
		for _, c := range []*scriptedConn{reader, writer, patient} {
			c.doExpect("SET k 1", "+OK")
		}
		s.first.Freeze()
		start := s.net.Now()
		reader.send("GET k")
		writer.send("SET sent 1")
		patient.send("SET other 1")
		reader.expect(textFailFast)
		s.expectElapsed(start, failFastAfter-tick, failFastAfter+250*ms)
		writer.expect("-UNCERTAIN")
		s.expectFailingFast(reader)
		s.first.Thaw()
		patient.expect("+OK")
		s.net.Sleep(2 * tick)
		reader.doExpect("GET k", "$1\r\n1")
	}, withFailFast, func(s *settings) { s.listeners = append(s.listeners, "mode: shared") })
}

func TestShortGapsDoNotFailFast(t *testing.T) {
	runInBothModes(t, func(s *scenario) {
		c := s.dial()
		for range 3 {
			s.first.Freeze()
			c.send("SET k 1")
			c.expectNoReply(failFastAfter - 100*ms)
			s.first.Thaw()
			c.expect("+OK")
			s.net.Sleep(2 * tick)
		}
		s.fenceMaster()
		c.send("SET k 2")
		c.expectNoReply(time.Second)
		s.finishFailover()
		c.expect("+OK")
		c.doExpect("BLPOP q 5", "*-1")
	}, withFailFast)
}

func TestFailFastKeepsSubscriber(t *testing.T) {
	runInBothModes(t, func(s *scenario) {
		c := s.dial()
		c.doExpect("SUBSCRIBE news", "*3")
		s.first.Freeze()
		c.doExpect("PING", textFailFast)
		c.doExpect("PING", textFailFast)
		s.first.Thaw()
		s.net.Sleep(2 * tick)
		s.dial().doExpect("PUBLISH news 1", ":1")
		c.expect("*3\r\n$7\r\nmessage")
		c.doExpect("PING", "*2")
	}, withFailFast)
}

func TestFailFastKeepsReadsFromReplicas(t *testing.T) {
	runScenario(t, config.Shared, func(s *scenario) {
		c := s.dial()
		c.doExpect("SET k 1", "+OK")
		s.net.Sleep(tick)
		c.doExpect("GET k", "$1")
		s.first.Freeze()
		c.doExpect("SET k 2", "-UNCERTAIN")
		c.doExpect("GET k", "$1\r\n1")
		s.killMaster()
		c.doExpect("SET k 3", textFailFast)
		c.doExpect("GET k", "$1\r\n1")
	}, withFailFast, withListener("reads: replicas, consistency: eventual"))
}

func TestFailFastClosesWaitingTunnels(t *testing.T) {
	runScenario(t, config.Tunnel, func(s *scenario) {
		idle, waiting := s.dial(), s.dial()
		idle.doExpect("PING", "+PONG")
		s.first.Freeze()
		waiting.send("PING")
		waiting.expectClosed()
		s.first.Thaw()
		s.net.Sleep(2 * tick)
		idle.doExpect("PING", "+PONG")
	}, withFailFast)
}

func TestReloadKeepsFailingFast(t *testing.T) {
	runScenario(t, config.Shared, func(s *scenario) {
		c := s.dial()
		s.killMaster()
		c.doExpect("GET k", textFailFast)
		s.reloadAndWait()
		s.expectFailingFast(c)
	}, withFailFast)
}

// The seed decides whether a loop first learns of the new master, or of the end of the outage.
func TestSubscriberOutlastsFailingFast(t *testing.T) {
	for seed := range uint64(8) {
		runScenario(t, config.Shared, func(s *scenario) {
			c, publisher := s.dial(), s.dialListener(1)
			c.doExpect("SUBSCRIBE news", "*3")
			s.fenceMaster()
			publisher.send("PUBLISH news 1")
			s.net.Sleep(2 * failFastAfter)
			s.finishFailover()
			publisher.expect(":1")
			c.expect("*3\r\n$7\r\nmessage")
		}, withFailFast, func(s *settings) { s.network.Seed, s.listeners = seed+1, append(s.listeners, "mode: shared") })
	}
}

func TestFailFastLimitsWaitForReplicas(t *testing.T) {
	for name, needsReplica := range map[string]option{"min-replicas-to-write": requireOneReplica, "acknowledge": withListener("acknowledge: 1")} {
		t.Run(name, func(t *testing.T) {
			runScenario(t, config.Shared, func(s *scenario) {
				c := s.dial()
				c.doExpect("SET k 1", "+OK")
				s.failOverWithoutReplica(func() {})
				start := s.net.Now()
				c.doExpect("SET k 2", "-NOREPLICAS")
				c.doExpect("SET k 3", "-NOREPLICAS")
				s.expectElapsed(start, failFastAfter-200*ms, failFastAfter+100*ms)
			}, withFailFast, needsReplica)
		})
	}
}

func TestCommandAfterFailedTransactionRuns(t *testing.T) {
	runInBothModes(t, func(s *scenario) {
		c := s.dial()
		c.doExpect("PING", "+PONG")
		s.fenceMaster()
		c.send("MULTI", "SET k 1")
		c.expect(textFailFast, textFailFast)
		s.finishFailover()
		c.send("SET k 2", "EXEC", "GET k")
		c.expect("-MASTERDOWN", "-MASTERDOWN", "$-1")
	}, withFailFast)
}

// Refused commands get no reply from a master that would end its silence.
func TestCommandAfterFailedTransactionRunsAfterFreeze(t *testing.T) {
	runInBothModes(t, func(s *scenario) {
		c := s.dial()
		c.doExpect("PING", "+PONG")
		s.first.Freeze()
		c.doExpect("GET k", textFailFast)
		c.send("MULTI", "SET k 1")
		c.expect(textFailFast, textFailFast)
		s.fenceMaster()
		s.finishFailover()
		c.send("SET k 2", "EXEC", "GET k")
		c.expect("-MASTERDOWN", "-MASTERDOWN", "$-1")
	}, withFailFast)
}

// An error would lose the element, and a wait for the replicas would not be failing fast.
func TestFailFastDeliversUnconfirmedPop(t *testing.T) {
	runInBothModes(t, func(s *scenario) {
		c := s.dialChecked(0, 0)
		c.do(c.push)
		s.freezeReplica()
		pop := c.send(c.pop)[0]
		s.await("the pop to run", func() bool { return len(pop.runs) > 0 })
		s.net.Sleep(tick)
		s.first.Freeze()
		start := s.net.Now()
		c.do()
		s.expectElapsed(start, failFastAfter-tick, 2*failFastAfter)
		s.require(pop.answeredBy != nil, "the element was not delivered")
	}, withFailFast, withListener("acknowledge: 1, acknowledge_timeout: 10s"))
}

// The old master is still sending the reply when the slow client continues to read.
func TestFailFastFinishesArrivingReply(t *testing.T) {
	runInBothModes(t, func(s *scenario) {
		c, value := s.dial(), strings.Repeat("v", 300<<10)
		c.doExpect("SET k "+value, "+OK")
		resume := c.stopReading()
		c.send("GET k")
		s.net.Sleep(100 * ms)
		s.fenceMaster()
		s.net.Sleep(2 * failFastAfter)
		resume()
		c.expect(bulkReply(value))
		c.doExpect("GET k", textFailFast)
	}, withFailFast, withSmallBuffers, func(s *settings) { s.sections[1] = "limits: {loops: 1, client_buffer: 4KiB}" })
}

// A full master answers, so there is no outage. But a client without a connection must not wait longer.
func TestFailFastLimitsWaitForFullMaster(t *testing.T) {
	runScenario(t, config.Dedicated, func(s *scenario) {
		connected := s.dialMany(1)[0]
		s.fillNode(s.first, 1)
		start := s.net.Now()
		s.dial().doExpect("SET k 1", "-MASTERDOWN no connection ")
		s.expectTimeout(start, failFastAfter)
		connected.doExpect("GET k", replyNull)
	}, withFailFast)
}
