//go:build sim

package sim

import (
	"testing"
	"time"

	"holdfast/config"
)

func TestCommandHasOneDeadline(t *testing.T) {
	runScenario(t, config.Shared, func(s *scenario) {
		c := s.dialChecked(0, 0)
		s.fenceMaster()
		sent := c.send(c.pop)
		s.net.Sleep(1500 * ms)
		s.second.PauseWrites(time.Second)
		s.finishFailover()
		s.await("the command to be sent", func() bool { return len(sent[0].attempts) > 0 })
		s.second.Kill()
		c.do()
	}, withMaxWait(2*time.Second))
}

func TestTunnelWaitsAtMostMaxWait(t *testing.T) {
	runScenario(t, config.Tunnel, func(s *scenario) {
		c := s.dialChecked(0, 0)
		c.do(c.get)
		s.fenceMaster()
		c.send(c.get)
		s.net.Sleep(3 * time.Second)
		s.abortFailover()
		c.do()
	}, withMaxWait(time.Second))
}

func TestCommandBehindOwnCommandExpires(t *testing.T) {
	runScenario(t, config.Shared, func(s *scenario) {
		c := s.dialChecked(0, 0)
		c.do(c.pop) // leaves a spare connection
		c = s.dialChecked(0, 0)
		c.do(c.setName)
		s.net.Sleep(time.Second)
		s.first.Freeze()
		c.add(kindState, "RESET").want = "+RESET\r\n"
		c.send()
		s.net.Sleep(3 * time.Second)
		s.first.Thaw()
		c.do()
	}, withMaxWait(time.Second))
}

func TestHoldLimitAwaitsWritesInFlight(t *testing.T) {
	runScenario(t, config.Dedicated, func(s *scenario) {
		c := s.dialChecked(0, 0)
		c.do(c.get)
		s.first.Freeze()
		c.send(c.overwrite)
		s.fenceMaster()
		c.add(kindWrite, "SET", largeKey, "#"+padding).large = true
		c.send()
		s.net.Sleep(100 * ms)
		s.first.Thaw()
		s.net.Sleep(tick)
		s.finishFailover()
		c.do()
	}, withSection("hold: {max_bytes: 64KiB}"))
}

func TestLaterCommandKeepsItsOwnDeadline(t *testing.T) {
	runInBothModes(t, func(s *scenario) {
		c := s.dial()
		c.doExpect("PING", "+PONG")
		s.fenceMaster()
		c.send("GET k")
		s.net.Sleep(time.Second)
		start := s.net.Now()
		c.send("BLPOP q 0")
		s.net.Sleep(time.Second)
		s.finishFailover()
		c.expect("$-1")
		s.net.Sleep(tick)
		s.second.Kill()
		c.expect("-UNCERTAIN")
		s.expectElapsed(start, 3*time.Second, 3*time.Second+5*tick)
	}, withMaxWait(3*time.Second))
}

func TestBlockingCommandOutlivesDistantHolds(t *testing.T) {
	runInBothModes(t, func(s *scenario) {
		c := s.dial()
		s.fenceMaster()
		c.send("BLPOP q 0")
		s.net.Sleep(time.Second)
		s.finishFailover()
		s.net.Sleep(3 * time.Second)
		s.second.Kill()
		c.expectNoReply(2*time.Second - tick)
		c.expect("-UNCERTAIN")
	}, withMaxWait(2*time.Second))
}

func TestUnreadPipelineExpiresWithItsFirstCommand(t *testing.T) {
	runScenario(t, config.Dedicated, func(s *scenario) {
		reader, c := s.dial(), s.dial()
		reader.doExpect("PING", "+PONG")
		c.doExpect("PING", "+PONG")
		s.first.Freeze()
		reader.send("GET k")
		s.net.Sleep(tick)
		start := s.net.Now()
		c.send("SET k "+padding, "GET k")
		c.expect("-MASTERDOWN", "-MASTERDOWN")
		s.expectElapsed(start, time.Second, time.Second+2*tick)
		s.first.Thaw()
	}, withSection("hold: {max_wait: 1s, max_bytes: 64KiB}"))
}

func TestBackoffEndsWithItsExpiredCommand(t *testing.T) {
	runInBothModes(t, func(s *scenario) {
		c := s.dial()
		c.doExpect("SET k 1", "+OK")
		s.failOverWithoutReplica(func() {})
		c.send("MULTI", "SET k 2", "EXEC")
		c.expect("+OK", "-MASTERDOWN no master with enough replicas", "-MASTERDOWN")
		start := s.net.Now()
		c.doExpect("GET k", "$1")
		s.expectElapsed(start, 0, 2*tick)
	}, withMaxWait(2*time.Second), requireOneReplica)
}

// Near hold.max_bytes, held input stays in its socket.
func TestUnreadCommandHasOneDeadline(t *testing.T) {
	runScenario(t, config.Dedicated, func(s *scenario) {
		large, c := s.dial(), s.dial()
		large.doExpect("PING", "+PONG")
		s.first.Freeze()
		large.send("GET k")
		s.fenceMaster()
		large.send("SET large " + padding)
		s.net.Sleep(tick)
		start := s.net.Now()
		c.send("GET k", "BLPOP q 0")
		s.net.Sleep(time.Second)
		s.finishFailover()
		c.expect("$-1")
		s.net.Sleep(tick)
		s.second.Kill()
		c.expect("-UNCERTAIN")
		s.expectElapsed(start, 3*time.Second, 3*time.Second+10*tick) // the new master had it for a while
	}, withSection("hold: {max_wait: 3s, max_bytes: 64KiB}"))
}

func TestCommandSentToStalledLoopGetsItsWholeWait(t *testing.T) {
	runScenario(t, config.Dedicated, func(s *scenario) {
		c := s.dial()
		s.fenceMaster()
		c.send("GET k")
		s.net.Sleep(ms)
		s.process().sim.StallLoops(time.Second, time.Second)
		gets := 1
		for ; s.process().sim.StalledUntil() == 0; gets++ { // the stall begins at a system call
			c.send("GET k")
			s.net.Sleep(ms)
		}
		s.net.Sleep(900 * ms)
		start := s.net.Now()
		c.send("BLPOP q 0")
		s.net.Sleep(200 * ms)
		s.finishFailover()
		for range gets {
			c.expect("$-1")
		}
		s.net.Sleep(tick)
		s.second.Kill()
		c.expect("-UNCERTAIN")
		s.expectElapsed(start, 3*time.Second, 3500*ms)
	}, withSection("hold: {max_wait: 3s}"))
}
