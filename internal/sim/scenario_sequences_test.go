//go:build sim

package sim

import (
	"testing"
	"time"

	"holdfast/config"
	"holdfast/sentinel"
)

// expectOutcome waits for the reply to a command of a checked client.
func (s *scenario) expectOutcome(cmd *command, want outcome) {
	s.t.Helper()
	s.await("the replies to "+cmd.client.name, func() bool { return len(cmd.client.pending) == 0 })
	s.require(cmd.outcome == want, "%v has the outcome %d, want %d", cmd, cmd.outcome, want)
}

func TestAllLosesNothingIfReplicaThatWasCutOffIsPromoted(t *testing.T) {
	runScenario(t, config.Shared, func(s *scenario) {
		s.keepWriting(0)
		s.require(s.injectCrashAfterCut(), "the cluster is not healthy")
		s.awaitServing(s.nodes[2])
	}, withAutomaticFailover, withPreferredReplica, withListener("acknowledge: all"))
}

func TestExpiredPopWithLostReplyIsUncertain(t *testing.T) {
	runInBothModes(t, func(s *scenario) {
		c := s.dialChecked(0, 0)
		c.do(c.push)
		s.injectCrashBeforeReply(kindPop)
		s.expectOutcome(c.send(c.pop)[0], uncertain)
	}, withMaxWait(500*ms))
}

func TestWriteOfReplicaReaderIsNotResent(t *testing.T) {
	runScenario(t, config.Shared, func(s *scenario) {
		c := s.dialChecked(0, 0)
		s.injectCrashBeforeReply(kindWrite)
		s.expectOutcome(c.send(c.push)[0], uncertain)
	}, withListener("reads: replicas"))
}

func TestMinorityStaysFenced(t *testing.T) {
	runScenario(t, config.Shared, func(s *scenario) {
		s.keepWriting(0)
		s.partitionFor(minoritySide, longPartition)
		s.net.Sleep(longPartition)
		s.require(s.view().State == sentinel.Fenced, "View = %+v, want Fenced", s.view())
	}, withAutomaticFailover)
}

func TestHalfOfReplicasSufficeWithoutSentinels(t *testing.T) {
	runScenario(t, config.Shared, func(s *scenario) {
		c := s.dialChecked(0, 0)
		for _, victim := range s.sentinels {
			s.killSentinel(victim, time.Hour)
		}
		s.second.Kill()
		s.net.Sleep(10 * time.Second)
		s.expectOutcome(c.send(c.overwrite)[0], succeeded)
	}, withThreeSentinels, withThreeNodes, withMaxWait(time.Second))
}

func TestReplicaReadSeesWriteThroughTunnelOfOldProcess(t *testing.T) {
	runScenario(t, config.Shared, func(s *scenario) {
		reader, writer := s.dialChecked(0, 0), s.dialChecked(0, 1)
		writer.do(writer.overwrite)
		s.reload(s.holdfasts[0], 1)
		s.net.Sleep(time.Second)
		s.retry("a replica to answer", func() bool { return reader.do(reader.get)[0].onReplica })
		s.setLag(s.second, 400*ms, time.Second)
		for range 10 {
			writer.do(writer.setMany)
			reader.do(reader.getMany)
		}
	}, withListener("reads: replicas"), func(s *settings) { s.listeners = append(s.listeners, "mode: tunnel") })
}

// With this down-after-milliseconds, holdfast does not pause the master, which answers every probe.
func TestRestartedMasterIsNotServedWhileRequestWaits(t *testing.T) {
	runScenario(t, config.Shared, func(s *scenario) {
		s.keepWriting(0)
		s.net.Sleep(recoveryTime)
		replicated := s.second.Last()
		s.require(s.injectRestartDuringLease(), "the cluster is not healthy")
		s.expectNewMaster(replicated, 5*time.Second)
	}, withRequests, func(s *settings) { s.sentinel.DownAfter = 4 * time.Second })
}

func TestSwitchoverWaitsForWritesAfterItsChecks(t *testing.T) {
	runScenario(t, config.Shared, func(s *scenario) {
		s.keepWriting(0)
		s.require(s.injectStalledSwitchover(), "the cluster is not healthy")
		s.awaitServing(s.second)
		s.await("the end of the switchover", func() bool { return !s.switchingOver() })
		s.expectNoLostWrite()
	}, withProcedures, withNodes(2))
}
