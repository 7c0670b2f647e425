//go:build sim

package sim

import (
	"slices"
	"strings"
	"testing"
	"time"

	"holdfast/config"
)

func withSmallBuffers(s *settings) { s.network.LoopBuffer = 512 }

// stopReading makes c ignore its socket until resume is called.
func (c *scriptedConn) stopReading() (resume func()) {
	c.socket.OnReady = func() {}
	return func() {
		c.socket.OnReady = c.onReady
		c.onReady()
	}
}

// Input that arrives while the last replies await acknowledgement must not stay unread, because the
// close would then reset the connection.
func TestInputBeforeDelayedCloseDropsNoReply(t *testing.T) {
	runInBothModes(t, func(s *scenario) {
		c, value := s.dial(), strings.Repeat("v", 700) // the end of the reply stays in holdfast's socket
		c.doExpect("SET k "+value, replyOK)
		s.freezeReplica()
		resume := c.stopReading()
		c.send("INCR n", "GET k", "QUIT")
		s.net.Sleep(100 * ms)
		c.send("PING")
		s.net.Sleep(time.Second)
		resume()
		c.expect("-UNCERTAIN executed", bulkReply(value), replyOK)
		c.expectClosed()
	}, withSmallBuffers, withListener("acknowledge: all, acknowledge_timeout: 300ms"))
}

// A client whose state is lost in a failover still gets the replies that holdfast has for it.
func TestLostStateDropsNoReply(t *testing.T) {
	runInBothModes(t, func(s *scenario) {
		c, value := s.dial(), strings.Repeat("v", 4000)
		c.doExpect("SET k "+value, replyOK)
		c.doExpect("CLIENT SETNAME "+strings.Repeat("n", 20<<10), replyOK) // too large to restore
		resume := c.stopReading()
		c.send("GET k")
		s.net.Sleep(100 * ms)
		s.fenceMaster()
		s.finishFailover()
		resume()
		c.expect(bulkReply(value))
		c.expectClosed()
	}, withSmallBuffers)
}

func TestRepeatedPromotionKeepsClient(t *testing.T) {
	runScenario(t, config.Dedicated, func(s *scenario) {
		s.fenceMaster()
		s.finishFailover()
		s.expectOnlyPlainKillCloses("")
	})
}

func TestRepeatedReplicaOfKeepsClient(t *testing.T) {
	runScenario(t, config.Dedicated, func(s *scenario) { s.expectOnlyPlainKillCloses(s.first.Addr()) }, replicaRole)
}

// expectOnlyPlainKillCloses closes the clients of the second node twice: as a Sentinel does that gives
// it the master that it already has, and as an administrator does.
func (s *scenario) expectOnlyPlainKillCloses(master string) {
	c := s.dialMany(1)[0]
	s.second.ReplicaOf(master)
	s.second.KillClients()
	c.expectNoReply(time.Second)
	c.doExpect("GET k", replyNull)
	s.second.KillClients()
	c.expectClosed()
	s.expectClosedFor("server", 1)
}

// The new process has not seen the node before the reconfiguration.
func TestCloseThatArrivesAfterReloadKeepsClient(t *testing.T) {
	runScenario(t, config.Dedicated, func(s *scenario) {
		c := s.dialMany(1)[0]
		conns := slices.Clone(s.second.Conns())
		s.second.ReplicaOf(s.first.Addr())
		s.net.Sleep(2 * time.Second)
		s.reloadAndWait()
		for _, conn := range conns { // as after a retransmission
			conn.Socket.CloseWrite()
		}
		c.expectNoReply(time.Second)
		c.doExpect("GET k", replyNull)
		s.net.Sleep(2 * time.Second)
		s.reloadAndWait()
		s.second.KillClients()
		c.expectClosed()
	}, replicaRole)
}
