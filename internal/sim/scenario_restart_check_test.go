//go:build sim

package sim

import (
	"strconv"
	"testing"
	"time"

	"holdfast/config"
	"holdfast/internal/sim/redismodel"
	"holdfast/internal/testkit/respclient"
)

// runWithEachCheck runs a scenario in all modes, with and without a setting that can refuse a
// restarted master.
func runWithEachCheck(t *testing.T, body func(*scenario)) {
	for _, mode := range []config.Mode{config.Shared, config.Dedicated, config.Tunnel} {
		for _, lineage := range []string{"warn", "require"} {
			t.Run(string(mode)+"/"+lineage, func(t *testing.T) {
				runScenario(t, mode, body, func(s *settings) { s.sections[0] = "failover: {fence_timeout: 1m, lineage: " + lineage + "}" })
			})
		}
	}
}

// startLongScript makes the master reply -BUSY for ten seconds.
func (s *scenario) startLongScript() {
	s.first.SetConfig("busy-reply-threshold", "10")
	s.sendDirectly(s.first, respclient.Request("EVAL", redismodel.ScriptSlowSet, "1", "slow", "v", "10000"))
	s.net.Sleep(20 * ms)
}

func TestRestartedMasterGetsNoCommandBeforeItsProbe(t *testing.T) {
	runWithEachCheck(t, func(s *scenario) {
		s.net.Sleep(300 * ms) // between two probes
		s.killNode(s.first, 0, redismodel.AppendOnly)
		s.net.Sleep(5 * ms)
		s.require(s.view().Serving() && s.view().RunID != s.first.RunID(), "a probe has already noticed the restart")
		start := s.net.Now()
		s.dial().doExpect("GET k", replyNull)
		s.require(s.view().RunID == s.first.RunID(), "the command ran under the View of the earlier process")
		s.require(s.net.Now()-start < 100*ms, "the command took %v", s.net.Now()-start)
	})
}

func TestRestartCheckNeedsNoProbe(t *testing.T) {
	runWithEachCheck(t, func(s *scenario) {
		s.net.Sleep(300 * ms)
		start := s.net.Now()
		for range 20 {
			s.dial().doExpect("GET k", replyNull)
		}
		s.require(s.net.Now()-start < 50*ms, "20 clients took %v", s.net.Now()-start)
	})
}

func TestRestartCheckLeavesLastSlotToClient(t *testing.T) {
	runWithEachCheck(t, func(s *scenario) {
		s.net.Sleep(300 * ms)
		s.first.SetConfig("maxclients", strconv.Itoa(len(s.first.Conns())+1))
		s.dial().doExpect("GET k", replyNull)
	})
}

func TestRestartCheckSurvivesLossOfItsConnection(t *testing.T) {
	for name, lose := range map[string]func(*scenario){
		"killed":     func(s *scenario) { s.first.KillClients() },
		"blackholed": func(s *scenario) { s.loseFirewallState(s.first) },
	} {
		t.Run(name, func(t *testing.T) {
			runWithEachCheck(t, func(s *scenario) {
				s.net.Sleep(300 * ms)
				lose(s)
				start := s.net.Now()
				s.dial().doExpect("GET k", replyNull)
				s.require(s.net.Now()-start < 100*ms, "the command took %v", s.net.Now()-start)
			})
		})
	}
}

func TestRestartCheckWaitsForPausedMaster(t *testing.T) {
	runWithEachCheck(t, func(s *scenario) {
		s.first.Freeze()
		c := s.dial()
		c.send("GET k")
		c.expectNoReply(2 * time.Second)
		s.first.Thaw()
		c.expect(replyNull)
	})
}

func TestNewClientReachesBusyMaster(t *testing.T) {
	runWithEachCheck(t, func(s *scenario) {
		s.startLongScript()
		s.fenceMaster()
		s.net.Sleep(probeTime)
		s.abortFailover()
		s.require(s.view().RunID == "", "the View still has a run id")
		sent := s.watchCommands(s.first, "GET")
		s.dial().doExpect("GET k", "-BUSY")
		s.require(len(sent()) == 1, "the master got %q", sent())
	})
}

// Without a login, holdfast cannot see that the replica has a new master.
func TestRefusedProbeDoesNotVerifyReplica(t *testing.T) {
	runScenario(t, config.Dedicated, func(s *scenario) {
		s.setPassword(holdfastUser)
		for range 2 { // the first close still changes the View
			c := s.dialChecked(0, 0)
			c.do(c.login, c.get)
			s.second.KillClients()
			s.net.Sleep(recoveryTime)
			s.expectClosedFor("server", 0)
		}
	}, withLogins, withListener("role: replica"))
}
