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

// notifiedAs is a client of this library that has asked for notifications.
func (w *world) notifiedAs(library string) *client {
	w.t.Helper()
	c := w.notified()
	setinfo := []string{"CLIENT", "SETINFO", "LIB-NAME", library}
	if c.ask(setinfo...) == ok {
		return c
	}
	id := c.ask("CLIENT", "ID") // Redis 7.0 has no SETINFO
	for _, l := range w.p.loops {
		w.onLoop(l, func(l *loop) {
			for _, slot := range l.slots {
				if s := slot.session; s != nil && integer(int(s.id)) == id {
					s.state.Accept(command.Client, command.Encode(setinfo...))
				}
			}
		})
	}
	return c
}

// lose kills the master; no failover follows.
func (w *world) lose(master *redistest.Node) {
	w.t.Helper()
	master.Kill()
	w.believe("doubt", func(v *sentinel.View) bool { return v.State == sentinel.Doubt })
}

// expectAfterNotifications is expectPrefix after a promotion, whose short wait may be announced.
func (c *client) expectAfterNotifications(prefix string) {
	c.t.Helper()
	reply := c.read()
	for reply[0] == '>' {
		reply = c.read()
	}
	if !strings.HasPrefix(reply, prefix) {
		c.t.Fatalf("received %q, not %q...", reply, prefix)
	}
}

func TestLongWaitIsNotAnnouncedToLibrariesThatReplaceTheirTimeout(t *testing.T) {
	one, two := realRedis(t), realRedis(t)
	w := newWorld(t, one.Addr)
	replacing := []*client{w.notified(), w.notifiedAs("go-redis(,go1.26)"), w.notifiedAs("node-redis"), w.notifiedAs("redis-py")}
	extending := w.notifiedAs("Lettuce")
	w.lose(one)
	extending.told(failingOver)
	for _, c := range replacing {
		c.send(line("INCR n"))
		c.silent(50 * time.Millisecond)
	}
	w.move(two.Addr)
	extending.told(failedOver)
	for _, c := range replacing {
		c.expectAfterNotifications(":")
	}
}

func TestNotificationIsWithdrawnWhenTheWaitGetsLong(t *testing.T) {
	one, two := realRedis(t), realRedis(t)
	w := newWorld(t, one.Addr)
	c := w.notified()
	w.tryFailover()
	c.told(failingOver)
	w.lose(one)
	c.told(failedOver)
	c.send(line("SET k v"))
	c.silent(50 * time.Millisecond)
	w.move(two.Addr)
	c.expectAfterNotifications(ok)
}

// After a MOVING, go-redis uses its relaxed timeout on the new connection.
func TestGoRedisIsNotToldToMoveWithoutAMaster(t *testing.T) {
	node := realRedis(t)
	w := newWorld(t, node.Addr, longDrain)
	c := w.notifiedAs("go-redis(,go1.26)")
	w.lose(node)
	w.settled()
	done := w.drain()
	c.expectEnd()
	w.ends(done)
}

func TestGoRedisKeepsItsLongTimeout(t *testing.T) {
	suite.FullOnly(t, "waits for longer than go-redis' relaxed timeout of 10 s")
	one, two := realRedis(t), realRedis(t)
	w := newWorld(t, one.Addr)
	answered := make(chan error, 2)
	var clients []*redis.Client
	for _, timeout := range []time.Duration{time.Minute, -1} {
		r := redis.NewClient(&redis.Options{Addr: w.addr, TLSConfig: spoken(), ReadTimeout: timeout, MaxRetries: -1, PoolSize: 1})
		t.Cleanup(func() { r.Close() })
		if err := r.Ping(w.ctx).Err(); err != nil {
			t.Fatal(err)
		}
		clients = append(clients, r)
	}
	w.lose(one)
	time.Sleep(5500 * time.Millisecond) // go-redis reads pushes before a command once a connection was idle for 5 s
	for _, r := range clients {
		go func() { answered <- r.Incr(t.Context(), "n").Err() }()
	}
	select {
	case err := <-answered:
		t.Fatalf("answered without a master: %v", err)
	case <-time.After(11 * time.Second):
	}
	w.move(two.Addr)
	for range clients {
		if err := <-answered; err != nil {
			t.Error(err)
		}
	}
}
