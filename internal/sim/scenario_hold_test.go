//go:build sim

package sim

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"holdfast/config"
	"holdfast/durations"
	"holdfast/internal/sim/redismodel"
	"holdfast/internal/testkit/respclient"
	"holdfast/proxy"
)

const shortWait = 300 * ms

func TestHoldExpires(t *testing.T) {
	runInBothModes(t, func(s *scenario) {
		toOld, toNew := s.watchCommands(s.first, "SET", "GET"), s.watchCommands(s.second, "SET", "GET")
		c := s.dial()
		c.doExpect("SET k 1", replyOK)
		s.fenceMaster()
		start := s.net.Now()
		c.send("SET k 2", "SET k 3")
		for range 2 {
			got := c.read()
			for _, part := range []string{`-MASTERDOWN no master for "m"`, "failover", "not executed", "after waiting "} {
				s.require(strings.Contains(got, part), "error %q does not contain %q", got, part)
			}
			s.expectTimeout(start, shortWait)
		}
		s.finishFailover()
		c.doExpect("GET k", bulkReply("1"))
		s.require(slices.Equal(toOld(), []string{"SET k 1"}), "the old master received %q", toOld())
		s.require(slices.Equal(toNew(), []string{"GET k"}), "the new master received %q", toNew())
	}, withMaxWait(shortWait))
}

// The new process continues the wait that the old one began.
func TestCommandHeldAcrossReloadExpiresAtMaxWait(t *testing.T) {
	const maxWait = 3 * time.Second
	runInBothModes(t, func(s *scenario) {
		c, old := s.dial(), s.process()
		c.doExpect("SET k 1", replyOK)
		s.killMaster()
		start := s.net.Now()
		c.send("INCR k")
		c.expectNoReply(time.Second)
		s.reload(s.holdfasts[0], 1)
		s.await("the old process to exit", func() bool { return !slices.Contains(s.holdfasts[0].processes, old) })
		s.require(s.counters().Waiting == 1, "the new process does not hold the client")
		c.expect("-MASTERDOWN no master ")
		s.expectTimeout(start, maxWait)
	}, withMaxWait(maxWait))
}

// A command does not inherit the longer wait of the one before it.
func TestReloadKeepsWaitOfEachCommand(t *testing.T) {
	const maxWait = 3 * time.Second
	runInBothModes(t, func(s *scenario) {
		c := s.dial()
		c.doExpect("SET k 1", replyOK)
		s.killMaster()
		c.send("SET k 2")
		s.net.Sleep(2 * time.Second)
		c.send("BLPOP queue 0")
		s.net.Sleep(100 * ms)
		s.reloadAndWait()
		s.first.Start(redismodel.AppendOnly)
		c.expect(replyOK)
		s.net.Sleep(100 * ms)
		s.killMaster()
		c.expectNoReply(1500 * ms)
	}, withMaxWait(maxWait))
}

// A retry gets a new hold.max_wait, however soon it follows the error.
func TestRetryAfterHoldExpiryIsHeldAgain(t *testing.T) {
	runInBothModes(t, func(s *scenario) {
		c := s.dialMany(1)[0]
		s.fenceMaster()
		for range 10 {
			start := s.net.Now()
			c.doExpect("SET k v", "-MASTERDOWN no master")
			s.expectTimeout(start, shortWait)
		}
	}, withMaxWait(shortWait))
}

// A library's retry expires although the first attempt is at a frozen master. That attempt gets
// sentinel.timeout for its reply, if hold.max_wait is shorter.
func TestHeldCommandAfterUnansweredOneExpires(t *testing.T) {
	runInBothModes(t, func(s *scenario) {
		c := s.dial()
		c.doExpect("SET a 0", replyOK)
		s.first.Freeze()
		c.send("INCR k")
		s.fenceMaster()
		start := s.net.Now()
		c.send("INCR k")
		c.expect("-UNCERTAIN ", "-MASTERDOWN ")
		s.expectTimeout(start, time.Duration(s.process().cfg.Sentinel.Timeout))
		s.finishFailover()
		c.doExpect("GET k", replyNull)
	}, withMaxWait(shortWait))
}

// Clients are also held if there has been no master since startup.
func TestClientsAreHeldBeforeFirstMaster(t *testing.T) {
	runInBothModes(t, func(s *scenario) {
		s.first.ReplicaOf(s.second.Addr())
		late := s.newHoldfast(s.net.AddHost("late", "10.0.3.9"))
		s.holdfasts = append(s.holdfasts, late)
		c := s.dialAddress(late.current.cfg.Listeners[0].Address)
		start := s.net.Now()
		c.doExpect("SET k v", `-MASTERDOWN no master for "m" after waiting `)
		s.expectTimeout(start, shortWait)
		s.first.ReplicaOf("")
		s.await("the master to be served", s.allServing)
		c.doExpect("SET k v", replyOK)
	}, withMaxWait(shortWait))
}

func TestTunnelClosesAfterMaxWait(t *testing.T) {
	runScenario(t, config.Tunnel, func(s *scenario) {
		s.fenceMaster()
		start := s.net.Now()
		c := s.dial()
		c.send("PING")
		c.expectClosed()
		s.expectTimeout(start, shortWait)
		s.require(s.counters().Closed["tunnel"] == 1, "Closed = %v, want tunnel: 1", s.counters().Closed)
	}, withMaxWait(shortWait))
}

// The client gets the new master's error if that still has no replicas after hold.max_wait.
func TestNoReplicasErrorIsForwardedAfterMaxWait(t *testing.T) {
	runInBothModes(t, func(s *scenario) {
		s.second.SetConfig("min-replicas-to-write", "2")
		c := s.dial()
		c.doExpect("SET k 1", replyOK)
		s.fenceMaster()
		s.finishFailover()
		start := s.net.Now()
		c.doExpect("SET k 2", "-NOREPLICAS Not enough good replicas to write.\r\n")
		const retryDelay = 50 * ms
		s.require((s.net.Now()-start-shortWait).Abs() <= retryDelay+tick, "the error came after %v", s.net.Now()-start)
	}, withMaxWait(shortWait))
}

// The rest of a pipeline is not executed after its start has expired, however late the rest arrives.
func TestRestOfExpiredPipelineIsRefused(t *testing.T) {
	const buffered = 64 << 10 // holdfast streams larger commands
	encode := encodeCommands
	incr, large := encode("INCR k"), encode("SET k "+strings.Repeat("x", 2*buffered))
	for name, pipeline := range map[string]struct{ first, rest string }{
		"transaction":          {encode("MULTI") + incr, incr + encode("EXEC")},
		"discarded":            {encode("MULTI") + incr, incr + encode("DISCARD")},
		"second transaction":   {encode("MULTI", "EXEC", "MULTI") + incr, incr + encode("EXEC")},
		"half a command":       {encode("MULTI") + incr[:5], incr[5:] + encode("EXEC")},
		"large command":        {encode("MULTI") + large[:buffered+9], large[buffered+9:] + incr + encode("EXEC")},
		"several socket reads": {encode("MULTI") + strings.Repeat(incr, 5000), encode("EXEC")},
		"reset":                {encode("RESET") + incr[:5], incr[5:]},
		"queued SELECT":        {encode("MULTI", "SELECT 3", "EXEC") + incr[:5], incr[5:]},
		"database":             {encode("SELECT 3") + incr[:5], incr[5:]},
	} {
		t.Run(name, func(t *testing.T) {
			runInBothModes(t, func(s *scenario) {
				c, all := s.dialMany(1)[0], pipeline.first+pipeline.rest
				s.fenceMaster()
				c.sendRaw(pipeline.first)
				c.expect("-MASTERDOWN ")
				s.abortFailover()
				s.net.Sleep(5 * time.Second)
				c.sendRaw(pipeline.rest)
				for range strings.Count(all, "*") - 1 {
					c.expect("-MASTERDOWN ")
				}
				if strings.Contains(all, "SELECT") || strings.Contains(all, "RESET") {
					c.expectClosed()
					c = s.dial()
				}
				c.doExpect("INCR k", intReply(1))
			}, withMaxWait(shortWait))
		})
	}
}

// Commands after the EXEC of an expired transaction run, even in the same pipeline.
func TestPipelineAbortEndsWithTransaction(t *testing.T) {
	runInBothModes(t, func(s *scenario) {
		c := s.dialMany(1)[0]
		s.fenceMaster()
		c.send("MULTI", "INCR k")
		c.expect("-MASTERDOWN ", "-MASTERDOWN ")
		s.abortFailover()
		c.send("EXEC", "MULTI", "INCR k", "EXEC")
		c.expect("-MASTERDOWN ", replyOK, replyQueued, arrayReply(intReply(1)))
	}, withMaxWait(shortWait))
}

// This client cannot see the error, and would continue in the wrong database.
func TestExpiredSelectClosesClientWithRepliesOff(t *testing.T) {
	runInBothModes(t, func(s *scenario) {
		c := s.dialMany(1)[0]
		c.send("CLIENT REPLY OFF")
		s.fenceMaster()
		start := s.net.Now()
		c.send("SELECT 3")
		c.expectClosed()
		s.expectTimeout(start, shortWait)
	}, withMaxWait(shortWait))
}

// A long pipeline is held once, not once per read buffer.
func TestLongPipelineExpiresOnce(t *testing.T) {
	runInBothModes(t, func(s *scenario) {
		const n = 4000
		c := s.dialMany(1)[0]
		s.fenceMaster()
		start := s.net.Now()
		c.send(slices.Repeat([]string{"INCR k"}, n)...)
		c.expect(slices.Repeat([]string{"-MASTERDOWN "}, n)...)
		s.expectTimeout(start, shortWait)
		s.require(s.counters().Held.Count == 1, "the pipeline was held %d times, want 1", s.counters().Held.Count)
		s.abortFailover()
		c.doExpect("INCR k", intReply(1))
	}, withMaxWait(shortWait))
}

// Hold time counts toward a command's total latency, but not toward the node's.
func TestLatencySeparatesHoldFromNodeTime(t *testing.T) {
	const wait = 200 * ms // a bucket boundary
	countSlow := func(c durations.Counts) (n uint64) {
		for _, count := range c.Each[slices.Index(durations.BucketBounds[:], wait)+1:] {
			n += count
		}
		return n
	}
	latencies := func(s *scenario) proxy.MasterStats {
		s.stats() // asks the loops to publish them
		s.net.Sleep(ms)
		return s.counters()
	}
	runInBothModes(t, func(s *scenario) {
		c := s.dial()
		for i := range 10 {
			c.doExpect(fmt.Sprint("SET k ", i), replyOK)
		}
		before := latencies(s)
		s.require(before.Whole.Count == 10 && before.Node.Count == 10, "%d and %d of 10 commands were timed", before.Whole.Count, before.Node.Count)
		s.fenceMaster()
		c.send("SET k v", "GET k", "GET k")
		c.expectNoReply(wait)
		s.finishFailover()
		c.expect(replyOK, bulkReply("v"), bulkReply("v"))
		after := latencies(s)
		total, node, held := after.Whole.Since(before.Whole), after.Node.Since(before.Node), after.Held.Since(before.Held)
		s.require(countSlow(total) == 1 && total.Count <= 2 && countSlow(held) == 1, "total latency = %+v, hold time = %+v; want one slow sample in each", total, held)
		s.require(node.Count == total.Count && node.Seconds < roundTrips.Seconds(), "node latency = %+v, want %d samples without the hold time", node, total.Count)
	})
}

// Clients that wait in a blocking command must reach the new master before any writer does, on any
// loop. Otherwise those in XREAD with the id $ miss entries.
func TestBlockedClientsReconnectBeforeWriters(t *testing.T) {
	const readers = 150
	for name, loseMaster := range map[string]func(*scenario){
		"still running": func(*scenario) {},
		"demoted": func(s *scenario) {
			s.first.ReplicaOf(s.second.Addr())
		},
		"killed": (*scenario).killMaster,
	} {
		for _, release := range []config.Release{config.Promoted, config.Confirmed} {
			t.Run(name+"/"+string(release), func(t *testing.T) {
				runInBothModes(t, func(s *scenario) {
					writers, blocked := s.dialMany(4), s.dialMany(readers)
					for _, c := range blocked {
						c.send("BLPOP q 0")
					}
					s.net.Sleep(100 * ms)
					loseMaster(s)
					s.fenceMaster()
					for _, c := range writers { // each reader takes an element at once, unless it is late
						c.send("RPUSH q"+strings.Repeat(" x", readers), "LLEN q")
					}
					s.finishFailover()
					left := readers
					for _, c := range writers {
						c.expect(":")
						left = min(left, int(respclient.Decode(c.read()).Int()))
					}
					s.require(left == 0, "%d of %d readers came after the first writer", left, readers)
					for _, c := range blocked {
						c.expect(arrayReply(bulkReply("q"), bulkReply("x")))
					}
				}, func(s *settings) { s.loops, s.sections[0] = 2, "failover: {release: "+string(release)+"}" })
			})
		}
	}
}

// A refused command is resent at intervals even if each attempt needs a new upstream.
func TestNoReplicasRetryIsDelayedOnNewUpstream(t *testing.T) {
	runInBothModes(t, func(s *scenario) {
		s.second.SetConfig("min-replicas-to-write", "2")
		c := s.dial()
		c.doExpect("SET k 1", replyOK)
		s.fenceMaster()
		s.finishFailover()
		sent := s.watchCommands(s.second, "SET")
		c.send("SET k 2", "CLIENT SETNAME a") // its state rules out a retry on the same connection
		s.await("the first attempt", func() bool { return len(sent()) > 0 })
		c.expectNoReply(200 * ms)
		s.require(len(sent()) >= 2 && len(sent()) <= 5, "SET was sent %d times in 200ms, want every 50ms", len(sent()))
		c.socket.CloseWrite()
		c.expectClosed()
	}, withMaxWait(2*time.Second))
}

// A client cannot be handed over before its refused pipeline ends, so a reload keeps reading it.
func TestRefusedPipelineIsAnsweredDuringReload(t *testing.T) {
	runInBothModes(t, func(s *scenario) {
		c, old := s.dialMany(1)[0], s.process()
		s.killMaster()
		c.send("MULTI")
		c.sendRaw("*1\r\n")
		c.expect("-MASTERDOWN no master ")
		s.reload(s.holdfasts[0], 1)
		s.await("the new process", func() bool { return s.process() != old })
		c.expectNoReply(tick)
		start := s.net.Now()
		c.sendRaw("$4\r\nEXEC\r\n")
		c.expect("-")
		s.expectTimeout(start, 0)
	}, withMaxWait(time.Second))
}

// A command's wait is counted from when holdfast reads it, so a reload must not delay that.
func TestReloadKeepsReadingHeldClient(t *testing.T) {
	runScenario(t, config.Shared, func(s *scenario) {
		c, old := s.dial(), s.process()
		bytesIn := func() (n uint64) {
			s.call(func() { n = old.proxy.Clients()[0].BytesIn })
			return n
		}
		s.fenceMaster()
		s.finishFailover()
		c.send("SET k 1") // it is being retried, and so cannot be handed over
		s.net.Sleep(100 * ms)
		s.reload(s.holdfasts[0], 1)
		s.net.Sleep(50 * ms)
		before := bytesIn()
		c.send("SET k 2")
		s.net.Sleep(2 * tick)
		s.require(bytesIn() > before, "holdfast has not read the second command")
	}, withMaxWait(5*time.Second), requireOneReplica)
}
