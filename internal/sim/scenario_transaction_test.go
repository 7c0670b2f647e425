//go:build sim

package sim

import (
	"testing"
	"time"

	"holdfast/config"
)

func TestWatchOutlastsIdleTimeAndOtherCommands(t *testing.T) {
	runScenario(t, config.Shared, func(s *scenario) {
		c := s.dial()
		c.doExpect("WATCH k", replyOK)
		s.net.Sleep(5 * time.Second)
		c.doExpect("GET k", replyNull)
		other := s.dial()
		other.send("WATCH other", "MULTI", "SET k theirs", "EXEC")
		other.expect(replyOK, replyOK, replyQueued, arrayReply(replyOK))
		c.doExpect("MULTI", replyOK) // alone, or it could share the connection that has the WATCH by chance
		c.send("SET k mine", "EXEC")
		c.expect(replyQueued, "*-1\r\n")
	})
}

func TestExecWaitsForReplicas(t *testing.T) {
	runInBothModes(t, func(s *scenario) {
		c := s.dial()
		c.doExpect("SET k 0", replyOK)
		s.freezeReplica()
		c.send("MULTI", "SET k 1", "EXEC")
		c.expect(replyOK, replyQueued)
		c.expectNoReply(200 * ms)
		s.second.Thaw()
		c.expect(arrayReply(replyOK))
	}, withListener("acknowledge: 1"))
}

// After the failover, the client has no connection to a node that could record the error.
func TestRefusalAfterFailoverAbortsOpenTransaction(t *testing.T) {
	runInBothModes(t, func(s *scenario) {
		c := s.dial()
		c.send("MULTI", "SET k v")
		c.expect(replyOK, replyQueued)
		s.fenceMaster()
		s.finishFailover()
		c.doExpect("SYNC", "-ERR replication")
		c.doExpect("EXEC", "-EXECABORT ")
		c.doExpect("GET k", replyNull)
	})
}

// Otherwise its next command would run in the wrong database, or outside the transaction.
func TestExpiredSelectOrMultiClosesClient(t *testing.T) {
	for _, command := range []string{"SELECT 1", "MULTI"} {
		t.Run(command, func(t *testing.T) {
			runInBothModes(t, func(s *scenario) {
				c := s.dialMany(1)[0]
				s.fenceMaster()
				c.doExpect(command, "-MASTERDOWN ")
				c.expectClosed()
			}, withMaxWait(shortWait))
		})
	}
}
