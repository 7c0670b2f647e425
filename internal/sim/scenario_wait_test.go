//go:build sim

package sim

import (
	"testing"
	"time"

	"holdfast/config"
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
		s.disturb(nodeFull)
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
		s.disturb(connsKilled)
		s.disturb(replicaFrozen)
		s.second.KillClients()
		s.second.Freeze()
		c.expectNoReply(tick)
		start := s.net.Now()
		c.doExpect("GET k", "-MASTERDOWN ")
		s.expectTimeout(start, maxWait)
		s.second.Thaw()
	}, withMaxWait(maxWait), withListener("role: replica"))
}
