//go:build sim

package sim

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"holdfast/config"
)

// While a node replies on no connection, only one client is rerouted to probe it.
func TestBusyNodeCausesFewResends(t *testing.T) {
	runScenario(t, config.Shared, func(s *scenario) {
		clients := s.dialMany(50)
		s.first.Freeze()
		for _, c := range clients {
			c.send("ECHO x")
		}
		s.net.Sleep(500 * ms)
		s.first.Thaw()
		for _, c := range clients {
			c.expect(bulkReply("x"))
		}
		s.require(s.counters().Resent == 1, "%d commands were resent, want 1", s.counters().Resent)
	})
}

// CLIENT PAUSE WRITE does not block reads, as on direct connections, however many clients send
// writes or other replicated commands. The paused commands share upstreams with each other.
func TestReadsContinueWhileWritesArePaused(t *testing.T) {
	for _, command := range []string{"INCR n", "PUBLISH c m"} {
		t.Run(command, func(t *testing.T) {
			runInBothModes(t, func(s *scenario) {
				readers, writers := s.dialMany(5), s.dialMany(30)
				readers[0].doExpect("SET k v", replyOK)
				s.onNode(s.first, "CLIENT PAUSE 60000 WRITE")
				for _, c := range writers {
					c.send(command)
					for _, r := range readers {
						r.doExpect("GET k", bulkReply("v"))
					}
					c.expectNoReply(60 * ms) // until its upstream counts as stalled
				}
				st := s.stats()
				s.require(st.Shared == 0 || st.Upstreams <= len(writers)/2, "%d upstreams are open, want at most one per two writers", st.Upstreams)
				s.onNode(s.first, "CLIENT UNPAUSE")
				for _, c := range writers {
					c.expect(":")
				}
				if command == "INCR n" {
					readers[0].doExpect("GET n", bulkReply("30"))
				}
			})
		})
	}
}

// The replies of many clients take long because of their volume. Resending their commands elsewhere
// would only add load.
func TestLargePipelinesAreNotRerouted(t *testing.T) {
	runScenario(t, config.Shared, func(s *scenario) {
		const perClient = 100
		value, clients := strings.Repeat("v", 16<<10), s.dialMany(30)
		clients[0].doExpect("SET k "+value, replyOK)
		start := s.net.Now()
		for _, c := range clients {
			c.send(slices.Repeat([]string{"GET k"}, perClient)...)
		}
		for _, c := range clients {
			c.expect(slices.Repeat([]string{bulkReply(value)}, perClient)...)
		}
		s.require(s.net.Now()-start > 200*ms, "the replies took only %v, so no client had to wait", s.net.Now()-start)
		s.require(s.counters().Resent == 0, "%d commands were resent, want 0", s.counters().Resent)
	}, func(s *settings) { s.network.Latency = 2 * ms })
}

// On a node that pinned clients have filled up to maxclients, clients that can share an upstream
// are still served, and holdfast reports why the others are not.
func TestSharedUpstreamHasPriorityAtMaxClients(t *testing.T) {
	runScenario(t, config.Shared, func(s *scenario) {
		s.first.SetConfig("maxclients", "20")
		for _, pinCommand := range []string{"WATCH k", "SUBSCRIBE ch", "BLPOP nothing 0"} {
			var pinned []*scriptedConn
			for range 30 {
				pinned = append(pinned, s.dial())
			}
			for _, c := range pinned {
				c.send(pinCommand)
			}
			s.retry("the node to be full", func() bool { return strings.Contains(s.counters().Trouble, "maxclients") })
			for i := range 50 {
				c := s.dial()
				c.doExpect(fmt.Sprint("ECHO ", i), bulkReply(fmt.Sprint(i)))
				c.socket.Close()
			}
			for _, c := range pinned {
				c.socket.Close()
			}
			s.retry("all clients to be closed", func() bool { return s.stats().Clients == 0 })
			c := s.dial()
			c.doExpect("MULTI", replyOK)
			c.doExpect("EXEC", arrayReply())
			c.socket.Close()
		}
	})
}
