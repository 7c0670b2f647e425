//go:build sim

package sim

import (
	"testing"
	"time"
)

func withSecondMaster(s *settings) { s.secondListener = s.listeners[0] }

func TestSecondMasterIsServedDuringFailoverOfFirst(t *testing.T) {
	runInBothModes(t, func(s *scenario) {
		s.other.startClients()
		s.fenceMaster()
		s.net.Sleep(2 * time.Second)
		s.require(s.result.Counts["replies of the second master without the first"] > 0, "the second master is not served")
		s.finishFailover()
		s.other.checkProgress()
	}, withSecondMaster)
}

func TestFaultsOfSecondMasterDoNotAffectFirst(t *testing.T) {
	runInBothModes(t, func(s *scenario) {
		s.sentinel.DownAfter = time.Second // only limits the length of the faults
		s.other.startClients()
		c, view := s.dial(), s.view()
		for _, f := range secondMasterFaults {
			s.require(f.inject(s.world), "cannot %s", f.name)
			s.retry("the second master to recover", func() bool {
				start := s.net.Now()
				c.doExpect("SET k v", replyOK)
				s.require(s.net.Now()-start <= roundTrips && s.view() == view, "%s: the first master's client is held", f.name)
				return s.other.faultEnd != never
			})
		}
		s.other.checkProgress()
	}, withSecondMaster)
}
