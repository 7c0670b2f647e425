//go:build sim

package sim

import (
	"bytes"
	"strings"
	"testing"
	"time"

	"holdfast/config"
	"holdfast/internal/sim/redismodel"
	"holdfast/internal/sim/simnet"
	"holdfast/internal/testkit/respclient"
	"holdfast/proxy"
)

// crashAtGet kills the first node whenever the current process sends it a GET, once for each of the
// downtimes.
func (s *scenario) crashAtGet(downtimes ...time.Duration) {
	p := s.process().sim
	next := p.OnWrite
	p.OnWrite = func(socket *simnet.Socket, b []byte) {
		if next(socket, b); len(downtimes) > 0 && bytes.Contains(b, []byte("GET")) {
			s.killNode(s.first, downtimes[0], redismodel.AppendOnly)
			downtimes = downtimes[1:]
		}
	}
}

// A read may lose three connections and is still sent again, whatever happened to the one before it.
func TestAttemptsOfExpiredCommandAreForgotten(t *testing.T) {
	const maxWait = 2 * time.Second
	runScenario(t, config.Dedicated, func(s *scenario) {
		c := s.dial()
		c.doExpect("SET k v", replyOK)
		s.crashAtGet(100*ms, 100*ms, maxWait+500*ms, 100*ms, 100*ms, 100*ms)
		c.doExpect("GET k", "-MASTERDOWN ")
		c.doExpect("GET k", bulkReply("v"))
	}, withMaxWait(maxWait))
}

// Without a command table, the new process would take an unanswered read for a write.
func TestReloadPassesOnOutdatedCommandTable(t *testing.T) {
	runScenario(t, config.Dedicated, func(s *scenario) {
		s.dial().doExpect("SET k v", replyOK)
		s.killMaster()
		s.first.Start(redismodel.AppendOnly)
		s.awaitServing(s.first)
		s.first.SetConfig("busy-reply-threshold", "100")
		s.sendDirectly(s.first, respclient.Request("EVAL", redismodel.ScriptSlowSet, "1", "slow", "v", "400"))
		s.net.Sleep(200 * ms)
		s.dial().doExpect("GET k", "-BUSY ") // so the restarted node's table is not loaded
		var info proxy.ServerInfo
		s.call(func() { info = s.process().proxy.ServerInfos()[masterName] })
		s.require(len(info.Commands) > 0 && info.RunID == "", "a reload would pass on a table of %d bytes for the run id %q, want the earlier one without a run id", len(info.Commands), info.RunID)
	})
}

func TestWaitHidesErrorOfDemotedMaster(t *testing.T) {
	runInBothModes(t, func(s *scenario) {
		c := s.dial()
		c.doExpect("SET k v", replyOK)
		c.doExpect("WAIT 1 100", intReply(1))
		s.first.ReplicaOf(s.second.Addr())
		c.doExpect("WAIT 1 100", intReply(0))
	})
}

// The transaction is behind a refused write, and its first commands are beyond limits.replay_bytes.
func TestTransactionIsNotResentWithoutSomeCommands(t *testing.T) {
	runInBothModes(t, func(s *scenario) {
		c, value := s.dial(), strings.Repeat("v", 3000)
		c.doExpect("SET x "+strings.Repeat(value, 100), replyOK) // for a connection of its own
		s.first.ReplicaOf(s.second.Addr())
		c.send("SET x "+strings.Repeat(value, 100), "MULTI", "SET a "+value, "SET b "+value)
		s.net.Sleep(tick)
		s.first.ReplicaOf("")
		c.expect("-MASTERDOWN", replyOK, "-UNCERTAIN", "-UNCERTAIN")
		c.doExpect("SET c v", "+QUEUED")
		c.doExpect("EXEC", "-EXECABORT")
		c.doExpect("GET c", "$-1")
	}, func(s *settings) { s.sections[1] = "limits: {loops: 1, replay_bytes: 4KiB}" })
}
