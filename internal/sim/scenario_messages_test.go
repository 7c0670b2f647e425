//go:build sim

package sim

import (
	"strconv"
	"strings"
	"testing"
	"time"

	"holdfast/config"
	"holdfast/internal/sim/redismodel"
)

// dialPubSub returns a subscriber that may send other commands, and a publisher.
func (s *scenario) dialPubSub() (subscriber, publisher *checkedConn) {
	subscriber, publisher = s.dialChecked(0, 0), s.dialChecked(0, 0)
	subscriber.do(subscriber.subscribeAndRead)
	for len(subscriber.subscribed) < len(channels) {
		subscriber.do(subscriber.subscribeToAll)
	}
	publisher.do(publisher.publish)
	return subscriber, publisher
}

// publishFor publishes a message every few milliseconds, and waits until the last can have arrived.
func (c *checkedConn) publishFor(d time.Duration) {
	for end := c.s.net.Now() + d; c.s.net.Now() < end; c.s.net.Sleep(5 * ms) {
		c.do(c.publish)
	}
}

func (s *scenario) expectAllMessages(subscriber *checkedConn) {
	s.t.Helper()
	got, want := len(subscriber.c.received), len(s.pubsub.published)
	s.require(got == want, "the subscriber has %d of %d messages", got, want)
}

func TestSubscriberGetsEachMessageThroughFailoverAndReload(t *testing.T) {
	runInBothModes(t, func(s *scenario) {
		subscriber, publisher := s.dialPubSub()
		s.fenceMaster()
		publisher.send(publisher.publish, publisher.publish)
		s.finishFailover()
		s.reload(s.holdfasts[0], 2)
		publisher.publishFor(time.Second)
		s.require(subscriber.c.process == s.process() && s.holdfasts[0].started == 2, "the subscriber was not handed over")
		s.expectAllMessages(subscriber)
	})
}

func TestFullOldMasterDoesNotDelaySubscribers(t *testing.T) {
	runScenario(t, config.Shared, func(s *scenario) {
		subscriber, publisher := s.dialPubSub()
		idle := s.dial() // holdfast takes its slot, and not the subscriber's
		idle.doExpect("WATCH k", replyOK)
		s.first.SetConfig("maxclients", strconv.Itoa(len(s.first.Conns())))
		s.dial().send("HELLO 3", "GET k") // needs another shared connection
		s.net.Sleep(50 * ms)
		s.fenceMaster()
		publisher.send(publisher.publish)
		s.finishFailover()
		publisher.publishFor(time.Second)
		s.expectAllMessages(subscriber)
	})
}

func TestKilledSubscriberIsClosedSoonAfterFailover(t *testing.T) {
	runInBothModes(t, func(s *scenario) {
		_, publisher := s.dialPubSub()
		s.fenceMaster()
		s.finishFailover()
		publisher.publishFor(time.Second)
		for _, c := range s.second.Conns() {
			if c.Subscribed() {
				c.Kill()
			}
		}
		publisher.publishFor(time.Second)
	}, func(s *settings) { s.sections[0] = "failover: {release: promoted}" })
}

func TestSubscriberGetsMessagesWhileItsWriteWaits(t *testing.T) {
	runInBothModes(t, func(s *scenario) {
		subscriber, publisher := s.dialPubSub()
		s.fenceMaster()
		s.finishFailover()
		publisher.do(publisher.publish)
		s.second.SetConfig("min-replicas-to-write", "1") // it has no replica yet, and holdfast learns that from the refusal
		subscriber.send(subscriber.overwrite, subscriber.setName)
		publisher.publishFor(time.Second)
		s.expectAllMessages(subscriber)
	})
}

func TestSlowReconnectLeavesNoSilentGap(t *testing.T) {
	runInBothModes(t, func(s *scenario) {
		_, publisher := s.dialPubSub()
		s.fenceMaster()
		publisher.send(publisher.publish)
		s.paused.Paused = false
		s.await("the new master", func() bool { return s.view().Serving() })
		s.net.Partition(s.holdfasts[0].host, s.second.Host) // drops the subscriber's SYN
		s.net.After(100*ms, s.net.Heal)
		publisher.publishFor(2 * time.Second)
	})
}

func TestFailoverLeavesSlowSubscriberNoSilentGap(t *testing.T) {
	runInBothModes(t, func(s *scenario) {
		subscriber, publisher := s.dialPubSub()
		subscriber.c.pause(3 * time.Second)
		publisher.publishFor(2 * time.Second)
		s.fenceMaster()
		s.finishFailover()
		publisher.publishFor(time.Second)
	}, func(s *settings) {
		s.network.LoopBuffer, s.sections[1] = 512, "limits: {loops: 1, client_buffer: 4KiB}"
	})
}

func TestDisconnectedSubscriberIsClosedWithEarlyRelease(t *testing.T) {
	runInBothModes(t, func(s *scenario) {
		subscriber, publisher := s.dialPubSub()
		s.net.Sleep(5 * time.Second)
		s.net.Partition(s.holdfasts[0].host, s.first.Host)
		s.net.After(2*time.Second, s.net.Heal)
		for _, c := range s.first.Conns() {
			if c.Subscribed() {
				c.Socket.Peer().Break()
			}
		}
		publisher.publishFor(5 * time.Second)
		s.require(subscriber.c.closed, "the subscriber is still connected")
	}, func(s *settings) { s.sections[0] = "failover: {release: promoted}" })
}

// The new process finds the replica without the restarted master's data, and stops checking it.
func TestFullSyncAfterReloadClosesSubscriber(t *testing.T) {
	runScenario(t, config.Shared, func(s *scenario) {
		subscriber := s.dialChecked(0, 1)
		subscriber.do(subscriber.subscribeAndRead)
		for len(subscriber.subscribed) < len(channels) {
			subscriber.do(subscriber.subscribeToAll)
		}
		s.killNode(s.first, ms, redismodel.Empty)
		s.net.Sleep(2 * ms)
		s.await("a full sync", func() bool { return s.first.FullSyncs() > 0 })
		s.reload(s.holdfasts[0], 1)
		s.dialChecked(0, 0).publishFor(2 * time.Second)
	}, func(s *settings) { s.listeners, s.redis.SyncDelay = append(s.listeners, "role: replica"), 100*ms })
}

func TestExpiredCommandKeepsSubscription(t *testing.T) {
	runScenario(t, config.Dedicated, func(s *scenario) {
		c := s.dialChecked(0, 0)
		c.do(c.subscribeAndRead)
		s.first.Freeze()
		c.send(c.get)
		s.fenceMaster()
		c.do(c.get)
		s.first.Thaw()
		s.abortFailover()
		s.net.Sleep(time.Second)
		c.do(c.get)
		s.require(!c.c.closed, "the subscriber is closed")
	}, withMaxWait(time.Second))
}

func TestSubscribedPublisherWaitsForOtherSubscribers(t *testing.T) {
	runInBothModes(t, func(s *scenario) {
		var clients []*scriptedConn
		for range 100 { // more than are dialed at once
			c := s.dial()
			c.doExpect("HELLO 3", "%")
			c.doExpect("SUBSCRIBE ch", ">3")
			clients = append(clients, c)
		}
		s.fenceMaster()
		clients[0].send("PUBLISH ch held")
		s.finishFailover()
		for _, c := range clients[1:] {
			c.expect(">" + message("held")[1:])
		}
	})
}

func TestFailoverInReloadClosesSubscriber(t *testing.T) {
	runInBothModes(t, func(s *scenario) {
		c := s.dialSubscriber()
		p := s.process()
		s.net.Go(func() { p.proxy.BeginOverlap() })
		s.fenceMaster()
		s.finishFailover()
		c.expectClosed()
		s.expectClosedFor("missed_messages", 1)
	})
}

func TestUnansweredPingKeepsSubscriberWhenFailingFast(t *testing.T) {
	runInBothModes(t, func(s *scenario) {
		c := s.dialSubscriber()
		s.first.Freeze()
		c.doExpect("PING", "-MASTERDOWN")
		c.doExpect("PING", "-MASTERDOWN")
		s.first.Thaw()
		s.onNode(s.first, "PUBLISH ch next")
		c.expect(message("next"))
		c.expectNoReply(2 * time.Second)
		c.doExpect("PING again", "*2\r\n"+bulkReply("pong")+bulkReply("again"))
	}, withListener("fail_fast_after: 1s"))
}

// The node sends the message twice on one connection, and tells nobody of its new role.
func TestDemotedMasterRepeatsMessage(t *testing.T) {
	runScenario(t, config.Shared, func(s *scenario) {
		_, publisher := s.dialPubSub()
		c := s.dial()
		for _, channel := range channels {
			c.doExpect("SUBSCRIBE "+channel, "*3")
		}
		s.second.SetLag(100 * ms)
		s.first.SetLag(200 * ms) // the replica gets the message while its snapshot is on the way
		publisher.do(publisher.publish)
		c.expect("*3")
		s.first.ReplicaOf(s.second.Addr())
		c.expect("*3")
		s.net.Sleep(tick)
	}, func(s *settings) { s.redis.SyncDelay, s.redis.LoadTime = 10*ms, 200*ms })
}

// The workers need longer to reconnect than other clients wait for them.
func TestSubscriberReconnectsBeforeBlockedClients(t *testing.T) {
	runScenario(t, config.Dedicated, func(s *scenario) {
		for range 1000 {
			s.dial().send("BLPOP jobs 0")
		}
		s.net.Sleep(5 * time.Second)
		c, publisher := s.dialSubscriber(), s.dial()
		s.fenceMaster()
		publisher.send("PUBLISH ch 1")
		s.finishFailover()
		publisher.expect(":1")
		c.expect("*3\r\n$7\r\nmessage")
	}, func(s *settings) { s.network.Latency, s.loops = 40*ms, 1 })
}

// The subscriber's socket is empty between two parts of what the old master has buffered.
func TestSubscriberThatIsCatchingUpIsClosedInFailover(t *testing.T) {
	runScenario(t, config.Dedicated, func(s *scenario) {
		c, text := s.dialSubscriber(), strings.Repeat("m", 1000)
		resume := c.stopReading()
		for range 100 {
			s.onNode(s.first, "PUBLISH ch "+text)
		}
		s.fenceMaster()
		resume()
		s.finishFailover()
		s.net.Sleep(time.Second)
		s.expectClosedFor("missed_messages", 1)
	}, func(s *settings) {
		s.network.LoopBuffer, s.network.Latency, s.sections[1] = 100, ms, "limits: {loops: 1, client_buffer: 4KiB}"
	})
}
