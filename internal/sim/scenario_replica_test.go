//go:build sim

package sim

import (
	"strings"
	"testing"
	"time"

	"holdfast/config"
	"holdfast/internal/sim/redismodel"
	"holdfast/proxy"
)

// replicaListener is a kind of listener that sends reads to replicas.
type replicaListener struct {
	mode config.Mode
	keys string
}

// The first four have role: replica. The others send writes to the master.
var replicaListeners = map[string]replicaListener{
	"shared":    {config.Shared, "role: replica"},
	"dedicated": {config.Dedicated, "role: replica"},
	"spread":    {config.Shared, "role: replica, consistency: eventual"},
	"tunnel":    {config.Tunnel, "role: replica"},
	"session":   {config.Shared, "reads: replicas"},
	"eventual":  {config.Shared, "reads: replicas, consistency: eventual"},
}

// runWithReplicaReader runs a scenario for each of the kinds of listener. The key k has the value v
// on all nodes, and c has read it from a replica.
func runWithReplicaReader(t *testing.T, kinds string, body func(s *scenario, c *scriptedConn), options ...option) {
	for kind := range strings.FieldsSeq(kinds) {
		t.Run(kind, func(t *testing.T) {
			l := replicaListeners[kind]
			runScenario(t, l.mode, func(s *scenario) {
				s.onNode(s.first, "SET k v")
				s.net.Sleep(roundTrips)
				body(s, s.dialReplicaReader())
			}, append(options, withListener(l.keys))...)
		})
	}
}

// checkedGet returns the reply to GET k, or "" if a tunnel is closed. Any reply but the value or
// holdfast's -MASTERDOWN fails the test.
func (c *scriptedConn) checkedGet() string {
	c.s.t.Helper()
	c.send("GET k")
	reply := c.tryRead()
	c.s.require(reply == bulkReply("v") || strings.HasPrefix(reply, "-MASTERDOWN no ") || reply == "" && c.s.process().cfg.Listeners[0].Mode == config.Tunnel,
		"GET k = %q, want the value or -MASTERDOWN", reply)
	return reply
}

// dialReplicaReader returns a client that has received a reply from a replica.
func (s *scenario) dialReplicaReader() *scriptedConn {
	s.t.Helper()
	c, toMaster := s.dial(), s.watchCommands(s.first, "GET")
	s.retry("a replica to answer", func() bool {
		if c.ended {
			c = s.dial()
		}
		before := len(toMaster())
		return c.checkedGet() == bulkReply("v") && len(toMaster()) == before
	})
	return c
}

// keepReading reads on c and on new connections for longer than holdfast needs to reconnect.
func (s *scenario) keepReading(c *scriptedConn) {
	s.t.Helper()
	for end := s.net.Now() + 2*time.Second; s.net.Now() < end; s.net.Sleep(tick) {
		c.checkedGet()
		other := s.dial()
		other.checkedGet()
		other.socket.Close()
	}
}

// getAheadOfReplica stops replication, and lets c see a write that the only replica lacks.
func (s *scenario) getAheadOfReplica(c *scriptedConn) {
	s.net.Partition(s.first.Host, s.second.Host)
	c.doExpect("SET k new", replyOK)
	c.doExpect("GET k", bulkReply("new"))
}

// expectWaiting checks that the statistics report the only client as waiting.
func (s *scenario) expectWaiting() {
	s.t.Helper()
	var all []proxy.ClientStats
	s.call(func() { all = s.process().proxy.Clients() })
	s.require(s.counters().Waiting == 1 && len(all) == 1 && all[0].State == "waiting" && all[0].Waits > 0, "clients = %+v, want one that waits", all)
}

// A replica that restarts without data serves no reads until it has synchronized, even before the
// Sentinel reports it.
func TestEmptyReplicaServesNoReads(t *testing.T) {
	runWithReplicaReader(t, "shared dedicated tunnel spread session eventual", func(s *scenario, c *scriptedConn) {
		s.net.Partition(s.sentinels[0].Host, s.second.Host)
		s.second.Kill()
		s.second.Start(redismodel.Empty)
		s.keepReading(c)
		s.require(s.second.Last() == nil, "the replica has synchronized too early")
		s.net.Heal()
		s.dialReplicaReader()
	}, withMaxWait(200*ms), func(s *settings) { s.redis.SyncDelay = 5 * time.Second })
}

// A replica that starts to follow another master is no longer used, although its connections stay
// open.
func TestReplicaOfAnotherMasterServesNoReads(t *testing.T) {
	runWithReplicaReader(t, "shared spread eventual", func(s *scenario, _ *scriptedConn) {
		other := s.nodes[2]
		other.ReplicaOf("")
		s.net.Sleep(5 * time.Second)
		s.onNode(other, "DEL k")
		c := s.dialReplicaReader()
		s.second.ReplicaOf(other.Addr())
		if l := s.process().cfg.Listeners[0]; l.Role == config.RoleReplica {
			s.await("no replica to serve", func() bool { return !s.process().group.ReplicaSelector(l).View().Serving() })
		}
		s.keepReading(c)
		s.require(s.onNode(s.second, "GET k") == replyNull, "the replica does not have the other master's data")
	}, withMaxWait(200*ms), func(s *settings) {
		s.nodes, s.sentinel.ConvertAfter = 3, time.Hour // so that the Sentinel corrects neither node
	})
}

// Without a master, a read by a client that is ahead of the replicas expires. It is not retried
// continually on the replica in the meantime.
func TestReadAheadOfReplicasExpires(t *testing.T) {
	for _, maxWait := range []time.Duration{0, 1500 * ms} {
		t.Run(maxWait.String(), func(t *testing.T) {
			runWithReplicaReader(t, "session", func(s *scenario, c *scriptedConn) {
				s.getAheadOfReplica(c)
				s.killMaster()
				toReplica, start := s.watchCommands(s.second, "GET"), s.net.Now()
				c.send("GET k", "GET k", "GET k")
				if maxWait > 0 {
					c.expectNoReply(maxWait / 2)
					s.expectWaiting()
				}
				c.expect("-MASTERDOWN ", "-MASTERDOWN ", "-MASTERDOWN ")
				s.expectTimeout(start, maxWait)
				s.require(len(toReplica()) <= 6, "the replica received %d reads for 3 GETs, want at most 6", len(toReplica()))
			}, withMaxWait(maxWait))
		})
	}
}

// A read by a client that is ahead of the replicas is answered when the master serves again or the
// replica catches up.
func TestReadAheadOfReplicasIsAnswered(t *testing.T) {
	for answeredBy, recover := range map[string]func(*scenario){"master": (*scenario).abortFailover, "replica": func(s *scenario) { s.net.Heal() }} {
		t.Run(answeredBy, func(t *testing.T) {
			runWithReplicaReader(t, "session", func(s *scenario, c *scriptedConn) {
				s.getAheadOfReplica(c)
				s.fenceMaster()
				c.send("GET k")
				c.expectNoReply(time.Second)
				s.expectWaiting()
				recover(s)
				c.expect(bulkReply("new"))
			}, withMaxWait(time.Minute))
		})
	}
}

// Without a master, a read on an unusable replica expires. Retries do not extend its deadline.
func TestReadAtUnusableReplicaExpires(t *testing.T) {
	const maxWait = 1500 * ms
	for name, breakReplica := range map[string]func(*scenario){
		"frozen":   (*scenario).freezeReplica,
		"refusing": func(s *scenario) { s.second.SetConfig("replica-serve-stale-data", "no") },
	} {
		t.Run(name, func(t *testing.T) {
			runWithReplicaReader(t, "eventual", func(s *scenario, c *scriptedConn) {
				s.killMaster()
				breakReplica(s)
				start := s.net.Now()
				c.send("GET k")
				c.expectNoReply(maxWait - tick)
				s.expectWaiting()
				c.expect("-MASTERDOWN no master ")
				s.expectTimeout(start, maxWait)
			}, withMaxWait(maxWait))
		})
	}
}

// With role: replica, a read on a frozen replica expires once the Sentinels consider the replica
// down.
func TestReadAtFrozenReplicaExpires(t *testing.T) {
	runWithReplicaReader(t, "shared dedicated", func(s *scenario, c *scriptedConn) {
		s.freezeReplica()
		c.doExpect("GET k", "-MASTERDOWN no replica ")
	}, withMaxWait(200*ms), func(s *settings) { s.sentinel.DownAfter = time.Second })
}

// Read-only clients are served without delay while there is no master, and never see older data.
func TestReplicaReadsContinueAfterMasterCrash(t *testing.T) {
	runWithReplicaReader(t, "session", func(s *scenario, c *scriptedConn) {
		readers := []*scriptedConn{c}
		for range 9 {
			readers = append(readers, s.dialReplicaReader())
		}
		for _, r := range readers {
			r.doExpect("SET k v", replyOK)
		}
		for range 10 { // the first reads after a write go to the master
			for _, r := range readers {
				r.doExpect("GET k", bulkReply("v"))
			}
			s.net.Sleep(tick)
		}
		s.killMaster()
		reads := 0
		for ; !s.view().Serving(); reads++ {
			start := s.net.Now()
			readers[reads%len(readers)].doExpect("GET k", bulkReply("v"))
			s.require(s.net.Now()-start < tick || s.cluster.Current() != nil, "a read took %v", s.net.Now()-start)
			s.net.Sleep(ms)
		}
		s.require(reads >= 100, "%d reads were answered without a master, want at least 100", reads)
		s.dial().doExpect("SET k v", replyOK)
		for _, r := range readers {
			r.doExpect("GET k", bulkReply("v"))
		}
	}, withAutomaticFailover, func(s *settings) { s.nodes = 3 })
}
