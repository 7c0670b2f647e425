//go:build sim

package sim

import (
	"strings"
	"testing"
	"time"

	"holdfast/config"
	"holdfast/internal/sim/redismodel"
	"holdfast/sentinel"
)

// What a connection sees when its master crashes or is replaced.

// The loop sees the closed connection before the tracker knows of the crash.
func TestIdleClientOutlastsCrash(t *testing.T) {
	runInBothModes(t, func(s *scenario) {
		c := s.dial()
		c.doExpect("SET k v", replyOK)
		s.net.Sleep(5 * time.Second) // a closed connection is always replaced just after the start
		s.process().sim.StallReaders(tick)
		s.killNode(s.first, time.Second, redismodel.AppendOnly)
		c.expectNoReply(500 * ms)
		c.doExpect("GET k", bulkReply("v"))
	})
}

func TestCrashWithinReplyClosesClient(t *testing.T) {
	runInBothModes(t, func(s *scenario) {
		c, value := s.dial(), strings.Repeat("v", 1<<20)
		c.doExpect("SET k "+value, replyOK)
		c.send("GET k")
		s.await("the start of the reply", func() bool { return len(c.in) > 0 })
		s.killNode(s.first, 100*ms, redismodel.AppendOnly)
		s.net.Sleep(2 * time.Second)
		s.require(c.ended && len(c.frames) == 0 && strings.HasPrefix(bulkReply(value), string(c.in)), "want a part of the reply, and then a close (closed: %t)", c.ended)
		s.expectClosedFor("half_reply", 1)
	})
}

func TestSubscriberWaitsOnlyFromItsCommand(t *testing.T) {
	const maxWait = 2 * time.Second
	runInBothModes(t, func(s *scenario) {
		c := s.dial()
		c.doExpect("SUBSCRIBE news", "*3")
		s.killMaster()
		c.expectNoReply(maxWait / 2)
		start := s.net.Now()
		c.doExpect("PING", "-MASTERDOWN ")
		s.expectTimeout(start, maxWait)
	}, withMaxWait(maxWait))
}

// As a replica, the node may have discarded the write.
func TestWaitCountsNoReplicaAfterFailback(t *testing.T) {
	runInBothModes(t, func(s *scenario) {
		c := s.dial()
		c.doExpect("SET k v", replyOK)
		for _, next := range []*node{s.second, s.first} {
			s.fenceMaster()
			s.paused.Paused = false
			s.awaitServing(next)
			s.await("a healthy cluster", s.healthy)
		}
		c.doExpect("WAIT 1 100", intReply(0))
		c.send("SET k w", "WAIT 1 2000")
		c.expect(replyOK, intReply(1))
	})
}

func TestRequestWaitsForLeaseOfOtherHoldfast(t *testing.T) {
	runScenario(t, config.Shared, func(s *scenario) {
		other := s.dialAddress(s.second.Addr())
		other.doExpect("SUBSCRIBE holdfast:failover", "*3")
		newest := s.crash(false, time.Hour, redismodel.Empty)
		s.net.Sleep(3 * time.Second)
		s.expectRequests(0)
		other.socket.Close()
		s.expectNewMaster(newest, 3*time.Second)
		s.expectRequests(1)
	}, withRequests, withNodes(2))
}

// A node that is already served can be promoted again, which changes only its replication ids.
func TestSubscriberOutlastsPromotionThatIsSeenLate(t *testing.T) {
	runInBothModes(t, func(s *scenario) {
		c := s.dialSubscriber()
		s.fenceMaster()
		s.finishFailover()
		c.expectNoReply(tick)
		before := s.view().Promotion
		s.second.ReplicaOf(s.first.Addr())
		s.second.ReplicaOf("")
		s.awaitView("aware of the promotion", func(v *sentinel.View) bool { return v.Serving() && v.Promotion != before })
		c.expectNoReply(100 * ms)
		s.onNode(s.second, "PUBLISH ch next")
		c.expect(message("next"))
	})
}
