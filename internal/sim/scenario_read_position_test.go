//go:build sim

package sim

import (
	"testing"
	"time"
)

// How far a replica must have got to answer a read.

func TestStrongReadSeesDirectWriteDespiteLag(t *testing.T) {
	runWithReplicaReader(t, "session", func(s *scenario, c *scriptedConn) {
		s.setLag(s.second, 400*ms, time.Second)
		s.onNode(s.first, "SET k new")
		c.doExpect("GET k", bulkReply("new"))
	}, withListener("consistency: strong"))
}

func TestReadDoesNotGoBackOnSlowerReplica(t *testing.T) {
	runWithReplicaReader(t, "session", func(s *scenario, c *scriptedConn) {
		s.keepReading(c) // until both replicas have a connection
		fast, slow := s.nodes[1], s.nodes[2]
		toSlow := s.watchCommands(slow, "GET")
		if c.checkedGet(); len(toSlow()) > 0 {
			fast, slow = slow, fast
		}
		s.setLag(slow, 800*ms, time.Second)
		s.onNode(s.first, "SET k new")
		s.retry("the new value", func() bool { return c.do("GET k") == bulkReply("new") })
		fast.Kill()
		s.net.Sleep(tick)
		c.doExpect("GET k", bulkReply("new"))
		s.require(s.onNode(slow, "GET k") == bulkReply("v"), "the replica does not lag")
	}, withNodes(3))
}

// Once the write's offset is known, holdfast tries the replica, and must discard its reply.
func TestReplyOfLaggingReplicaIsDiscarded(t *testing.T) {
	runWithReplicaReader(t, "session", func(s *scenario, c *scriptedConn) {
		toReplica := s.watchCommands(s.second, "GET")
		s.setLag(s.second, 400*ms, time.Second)
		c.doExpect("SET k new", replyOK)
		s.net.Sleep(100 * ms)
		c.doExpect("GET k", bulkReply("new"))
		s.require(len(toReplica()) == 1, "the replica received %d reads, want 1", len(toReplica()))
	})
}

func TestLaggingReplicaIsTriedOnceWithoutMaster(t *testing.T) {
	const maxWait = 1500 * ms
	runWithReplicaReader(t, "session", func(s *scenario, c *scriptedConn) {
		defer s.killClient(c) // endless attempts would make the shutdown slow
		s.getAheadOfReplica(c)
		s.net.Sleep(100 * ms) // until the write's offset is known
		s.killMaster()
		toReplica, start := s.watchCommands(s.second, "GET"), s.net.Now()
		c.send("GET k")
		c.expectNoReply(100 * ms)
		s.require(len(toReplica()) <= 1, "the replica received %d reads, want at most 1", len(toReplica()))
		c.expect("-MASTERDOWN ")
		s.expectTimeout(start, maxWait)
	}, withMaxWait(maxWait))
}
