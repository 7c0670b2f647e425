//go:build sim

package sim

import (
	"strings"
	"testing"
	"time"

	"holdfast/config"
	"holdfast/internal/sim/simnet"
)

// A command that arrives partly during and partly after a hold waits only once, also if the master
// then accepts no connection.
func TestCommandWaitsOnceForFullMaster(t *testing.T) {
	const maxWait = 3 * time.Second
	runScenario(t, config.Dedicated, func(s *scenario) {
		s.fenceMaster()
		c, set := s.dial(), encodeCommands("SET k 2")
		start := s.net.Now()
		c.sendRaw(set[:10])
		c.expectNoReply(tick)
		s.dialAddress(s.first.Addr()).doExpect("PING", "+PONG")
		s.first.SetConfig("maxclients", "1")
		s.abortFailover()
		c.expectNoReply(time.Second)
		c.sendRaw(set[10:])
		c.expect("-MASTERDOWN no connection ")
		s.expectTimeout(start, maxWait)
	}, withMaxWait(maxWait))
}

// The wait includes the time that holdfast needs to find out why a node closed the connection.
func TestWaitBeginsWhileClosedConnectionIsChecked(t *testing.T) {
	const maxWait = 3 * time.Second
	runScenario(t, config.Dedicated, func(s *scenario) {
		c := s.dial()
		c.doExpect("GET k", "$-1")
		s.second.KillClients()
		s.second.Freeze()
		c.expectNoReply(tick)
		start := s.net.Now()
		c.doExpect("GET k", "-MASTERDOWN ")
		s.expectTimeout(start, maxWait)
		s.second.Thaw()
	}, withMaxWait(maxWait), withListener("role: replica"))
}

// A command that holdfast answers itself ends the wait that it began.
func TestLocalReplyEndsWait(t *testing.T) {
	const maxWait = 3 * time.Second
	runScenario(t, config.Dedicated, func(s *scenario) {
		c := s.dial()
		c.doExpect("AUTH secret", replyOK)
		c.doExpect("SET k 1", replyOK)
		s.first.Freeze()
		c.send("RESET", "AUTH secret")
		s.fenceMaster()
		s.first.Thaw()
		c.expect("+RESET", replyOK)
		c.expectNoReply(time.Second)
		start := s.net.Now()
		c.doExpect("GET k", "-MASTERDOWN ")
		s.expectTimeout(start, maxWait)
	}, withMaxWait(maxWait), withListener("password: secret"))
}

// The role check that follows a login is not the client's command, so it must not start the wait.
func TestRoleCheckDoesNotShortenWait(t *testing.T) {
	runInBothModes(t, func(s *scenario) {
		c := s.dial()
		s.net.Sleep(100 * ms)
		p := s.process().sim
		next := p.OnWrite
		p.OnWrite = func(socket *simnet.Socket, b []byte) {
			next(socket, b)
			if strings.Contains(string(b), "alice") {
				s.first.Freeze()
			}
		}
		c.send("AUTH alice " + s.passwords["alice"])
		s.net.Sleep(roundTrips)
		s.fenceMaster()
		s.first.Thaw()
		c.expect(replyOK)
		s.net.Sleep(500 * ms)
		start := s.net.Now()
		c.doExpect("GET k", "-MASTERDOWN")
		s.expectTimeout(start, time.Second)
	}, withMaxWait(time.Second), func(s *settings) { s.logins = true })
}

// A blocking command is sent together with the commands that label its connection. It would
// otherwise wait for their replies, without a time limit.
func TestBlockingCommandDoesNotWaitForLabel(t *testing.T) {
	runScenario(t, config.Shared, func(s *scenario) {
		first, second := s.dial(), s.dial()
		second.doExpect("CLIENT SETNAME second", replyOK)
		first.doExpect("BLPOP queue 0.01", "*-1") // leaves a spare
		s.first.Freeze()
		sent, onWrite := false, s.process().sim.OnWrite
		s.process().sim.OnWrite = func(socket *simnet.Socket, b []byte) {
			sent = sent || strings.Contains(string(b), "BLPOP")
			onWrite(socket, b)
		}
		second.send("BLPOP queue 0.01")
		second.expectNoReply(tick)
		s.require(sent, "BLPOP was not sent")
		s.first.Thaw()
		second.expect("*-1")
	})
}

// The rest of a large command that has expired is discarded, so it must not start the next wait.
func TestRestOfExpiredCommandStartsNoWait(t *testing.T) {
	runInBothModes(t, func(s *scenario) {
		c, set := s.dialMany(1)[0], encodeCommands("SET k "+strings.Repeat("v", 100<<10))
		s.fenceMaster()
		c.sendRaw(set[:len(set)-10])
		c.expect("-MASTERDOWN ")
		c.expectNoReply(tick)
		c.sendRaw(set[len(set)-10:])
		c.expectNoReply(shortWait / 2)
		start := s.net.Now()
		c.doExpect("GET k", "-MASTERDOWN ")
		s.expectTimeout(start, shortWait)
	}, withMaxWait(shortWait))
}

func TestWaitOfSentCommandBeginsWhenItsConnectionCloses(t *testing.T) {
	const maxWait = 3 * time.Second
	runScenario(t, config.Dedicated, func(s *scenario) {
		c := s.dial()
		c.send("BLPOP q 0")
		c.expectNoReply(time.Second)
		s.first.KillClients()
		s.first.Freeze()
		start := s.net.Now()
		c.expect("-UNCERTAIN") // the master may have popped an element
		s.expectTimeout(start, maxWait)
	}, withMaxWait(maxWait))
}
