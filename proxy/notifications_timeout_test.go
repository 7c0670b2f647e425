package proxy

import (
	"strings"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"holdfast/internal/redistest"
	"holdfast/internal/suite"
	"holdfast/proxy/command"
	"holdfast/sentinel"
)

// dialNotifiedAs connects a client that enables maintenance notifications and reports the given
// library name.
func (env *world) notifiedAs(library string) *client {
	env.t.Helper()
	c := env.notified()
	setinfo := []string{"CLIENT", "SETINFO", "LIB-NAME", library}
	if c.ask(setinfo...) == ok {
		return c
	}
	id := c.ask("CLIENT", "ID") // Redis 7.0 has no SETINFO
	for _, l := range env.p.loops {
		env.onLoop(l, func(l *loop) {
			for _, slot := range l.slots {
				if s := slot.session; s != nil && integer(int(s.id)) == id {
					s.state.Accept(command.Client, command.Encode(setinfo...))
				}
			}
		})
	}
	return c
}

// killMasterAndAwaitDoubt kills the master and waits until the View is in doubt. No failover
// follows.
func (env *world) killMasterAndAwaitDoubt(master *redistest.Node) {
	env.t.Helper()
	master.Kill()
	env.believe("doubt", func(v *sentinel.View) bool { return v.State == sentinel.Doubt })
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

func TestLongHoldNotifiesOnlyTimeoutExtendingLibraries(t *testing.T) {
	one, two := realRedis(t), realRedis(t)
	env := newWorld(t, one.Addr)
	replacing := []*client{env.notified(), env.notifiedAs("go-redis(,go1.26)"), env.notifiedAs("node-redis"), env.notifiedAs("redis-py")}
	extending := env.notifiedAs("Lettuce")
	env.killMasterAndAwaitDoubt(one)
	extending.told(failingOver)
	for _, c := range replacing {
		c.send(line("INCR n"))
		c.silent(50 * time.Millisecond)
	}
	env.move(two.Addr)
	extending.told(failedOver)
	for _, c := range replacing {
		c.expectAfterNotifications(":")
	}
}

func TestNotificationIsWithdrawnOnLongHold(t *testing.T) {
	one, two := realRedis(t), realRedis(t)
	env := newWorld(t, one.Addr)
	c := env.notified()
	env.tryFailover()
	c.told(failingOver)
	env.killMasterAndAwaitDoubt(one)
	c.told(failedOver)
	c.send(line("SET k v"))
	c.silent(50 * time.Millisecond)
	env.move(two.Addr)
	c.expectAfterNotifications(ok)
}

// After a MOVING, go-redis uses its relaxed timeout on the new connection.
func TestGoRedisGetsNoMovingWithoutMaster(t *testing.T) {
	node := realRedis(t)
	env := newWorld(t, node.Addr, longDrain)
	c := env.notifiedAs("go-redis(,go1.26)")
	env.killMasterAndAwaitDoubt(node)
	env.settled()
	done := env.drain()
	c.expectEnd()
	env.ends(done)
}

func TestGoRedisKeepsItsLongTimeout(t *testing.T) {
	suite.FullOnly(t, "waits longer than go-redis's relaxed timeout of 10 s")
	one, two := realRedis(t), realRedis(t)
	env := newWorld(t, one.Addr)
	answered := make(chan error, 2)
	var clients []*redis.Client
	for _, timeout := range []time.Duration{time.Minute, -1} {
		r := redis.NewClient(&redis.Options{Addr: env.addr, TLSConfig: spoken(), ReadTimeout: timeout, MaxRetries: -1, PoolSize: 1})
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
	env.move(two.Addr)
	for range clients {
		if err := <-answered; err != nil {
			t.Error(err)
		}
	}
}
