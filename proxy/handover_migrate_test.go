package proxy

import (
	"context"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"holdfast/config"
	"holdfast/internal/testkit/redistest"
	"holdfast/internal/testkit/suite"
	"holdfast/proxy/internal/sys"
)

const migrationDeadline = time.Second

var loopbackAddrs = []netip.Addr{netip.MustParseAddr("127.0.0.1")}

// startPeerProxy starts a second proxy on the same listening sockets. It acts as the new process,
// or as holdfast on another machine.
func (env *testEnv) startPeerProxy(overrides ...func(*config.Config)) *testEnv {
	env.t.Helper()
	next := &testEnv{t: env.t, ctx: env.ctx, sentinel: env.sentinel, epoch: env.epoch, inheritedSockets: env.proxy.ListenerFiles()}
	cfg := *env.cfg
	cfg.Listeners = slices.Clone(cfg.Listeners)
	for _, override := range overrides {
		override(&cfg)
	}
	next.start(&cfg)
	next.waitUntilServing(env.tracker.View().Master)
	next.proxy.Ready(env.ctx)
	return next
}

// migrateClients migrates as many clients as possible to next and returns their number.
func (env *testEnv) migrateClients(next *testEnv) (migrated int) {
	env.t.Helper()
	shadows := next.proxy.StartShadowSubscribers(env.ctx, env.proxy.Subscribers(loopbackAddrs))
	defer shadows.Close()
	return env.migrateWithShadows(next, shadows, func() {})
}

// migrateWithShadows is like migrateClients, but uses shadow subscribers that next has already
// started. It calls hook while the clients belong to neither proxy.
func (env *testEnv) migrateWithShadows(next *testEnv, shadows *ShadowSubscribers, hook func()) (migrated int) {
	env.t.Helper()
	ctx, stop := context.WithTimeout(env.ctx, migrationDeadline)
	defer stop()
	all := env.proxy.DetachClientsAt(ctx, loopbackAddrs, next.proxy.FreeClientSlots(), shadows.Ready())
	hook()
	to := netip.MustParseAddrPort(env.proxy.Stats().Listeners[0].Address)
	for _, c := range all {
		fd, err := sys.Dup(c.Files[0])
		if err != nil {
			env.t.Fatal(err)
		}
		resume, err := next.proxy.Receive(c.Form, to, shadows)
		if err == nil {
			err = resume(fd, nil)
		}
		if err != nil {
			env.t.Errorf("resuming a migrated client: %v", err)
		}
		for _, fd := range c.Files {
			sys.Close(fd)
		}
	}
	return len(all)
}

// A migrated client keeps its state, although it gets a new connection to the master.
func TestMigrationKeepsClientState(t *testing.T) {
	skipIfTLS(t)
	for name, tc := range map[string]struct {
		before func(c *client)
		after  func(c, other *client)
	}{
		"idle":   {func(c *client) {}, func(c, _ *client) { c.doExpect(pong, "PING") }},
		"select": {func(c *client) { c.doExpect(ok, "SELECT", "3"); c.doExpect(ok, "SET", "k", "v") }, func(c, other *client) { c.doExpect(bulk("v"), "GET", "k"); other.doExpect("$-1\r\n", "GET", "k") }},
		"name":   {func(c *client) { c.doExpect(ok, "CLIENT", "SETNAME", "me") }, func(c, _ *client) { c.doExpect(bulk("me"), "CLIENT", "GETNAME") }},
		"multi": {func(c *client) { c.doExpect(ok, "MULTI"); c.doExpect(queued, "INCR", "n") }, func(c, _ *client) {
			c.doExpect(queued, "INCR", "n")
			c.doExpect(array(integer(1), integer(2)), "EXEC")
			c.doExpect(bulk("2"), "GET", "n")
		}},
		"watch": {func(c *client) { c.doExpect(ok, "WATCH", "k") }, func(c, _ *client) {
			c.send(encodePipeline("MULTI", "INCR n", "EXEC", "GET n"))
			c.expect(ok, queued, "*-1\r\n", "$-1\r\n")
		}},
		"half a command": {func(c *client) { c.send("*2\r\n$4\r\nECHO\r\n$5\r\nhe") }, func(c, _ *client) {
			c.send("llo\r\n")
			c.expect(bulk("hello"))
		}},
		"tracking": {func(c *client) {
			c.do("HELLO", "3")
			c.doExpect(ok, "CLIENT", "TRACKING", "on")
			c.doExpect("_\r\n", "GET", "k")
		}, func(c, other *client) {
			c.expect(">2\r\n" + bulk("invalidate") + "_\r\n") // invalidates the client's whole cache
			c.doExpect("_\r\n", "GET", "k")
			other.doExpect(ok, "SET", "k", "v")
			c.expect(">2\r\n" + bulk("invalidate") + array(bulk("k")))
		}},
		"subscriber": {func(c *client) {
			c.sendCommand("SUBSCRIBE", "a", "b")
			c.expect(array(bulk("subscribe"), bulk("a"), integer(1)), array(bulk("subscribe"), bulk("b"), integer(2)))
		}, func(c, other *client) {
			other.doExpectPrefix(":", "PUBLISH", "b", "hello") // the count varies: the server may not have noticed yet that the old connection is closed
			c.expect(array(bulk("message"), bulk("b"), bulk("hello")))
			c.sendCommand("UNSUBSCRIBE", "a")
			c.expect(array(bulk("unsubscribe"), bulk("a"), integer(1)))
		}},
		"monitor": {func(c *client) { c.doExpect(ok, "MONITOR") }, func(c, other *client) {
			other.doExpect(bulk("seen"), "ECHO", "seen")
			for !strings.HasSuffix(c.read(), ` "ECHO" "seen"`+"\r\n") {
			}
		}},
		"id": {func(c *client) { c.doExpect(ok, "SET", "id", clientIDFromReply(c.t, c.do("CLIENT", "ID"))) }, func(c, _ *client) {
			c.doExpect(bulk(clientIDFromReply(c.t, c.do("CLIENT", "ID"))), "GET", "id")
		}},
	} {
		t.Run(name, func(t *testing.T) {
			env := newTestEnv(t, startRedis(t).Addr)
			c, other := env.dial(), env.dial()
			other.doExpect(pong, "PING")
			tc.before(c)
			if migrated := env.migrateClients(env.startPeerProxy()); migrated != 2 {
				t.Errorf("migrated %d clients, want 2", migrated)
			}
			tc.after(c, other)
		})
	}
}

// Subscribers miss no message during a migration, but may receive duplicates.
func TestMigrationLosesNoMessages(t *testing.T) {
	suite.Slow(t)
	skipIfTLS(t)
	env := newTestEnv(t, startRedis(t).Addr)
	publisher := dialTo(t, env.masterAddr())
	subscribers := make([]*client, 20)
	for i := range subscribers {
		subscribers[i] = env.dial()
		subscribers[i].sendCommand("SUBSCRIBE", "ch")
		subscribers[i].expect(array(bulk("subscribe"), bulk("ch"), integer(1)))
	}
	var stop atomic.Bool
	var last atomic.Int64
	var wg sync.WaitGroup
	wg.Go(func() {
		for !stop.Load() {
			publisher.do("PUBLISH", "ch", fmt.Sprint(last.Add(1)))
		}
		publisher.do("PUBLISH", "ch", "end")
	})
	for _, c := range subscribers {
		wg.Go(func() {
			for next := 1; ; {
				var n int
				switch got := c.read(); {
				case got == array(bulk("message"), bulk("ch"), bulk("end")):
					return
				case strings.HasPrefix(got, "*3"):
					fmt.Sscan(strings.Split(got, "\r\n")[6], &n)
				}
				if n < 1 || n > next {
					t.Errorf("received message %d, want %d", n, next)
					return
				}
				next = max(next, n+1)
			}
		})
	}
	for range 5 {
		before := last.Load()
		eventually(t, "more messages", func() bool { return last.Load() > before+100 })
		next := env.startPeerProxy()
		if migrated := env.migrateClients(next); migrated != len(subscribers) {
			t.Errorf("migrated %d clients, want all subscribers", migrated)
		}
		env = next
	}
	stop.Store(true)
	wg.Wait()
}

// The client migrates while its shadow subscriber is in the middle of a message that is too large
// to buffer.
func TestMigrationDuringLargeMessage(t *testing.T) {
	skipIfTLS(t)
	node := startRedis(t)
	env := newTestEnv(t, node.Addr)
	message := func(text string) string { return array(bulk("message"), bulk("ch"), bulk(text)) }
	large := strings.Repeat("x", 2<<20)
	c := env.dial()
	c.sendCommand("SUBSCRIBE", "ch")
	c.expect(array(bulk("subscribe"), bulk("ch"), integer(1)))
	next := env.startPeerProxy()
	shadows := next.proxy.StartShadowSubscribers(env.ctx, env.proxy.Subscribers(loopbackAddrs))
	defer shadows.Close()
	env.doOnNode(node, "PUBLISH", "ch", large)
	c.expect(message(large))
	eventually(t, "the message to reach the shadow subscriber", func() bool { return next.numThrottled() == 1 })
	if migrated := env.migrateWithShadows(next, shadows, func() { env.doOnNode(node, "PUBLISH", "ch", "last") }); migrated != 1 {
		t.Errorf("migrated %d clients, want 1", migrated)
	}
	c.expect(message(large), message("last"))
}

// newSubscriberEnv starts a proxy with one client that is subscribed to ch. It also returns the
// SUBSCRIBE command as the master received it.
func newSubscriberEnv(t *testing.T) (env *testEnv, a *redistest.ScriptedNode, c *client, subscribeCmd redistest.Command) {
	env, a, _ = newTwoNodeEnv(t)
	c = env.dial()
	c.sendCommand("SUBSCRIBE", "ch")
	c.expect(array(bulk("subscribe"), bulk("ch"), integer(1)))
	subscribeCmd, err := a.AwaitCommand(env.ctx, "SUBSCRIBE")
	must(t, err)
	return env, a, c, subscribeCmd
}

// A shadow subscriber buffers no more of an endless message than a client may leave unread.
func TestShadowSubscriberBufferIsBounded(t *testing.T) {
	skipIfTLS(t)
	env, a, _, subscribeCmd := newSubscriberEnv(t)
	chunk := []byte(strings.Repeat("x", maxBufferedReply))
	a.Handle("SUBSCRIBE", func(conn *redistest.Conn, _ []string) {
		conn.WriteRaw([]byte(array(bulk("subscribe"), bulk("ch"), integer(1)) + "*3\r\n" + bulk("message") + bulk("ch") + "$100000000000\r\n"))
		for conn.ID() != subscribeCmd.ConnID && conn.Flush() == nil {
			conn.WriteRaw(chunk)
		}
	})
	env.cfg.Limits.ClientBuffer, env.cfg.Hold.MaxBytes = 64<<10, 64<<10
	next := env.startPeerProxy()
	shadows := next.proxy.StartShadowSubscribers(env.ctx, env.proxy.Subscribers(loopbackAddrs))
	defer shadows.Close()
	eventually(t, "the message to reach the shadow subscriber", func() bool { return next.numThrottled() == 1 })
	for id, i := range shadows.byID {
		if c, buffered := shadows.detach(i, id); c.Form != nil || len(buffered) == 0 || len(buffered) > next.proxy.maxOutputBytes+maxBufferedReply {
			t.Errorf("detach returned snapshot %q and %d bytes, want no snapshot and a non-empty buffer within the limit", c.Form, len(buffered))
		}
	}
}

// A subscriber whose shadow subscriber is lost must not resume on the other machine, because it
// would miss messages.
func TestMigrationFailsWithoutShadowSubscriber(t *testing.T) {
	skipIfTLS(t)
	env, _, _, _ := newSubscriberEnv(t)
	next := env.startPeerProxy()
	shadows := next.proxy.StartShadowSubscribers(env.ctx, env.proxy.Subscribers(loopbackAddrs))
	defer shadows.Close()
	all := env.proxy.DetachClientsAt(env.ctx, loopbackAddrs, 1, shadows.Ready())
	if len(all) != 1 {
		t.Fatalf("detached %d clients, want 1", len(all))
	}
	resume, err := next.proxy.Receive(all[0].Form, netip.MustParseAddrPort(env.addr), &ShadowSubscribers{}) // the shadow subscriber was lost
	must(t, err)
	if err := resume(all[0].Files[0], nil); err != errShadowLost {
		t.Errorf("resume() = %v, want errShadowLost", err)
	}
	for _, fd := range all[0].Files {
		sys.Close(fd)
	}
}

// If the server is short of CPU, a message published before the shadow subscriber subscribed may
// reach the old connection only afterwards. The client must still receive it.
func TestMigrationDeliversDelayedMessage(t *testing.T) {
	skipIfTLS(t)
	env, a, c, subscribeCmd := newSubscriberEnv(t)
	late := array(bulk("message"), bulk("ch"), bulk("late"))
	a.Handle("PING", func(conn *redistest.Conn, _ []string) {
		if conn.ID() == subscribeCmd.ConnID {
			conn.WriteRaw([]byte(late + array(bulk("pong"), bulk(""))))
			return
		}
		conn.WriteRaw([]byte(pong))
	})
	if migrated := env.migrateClients(env.startPeerProxy()); migrated != 1 {
		t.Errorf("migrated %d clients, want 1", migrated)
	}
	c.expect(late)
}

// Clients blocked in BLPOP stay blocked after a migration. No element is lost or delivered twice.
func TestMigrationLosesNoListElements(t *testing.T) {
	skipIfTLS(t)
	node := startRedis(t)
	env := newTestEnv(t, node.Addr)
	consumers := make([]*client, 20)
	popped := make([]atomic.Int64, len(consumers))
	var wg sync.WaitGroup
	for i := range consumers {
		consumers[i] = env.dial()
		queue := fmt.Sprint("q", i)
		wg.Go(func() {
			for n := int64(1); ; n++ {
				got := consumers[i].do("BLPOP", queue, "0")
				if got == array(bulk(queue), bulk("end")) {
					return
				}
				if got != array(bulk(queue), bulk(fmt.Sprint(n))) {
					t.Errorf("%s: BLPOP = %q, want element %d", queue, got, n)
					return
				}
				popped[i].Store(n)
			}
		})
	}
	pushed := 0
	pushToAll := func() {
		pushed++
		for i := range consumers {
			env.doOnNode(node, "RPUSH", fmt.Sprint("q", i), pushed)
		}
	}
	for range 5 {
		env.waitForBlockedClients(node, len(consumers))
		next := env.startPeerProxy()
		var migration sync.WaitGroup
		migration.Go(func() {
			if migrated := env.migrateClients(next); migrated != len(consumers) {
				t.Errorf("migrated %d clients, want all consumers", migrated)
			}
		})
		for range 3 {
			pushToAll()
		}
		migration.Wait()
		env = next
	}
	eventually(t, "the consumers to pop all elements", func() bool {
		for i := range popped {
			if popped[i].Load() != int64(pushed) {
				return false
			}
		}
		return true
	})
	for i := range consumers {
		env.doOnNode(node, "RPUSH", fmt.Sprint("q", i), "end")
	}
	wg.Wait()
}

// A large command counts as in flight although its bytes are not retained.
func TestUnansweredLargeCommandPreventsMigration(t *testing.T) {
	if tlsEverywhere {
		t.Skip("TLS clients cannot migrate")
	}
	env, a, _ := newTwoNodeEnv(t)
	release := replyOnSignal(a, "SET", ok)
	c := env.dial()
	c.sendCommand("SET", "k", strings.Repeat("x", 2*maxBufferedCommand))
	env.awaitCommand(a, "SET")
	ctx, stop := context.WithTimeout(env.ctx, 50*time.Millisecond)
	defer stop()
	for _, c := range env.proxy.DetachClientsAt(ctx, loopbackAddrs, 10, nil) {
		t.Errorf("a client with an unanswered command was detached: %s", c.Form)
	}
	close(release)
	c.expect(ok)
}

// Clients that would lose data in a migration stay on this proxy, which keeps serving them.
func TestClientsThatWouldLoseDataAreNotMigrated(t *testing.T) {
	node := startRedis(t)
	env := newTestEnv(t, node.Addr)
	env.doOnNode(node, "ACL", "SETUSER", "default", "-client|unblock")
	subscriber, reader, consumer := env.dial(), env.dial(), env.dial()
	subscriber.sendCommand("SUBSCRIBE", "ch") // it has no shadow subscriber
	subscriber.expect(array(bulk("subscribe"), bulk("ch"), integer(1)))
	reader.sendCommand("XREAD", "BLOCK", "0", "STREAMS", "s", "$")
	consumer.sendCommand("BLPOP", "q", "0")
	env.waitForBlockedClients(node, 2)
	ctx, stop := context.WithTimeout(env.ctx, 50*time.Millisecond)
	defer stop()
	for _, c := range env.proxy.DetachClientsAt(ctx, loopbackAddrs, 10, nil) {
		t.Errorf("a client was detached: %s", c.Form)
	}
	other := env.dial()
	other.doExpect(integer(1), "PUBLISH", "ch", "hello")
	subscriber.expect(array(bulk("message"), bulk("ch"), bulk("hello")))
	other.do("XADD", "s", "1-1", "f", "v")
	reader.expect(array(array(bulk("s"), array(array(bulk("1-1"), array(bulk("f"), bulk("v")))))))
	other.doExpect(integer(1), "RPUSH", "q", "v")
	consumer.expect(array(bulk("q"), bulk("v")))
}

// Busy clients are repeatedly detached for migration and then adopted again by the same proxy. They
// must not notice.
func TestAbortedMigrationIsTransparent(t *testing.T) {
	if tlsEverywhere {
		t.Skip("TLS clients cannot migrate")
	}
	env := newTestEnv(t, startRedis(t).Addr)
	var stop atomic.Bool
	var rounds atomic.Int64
	var wg sync.WaitGroup
	for i := range 20 {
		c, consumer := env.dial(), env.dial()
		queue := fmt.Sprint("q", i)
		wg.Go(func() {
			for n := 1; ; n++ {
				last := stop.Load()
				c.doExpect(integer(n), "INCR", fmt.Sprint("n", i))
				c.do("RPUSH", queue, fmt.Sprint(n))
				if rounds.Add(1); last {
					c.do("RPUSH", queue, "end")
					return
				}
			}
		})
		wg.Go(func() {
			for n := 1; ; n++ {
				got := consumer.do("BLPOP", queue, "0")
				if got == array(bulk(queue), bulk("end")) {
					return
				}
				if got != array(bulk(queue), bulk(fmt.Sprint(n))) {
					t.Errorf("%s: BLPOP = %q, want element %d", queue, got, n)
					return
				}
			}
		})
	}
	for range 10 {
		before := rounds.Load()
		eventually(t, "the clients to make progress", func() bool { return rounds.Load() > before+100 })
		ctx, cancel := context.WithTimeout(env.ctx, 20*time.Millisecond)
		for _, c := range env.proxy.DetachClientsAt(ctx, loopbackAddrs, 1000, nil) {
			if err := env.proxy.Adopt(c); err != nil {
				t.Error(err)
			}
		}
		cancel()
	}
	stop.Store(true)
	wg.Wait()
}

// Redis 7.0 answers CLIENT UNBLOCK for a paused client with -UNBLOCKED, but keeps its command for
// the end of the pause. That connection must be closed, or the resent BLPOP would pop twice.
func TestPausedBlockingCommandRunsOnceAfterMigration(t *testing.T) {
	skipIfTLS(t)
	node := startRedis(t)
	env := newTestEnv(t, node.Addr)
	next := env.startPeerProxy()
	c := env.dial()
	c.doExpect(integer(2), "RPUSH", "q", "a", "b")
	env.doOnNode(node, "CLIENT", "PAUSE", "600000", "WRITE")
	c.sendCommand("BLPOP", "q", "0")
	env.waitForBlockedClients(node, 1)
	env.migrateClients(next) // Redis 8 does not unblock the client, so it stays
	env.waitForBlockedClients(node, 1)
	env.doOnNode(node, "CLIENT", "UNPAUSE")
	c.expect(array(bulk("q"), bulk("a")))
	c.doExpect(array(bulk("b")), "LRANGE", "q", "0", "-1")
}
