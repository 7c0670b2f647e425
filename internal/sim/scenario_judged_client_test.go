//go:build sim

package sim

import (
	"slices"
	"testing"
	"time"

	"holdfast/config"
	"holdfast/internal/sim/redismodel"
	"holdfast/internal/sim/sentinelmodel"
)

// The world's checks judge the errors, waits and closes of these scenarios.

func requireOneReplica(s *settings) { s.minReplicas, s.sentinel.ConvertAfter = 1, time.Hour }

func TestReloadKeepsWaitForReplicasOfNewMaster(t *testing.T) {
	runScenario(t, config.Shared, func(s *scenario) {
		c := s.dialChecked(0, 0)
		s.fenceMaster()
		s.finishFailover()
		s.reloadAndWait()
		c.do(c.overwrite)
	}, withMaxWait(5*time.Second), requireOneReplica)
}

func TestReloadKeepsRefusedPopUnexecuted(t *testing.T) {
	runScenario(t, config.Dedicated, func(s *scenario) {
		c := s.dialChecked(0, 0)
		s.fenceMaster()
		s.finishFailover()
		c.send(c.pop)
		s.net.Sleep(tick)
		s.reloadAndWait()
		c.do()
	}, withMaxWait(5*time.Second), requireOneReplica)
}

// restartUnseen restarts the master while it refuses the probes. before runs with a client that has
// its own login.
func (s *scenario) restartUnseen(before func(*checkedConn)) *checkedConn {
	s.setPassword(holdfastUser)
	s.first.DeniesInfo = true
	s.first.KillClients()
	s.net.Sleep(3 * time.Second)
	c := s.dialChecked(0, 0)
	c.do(c.login)
	before(c)
	s.killNode(s.first, 0, redismodel.AppendOnly)
	s.net.Sleep(time.Second)
	return c
}

func TestUnseenRestartKeepsClient(t *testing.T) {
	runScenario(t, config.Dedicated, func(s *scenario) {
		s.restartUnseen(func(c *checkedConn) { c.do(c.get) })
	}, withLogins)
}

func TestUnseenRestartKeepsScripts(t *testing.T) {
	runScenario(t, config.Shared, func(s *scenario) {
		c := s.restartUnseen(func(c *checkedConn) { c.do(c.script, c.script, c.script) })
		c.do(c.script, c.script, c.script)
	}, withLogins)
}

func TestReplicaListenerSurvivesSentinelReset(t *testing.T) {
	runScenario(t, config.Shared, func(s *scenario) {
		c := s.dialChecked(0, 0)
		c.do(c.get)
		s.net.Sleep(recoveryTime)
		s.sentinels[0].Reset()
		for range 30 {
			c.do(c.get)
			s.net.Sleep(100 * ms)
		}
	}, withListener("role: replica"), func(s *settings) { s.sentinel.ConvertAfter = 8 * time.Second })
}

func TestMaxUnreplicatedSurvivesAbortedFailover(t *testing.T) {
	runScenario(t, config.Dedicated, func(s *scenario) {
		c := s.dialChecked(0, 0)
		s.net.Sleep(recoveryTime)
		c.send(c.pop, c.overwrite)
		s.net.Sleep(tick)
		s.whenSelected(func(f *sentinelmodel.Failover) { f.Paused = true })
		s.fenceMaster()
		s.paused.Paused = false
		s.net.Sleep(recoveryTime)
		s.abortFailover()
		c.do()
	}, withListener("max_unreplicated: 500ms"))
}

func TestRefusalsDoNotMakeCommandSuspect(t *testing.T) {
	runScenario(t, config.Dedicated, func(s *scenario) {
		c := s.dialChecked(0, 0)
		c.add(kindPop, "BLPOP", "queue", "#", "15").timeout = 15 * time.Second
		c.send()
		for range maxResends {
			s.net.Sleep(time.Second)
			s.first.Do(func() { s.first.ReplicaOf(s.second.Addr()) })
			s.net.Sleep(100 * ms)
			s.first.Do(func() { s.first.ReplicaOf("") })
		}
		s.net.Sleep(time.Second)
		s.killNode(s.first, time.Second, redismodel.AppendOnly)
		c.do()
	})
}

func TestRefusedPopOfDepartedClientIsDropped(t *testing.T) {
	runScenario(t, config.Dedicated, func(s *scenario) {
		c := s.dialChecked(0, 0)
		c.do(c.push)
		s.fenceMaster()
		s.finishFailover()
		c.do(c.get)
		c.send(c.pop)
		c.c.close()
		s.net.Sleep(time.Second)
		s.second.SetConfig("min-replicas-to-write", "0")
		s.net.Sleep(time.Second)
	}, withMaxWait(5*time.Second), requireOneReplica)
}

func TestSwitchoverKeepsWritesOfTunnel(t *testing.T) {
	runScenario(t, config.Tunnel, func(s *scenario) {
		c := s.dialChecked(0, 0)
		c.add(kindPop, "BLPOP", "queue", "#", "15").timeout = 15 * time.Second
		c.send(c.overwrite)
		s.whenSelected(func(*sentinelmodel.Failover) {
			for _, n := range s.nodes[1:] {
				s.setLag(n, 400*ms, time.Second)
			}
			s.sendDirectly(s.first, encodeCommands("RPUSH queue element"))
		})
		s.switchOver(true)
	}, withProcedures)
}

func TestPausedWriteBehindRefusedOneIsResent(t *testing.T) {
	runScenario(t, config.Shared, func(s *scenario) {
		c := s.dialChecked(0, 0)
		s.fenceMaster()
		s.finishFailover()
		s.await("a healthy cluster", s.healthy)
		s.net.Sleep(time.Second)
		s.second.SetConfig("min-replicas-to-write", "2")
		s.second.PauseWrites(10 * time.Second)
		s.net.Sleep(2 * sampleInterval)
		c.send(c.overwrite, c.publish)
		s.net.Sleep(200 * ms)
		s.fenceMaster()
		s.net.Sleep(200 * ms)
		s.paused.Paused = false
		c.do()
	}, withMaxWait(10*time.Second))
}

// Another client's reads fill the shared socket between the wait for a master and that for its replicas.
func TestFullSocketDoesNotRestartWait(t *testing.T) {
	runScenario(t, config.Shared, func(s *scenario) {
		reader, c := s.dialChecked(0, 0), s.dialChecked(0, 0)
		reader.do(reader.get)
		c.do(c.get)
		s.fenceMaster()
		reader.send(slices.Repeat([]func(){reader.echo}, 100)...)
		c.send(c.set)
		s.net.Sleep(1500 * ms)
		s.finishFailover()
		c.do()
	}, withMaxWait(2*time.Second), withListener("max_unreplicated: 500ms"), withSmallBuffers, func(s *settings) { s.sentinel.ConvertAfter = 8 * time.Second })
}

// No probe can tell a kill from a restart, so the client need not wait for one.
func TestKilledConnectionIsReplacedAtOnceWhileLoginIsRefused(t *testing.T) {
	runScenario(t, config.Dedicated, func(s *scenario) {
		s.setPassword(holdfastUser)
		s.first.KillClients()
		s.net.Sleep(3 * time.Second)
		c := s.dialChecked(0, 0)
		c.do(c.login)
		c.do(c.get)
		s.first.KillClients()
		s.net.Sleep(10 * ms)
		start := s.net.Now()
		c.do(c.get)
		s.require(s.net.Now()-start < 500*ms, "the reply takes %v", s.net.Now()-start)
	}, withLogins)
}

func TestPopOfDepartedClientDoesNotWaitForFullMaster(t *testing.T) {
	runScenario(t, config.Dedicated, func(s *scenario) {
		producer, c := s.dialChecked(0, 0), s.dialChecked(0, 0)
		producer.do(producer.push)
		s.fillNode(s.first, 1)
		s.net.Sleep(100 * ms)
		sent := c.send(c.pop)
		s.net.Sleep(100 * ms)
		c.c.close()
		s.net.Sleep(time.Second)
		s.fillNode(s.first, 10000)
		s.net.Sleep(time.Second)
		s.require(len(sent[0].attempts) == 0, "%v was sent", sent[0])
	}, withMaxWait(5*time.Second))
}

func TestClientThatStaysBehindClosesNoSubscriber(t *testing.T) {
	runScenario(t, config.Shared, func(s *scenario) {
		c := s.dial()
		c.doExpect("SUBSCRIBE news", "*3")
		s.dialListener(1).doExpect("PING", "+PONG")
		s.reload(s.holdfasts[0], 1)
		s.net.Sleep(25 * time.Second)
		s.fenceMaster()
		s.finishFailover()
		s.dial().doExpect("PUBLISH news 1", ":1")
		c.expect("*3\r\n$7\r\nmessage")
	}, func(s *settings) { s.listeners = append(s.listeners, "mode: tunnel") })
}

func TestReloadInStallIsNotUnreplicated(t *testing.T) {
	runScenario(t, config.Shared, func(s *scenario) {
		reader, writer := s.dial(), s.dial()
		reader.doExpect("PING", "+PONG")
		writer.doExpect("SET k 1", "+OK")
		s.net.Sleep(time.Second)
		s.first.Freeze()
		reader.send("GET k")
		s.net.Sleep(tick)
		writer.send("SET k 2")
		s.reload(s.holdfasts[0], 1)
		s.net.Sleep(1500 * ms)
		s.first.Thaw()
		writer.expect("+OK")
	}, withListener("max_unreplicated: 500ms"))
}
