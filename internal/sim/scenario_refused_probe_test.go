//go:build sim

package sim

import (
	"testing"
	"time"

	"holdfast/config"
	"holdfast/internal/sim/redismodel"
)

func TestRefusedLoginKeepsConnections(t *testing.T) {
	runScenario(t, config.Dedicated, func(s *scenario) {
		s.first.SetUser(holdfastUser, "other")
		s.first.KillClients()
		s.net.Sleep(3 * time.Second)
		s.fenceMaster()
		s.abortFailover()
		s.net.Sleep(3 * time.Second)
		c := s.dialChecked(0, 0)
		c.do(c.login, c.subscribe)
		s.first.SetUser(holdfastUser, s.passwords[holdfastUser])
		s.net.Sleep(3 * time.Second)
	}, withLogins)
}

func TestRefusedLoginDelaysOnlyItsClients(t *testing.T) {
	runScenario(t, config.Dedicated, func(s *scenario) {
		s.setPassword(holdfastUser)
		s.dialListener(1).send("GET k")
		for range 3 {
			s.net.Sleep(1300 * ms)
			c := s.dialChecked(0, 0)
			c.do(c.login, c.get)
		}
	}, withLogins, func(s *settings) { s.listeners = append(s.listeners, "trust: true") })
}

func TestMinorityStopsWritingWithoutLogin(t *testing.T) {
	runScenario(t, config.Shared, func(s *scenario) {
		s.keepWriting(0)
		s.setPassword(holdfastUser)
		for _, c := range s.first.Conns() {
			if c.User == holdfastUser {
				c.Kill()
			}
		}
		s.net.Sleep(probeTime)
		s.partition(minoritySide)
		s.net.Sleep(minorityLimit + time.Second)
	}, withLogins, withAutomaticFailover)
}

func TestMinorityIsNoticedOnKeptConnection(t *testing.T) {
	for name, refuse := range map[string]func(*scenario){
		"password":   func(s *scenario) { s.setPassword(holdfastUser) },
		"maxclients": func(s *scenario) { s.first.SetConfig("maxclients", "1") },
	} {
		t.Run(name, func(t *testing.T) {
			runScenario(t, config.Shared, func(s *scenario) {
				s.net.Sleep(probeTime)
				refuse(s)
				s.net.Sleep(probeTime)
				s.partition(minoritySide)
				s.net.Sleep(minorityLimit)
				s.require(!s.view().Serving(), "the master is still served")
			}, withLogins, withAutomaticFailover)
		})
	}
}

func TestRestartIsNoticedWithClientsLogin(t *testing.T) {
	runScenario(t, config.Dedicated, func(s *scenario) {
		c := s.dialChecked(0, 0)
		c.do(c.login, c.get)
		s.setPassword(holdfastUser)
		s.killNode(s.first, 0, redismodel.AppendOnly)
		s.net.Sleep(5 * ms)
		c.do(c.get)
		s.require(s.view().RunID == s.first.RunID(), "the command ran under the View of the earlier process")
	}, withLogins)
}

func TestAbortedFailoverKeepsConnectionsWithoutRunID(t *testing.T) {
	runScenario(t, config.Dedicated, func(s *scenario) {
		c := s.dial()
		c.doExpect("WATCH k", "+OK")
		s.first.DeniesInfo = true
		s.net.Sleep(probeTime)
		s.fenceMaster()
		s.abortFailover()
		c.doExpect("MULTI", "+OK")
		s.require(s.view().RunID == "", "the View has a run id")
		c.doExpect("EXEC", "*0")
	})
}
