//go:build sim

package sim

import (
	"testing"
	"time"
)

// Each case changes k in a way that c's next read must see, although the replica lags.
func TestSessionReadAvoidsLaggingReplica(t *testing.T) {
	for name, change := range map[string]func(s *scenario, c *scriptedConn){
		"other connection": func(s *scenario, _ *scriptedConn) { s.dial().doExpect("SET k new", replyOK) },
		"other listener":   func(s *scenario, _ *scriptedConn) { s.dialListener(1).doExpect("SET k new", replyOK) },
		"second key":       func(s *scenario, _ *scriptedConn) { s.dial().doExpect("MSET other 1 k new", replyOK) },
		"transaction": func(s *scenario, _ *scriptedConn) {
			other := s.dial()
			other.send("MULTI", "SET k new", "EXEC")
			other.expect(replyOK, replyQueued, arrayReply(replyOK))
		},
		"read from the master": func(s *scenario, c *scriptedConn) {
			s.onNode(s.first, "SET k new")
			c.send("SET other 1", "GET k")
			c.expect(replyOK, bulkReply("new"))
		},
		"write that returns data": func(s *scenario, c *scriptedConn) {
			s.onNode(s.first, "SET k new")
			c.doExpect("INCR n", intReply(1))
		},
		"message": func(s *scenario, _ *scriptedConn) {
			subscriber := s.dial()
			subscriber.doExpect("SUBSCRIBE news", "*3")
			s.onNode(s.first, "SET k new")
			s.onNode(s.first, "PUBLISH news k")
			subscriber.expect("*3")
		},
	} {
		t.Run(name, func(t *testing.T) {
			runWithReplicaReader(t, "session", func(s *scenario, c *scriptedConn) {
				s.setLag(s.second, 400*ms, time.Second)
				change(s, c)
				c.doExpect("GET k", bulkReply("new"))
				s.require(s.onNode(s.second, "GET k") == bulkReply("v"), "the replica does not lag")
			}, func(s *settings) { s.listeners = append(s.listeners, "mode: dedicated") })
		})
	}
}

// A replica that has answered a strong read may be ahead of the one that Sentinel would promote.
func TestStrongReadFromReplicaWaitsForAllReplicas(t *testing.T) {
	runWithReplicaReader(t, "session", func(s *scenario, c *scriptedConn) {
		toMaster, slow := s.watchCommands(s.first, "GET"), s.nodes[2]
		s.setLag(slow, 300*ms, time.Minute)
		for _, value := range []string{"a", "b", "c"} { // holdfast may try the slow replica first
			s.onNode(s.first, "SET k "+value)
			write := s.first.Last()
			c.doExpect("GET k", bulkReply(value))
			s.require(slow.Has(write), "the read has returned a value that %s lacks", slow.Host.Name)
		}
		s.require(len(toMaster()) < 3, "no replica has answered")
	}, withNodes(3), withListener("consistency: strong, acknowledge: all"))
}
