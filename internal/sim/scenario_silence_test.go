//go:build sim

package sim

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"holdfast/config"
)

// writeGap is the time between two writes at 200 a second.
const writeGap = 5 * ms

// freezeAndAsk freezes the master, and returns a client whose PING is overdue.
func (s *scenario) freezeAndAsk() *scriptedConn {
	c := s.dialMany(1)[0]
	s.net.Sleep(writeGap)
	s.first.Freeze()
	c.send("PING")
	s.net.Sleep(writeGap)
	return c
}

// Only the write that reveals the silence is uncertain, however many loops there are, and with
// check_master: idle not even that one.
func TestWritesStopAtSilentMaster(t *testing.T) {
	for policy, lost := range map[config.CheckPolicy]int{config.CheckOverdue: 1, config.CheckIdle: 0} {
		for _, numClients := range []int{1, 20} {
			t.Run(fmt.Sprint(policy, numClients), func(t *testing.T) {
				runInBothModes(t, func(s *scenario) {
					const writes = 100
					clients, sent := s.dialMany(numClients), s.watchCommands(s.first, "INCR")
					s.net.Sleep(writeGap)
					s.first.Freeze()
					for i := range writes {
						clients[i%numClients].send("INCR n")
						s.net.Sleep(writeGap)
					}
					s.require(len(sent()) == lost, "the frozen master got %d writes, want %d", len(sent()), lost)
					s.fenceMaster()
					s.finishFailover()
					for i := range writes {
						if c := clients[i%numClients]; i < lost {
							c.expect("-UNCERTAIN")
						} else {
							c.expect(":")
						}
					}
					clients[0].doExpect("GET n", bulkReply(fmt.Sprint(writes-lost)))
				}, withListener("check_master: "+string(policy)), func(s *settings) { s.loops = 4 })
			})
		}
	}
}

func TestSlowRepliesDoNotEndIdleChecks(t *testing.T) {
	runInBothModes(t, func(s *scenario) {
		c := s.dialMany(1)[0]
		for range 8 {
			s.first.Freeze()
			c.send("PING")
			s.net.Sleep(30 * ms)
			s.first.Thaw()
			c.expect(replyPong)
		}
		s.first.Freeze()
		s.net.Sleep(writeGap)
		c.send("INCR n")
		s.fenceMaster()
		s.finishFailover()
		c.expect(intReply(1))
	}, withListener("check_master: idle"))
}

func TestEveryKindOfWriteWaitsForSilentMaster(t *testing.T) {
	for name, commands := range map[string][]string{
		"large":       {"SET k " + strings.Repeat("v", 300<<10)},
		"message":     {"PUBLISH c m"},
		"transaction": {"MULTI", "INCR n", "EXEC"},
		"behind read": {"GET n", "INCR n"},
	} {
		t.Run(name, func(t *testing.T) {
			runInBothModes(t, func(s *scenario) {
				c := s.dialMany(1)[0]
				s.freezeAndAsk()
				c.send(commands...)
				c.expectNoReply(200 * ms)
				s.fenceMaster()
				s.finishFailover()
				for range commands {
					reply := c.read()
					s.require(reply[0] != '-', "got %q, want no error", reply)
				}
			})
		})
	}
}

func TestStallCostsNothing(t *testing.T) {
	for _, policy := range []config.CheckPolicy{config.CheckOverdue, config.CheckIdle} {
		t.Run(string(policy), func(t *testing.T) {
			runInBothModes(t, func(s *scenario) {
				clients := s.dialMany(6)
				watcher, inMulti, subscriber, publisher, halfClosed, pipelined := clients[0], clients[1], clients[2], clients[3], clients[4], clients[5]
				watcher.doExpect("WATCH w", replyOK)
				inMulti.doExpect("MULTI", replyOK)
				subscriber.doExpect("SUBSCRIBE c", "*3")
				s.freezeAndAsk()
				watcher.send("MULTI", "INCR w", "EXEC")
				inMulti.send("INCR m", "EXEC")
				publisher.send("PUBLISH c m")
				halfClosed.send("INCR h")
				pipelined.send(slices.Repeat([]string{"INCR p"}, 1000)...)
				s.net.Sleep(writeGap)
				halfClosed.socket.CloseWrite()
				s.net.Sleep(8 * time.Second)
				s.first.Thaw()
				watcher.expect(replyOK, replyQueued, arrayReply(intReply(1)))
				inMulti.expect(replyQueued, arrayReply(intReply(1)))
				publisher.expect(intReply(1))
				subscriber.expect(arrayReply(bulkReply("message"), bulkReply("c"), bulkReply("m")))
				halfClosed.expect(intReply(1))
				for i := range 1000 {
					pipelined.expect(fmt.Sprintf(":%d\r\n", i+1))
				}
			}, withListener("check_master: "+string(policy)))
		})
	}
}

// A master that only pauses writes is not silent, so they outlast max_wait.
func TestPausedWritesDoNotExpire(t *testing.T) {
	runInBothModes(t, func(s *scenario) {
		clients := s.dialMany(100)
		s.onNode(s.first, "CLIENT PAUSE 60000 WRITE")
		for _, c := range clients {
			c.send("INCR n")
			s.net.Sleep(15 * ms)
		}
		s.net.Sleep(3 * time.Second)
		s.onNode(s.first, "CLIENT UNPAUSE")
		for _, c := range clients {
			c.expect(":")
		}
		clients[0].doExpect("GET n", bulkReply("100"))
	}, withMaxWait(time.Second))
}

// The writes exceed hold.max_bytes, and also the limit on buffered input.
func TestStallAboveHoldLimitCostsNothing(t *testing.T) {
	runInBothModes(t, func(s *scenario) {
		clients := s.dialMany(150)
		s.freezeAndAsk()
		for _, c := range clients {
			c.send("SET k " + strings.Repeat("v", 40<<10))
		}
		s.net.Sleep(8 * time.Second)
		s.first.Thaw()
		for _, c := range clients {
			c.expect(replyOK)
		}
	}, withSection("hold: {max_bytes: 64KiB}"))
}

func TestWriteExpiresAtSilentMaster(t *testing.T) {
	const maxWait = 3 * time.Second
	runInBothModes(t, func(s *scenario) {
		c := s.dialMany(1)[0]
		s.freezeAndAsk()
		start := s.net.Now()
		c.doExpect("INCR n", "-MASTERDOWN")
		s.expectTimeout(start, maxWait)
		s.first.Thaw()
		c.doExpect("INCR n", intReply(1))
	}, withMaxWait(maxWait))
}

// The application has given up on these writes long before the failover.
func TestWritesOfLingeringLibraryDoNotRunOnNextMaster(t *testing.T) {
	runInBothModes(t, func(s *scenario) {
		c := s.dial()
		c.do("CLIENT SETINFO LIB-NAME GlideJS")
		s.freezeAndAsk()
		for range 5 {
			c.send("INCR n")
			s.net.Sleep(300 * ms)
		}
		s.fenceMaster()
		s.finishFailover()
		c.expect(slices.Repeat([]string{"-UNCERTAIN"}, 5)...)
		c.doExpect("GET n", replyNull)
	})
}

// Once the round trip is known, a write does not wait for the reply to the one before it. Only the
// jitter of the simulated network makes a few replies overdue.
func TestDistantMasterDelaysNoWrite(t *testing.T) {
	const writes, latency = 200, 20 * ms
	runInBothModes(t, func(s *scenario) {
		c := s.dial()
		for range 30 {
			c.doExpect("INCR n", ":")
		}
		sent, delayed := s.watchCommands(s.first, "INCR"), 0
		for i := range writes {
			start := s.net.Now()
			c.send("INCR n")
			s.await("the write", func() bool { return len(sent()) > i })
			if s.net.Now()-start > latency+ms {
				delayed++
			}
		}
		c.expect(slices.Repeat([]string{":"}, writes)...)
		s.require(delayed <= writes/50, "%d of %d writes were delayed", delayed, writes)
	}, func(s *settings) { s.network.Latency = latency })
}

// The first write is sent and the others wait behind it. The application has given up on those that
// have waited for max_wait.
func TestOldWriteBehindOwnCommandDoesNotRunOnNextMaster(t *testing.T) {
	const maxWait = 1500 * ms
	runInBothModes(t, func(s *scenario) {
		c := s.dialMany(1)[0]
		s.first.Freeze()
		for range 4 {
			c.send("INCR n")
			s.net.Sleep(200 * ms)
		}
		s.net.Sleep(maxWait)
		s.fenceMaster()
		s.finishFailover()
		c.expect(slices.Repeat([]string{"-UNCERTAIN"}, 4)...)
		c.doExpect("GET n", replyNull)
	}, withMaxWait(maxWait))
}

func TestWaitBehindOwnCommandCountsInFailover(t *testing.T) {
	const maxWait = 3 * time.Second
	runInBothModes(t, func(s *scenario) {
		c := s.dialMany(1)[0]
		s.first.Freeze()
		c.send("INCR n")
		s.net.Sleep(writeGap)
		start := s.net.Now()
		c.send("INCR n")
		s.net.Sleep(2 * time.Second)
		s.fenceMaster()
		c.expect("-UNCERTAIN", "-MASTERDOWN")
		s.expectTimeout(start, maxWait)
	}, withMaxWait(maxWait))
}

// The first command may only be slow, so the write behind it must not make it fail.
func TestStallAboveMaxWaitFailsNoSentCommand(t *testing.T) {
	runInBothModes(t, func(s *scenario) {
		c := s.dialMany(1)[0]
		s.first.Freeze()
		for range 3 {
			c.send("INCR n")
			s.net.Sleep(1200 * ms)
		}
		s.first.Thaw()
		c.expect(intReply(1), intReply(2), intReply(3))
	}, withMaxWait(0))
}
