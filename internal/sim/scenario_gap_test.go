//go:build sim

package sim

import (
	"slices"
	"testing"
	"time"

	"holdfast/internal/sim/redismodel"
)

var replicaRole = withListener("role: replica")

func (s *scenario) dialSubscriber() *scriptedConn {
	s.t.Helper()
	c := s.dial()
	c.doExpect("SUBSCRIBE ch", "*3\r\n$9\r\nsubscribe")
	return c
}

func message(text string) string {
	return "*3\r\n" + bulkReply("message") + bulkReply("ch") + bulkReply(text)
}

// breakLink publishes a message while the second node has no link to the master.
func (s *scenario) breakLink(text string) {
	s.t.Helper()
	s.net.Partition(s.first.Host, s.second.Host)
	s.onNode(s.first, "CLIENT KILL TYPE replica")
	s.onNode(s.first, "PUBLISH ch "+text)
}

// servingReplica returns the node that serves listeners with role: replica, and another replica.
func (s *scenario) servingReplica() (serving, other *node) {
	if s.replicaView().Master == s.second.Addr() {
		return s.second, s.nodes[2]
	}
	return s.nodes[2], s.second
}

func TestSubscriberStaysThroughPartialResyncAndReload(t *testing.T) {
	runInBothModes(t, func(s *scenario) {
		c, old := s.dialSubscriber(), s.process()
		s.breakLink("late")
		c.expectNoReply(time.Second)
		s.net.Heal()
		c.expect(message("late"))
		s.reload(s.holdfasts[0], 1)
		s.await("the old process to exit", func() bool { return !slices.Contains(s.holdfasts[0].processes, old) })
		c.expectNoReply(time.Second)
		s.onNode(s.first, "PUBLISH ch next")
		c.expect(message("next"))
	}, replicaRole)
}

// No probe sees the link down. With a reload, the old process sees nothing at all.
func TestQuickFullResyncClosesSubscriber(t *testing.T) {
	for name, reloads := range map[string]bool{"one process": false, "reload": true} {
		t.Run(name, func(t *testing.T) {
			runInBothModes(t, func(s *scenario) {
				c, reader := s.dialSubscriber(), s.dialMany(1)[0]
				s.first.SetConfig("repl-backlog-size", "1")
				syncs := s.first.FullSyncs()
				s.breakLink("lost")
				s.net.Heal()
				s.await("a full resynchronization", func() bool { return s.first.FullSyncs() > syncs && s.second.LinkUp() })
				if reloads {
					s.reload(s.holdfasts[0], 1)
				}
				c.expectClosed()
				reader.doExpect("GET k", replyNull)
			}, replicaRole)
		})
	}
}

func TestLongLinkLossClosesSubscriber(t *testing.T) {
	runInBothModes(t, func(s *scenario) {
		c, reader := s.dialSubscriber(), s.dialMany(1)[0]
		s.second.SetConfig("repl-timeout", "1")
		s.breakLink("withheld")
		s.await("the link to time out", func() bool { return !s.second.LinkUp() })
		c.expectNoReply(4 * time.Second)
		c.expectClosed()
		reader.doExpect("GET k", replyNull)
		s.expectClosedFor("missed_messages", 1)
	}, replicaRole)
}

func TestLostReplicaClosesSubscriber(t *testing.T) {
	runInBothModes(t, func(s *scenario) {
		c := s.dialSubscriber()
		serving, _ := s.servingReplica()
		serving.Kill()
		c.expectClosed()
		s.expectClosedFor("missed_messages", 1)
	}, replicaRole, withNodes(3))
}

// The probe of the other replica takes sentinel.timeout.
func TestPromotedReplicaStopsServingWhileOtherHangs(t *testing.T) {
	runInBothModes(t, func(s *scenario) {
		serving, other := s.servingReplica()
		c := s.dialMany(1)[0]
		other.Freeze()
		serving.ReplicaOf("")
		s.net.Sleep(500 * ms)
		c.doExpect("SET k v", "-MASTERDOWN no replica")
	}, replicaRole, withNodes(3), withMaxWait(0), func(s *settings) { s.sentinel.ConvertAfter = time.Hour })
}

// A client that logs in itself has a connection whose role holdfast could not query.
func TestPromotedReplicaGetsNoNewClient(t *testing.T) {
	runInBothModes(t, func(s *scenario) {
		s.second.ReplicaOf("")
		s.dial().doExpect("HELLO 3 AUTH "+holdfastUser+" "+s.passwords[holdfastUser], "-MASTERDOWN no ")
	}, replicaRole, withMaxWait(shortWait), func(s *settings) { s.logins, s.sentinel.ConvertAfter = true, time.Hour })
}

func TestAbortedFailoverKeepsSubscriberOnEarlierMaster(t *testing.T) {
	runInBothModes(t, func(s *scenario) {
		s.fenceMaster()
		s.finishFailover()
		s.await("the old master to serve reads", func() bool { return s.replicaView().Serving() && s.replicaView().Master == s.first.Addr() })
		c := s.dialSubscriber()
		s.fenceMaster()
		s.net.Sleep(time.Second)
		s.paused.Abort()
		s.awaitServing(s.second)
		s.onNode(s.second, "PUBLISH ch later")
		c.expect(message("later"))
	}, replicaRole)
}

func TestRestartInAbortedFailoverClosesSubscriber(t *testing.T) {
	runInBothModes(t, func(s *scenario) {
		c := s.dialSubscriber()
		s.loseFirewallState(s.first)
		s.onNode(s.first, "PUBLISH ch lost")
		s.fenceMaster()
		s.first.Kill()
		s.first.Start(redismodel.AppendOnly)
		s.net.Sleep(1500 * ms)
		s.abortFailover()
		c.expectClosed()
		s.expectClosedFor("missed_messages", 1)
	})
}
