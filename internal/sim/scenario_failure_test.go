//go:build sim

package sim

import (
	"slices"
	"testing"
	"time"

	"holdfast/sentinel"
)

var closeOnFailure = withListener("on_failure: close")

// expectClosedFor checks how many clients were closed for a reason, and that no command is left.
func (s *scenario) expectClosedFor(reason string, want uint64) {
	s.t.Helper()
	st := s.counters()
	s.require(st.Closed[reason] == want && st.InFlight == 0, "Closed = %v and InFlight = %d, want %s: %d and 0", st.Closed, st.InFlight, reason, want)
}

func TestExpiredHoldClosesClient(t *testing.T) {
	runInBothModes(t, func(s *scenario) {
		conns := s.dialMany(3)
		busy, inMulti, idle := conns[0], conns[1], conns[2]
		inMulti.doExpect("MULTI", replyOK)
		s.fenceMaster()
		start := s.net.Now()
		busy.send("SET k 1", "SET k 2", "QUIT")
		inMulti.send("SET k 3", "EXEC")
		busy.expectClosed()
		s.expectTimeout(start, shortWait)
		inMulti.expectClosed()
		s.finishFailover()
		idle.doExpect("GET k", replyNull)
		s.expectClosedFor("failure", 2)
		s.require(s.counters().Refused["expired"] == 2, "Refused = %v, want expired: 2", s.counters().Refused)
	}, closeOnFailure, withMaxWait(shortWait))
}

// The commands behind a failed one do not run, whether or not it is the first unanswered one.
func TestUnansweredWriteClosesClient(t *testing.T) {
	runInBothModes(t, func(s *scenario) {
		toNew := s.watchCommands(s.second, "SET", "INCR", "EXEC")
		conns := s.dialMany(4)
		first, behindRead, transaction, reader := conns[0], conns[1], conns[2], conns[3]
		s.first.Freeze()
		first.send("INCR k")
		behindRead.send("GET k", "INCR k")
		transaction.send("MULTI", "INCR k", "EXEC")
		reader.send("GET k")
		s.fenceMaster()
		for _, c := range conns[:3] {
			c.send("SET k unsent")
		}
		s.finishFailover()
		for _, c := range conns[:3] {
			c.expectClosed()
		}
		reader.expect(replyNull)
		s.require(len(toNew()) == 0, "the new master received %q", toNew())
		s.expectClosedFor("failure", 3)
		s.require(s.counters().Refused["uncertain"] == 5, "Refused = %v, want uncertain: 5", s.counters().Refused)
	}, closeOnFailure, withMaxWait(time.Minute))
}

func TestUnconfirmedWriteClosesClient(t *testing.T) {
	runInBothModes(t, func(s *scenario) {
		c := s.dial()
		c.doExpect("SET k 0", replyOK)
		s.freezeReplica()
		c.send("GET k", "INCR k", "GET k")
		c.expect(bulkReply("0"))
		c.expectClosed()
		s.expectClosedFor("failure", 1)
	}, closeOnFailure, withListener("acknowledge: 1, acknowledge_timeout: 300ms"))
}

func TestHoldAcrossReloadClosesClient(t *testing.T) {
	runInBothModes(t, func(s *scenario) {
		c, old := s.dialMany(1)[0], s.process()
		s.killMaster()
		c.send("INCR k")
		s.reload(s.holdfasts[0], 1)
		s.await("the old process to exit", func() bool { return !slices.Contains(s.holdfasts[0].processes, old) })
		c.expectClosed()
		s.expectClosedFor("failure", 1)
	}, closeOnFailure, withMaxWait(5*time.Second))
}

// Redis refuses writes with the same error, and a close would only make the client try again at once.
func TestNoReplicasErrorDoesNotCloseClient(t *testing.T) {
	runInBothModes(t, func(s *scenario) {
		c := s.dial()
		s.freezeReplica()
		c.doExpect("SET k 1", replyOK)
		s.net.Sleep(2 * time.Second)
		c.doExpect("SET k 2", "-NOREPLICAS ")
		c.doExpect("GET k", bulkReply("1"))
	}, closeOnFailure, withListener("max_unreplicated: 1s"))
}

func TestUnconfirmedReadDoesNotCloseClient(t *testing.T) {
	runInBothModes(t, func(s *scenario) {
		c := s.dialMany(1)[0]
		s.freezeReplica()
		s.onNode(s.first, "SET k 1")
		c.doExpect("GET k", "-NOREPLICAS ")
	}, closeOnFailure, withListener("consistency: strong, acknowledge: 1, acknowledge_timeout: 300ms"))
}

func TestReplicaClientsAreClosedIfNoReplicaIsLeft(t *testing.T) {
	runInBothModes(t, func(s *scenario) {
		killServing := func() {
			s.nodes[slices.IndexFunc(s.nodes, func(n *node) bool { return n.Addr() == s.replicaView().Master })].Kill()
		}
		conns := s.dialMany(2)
		idle, busy := conns[0], conns[1]
		killServing()
		busy.doExpect("GET k", replyNull)
		idle.expectNoReply(3 * time.Second)
		idle.doExpect("GET k", replyNull)

		killServing()
		start := s.net.Now()
		busy.send("GET k")
		busy.expectClosed()
		idle.expectClosed()
		s.dial().expectClosed()
		s.require(s.net.Now()-start < 1500*ms, "the clients were closed after %v", s.net.Now()-start)
	}, closeOnFailure, withListener("role: replica"), withNodes(3), withMaxWait(time.Minute))
}

// replicaView returns the View for listeners with role: replica.
func (s *scenario) replicaView() *sentinel.View {
	return s.process().group.ReplicaSelector(s.process().cfg.Listeners[0]).View()
}
