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
func (c *client) told(of *regexp.Regexp) int {
	c.t.Helper()
	frame := c.read()
	m := of.FindStringSubmatch(frame)
	if m == nil {
		c.t.Fatalf("received %q, and not %v", cropped(frame), of)
	}
	no, err := strconv.Atoi(m[1])
	if err != nil || no >= 1<<53 {
		c.t.Fatalf("event number %s: %v", m[1], err)
	}
	return no
}

// notified is a client that has asked for notifications.
func (w *world) notified() *client {
	w.t.Helper()
	c := w.dial()
	c.wantPrefix("%7\r\n", "HELLO", "3")
	c.want(ok, strings.Fields(notify)...)
	return c
}

// tryFailover is the first sign of a planned failover; nothing is held yet.
func (w *world) tryFailover() {
	w.t.Helper()
	host, port, _ := strings.Cut(w.master(), ":")
	w.sentinel.Publish("+new-epoch", strconv.Itoa(int(w.epoch+1)))
	w.sentinel.Publish("+try-failover", "master "+masterName+" "+host+" "+port)
	eventually(w.t, "an alert", func() bool { return w.tracker.Alert().On })
}

// TestClientsAreToldOfAFailover: of its beginning before anything waits, and of its end
// when commands go on; all by the same numbers, which grow.
func TestClientsAreToldOfAFailover(t *testing.T) {
	one, two := realRedis(t), realRedis(t)
	w := newWorld(t, one.Addr)
	clients := []*client{w.notified(), w.notified(), w.notified(), w.notified()}
	clients[1].want(ok, "MULTI")
	clients[2].want(push(bulk("subscribe"), bulk("ch"), integer(1)), "SUBSCRIBE", "ch")
	clients[3].send(line("CLIENT REPLY OFF"))
	silent := w.dial()
	silent.wantPrefix("%7\r\n", "HELLO", "3")
	last := 0
	for _, to := range []string{two.Addr, one.Addr} {
		w.tryFailover()
		var began int
		for _, c := range clients {
			no := c.told(failingOver)
			if no <= last || began != 0 && no != began {
				t.Errorf("event %d, after %d; others were told %d", no, last, began)
			}
			began = no
		}
		if !w.tracker.View().Serving() {
			t.Error("commands were held before clients were told")
		}
		w.fence()
		clients[0].send(line("SET k v"))
		w.move(to)
		for _, c := range clients {
			if last = c.told(failedOver); last != began+1 {
				t.Errorf("its end is %d, and not %d", last, began+1)
			}
		}
		clients[0].expect(ok)
	}
	clients[1].want(queued, "GET", "k")
	clients[1].want(array(bulk("v")), "EXEC")
	silent.want(bulk("v"), "GET", "k")
}

// TestAFailoverThatIsCalledOffEnds, too.
func TestAFailoverThatIsCalledOffEnds(t *testing.T) {
	w := newWorld(t, realRedis(t).Addr)
	c := w.notified()
	w.fence()
	began := c.told(failingOver)
	w.abort()
	if ended := c.told(failedOver); ended <= began {
		t.Errorf("event %d after %d", ended, began)
	}
	// What a Sentinel has said before that may come late, and have it begin and end once more.
	c.cmd("PING")
	for reply := c.read(); reply != pong; reply = c.read() {
		if !failingOver.MatchString(reply) && !failedOver.MatchString(reply) {
			t.Fatalf("PING: answered %q", reply)
		}
	}
}

// TestLostConnectionsAreNoFailover: thousands of clients are not to be woken for one.
func TestLostConnectionsAreNoFailover(t *testing.T) {
	onlyShared(t) // else their clients end with them
	node := realRedis(t)
	w := newWorld(t, node.Addr)
	c, d := w.notified(), w.dial()
	for range 3 {
		d.want(pong, "PING")
		w.do(node, "CLIENT", "KILL", "TYPE", "normal")
	}
	eventually(t, "the evidence to be looked at", func() bool { return w.counters().UpstreamsLost > 0 })
	w.tryFailover()
	first := c.told(failingOver)
	if f := w.p.lastEventID.Load(); int(f) != first+1 {
		t.Errorf("there was an event between %d and %d", first, f)
	}
}

// TestAMasterThatStumbles is one event, however often it does.
func TestAMasterThatStumbles(t *testing.T) {
	node := realRedis(t)
	w := newWorld(t, node.Addr)
	c := w.notifiedAs("Lettuce")
	for range 2 {
		w.do(node, "REPLICAOF", "127.0.0.1", "1")
		c.send(line("SET k v"))
		w.believe("doubt", func(v *sentinel.View) bool { return v.State == sentinel.Doubt })
		w.do(node, "REPLICAOF", "NO", "ONE")
		w.serving(node.Addr)
	}
	c.told(failingOver)
	for frame := c.read(); !failedOver.MatchString(frame); frame = c.read() {
		if frame != ok {
			t.Fatalf("received %q", frame)
		}
	}
}

// TestWhoAsksDuringAFailoverIsTold at once, and whoever asks no more, or goes back to
// RESP2, is told its end before.
func TestWhoAsksDuringAFailoverIsTold(t *testing.T) {
	w := newWorld(t, realRedis(t).Addr)
	w.tryFailover()
	for _, end := range []string{"HELLO 2", "RESET", "CLIENT MAINT_NOTIFICATIONS OFF"} {
		c := w.notified()
		began := c.told(failingOver)
		c.want(ok, strings.Fields(notify)...)
		c.wantPrefix("%7\r\n", "HELLO", "3")
		c.send(line(end))
		if ended := c.told(failedOver); ended != began+1 {
			t.Errorf("%s: event %d after %d", end, ended, began)
		}
		c.read()
		c.want(pong, "PING")
	}
	c := w.notified()
	began := c.told(failingOver)
	c.send(lines("HELLO 2 AUTH default", "PING"))
	c.told(failedOver)
	c.expectPrefix("-ERR ")
	if again := c.told(failingOver); again != began {
		t.Errorf("event %d, not %d", again, began)
	}
	c.expect(pong)
}

// TestPushesStandBetweenReplies, never in one that is passed on in parts.
func TestPushesStandBetweenReplies(t *testing.T) {
	long(t)
	value := strings.Repeat("v", 24<<20) // more than sockets hold
	for name, ask := range map[string]func(w *world, c *client) (whole string){
		"a value": func(w *world, c *client) string {
			c.send(line("GET big"))
			return bulk(value)
		},
		"a value in the middle": func(w *world, c *client) string {
			c.send(lines("GET nothing", "GET big", "GET big"))
			c.expect("_\r\n")
			return bulk(value)
		},
		"a message": func(w *world, c *client) string {
			c.want(push(bulk("subscribe"), bulk("ch"), integer(1)), "SUBSCRIBE", "ch")
			w.dial().want(integer(1), "PUBLISH", "ch", value)
			return push(bulk("message"), bulk("ch"), bulk(value))
		},
	} {
		t.Run(name, func(t *testing.T) {
			w := newWorld(t, realRedis(t).Addr)
			w.dial().want(ok, "SET", "big", value)
			c := w.notified()
			whole := ask(w, c)
			eventually(t, "a part of it to be given", func() (in bool) {
				w.onLoop(w.p.loops[0], func(l *loop) {
					for _, slot := range l.slots {
						in = in || slot.session != nil && slot.session.midReply()
					}
				})
				return in
			})
			w.tryFailover()
			w.onLoop(w.p.loops[0], func(*loop) {}) // it has tried to tell
			c.expect(whole)
			for frame := c.read(); !failingOver.MatchString(frame); frame = c.read() {
				if frame != whole {
					t.Fatalf("received %q", cropped(frame))
				}
			}
		})
	}
}

// inAMessage is a subscriber that has been given a part of a message, all of which is
// returned.
func (w *world) inAMessage() (c *client, whole string) {
	w.t.Helper()
	value := strings.Repeat("v", 24<<20) // more than sockets hold
	c = w.dial()
	c.wantPrefix("%7\r\n", "HELLO", "3")
	c.want(push(bulk("subscribe"), bulk("ch"), integer(1)), "SUBSCRIBE", "ch")
	w.dial().want(integer(1), "PUBLISH", "ch", value)
	eventually(w.t, "a part of it to be given", func() (in bool) {
		w.onLoop(w.p.loops[0], func(l *loop) {
			for _, slot := range l.slots {
				in = in || slot.session != nil && slot.session.midReply()
			}
		})
		return in
	})
	return c, push(bulk("message"), bulk("ch"), bulk(value))
}

// TestNothingIsSaidInTheMiddleOfAMessage, whatever holdfast itself has to answer.
func TestNothingIsSaidInTheMiddleOfAMessage(t *testing.T) {
	w := newWorld(t, realRedis(t).Addr)
	c, whole := w.inAMessage()
	c.send(lines("SYNC", notify, "PING", "QUIT"))
	c.expect(whole)
	c.expectPrefix("-ERR replication commands are not passed on")
	c.expect(ok, pong, ok)
	c.expectEnd()
}

// TestHalfAMessageEndsItsClient, when its other half cannot come: what came next would
// be taken for it.
func TestHalfAMessageEndsItsClient(t *testing.T) {
	one, two := realRedis(t), realRedis(t)
	w := newWorld(t, one.Addr)
	c, whole := w.inAMessage()
	w.move(two.Addr)
	for c.fill() == nil {
	}
	if len(c.in) >= len(whole) || !strings.HasPrefix(whole, string(c.in)) {
		t.Errorf("%d bytes of %d, or others", len(c.in), len(whole))
	}
	if st := w.counters(); st.Closed["half_reply"] != 1 {
		t.Errorf("%+v", st.Closed)
	}
}

// TestAThousandClientsAreTold, some at a time.
func TestAThousandClientsAreTold(t *testing.T) {
	w := newWorld(t, realRedis(t).Addr)
	clients := make([]*client, 4*notifyBatchSize-1)
	for i := range clients {
		clients[i] = w.notified()
	}
	w.fence()
	for _, c := range clients {
		c.told(failingOver)
	}
	w.abort()
	for _, c := range clients {
		c.told(failedOver)
	}
}

// TestGoRedisWaitsForAFailoverItWasToldOf, several times as long as its own timeout.
func TestGoRedisWaitsForAFailoverItWasToldOf(t *testing.T) {
	one, two := realRedis(t), realRedis(t)
	w := newWorld(t, one.Addr)
	const timeout = 300 * time.Millisecond
	r := redis.NewClient(&redis.Options{Addr: w.addr, TLSConfig: spoken(), ReadTimeout: timeout, MaxRetries: -1, PoolSize: 1})
	t.Cleanup(func() { r.Close() })
	set := func() error { return r.Set(w.ctx, "k", "v", 0).Err() }
	if err := set(); err != nil {
		t.Fatal(err)
	}
	w.tryFailover()
	eventually(t, "it to be told", func() (told bool) {
		w.onLoop(w.p.loops[0], func(l *loop) { told = l.only().out.failoverNotified })
		return told
	})
	if err := set(); err != nil { // and hears of it before anything waits
		t.Fatal(err)
	}
	w.fence()
	answered := make(chan error, 1)
	go func() { answered <- set() }()
	eventually(t, "it to be kept waiting", func() (long bool) {
		w.onLoop(w.p.loops[0], func(l *loop) {
			s := l.only()
			long = s == nil || !s.wait.since.IsZero() && time.Since(s.wait.since) > 3*timeout
		})
		return long
	})
	w.move(two.Addr)
	if err := <-answered; err != nil {
		t.Error(err)
	}
}

// TestEventsAreNumberedFromTheClock, so that a process goes on where the one before
// has ended.
func TestEventsAreNumberedFromTheClock(t *testing.T) {
	node := realRedis(t)
	last := 0
	for range 2 {
		w := newWorld(t, node.Addr)
		c := w.notified()
		w.tryFailover()
		no := c.told(failingOver)
		if no <= last {
			t.Errorf("event %d after %d", no, last)
		}
		last = no
	}
}
