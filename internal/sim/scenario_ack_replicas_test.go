//go:build sim

package sim

import (
	"strings"
	"testing"
	"time"

	"holdfast/config"
	"holdfast/internal/sim/redismodel"
	"holdfast/internal/testkit/respclient"
)

func withThreeNodes(s *settings)       { s.nodes = 3 }
func withPreferredReplica(s *settings) { s.nodes, s.preferredReplica = 3, true }

const (
	refusedWrite     = "-NOREPLICAS not enough replicas are connected"
	unconfirmedWrite = "-UNCERTAIN executed, but not enough replicas confirmed"
)

// A replica that is steadily behind confirms each write after one round trip.
func TestDistantReplicaConfirms(t *testing.T) {
	const lag = 400 * ms
	runInBothModes(t, func(s *scenario) {
		s.second.SetLag(lag)
		c, limited := s.dial(), s.dialListener(1)
		for range 10 {
			start := s.net.Now()
			limited.doExpect("SET l 1", replyOK)
			c.doExpect("SET k 1", replyOK)
			took := s.net.Now() - start
			s.require(2*lag <= took && took <= 2*lag+2*tick+roundTrips, "the write took %v, want one round trip of %v", took, 2*lag)
		}
	}, func(s *settings) { s.listeners = append(s.listeners, s.listeners[0]+", max_unreplicated: 1s") }, withListener("acknowledge: 1"))
}

// acknowledge_without applies within five seconds of a replica going silent, whatever the timeout is.
// It applies to the first write of an idle process, and of a new one.
func TestSilentReplicaIsShortage(t *testing.T) {
	for policy, want := range map[string]string{"refuse": refusedWrite, "continue": replyOK} {
		t.Run(policy, func(t *testing.T) {
			runInBothModes(t, func(s *scenario) {
				c := s.dial()
				expectPolicy := func() {
					start := s.net.Now()
					c.doExpect("SET k 1", want)
					s.require(s.net.Now()-start <= 3*tick, "the reply took %v", s.net.Now()-start)
				}
				s.freezeReplica()
				s.net.Sleep(4500 * ms)
				expectPolicy()
				s.reload(s.holdfasts[0], 1)
				s.net.Sleep(500 * ms)
				expectPolicy()
				if policy == "refuse" {
					c.doExpect("PUBLISH news x", refusedWrite)
					s.require(s.onNode(s.first, "GET k") == "$-1\r\n", "a refused write was executed")
				}
				s.second.Thaw()
				s.net.Sleep(3 * tick)
				c.doExpect("SET k 2", replyOK)
				s.require(s.onNode(s.second, "GET k") == bulkReply("2"), "the write was acknowledged before the replica had it")
			}, withListener("acknowledge: 1, acknowledge_timeout: 1m, acknowledge_without: "+policy))
		})
	}
}

// With continue, a write that is already waiting is answered once the replica counts as silent.
func TestWaitingWriteContinuesWithoutSilentReplica(t *testing.T) {
	runInBothModes(t, func(s *scenario) {
		c := s.dial()
		s.freezeReplica()
		start := s.net.Now()
		c.doExpect("SET k 1", replyOK)
		s.require(s.net.Now()-start <= 5*time.Second, "the reply took %v", s.net.Now()-start)
	}, withListener("acknowledge: 1, acknowledge_timeout: 1m, acknowledge_without: continue"))
}

// With all, a replica that stops causes no error, even if it is the preferred one.
func TestStoppedReplicaCausesNoError(t *testing.T) {
	for name, nodes := range map[string]option{"equal": withThreeNodes, "preferred": withPreferredReplica} {
		t.Run(name, func(t *testing.T) {
			runInBothModes(t, func(s *scenario) {
				c := s.dial()
				for i := range 300 {
					switch i {
					case 10:
						s.nodes[2].Kill()
					case 150:
						s.nodes[2].Start(redismodel.Empty)
					}
					c.doExpect("SET k 1", replyOK)
					s.net.Sleep(tick)
				}
			}, nodes, withListener("acknowledge: all"), func(s *settings) { s.redis.SyncDelay = 2 * time.Second })
		})
	}
}

// With all, a replica that is cut off from its master is left out, unless Sentinel would prefer it.
func TestReplicaThatIsCutOff(t *testing.T) {
	for name, test := range map[string]struct {
		nodes option
		want  string
	}{"equal": {withThreeNodes, replyOK}, "preferred": {withPreferredReplica, refusedWrite + " to the master: 1 connected, 2 required, including 10.0.1.3:6379"}} {
		t.Run(name, func(t *testing.T) {
			runScenario(t, config.Shared, func(s *scenario) {
				c := s.dial()
				s.net.Partition(s.first.Host, s.nodes[2].Host)
				c.doExpect("SET k 1", unconfirmedWrite)
				for s.net.Sleep(4 * time.Second); s.net.Now() < 20*time.Second; s.net.Sleep(time.Second) {
					c.doExpect("SET k 2", test.want)
				}
				s.net.Heal()
				s.retry("writes to be confirmed", func() bool { return c.do("SET k 3") == replyOK })
			}, test.nodes, withListener("acknowledge: all"))
		})
	}
}

// A replica that leaves its master may have been promoted. While no Sentinel can tell, the other
// replica cannot confirm for all.
func TestAllWaitsForReplicaThatMayHaveBeenPromoted(t *testing.T) {
	runScenario(t, config.Shared, func(s *scenario) {
		c := s.dial()
		c.doExpect("SET k 0", replyOK)
		s.net.Partition(s.holdfasts[0].host, s.sentinels[0].Host)
		s.net.Partition(s.nodes[2].Host, s.sentinels[0].Host) // or it would be demoted again
		s.nodes[2].ReplicaOf("")
		for range 10 {
			reply := c.do("SET k 1")
			s.require(strings.HasPrefix(reply, unconfirmedWrite) || strings.HasPrefix(reply, refusedWrite), "reply = %q, want an error", reply)
			s.net.Sleep(500 * ms)
		}
	}, withThreeNodes, withListener("acknowledge: all"))
}

// failOverWithoutReplica promotes the second node while the first is frozen.
func (s *scenario) failOverWithoutReplica(whileFenced func()) {
	s.fenceMaster()
	whileFenced()
	s.net.Sleep(tick)
	s.first.Freeze()
	s.finishFailover()
}

// After a failover, commands that need replicas wait unexecuted until the new master has them.
func TestCommandsWaitForReplicasOfNewMaster(t *testing.T) {
	for _, keys := range []string{"acknowledge: 1", "acknowledge: all", "max_unreplicated: 500ms"} {
		t.Run(keys, func(t *testing.T) {
			runInBothModes(t, func(s *scenario) {
				held, tx, blocked, late, large, reader := s.dial(), s.dial(), s.dial(), s.dial(), s.dial(), s.dial()
				tx.send("MULTI", "SET tx 1")
				tx.expect(replyOK, "+QUEUED")
				blocked.send("BLPOP q 0")
				blocked.expectNoReply(tick)
				s.failOverWithoutReplica(func() {
					held.send("SET held 1", "GET held")
					tx.send("EXEC")
				})
				s.onNode(s.second, "RPUSH q job")
				late.send("GET late", "SET late 1")
				late.expect("$-1")
				large.send("SET large " + strings.Repeat("x", 200<<10))
				held.expectNoReply(5 * time.Second)
				reader.doExpect("MGET held tx late large", "*4\r\n"+strings.Repeat("$-1\r\n", 4))
				s.require(s.onNode(s.second, "GET q")[0] == '-', "the list has been popped")
				s.first.Thaw()
				held.expect(replyOK, bulkReply("1"))
				tx.expect(arrayReply(replyOK))
				late.expect(replyOK)
				large.expect(replyOK)
				blocked.expect(arrayReply(bulkReply("q"), bulkReply("job")))
			}, withListener(keys))
		})
	}
}

// A subscriber gets its messages while the new master has no replica, whatever else it has sent.
func TestSubscriberIsRestoredBeforeReplicasArrive(t *testing.T) {
	runInBothModes(t, func(s *scenario) {
		blocked, writer := s.dial(), s.dial()
		for _, c := range []*scriptedConn{blocked, writer} {
			c.send("HELLO 3", "SUBSCRIBE news")
			c.expect("%", ">3")
		}
		blocked.send("BLPOP q 0")
		blocked.expectNoReply(tick)
		s.failOverWithoutReplica(func() { writer.send("SET k 1") })
		s.net.Sleep(time.Second)
		s.require(s.onNode(s.second, "PUBLISH news x") == intReply(2), "a subscriber has not been restored")
		blocked.expect(">3")
		writer.expect(">3")
	}, withListener("acknowledge: 1"))
}

// The wait for a master and for its replicas is max_wait in total. Then acknowledge_without applies.
func TestWaitForReplicasOfNewMasterIsBounded(t *testing.T) {
	const maxWait = 4 * time.Second
	runInBothModes(t, func(s *scenario) {
		held, late, gone := s.dial(), s.dial(), s.dial()
		var start time.Duration
		s.failOverWithoutReplica(func() {
			start = s.net.Now()
			held.send("SET k 1")
			s.net.Sleep(time.Second)
		})
		servedAt := s.net.Now()
		gone.send("SET k 3")
		s.net.Sleep(time.Second)
		gone.socket.Close()
		late.send("SET k 2")
		held.expect("-MASTERDOWN no master with enough replicas")
		s.expectTimeout(start, maxWait)
		late.expect(refusedWrite)
		s.require(s.net.Now()-servedAt <= maxWait+tick, "the write was refused %v after the failover", s.net.Now()-servedAt)
		held.doExpect("GET k", "$-1")
	}, withMaxWait(maxWait), withListener("acknowledge: 1"))
}

// A command that can succeed without replicas is sent when its hold expires.
func TestOptionalWaitForReplicasEndsWithoutError(t *testing.T) {
	const maxWait = 4 * time.Second
	for name, keys := range map[string]string{"continue": "acknowledge: 1, acknowledge_without: continue", "min-replicas-to-write": "acknowledge: master"} {
		t.Run(name, func(t *testing.T) {
			runInBothModes(t, func(s *scenario) {
				c, other, want := s.dial(), s.second, bulkReply("1")
				s.second = s.nodes[2] // Sentinel prefers it
				if name != "continue" {
					s.second.SetConfig("min-replicas-to-write", "1")
					want = "-NOREPLICAS Not enough good replicas"
				}
				s.failOverWithoutReplica(func() {
					other.Kill()
					other.Start(redismodel.Empty)
					c.sendRaw(respclient.Request("EVAL", redismodel.ScriptSet, "1", "n", "1"))
					s.net.Sleep(2 * time.Second)
				})
				c.expectNoReply(maxWait / 4)
				c.expect(want)
			}, withPreferredReplica, withMaxWait(maxWait), withListener(keys), func(s *settings) { s.redis.SyncDelay = 3 * maxWait })
		})
	}
}

// With continue, writes wait for a replica that is on its way, but not for the old master.
func TestContinueWaitsOnlyForExpectedReplicas(t *testing.T) {
	for nodes, wantCopies := range map[int]int{2: 0, 3: 1} {
		runScenario(t, config.Shared, func(s *scenario) {
			c := s.dial()
			s.fenceMaster()
			if nodes == 3 { // it needs a full copy from the new master
				s.nodes[2].Kill()
				s.nodes[2].Start(redismodel.Empty)
				s.net.Sleep(2 * time.Second)
			}
			s.first.Freeze()
			s.finishFailover()
			start := s.net.Now()
			c.doExpect("SET k 1", replyOK)
			copies := s.countNodes(func(n *node) bool { return n != s.second && n.Has(s.second.Last()) })
			s.require(copies == wantCopies && (nodes == 3 || s.net.Now()-start < 2*time.Second), "%d nodes: acknowledged after %v with %d copies", nodes, s.net.Now()-start, copies)
		}, withListener("acknowledge: 1, acknowledge_without: continue"), func(s *settings) { s.nodes, s.redis.SyncDelay = nodes, 5*time.Second })
	}
}

// A script cannot be resent after NOREPLICAS, so it waits until min-replicas-to-write is satisfied.
func TestScriptsWaitForMinReplicas(t *testing.T) {
	runInBothModes(t, func(s *scenario) {
		script, tx := s.dial(), s.dial()
		eval := respclient.Request("EVAL", redismodel.ScriptSet, "1", "n", "1")
		s.second = s.nodes[2] // Sentinel prefers it
		s.second.SetConfig("min-replicas-to-write", "2")
		tx.sendRaw(encodeCommands("MULTI") + eval)
		tx.expect(replyOK, "+QUEUED")
		s.failOverWithoutReplica(func() {
			script.sendRaw(eval)
			tx.send("EXEC")
		})
		script.expectNoReply(5 * time.Second) // one replica is not enough
		s.first.Thaw()
		for _, c := range []*scriptedConn{script, tx} {
			reply := c.read()
			s.require(!strings.Contains(reply, "NOREPLICAS") && reply[0] != '-', "reply = %q", reply)
		}
	}, withPreferredReplica)
}

// With consistency: strong, every reply that shows data waits for the replicas.
func TestStrongRepliesWaitForReplicas(t *testing.T) {
	const unconfirmedRead = "-NOREPLICAS not enough replicas confirmed what this command read"
	runInBothModes(t, func(s *scenario) {
		s.onNode(s.first, "SET k v")
		watcher := s.dial()
		watcher.send("WATCH w", "MULTI", "SET w 1")
		watcher.expect(replyOK, replyOK, "+QUEUED")
		s.freezeReplica()
		s.onNode(s.first, "SET w 0")
		watcher.send("EXEC")
		conns := s.dialMany(5)
		for i, command := range []string{"GET k", "GET missing", "LPOP missing", "LPOP k", "BLPOP missing 0.01"} {
			conns[i].send(command)
		}
		other := s.dial()
		other.send("PING", "CLIENT SETNAME n", "SELECT 0", "EVALSHA "+strings.Repeat("0", 40)+" 0")
		other.expect("+PONG", replyOK, replyOK, "-NOSCRIPT")
		for _, c := range append(conns, watcher) {
			c.expect(unconfirmedRead)
		}
		other.send("GET k")
		other.expectNoReply(300 * ms)
		s.second.Thaw()
		other.expect(bulkReply("v"))
		other.doExpect("LPOP k", "-WRONGTYPE")
	}, withListener("acknowledge: 1, acknowledge_timeout: 500ms, consistency: strong"))
}

// A strong read never shows a write that a crash then takes back.
func TestStrongReadOfLostWriteFails(t *testing.T) {
	runInBothModes(t, func(s *scenario) {
		c := s.dial()
		s.net.Partition(s.first.Host, s.second.Host)
		s.onNode(s.first, "SET k lost")
		c.send("GET k")
		c.expectNoReply(100 * ms)
		s.killMaster()
		s.fenceMaster()
		s.finishFailover()
		c.expect("-MASTERDOWN the master was lost before replicas confirmed")
	}, withListener("acknowledge: 1, acknowledge_timeout: 10s, consistency: strong"))
}
