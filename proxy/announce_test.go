package proxy

import (
	"regexp"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"holdfast/sentinel"
)

var (
	failingOver = regexp.MustCompile(`^>4\r\n\$12\r\nFAILING_OVER\r\n:(\d+)\r\n:30\r\n\$5\r\n\["1"\]\r\n$`)
	failedOver  = regexp.MustCompile(`^>3\r\n\$11\r\nFAILED_OVER\r\n:(\d+)\r\n\$5\r\n\["1"\]\r\n$`)
)

// told is the number of the event that comes next.
func (c *client) told(pattern *regexp.Regexp) int {
	c.t.Helper()
	frame := c.read()
	m := pattern.FindStringSubmatch(frame)
	if m == nil {
		c.t.Fatalf("received %q, and not %v", cropped(frame), pattern)
	}
	id, err := strconv.Atoi(m[1])
	if err != nil || id >= 1<<53 {
		c.t.Fatalf("event number %s: %v", m[1], err)
	}
	return id
}

// notified is a client that has asked for notifications.
func (env *world) notified() *client {
	env.t.Helper()
	c := env.dial()
	c.wantPrefix("%7\r\n", "HELLO", "3")
	c.want(ok, strings.Fields(enableNotifications)...)
	return c
}

// tryFailover is the first sign of a planned failover; nothing is held yet.
func (env *world) tryFailover() {
	env.t.Helper()
	host, port, _ := strings.Cut(env.master(), ":")
	env.sentinel.Publish("+new-epoch", strconv.Itoa(int(env.epoch+1)))
	env.sentinel.Publish("+try-failover", "master "+masterName+" "+host+" "+port)
	eventually(env.t, "an alert", func() bool { return env.tracker.Alert().On })
}

// TestClientsAreNotifiedOfFailover: of its beginning before anything waits, and of its end
// when commands go on; all by the same numbers, which grow.
func TestClientsAreNotifiedOfFailover(t *testing.T) {
	one, two := realRedis(t), realRedis(t)
	env := newWorld(t, one.Addr)
	clients := []*client{env.notified(), env.notified(), env.notified(), env.notified()}
	clients[1].want(ok, "MULTI")
	clients[2].want(push(bulk("subscribe"), bulk("ch"), integer(1)), "SUBSCRIBE", "ch")
	clients[3].send(line("CLIENT REPLY OFF"))
	unsubscribed := env.dial()
	unsubscribed.wantPrefix("%7\r\n", "HELLO", "3")
	lastID := 0
	for _, to := range []string{two.Addr, one.Addr} {
		env.tryFailover()
		var beginID int
		for _, c := range clients {
			id := c.told(failingOver)
			if id <= lastID || beginID != 0 && id != beginID {
				t.Errorf("event %d, after %d; others were told %d", id, lastID, beginID)
			}
			beginID = id
		}
		if !env.tracker.View().Serving() {
			t.Error("commands were held before clients were told")
		}
		env.fence()
		clients[0].send(line("SET k v"))
		env.move(to)
		for _, c := range clients {
			if lastID = c.told(failedOver); lastID != beginID+1 {
				t.Errorf("its end is %d, and not %d", lastID, beginID+1)
			}
		}
		clients[0].expect(ok)
	}
	clients[1].want(queued, "GET", "k")
	clients[1].want(array(bulk("v")), "EXEC")
	unsubscribed.want(bulk("v"), "GET", "k")
}

// TestAbortedFailoverSendsFailedOver, too.
func TestAbortedFailoverSendsFailedOver(t *testing.T) {
	env := newWorld(t, realRedis(t).Addr)
	c := env.notified()
	env.fence()
	beginID := c.told(failingOver)
	env.abort()
	if endID := c.told(failedOver); endID <= beginID {
		t.Errorf("event %d after %d", endID, beginID)
	}
	// What a Sentinel has said before that may come late, and have it begin and end once more.
	c.cmd("PING")
	for reply := c.read(); reply != pong; reply = c.read() {
		if !failingOver.MatchString(reply) && !failedOver.MatchString(reply) {
			t.Fatalf("PING: answered %q", reply)
		}
	}
}

// TestLostConnectionsSendNoNotification: thousands of clients are not to be woken for one.
func TestLostConnectionsSendNoNotification(t *testing.T) {
	onlyShared(t) // else their clients end with them
	node := realRedis(t)
	env := newWorld(t, node.Addr)
	c, d := env.notified(), env.dial()
	for range 3 {
		d.want(pong, "PING")
		env.do(node, "CLIENT", "KILL", "TYPE", "normal")
	}
	eventually(t, "the evidence to be looked at", func() bool { return env.counters().UpstreamsLost > 0 })
	env.tryFailover()
	first := c.told(failingOver)
	if f := env.p.lastEventID.Load(); int(f) != first+1 {
		t.Errorf("there was an event between %d and %d", first, f)
	}
}

// TestFlappingMasterIsOneFailoverEvent is one event, however often it does.
func TestFlappingMasterIsOneFailoverEvent(t *testing.T) {
	node := realRedis(t)
	env := newWorld(t, node.Addr)
	c := env.notifiedAs("Lettuce")
	for range 2 {
		env.do(node, "REPLICAOF", "127.0.0.1", "1")
		c.send(line("SET k v"))
		env.believe("doubt", func(v *sentinel.View) bool { return v.State == sentinel.Doubt })
		env.do(node, "REPLICAOF", "NO", "ONE")
		env.serving(node.Addr)
	}
	c.told(failingOver)
	for frame := c.read(); !failedOver.MatchString(frame); frame = c.read() {
		if frame != ok {
			t.Fatalf("received %q", frame)
		}
	}
}

// TestTogglingNotificationsDuringFailover at once, and whoever asks no more, or goes back to
// RESP2, is told its end before.
func TestTogglingNotificationsDuringFailover(t *testing.T) {
	env := newWorld(t, realRedis(t).Addr)
	env.tryFailover()
	for _, disable := range []string{"HELLO 2", "RESET", "CLIENT MAINT_NOTIFICATIONS OFF"} {
		c := env.notified()
		beginID := c.told(failingOver)
		c.want(ok, strings.Fields(enableNotifications)...)
		c.wantPrefix("%7\r\n", "HELLO", "3")
		c.send(line(disable))
		if endID := c.told(failedOver); endID != beginID+1 {
			t.Errorf("%s: event %d after %d", disable, endID, beginID)
		}
		c.read()
		c.want(pong, "PING")
	}
	c := env.notified()
	beginID := c.told(failingOver)
	c.send(lines("HELLO 2 AUTH default", "PING"))
	c.told(failedOver)
	c.expectPrefix("-ERR ")
	if repeatedID := c.told(failingOver); repeatedID != beginID {
		t.Errorf("event %d, not %d", repeatedID, beginID)
	}
	c.expect(pong)
}

// TestNotificationsDoNotSplitReplies, never in one that is passed on in parts.
func TestNotificationsDoNotSplitReplies(t *testing.T) {
	long(t)
	value := strings.Repeat("v", 24<<20) // more than sockets hold
	for name, trigger := range map[string]func(env *world, c *client) (fullFrame string){
		"a value": func(env *world, c *client) string {
			c.send(line("GET big"))
			return bulk(value)
		},
		"a value in the middle": func(env *world, c *client) string {
			c.send(lines("GET nothing", "GET big", "GET big"))
			c.expect("_\r\n")
			return bulk(value)
		},
		"a message": func(env *world, c *client) string {
			c.want(push(bulk("subscribe"), bulk("ch"), integer(1)), "SUBSCRIBE", "ch")
			env.dial().want(integer(1), "PUBLISH", "ch", value)
			return push(bulk("message"), bulk("ch"), bulk(value))
		},
	} {
		t.Run(name, func(t *testing.T) {
			env := newWorld(t, realRedis(t).Addr)
			env.dial().want(ok, "SET", "big", value)
			c := env.notified()
			fullFrame := trigger(env, c)
			eventually(t, "a part of it to be given", func() (midReply bool) {
				env.onLoop(env.p.loops[0], func(l *loop) {
					for _, slot := range l.slots {
						midReply = midReply || slot.session != nil && slot.session.midReply()
					}
				})
				return midReply
			})
			env.tryFailover()
			env.onLoop(env.p.loops[0], func(*loop) {}) // it has tried to tell
			c.expect(fullFrame)
			for frame := c.read(); !failingOver.MatchString(frame); frame = c.read() {
				if frame != fullFrame {
					t.Fatalf("received %q", cropped(frame))
				}
			}
		})
	}
}

// dialSubscriberMidMessage is a subscriber that has been given a part of a message, all of which is
// returned.
func (env *world) dialSubscriberMidMessage() (c *client, fullFrame string) {
	env.t.Helper()
	value := strings.Repeat("v", 24<<20) // more than sockets hold
	c = env.dial()
	c.wantPrefix("%7\r\n", "HELLO", "3")
	c.want(push(bulk("subscribe"), bulk("ch"), integer(1)), "SUBSCRIBE", "ch")
	env.dial().want(integer(1), "PUBLISH", "ch", value)
	eventually(env.t, "a part of it to be given", func() (midReply bool) {
		env.onLoop(env.p.loops[0], func(l *loop) {
			for _, slot := range l.slots {
				midReply = midReply || slot.session != nil && slot.session.midReply()
			}
		})
		return midReply
	})
	return c, push(bulk("message"), bulk("ch"), bulk(value))
}

// TestLocalRepliesDoNotSplitMessages, whatever holdfast itself has to answer.
func TestLocalRepliesDoNotSplitMessages(t *testing.T) {
	env := newWorld(t, realRedis(t).Addr)
	c, fullFrame := env.dialSubscriberMidMessage()
	c.send(lines("SYNC", enableNotifications, "PING", "QUIT"))
	c.expect(fullFrame)
	c.expectPrefix("-ERR replication commands are not passed on")
	c.expect(ok, pong, ok)
	c.expectEnd()
}

// TestTruncatedMessageClosesClient, when its other half cannot come: what came next would
// be taken for it.
func TestTruncatedMessageClosesClient(t *testing.T) {
	one, two := realRedis(t), realRedis(t)
	env := newWorld(t, one.Addr)
	c, fullFrame := env.dialSubscriberMidMessage()
	env.move(two.Addr)
	for c.fill() == nil {
	}
	if len(c.in) >= len(fullFrame) || !strings.HasPrefix(fullFrame, string(c.in)) {
		t.Errorf("%d bytes of %d, or others", len(c.in), len(fullFrame))
	}
	if st := env.counters(); st.Closed["half_reply"] != 1 {
		t.Errorf("%+v", st.Closed)
	}
}

// TestManyClientsAreNotifiedInBatches, some at a time.
func TestManyClientsAreNotifiedInBatches(t *testing.T) {
	env := newWorld(t, realRedis(t).Addr)
	clients := make([]*client, 4*notifyBatchSize-1)
	for i := range clients {
		clients[i] = env.notified()
	}
	env.fence()
	for _, c := range clients {
		c.told(failingOver)
	}
	env.abort()
	for _, c := range clients {
		c.told(failedOver)
	}
}

// TestGoRedisExtendsTimeoutWhenNotified, several times as long as its own timeout.
func TestGoRedisExtendsTimeoutWhenNotified(t *testing.T) {
	one, two := realRedis(t), realRedis(t)
	env := newWorld(t, one.Addr)
	const timeout = 300 * time.Millisecond
	r := redis.NewClient(&redis.Options{Addr: env.addr, TLSConfig: spoken(), ReadTimeout: timeout, MaxRetries: -1, PoolSize: 1})
	t.Cleanup(func() { r.Close() })
	set := func() error { return r.Set(env.ctx, "k", "v", 0).Err() }
	if err := set(); err != nil {
		t.Fatal(err)
	}
	env.tryFailover()
	eventually(t, "it to be told", func() (notified bool) {
		env.onLoop(env.p.loops[0], func(l *loop) { notified = l.only().out.failoverNotified })
		return notified
	})
	if err := set(); err != nil { // and hears of it before anything waits
		t.Fatal(err)
	}
	env.fence()
	answered := make(chan error, 1)
	go func() { answered <- set() }()
	eventually(t, "it to be kept waiting", func() (waitedLongEnough bool) {
		env.onLoop(env.p.loops[0], func(l *loop) {
			s := l.only()
			waitedLongEnough = s == nil || !s.wait.since.IsZero() && time.Since(s.wait.since) > 3*timeout
		})
		return waitedLongEnough
	})
	env.move(two.Addr)
	if err := <-answered; err != nil {
		t.Error(err)
	}
}

// TestEventIDsIncreaseAcrossRestarts, so that a process goes on where the one before
// has ended.
func TestEventIDsIncreaseAcrossRestarts(t *testing.T) {
	node := realRedis(t)
	lastID := 0
	for range 2 {
		env := newWorld(t, node.Addr)
		c := env.notified()
		env.tryFailover()
		id := c.told(failingOver)
		if id <= lastID {
			t.Errorf("event %d after %d", id, lastID)
		}
		lastID = id
	}
}
