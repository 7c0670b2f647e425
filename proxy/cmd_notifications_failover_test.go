package proxy

import (
	"regexp"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"holdfast/internal/testkit/suite"
	"holdfast/sentinel"
)

var (
	failingOverPush = regexp.MustCompile(`^>4\r\n\$12\r\nFAILING_OVER\r\n:(\d+)\r\n:30\r\n\$5\r\n\["1"\]\r\n$`)
	failedOverPush  = regexp.MustCompile(`^>3\r\n\$11\r\nFAILED_OVER\r\n:(\d+)\r\n\$5\r\n\["1"\]\r\n$`)
)

// expectNotification reads the next frame, which must match pattern, and returns its event ID.
func (c *client) expectNotification(pattern *regexp.Regexp) int {
	c.t.Helper()
	frame := c.read()
	m := pattern.FindStringSubmatch(frame)
	if m == nil {
		c.t.Fatalf("received %q, want a match for %v", truncateForLog(frame), pattern)
	}
	id, err := strconv.Atoi(m[1])
	if err != nil || id >= 1<<53 {
		c.t.Fatalf("invalid event ID %s: %v", m[1], err)
	}
	return id
}

// dialWithNotifications returns a RESP3 client that has enabled maintenance notifications.
func (env *testEnv) dialWithNotifications() *client {
	env.t.Helper()
	c := env.dial()
	c.doExpectPrefix("%7\r\n", "HELLO", "3")
	c.doExpect(ok, strings.Fields(enableNotifications)...)
	return c
}

// publishTryFailover publishes the first Sentinel events of a planned failover. No commands are
// held yet.
func (env *testEnv) publishTryFailover() {
	env.t.Helper()
	host, port, _ := strings.Cut(env.masterAddr(), ":")
	env.sentinel.Publish("+new-epoch", strconv.Itoa(int(env.epoch+1)))
	env.sentinel.Publish("+try-failover", "master "+masterName+" "+host+" "+port)
	eventually(env.t, "the failover alert", func() bool { return env.tracker.Alert().On })
}

// TestClientsAreNotifiedOfFailover checks that FAILING_OVER is sent before any command is held, and
// FAILED_OVER when commands resume. All clients get the same event IDs, which increase.
func TestClientsAreNotifiedOfFailover(t *testing.T) {
	one, two := startRedis(t), startRedis(t)
	env := newTestEnv(t, one.Addr)
	clients := []*client{env.dialWithNotifications(), env.dialWithNotifications(), env.dialWithNotifications(), env.dialWithNotifications()}
	clients[1].doExpect(ok, "MULTI")
	clients[2].doExpect(push(bulk("subscribe"), bulk("ch"), integer(1)), "SUBSCRIBE", "ch")
	clients[3].send(encodeCommand("CLIENT REPLY OFF"))
	notOptedIn := env.dial()
	notOptedIn.doExpectPrefix("%7\r\n", "HELLO", "3")
	lastID := 0
	for _, to := range []string{two.Addr, one.Addr} {
		env.publishTryFailover()
		var beginID int
		for _, c := range clients {
			id := c.expectNotification(failingOverPush)
			if id <= lastID || beginID != 0 && id != beginID {
				t.Errorf("event ID = %d, want greater than %d and equal to the other clients' %d", id, lastID, beginID)
			}
			beginID = id
		}
		if !env.tracker.View().Serving() {
			t.Error("commands were held before clients were notified")
		}
		env.fenceMaster()
		clients[0].send(encodeCommand("SET k v"))
		env.switchMaster(to)
		for _, c := range clients {
			if lastID = c.expectNotification(failedOverPush); lastID != beginID+1 {
				t.Errorf("FAILED_OVER event ID = %d, want %d", lastID, beginID+1)
			}
		}
		clients[0].expect(ok)
	}
	clients[1].doExpect(queued, "GET", "k")
	clients[1].doExpect(array(bulk("v")), "EXEC")
	notOptedIn.doExpect(bulk("v"), "GET", "k")
}

func TestAbortedFailoverSendsFailedOver(t *testing.T) {
	env := newTestEnv(t, startRedis(t).Addr)
	c := env.dialWithNotifications()
	env.fenceMaster()
	beginID := c.expectNotification(failingOverPush)
	env.abortFailover()
	if endID := c.expectNotification(failedOverPush); endID <= beginID {
		t.Errorf("FAILED_OVER event ID = %d, want greater than %d", endID, beginID)
	}
	// Earlier Sentinel messages may arrive late and cause another pair of notifications.
	c.sendCommand("PING")
	for reply := c.read(); reply != pong; reply = c.read() {
		if !failingOverPush.MatchString(reply) && !failedOverPush.MatchString(reply) {
			t.Fatalf("PING: unexpected reply %q", reply)
		}
	}
}

// TestLostConnectionsSendNoNotification checks that a lost upstream is not announced as a failover,
// which would send a push to every client.
func TestLostConnectionsSendNoNotification(t *testing.T) {
	skipUnlessShared(t) // In dedicated mode, clients are closed with their upstream.
	node := startRedis(t)
	env := newTestEnv(t, node.Addr)
	c, d := env.dialWithNotifications(), env.dial()
	for range 3 {
		d.doExpect(pong, "PING")
		env.doOnNode(node, "CLIENT", "KILL", "TYPE", "normal")
	}
	eventually(t, "the lost connections to be counted", func() bool { return env.counters().UpstreamsLost > 0 })
	env.publishTryFailover()
	first := c.expectNotification(failingOverPush)
	if lastID := env.proxy.lastEventID.Load(); int(lastID) != first+1 {
		t.Errorf("first event ID = %d, last reserved = %d; want no other event", first, lastID)
	}
}

// TestFlappingMasterIsOneFailoverEvent checks that a master that repeatedly loses and regains its
// role causes only one pair of notifications.
func TestFlappingMasterIsOneFailoverEvent(t *testing.T) {
	node := startRedis(t)
	env := newTestEnv(t, node.Addr)
	c := env.dialWithLibraryName("Lettuce")
	for range 2 {
		env.doOnNode(node, "REPLICAOF", "127.0.0.1", "1")
		c.send(encodeCommand("SET k v"))
		env.waitForView("in doubt", func(v *sentinel.View) bool { return v.State == sentinel.Doubt })
		env.doOnNode(node, "REPLICAOF", "NO", "ONE")
		env.waitUntilServing(node.Addr)
	}
	c.expectNotification(failingOverPush)
	for frame := c.read(); !failedOverPush.MatchString(frame); frame = c.read() {
		if frame != ok {
			t.Fatalf("received %q, want +OK or FAILED_OVER", frame)
		}
	}
}

// TestTogglingNotificationsDuringFailover checks that a client that enables notifications during a
// failover gets FAILING_OVER immediately. A client that disables them or returns to RESP2 gets
// FAILED_OVER first.
func TestTogglingNotificationsDuringFailover(t *testing.T) {
	env := newTestEnv(t, startRedis(t).Addr)
	env.publishTryFailover()
	for _, disable := range []string{"HELLO 2", "RESET", "CLIENT MAINT_NOTIFICATIONS OFF"} {
		c := env.dialWithNotifications()
		beginID := c.expectNotification(failingOverPush)
		c.doExpect(ok, strings.Fields(enableNotifications)...)
		c.doExpectPrefix("%7\r\n", "HELLO", "3")
		c.send(encodeCommand(disable))
		if endID := c.expectNotification(failedOverPush); endID != beginID+1 {
			t.Errorf("%s: FAILED_OVER event ID = %d, want the one after %d", disable, endID, beginID)
		}
		c.read()
		c.doExpect(pong, "PING")
	}
	c := env.dialWithNotifications()
	beginID := c.expectNotification(failingOverPush)
	c.send(encodePipeline("HELLO 2 AUTH default", "PING"))
	c.expectNotification(failedOverPush)
	c.expectPrefix("-ERR ")
	if repeatedID := c.expectNotification(failingOverPush); repeatedID != beginID {
		t.Errorf("event ID = %d, want %d", repeatedID, beginID)
	}
	c.expect(pong)
}

// TestNotificationsDoNotSplitReplies checks that a notification is never inserted into a streamed
// reply.
func TestNotificationsDoNotSplitReplies(t *testing.T) {
	suite.Slow(t)
	skipIfShort(t)
	value := strings.Repeat("v", 24<<20) // more than the socket buffers can take
	for name, trigger := range map[string]func(env *testEnv, c *client) (fullFrame string){
		"large value": func(env *testEnv, c *client) string {
			c.send(encodeCommand("GET big"))
			return bulk(value)
		},
		"large value in a pipeline": func(env *testEnv, c *client) string {
			c.send(encodePipeline("GET nothing", "GET big", "GET big"))
			c.expect("_\r\n")
			return bulk(value)
		},
		"large message": func(env *testEnv, c *client) string {
			c.doExpect(push(bulk("subscribe"), bulk("ch"), integer(1)), "SUBSCRIBE", "ch")
			env.dial().doExpect(integer(1), "PUBLISH", "ch", value)
			return push(bulk("message"), bulk("ch"), bulk(value))
		},
	} {
		t.Run(name, func(t *testing.T) {
			env := newTestEnv(t, startRedis(t).Addr)
			env.dial().doExpect(ok, "SET", "big", value)
			c := env.dialWithNotifications()
			fullFrame := trigger(env, c)
			eventually(t, "part of the reply to be sent", func() (midReply bool) {
				env.runOnLoop(env.proxy.loops[0], func(l *loop) {
					for _, slot := range l.slots {
						midReply = midReply || slot.session != nil && slot.session.midReply()
					}
				})
				return midReply
			})
			env.publishTryFailover()
			env.runOnLoop(env.proxy.loops[0], func(*loop) {}) // After this, the loop has tried to notify the client.
			c.expect(fullFrame)
			for frame := c.read(); !failingOverPush.MatchString(frame); frame = c.read() {
				if frame != fullFrame {
					t.Fatalf("received %q, want the large reply or FAILING_OVER", truncateForLog(frame))
				}
			}
		})
	}
}

// dialSubscriberMidMessage returns a subscriber that has been sent only part of a large message,
// and the complete message.
func (env *testEnv) dialSubscriberMidMessage() (c *client, fullFrame string) {
	env.t.Helper()
	value := strings.Repeat("v", 24<<20) // more than the socket buffers can take
	c = env.dial()
	c.doExpectPrefix("%7\r\n", "HELLO", "3")
	c.doExpect(push(bulk("subscribe"), bulk("ch"), integer(1)), "SUBSCRIBE", "ch")
	env.dial().doExpect(integer(1), "PUBLISH", "ch", value)
	eventually(env.t, "part of the message to be sent", func() (midReply bool) {
		env.runOnLoop(env.proxy.loops[0], func(l *loop) {
			for _, slot := range l.slots {
				midReply = midReply || slot.session != nil && slot.session.midReply()
			}
		})
		return midReply
	})
	return c, push(bulk("message"), bulk("ch"), bulk(value))
}

// TestSyntheticRepliesDoNotSplitMessages checks that replies generated by holdfast wait for the end
// of a streamed message.
func TestSyntheticRepliesDoNotSplitMessages(t *testing.T) {
	env := newTestEnv(t, startRedis(t).Addr)
	c, fullFrame := env.dialSubscriberMidMessage()
	c.send(encodePipeline("SYNC", enableNotifications, "PING", "QUIT"))
	c.expect(fullFrame)
	c.expectPrefix("-ERR replication commands are not forwarded")
	c.expect(ok, pong, ok)
	c.expectClosed()
}

// TestTruncatedMessageClosesClient checks that a client is closed when the rest of a message can no
// longer arrive. It would otherwise parse the next reply as part of that message.
func TestTruncatedMessageClosesClient(t *testing.T) {
	one, two := startRedis(t), startRedis(t)
	env := newTestEnv(t, one.Addr)
	c, fullFrame := env.dialSubscriberMidMessage()
	env.switchMaster(two.Addr)
	for c.fillBuffer() == nil {
	}
	if len(c.unreadInput) >= len(fullFrame) || !strings.HasPrefix(fullFrame, string(c.unreadInput)) {
		t.Errorf("received %d bytes, want a proper prefix of the %d-byte message", len(c.unreadInput), len(fullFrame))
	}
	if st := env.counters(); st.Closed["half_reply"] != 1 {
		t.Errorf("Closed = %+v, want 1 half_reply", st.Closed)
	}
}

func TestManyClientsAreNotifiedInBatches(t *testing.T) {
	suite.Slow(t)
	env := newTestEnv(t, startRedis(t).Addr)
	clients := make([]*client, 4*notifyBatchSize-1)
	for i := range clients {
		clients[i] = env.dialWithNotifications()
	}
	env.fenceMaster()
	for _, c := range clients {
		c.expectNotification(failingOverPush)
	}
	env.abortFailover()
	for _, c := range clients {
		c.expectNotification(failedOverPush)
	}
}

// TestGoRedisExtendsTimeoutWhenNotified checks that a notified go-redis client waits longer than
// its read timeout.
func TestGoRedisExtendsTimeoutWhenNotified(t *testing.T) {
	one, two := startRedis(t), startRedis(t)
	env := newTestEnv(t, one.Addr)
	const timeout = 2 * time.Second // enough for the first command on a busy machine, and well below fence_timeout
	r := redis.NewClient(&redis.Options{Addr: env.addr, TLSConfig: defaultClientTLS(), ReadTimeout: timeout, MaxRetries: -1, PoolSize: 1})
	t.Cleanup(func() { r.Close() })
	set := func() error { return r.Set(env.ctx, "k", "v", 0).Err() }
	if err := set(); err != nil {
		t.Fatal(err)
	}
	env.publishTryFailover()
	eventually(t, "the client to be notified", func() (notified bool) {
		env.runOnLoop(env.proxy.loops[0], func(l *loop) { notified = l.onlySession().out.failoverNotified })
		return notified
	})
	if err := set(); err != nil { // go-redis reads the notification before any command is held.
		t.Fatal(err)
	}
	env.fenceMaster()
	answered := make(chan error, 1)
	go func() { answered <- set() }()
	eventually(t, "the command to be held for longer than the timeout", func() (waitedLongEnough bool) {
		env.runOnLoop(env.proxy.loops[0], func(l *loop) {
			s := l.onlySession()
			waitedLongEnough = s == nil || s.isHolding() && time.Since(s.wait.since.Time()) > timeout+500*time.Millisecond
		})
		return waitedLongEnough
	})
	env.switchMaster(two.Addr)
	if err := <-answered; err != nil {
		t.Error(err)
	}
}

// TestEventIDsIncreaseAcrossRestarts checks that event IDs are derived from the clock, so that a
// new process continues after the IDs of the previous one.
func TestEventIDsIncreaseAcrossRestarts(t *testing.T) {
	node := startRedis(t)
	lastID := 0
	for range 2 {
		env := newTestEnv(t, node.Addr)
		c := env.dialWithNotifications()
		env.publishTryFailover()
		id := c.expectNotification(failingOverPush)
		if id <= lastID {
			t.Errorf("event ID = %d, want greater than %d", id, lastID)
		}
		lastID = id
	}
}
