package proxy

import (
	"context"
	"net"
	"regexp"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"
)

var moving = regexp.MustCompile(`^>4\r\n\$6\r\nMOVING\r\n:(\d+)\r\n:1\r\n_\r\n$`)

// TestClientsAreToldToMove when the process ends, if they have asked and their library takes it.
func TestClientsAreToldToMove(t *testing.T) {
	w := newWorld(t, realRedis(t).Addr, longDrain)
	asks := func(endpoint, library string) *client {
		c := w.dial()
		c.wantPrefix("%7\r\n", "HELLO", "3")
		c.want(ok, strings.Fields("CLIENT MAINT_NOTIFICATIONS ON MOVING-ENDPOINT-TYPE "+endpoint)...)
		if library != "" {
			c.wantPrefix("", "CLIENT", "SETINFO", "LIB-NAME", library) // an error from old servers
		}
		return c
	}
	told := []*client{asks("none", ""), asks("none", "node-redis")}
	if name := w.dial().ask("CLIENT", "SETINFO", "LIB-NAME", "x"); name == ok {
		told = append(told, asks("internal-ip", "go-redis(,go1.26)"))
	}
	untold := []*client{w.dial(), asks("internal-ip", "node-redis"), asks("external-fqdn", "")}
	for _, c := range untold {
		c.want(pong, "PING")
	}
	done := w.drain()
	last := 0
	for _, c := range told {
		no := c.told(moving)
		if last != 0 && no != last {
			t.Errorf("event %d, and %d to others", no, last)
		}
		last = no
	}
	for _, c := range append(told, untold...) {
		c.expectEnd()
	}
	w.ends(done)
}

// TestGoRedisMovesByItself: none of its commands meets the end of a connection, though it never
// pauses and tries nothing twice.
func TestGoRedisMovesByItself(t *testing.T) {
	w := newWorld(t, realRedis(t).Addr, longDrain)
	if w.dial().ask("CLIENT", "SETINFO", "LIB-NAME", "x") != ok {
		t.Skip("this server does not take the name of a library")
	}
	next := &world{t: t, ctx: w.ctx, sentinel: w.sentinel, epoch: w.epoch, inherits: w.p.ListenerFiles()}
	next.run(w.cfg)
	next.serving(w.master())
	options := &redis.Options{Addr: w.addr, TLSConfig: spoken(), MaxRetries: -1, PoolSize: 8}
	dial := redis.NewDialer(options)
	options.Dialer = func(ctx context.Context, network, addr string) (net.Conn, error) {
		conn, err := dial(ctx, network, addr)
		if err == nil {
			t.Cleanup(func() { conn.Close() }) // a pool that is closed while a connection moves forgets the old one
		}
		return conn, err
	}
	r := redis.NewClient(options)
	t.Cleanup(func() { r.Close() })
	var over atomic.Bool
	var busy sync.WaitGroup
	var answered atomic.Int64
	for range 8 {
		busy.Go(func() {
			for ; !over.Load(); answered.Add(1) {
				if err := r.Incr(w.ctx, "n").Err(); err != nil {
					t.Error(err)
					return
				}
			}
		})
	}
	eventually(t, "all to be busy", func() bool { return answered.Load() > 500 })
	done := w.drain()
	eventually(t, "all to have moved", func() bool { return w.p.Stats().Clients == 0 })
	over.Store(true)
	busy.Wait()
	w.ends(done)
}

// TestWhoIsToldMaySayMore before the connection ends, but not for ever.
func TestWhoIsToldMaySayMore(t *testing.T) {
	told := time.Now()
	for _, c := range []struct {
		since, said time.Duration
		leaves      bool
	}{
		{0, -time.Hour, true},
		{drainQuietPeriod / 2, -time.Hour, true},
		{drainQuietPeriod, -time.Hour, false},
		{movingGracePeriod / 2, movingGracePeriod / 2, true},
		{movingGracePeriod, movingGracePeriod, false},
	} {
		e := closeState{movingSentAt: told}
		if got := e.mayBeReconnecting(told.Add(c.said), told.Add(c.since)); got != c.leaves {
			t.Errorf("%v after it was told, and having spoken at %v: %v", c.since, c.said, got)
		}
	}
	if new(closeState).mayBeReconnecting(told, told) {
		t.Error("who was not told is waited for")
	}
}
