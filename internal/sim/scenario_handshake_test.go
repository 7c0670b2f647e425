//go:build sim

package sim

import (
	"slices"
	"testing"
	"time"

	"holdfast/internal/testkit/respclient"
)

func withLogins(s *settings) { s.logins = true }

// What only Redis can decide waits for a master.
func TestOutageAnswersOnlyValidHandshake(t *testing.T) {
	runInBothModes(t, func(s *scenario) {
		s.killMaster()
		for _, command := range []string{"HELLO 3 AUTH default x", "HELLO 4", "CLIENT SETNAME resp2"} {
			s.dial().doExpect(command, "-MASTERDOWN ")
		}
		for _, args := range [][]string{{"SELECT", "1"}, {"CLIENT", "SETNAME", "a b"}, {"CLIENT", "ID"}, {"CLIENT", "x", "SETNAME", "a"}, {"PING"}} {
			c := s.dial()
			c.sendRaw(encodeCommands("HELLO 3") + respclient.Request(args...))
			c.expect("%", "-MASTERDOWN ")
		}
	}, withMaxWait(shortWait))
}

func TestHelloWaitsIfRedisRequiresLogin(t *testing.T) {
	runInBothModes(t, func(s *scenario) {
		s.fenceMaster()
		c := s.dial()
		c.send("HELLO 3")
		c.expectNoReply(time.Second)
		s.finishFailover()
		c.expect("-NOAUTH ")
	}, withLogins)
}

func TestListenerPasswordIsCheckedDuringOutage(t *testing.T) {
	runInBothModes(t, func(s *scenario) {
		s.killMaster()
		c := s.dial()
		c.doExpect("HELLO 3", "-NOAUTH ")
		c.doExpect("HELLO 3 AUTH default wrong", "-WRONGPASS ")
		c.send("HELLO 3 AUTH default "+listenerPassword, "CLIENT SETINFO lib-name Lettuce", "CLIENT MAINT_NOTIFICATIONS on")
		c.expect("%", replyOK, replyOK, ">4\r\n$12\r\nFAILING_OVER")
	}, withLogins, withListener("password: "+listenerPassword))
}

// The model is Redis 7.0, which refuses CLIENT SETINFO. Only a known library is notified of a crash.
func TestRefusedLibraryNameSurvivesReload(t *testing.T) {
	runInBothModes(t, func(s *scenario) {
		c, old := s.dial(), s.process()
		c.send("HELLO 3", "CLIENT SETINFO lib-name Lettuce", "CLIENT MAINT_NOTIFICATIONS on")
		c.expect("%", "-ERR ", replyOK)
		s.reload(s.holdfasts[0], 1)
		s.await("the old process to exit", func() bool { return !slices.Contains(s.holdfasts[0].processes, old) })
		s.killMaster()
		c.expect(">4\r\n$12\r\nFAILING_OVER")
	})
}

func TestHandshakeAndReplicaReadDuringOutage(t *testing.T) {
	runWithReplicaReader(t, "eventual", func(s *scenario, _ *scriptedConn) {
		s.killMaster()
		c := s.dial()
		c.doExpect("HELLO 3", "%")
		c.doExpect("GET k", bulkReply("v"))
	})
}
