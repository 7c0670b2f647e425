package proxy

import (
	"strings"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"holdfast/internal/testkit/redistest"
	"holdfast/internal/testkit/suite"
	"holdfast/sentinel"
)

// dialWithLibraryName connects a client that enables maintenance notifications and reports the
// given library name.
func (env *testEnv) dialWithLibraryName(library string) *client {
	env.t.Helper()
	c := env.dialWithNotifications()
	c.do("CLIENT", "SETINFO", "LIB-NAME", library) // Redis 7.0 replies with an error
	return c
}

// killMasterAndAwaitDoubt kills the master and waits until the View is in doubt. No failover
// follows.
func (env *testEnv) killMasterAndAwaitDoubt(master *redistest.Node) {
	env.t.Helper()
	master.Kill()
	env.waitForView("in doubt", func(v *sentinel.View) bool { return v.State == sentinel.Doubt })
}

// expectAfterNotifications skips pushes and checks the prefix of the next reply. The short hold
// during a promotion may cause notifications.
func (c *client) expectAfterNotifications(prefix string) {
	c.t.Helper()
	reply := c.read()
	for reply[0] == '>' {
		reply = c.read()
	}
	if !strings.HasPrefix(reply, prefix) {
		c.t.Fatalf("received %q, want prefix %q", reply, prefix)
	}
}

// During a hold that may be long, only libraries that extend their timeout on FAILING_OVER are
// notified. The others replace their timeout with a fixed one, which may be shorter.
func TestLongHoldNotifiesOnlyTimeoutExtendingLibraries(t *testing.T) {
	one, two := startRedis(t), startRedis(t)
	env := newTestEnv(t, one.Addr)
	replacingTimeout := []*client{env.dialWithNotifications(), env.dialWithLibraryName("go-redis(,go1.26)"), env.dialWithLibraryName("node-redis"), env.dialWithLibraryName("redis-py")}
	extendingTimeout := env.dialWithLibraryName("Lettuce")
	env.killMasterAndAwaitDoubt(one)
	extendingTimeout.expectNotification(failingOverPush)
	for _, c := range replacingTimeout {
		c.send(encodeCommand("INCR n"))
		c.expectNoReply(50 * time.Millisecond)
	}
	env.switchMaster(two.Addr)
	extendingTimeout.expectNotification(failedOverPush)
	for _, c := range replacingTimeout {
		c.expectAfterNotifications(":")
	}
}

// When a planned failover turns into a long hold, a client that may replace its timeout gets
// FAILED_OVER early, which restores its own timeout.
func TestNotificationIsWithdrawnOnLongHold(t *testing.T) {
	one, two := startRedis(t), startRedis(t)
	env := newTestEnv(t, one.Addr)
	c := env.dialWithNotifications()
	env.publishTryFailover()
	c.expectNotification(failingOverPush)
	env.killMasterAndAwaitDoubt(one)
	c.expectNotification(failedOverPush)
	c.send(encodeCommand("SET k v"))
	c.expectNoReply(50 * time.Millisecond)
	env.switchMaster(two.Addr)
	c.expectAfterNotifications(ok)
}

// After a MOVING, go-redis uses its relaxed timeout on the new connection.
func TestGoRedisGetsNoMovingWithoutMaster(t *testing.T) {
	node := startRedis(t)
	env := newTestEnv(t, node.Addr, withLongDrainTimeout)
	c := env.dialWithLibraryName("go-redis(,go1.26)")
	env.killMasterAndAwaitDoubt(node)
	env.waitForViewApplied()
	done := env.startDrain()
	c.expectClosed()
	env.waitForDrain(done)
}

// A go-redis client with a long read timeout, or none, must survive a hold of more than 10 s. A
// FAILING_OVER push would shorten its timeout to that.
func TestGoRedisKeepsItsLongTimeout(t *testing.T) {
	suite.FullOnly(t, "waits longer than go-redis's relaxed timeout of 10 s")
	one, two := startRedis(t), startRedis(t)
	env := newTestEnv(t, one.Addr)
	answered := make(chan error, 2)
	var clients []*redis.Client
	for _, timeout := range []time.Duration{time.Minute, -1} {
		r := redis.NewClient(&redis.Options{Addr: env.addr, TLSConfig: defaultClientTLS(), ReadTimeout: timeout, MaxRetries: -1, PoolSize: 1})
		t.Cleanup(func() { r.Close() })
		if err := r.Ping(env.ctx).Err(); err != nil {
			t.Fatal(err)
		}
		clients = append(clients, r)
	}
	env.killMasterAndAwaitDoubt(one)
	time.Sleep(5500 * time.Millisecond) // go-redis reads pushes before a command once a connection was idle for 5 s
	for _, r := range clients {
		go func() { answered <- r.Incr(t.Context(), "n").Err() }()
	}
	select {
	case err := <-answered:
		t.Fatalf("INCR returned without a master: %v", err)
	case <-time.After(11 * time.Second):
	}
	env.switchMaster(two.Addr)
	for range clients {
		if err := <-answered; err != nil {
			t.Error(err)
		}
	}
}
