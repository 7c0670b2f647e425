//go:build sim

package sim

import (
	"strings"
	"testing"
	"time"
)

func TestReloadKeepsConnectionState(t *testing.T) {
	runInBothModes(t, func(s *scenario) {
		c := s.dial()
		c.send("SELECT 1", "CLIENT SETNAME app", "SET k v")
		c.expect(replyOK, replyOK, replyOK)
		s.reloadAndWait()
		s.fenceMaster() // a connection that was handed over would still have the state
		s.finishFailover()
		c.send("GET k", "CLIENT GETNAME")
		c.expect(bulkReply("v"), bulkReply("app"))
	})
}

func TestReloadKeepsPartOfCommand(t *testing.T) {
	runInBothModes(t, func(s *scenario) {
		c, echo := s.dialMany(1)[0], encodeCommands("ECHO hello")
		c.sendRaw(echo[:len(echo)-4])
		c.expectNoReply(tick)
		s.reloadAndWait()
		c.sendRaw(echo[len(echo)-4:])
		c.expect(bulkReply("hello"))
	})
}

func TestReloadKeepsUnreadReply(t *testing.T) {
	runInBothModes(t, func(s *scenario) {
		c, value := s.dial(), strings.Repeat("v", 4000)
		c.doExpect("SET k "+value, replyOK)
		resume := c.stopReading()
		c.send("GET k")
		s.net.Sleep(tick)
		s.reloadAndWait()
		resume()
		c.expect(bulkReply(value))
	}, withSmallBuffers)
}

// The reader moves to the new process while the writer still waits for its reply in the old one.
func TestReplicaReadSeesWriteOfOldProcess(t *testing.T) {
	runWithReplicaReader(t, "session", func(s *scenario, reader *scriptedConn) {
		writer := s.dialMany(1)[0]
		s.first.PauseWrites(300 * ms)
		writer.send("SET k new")
		writer.expectNoReply(tick)
		s.reload(s.holdfasts[0], 1)
		writer.expectNoReply(200 * ms)
		reader.doExpect("GET k", bulkReply("v"))
		s.setLag(s.second, 400*ms, time.Second)
		writer.expect(replyOK)
		reader.doExpect("GET k", bulkReply("new"))
		s.require(s.onNode(s.second, "GET k") == bulkReply("v"), "the replica does not lag")
	})
}

func TestReloadDoesNotCountIdleTimeAsWait(t *testing.T) {
	const maxWait = 3 * time.Second
	runInBothModes(t, func(s *scenario) {
		c := s.dialChecked(0, 0)
		c.do(c.overwrite)
		s.net.Sleep(maxWait)
		s.killMaster()
		start, write := s.net.Now(), c.send(c.overwrite)[0]
		s.net.Sleep(tick)
		s.reloadAndWait()
		s.expectOutcome(write, notExecuted)
		s.expectTimeout(start, maxWait)
	}, withMaxWait(maxWait))
}
