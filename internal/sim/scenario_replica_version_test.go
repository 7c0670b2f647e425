//go:build sim

package sim

import (
	"testing"
	"time"
)

// A partition delays the probes of the older replica, and the close of the connections to it.
func TestOlderReplicaGetsNoCommandAfterFailover(t *testing.T) {
	runInBothModes(t, func(s *scenario) {
		older, newer := s.second, s.nodes[2]
		newer.SetVersion("8.0")
		c, reads := s.dialListener(1), s.watchCommands(older, "GET")
		s.retry("a read from the older replica", func() bool { return c.do("GET k") == replyNull && len(reads()) > 0 })
		s.fenceMaster()
		c.doExpect("GET k", replyNull)
		s.net.Partition(s.holdfasts[0].host, older.Host)
		s.paused.Paused = false
		s.awaitServing(newer)
		before := len(reads())
		c.send("GET k")
		s.net.Sleep(time.Second)
		s.require(len(reads()) == before, "the older replica got a read")
	}, func(s *settings) {
		s.nodes, s.preferredReplica = 3, true
		s.listeners = append(s.listeners, s.listeners[0]+", role: replica")
	})
}
