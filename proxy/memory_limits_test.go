package proxy

import (
	"fmt"
	"io"
	"strings"
	"testing"
	"time"

	"holdfast/config"
	"holdfast/proxy/command"
)

// Partial commands, open transactions and subscriptions count towards one limit for all clients.
// The clients that retain the most are closed, and the others continue.
func TestTotalRetainedBytesAreBounded(t *testing.T) {
	const size, clients = 200_000, 60
	transaction, subscriptions := encodeCommand("MULTI"), ""
	for i := range size / 10_000 {
		text := strings.Repeat("x", 10_000)
		transaction += string(command.Encode("SET", "k", text))
		subscriptions += string(command.Encode("SUBSCRIBE", fmt.Sprint(i, text)))
	}
	for name, input := range map[string]string{
		"partial commands": fmt.Sprintf("*2\r\n$5\r\nWATCH\r\n$%d\r\n", size+1) + strings.Repeat("x", size),
		"transactions":     transaction,
		"subscriptions":    subscriptions,
	} {
		t.Run(name, func(t *testing.T) {
			env := newTestEnv(t, startRedis(t).Addr, func(cfg *config.Config) {
				cfg.Hold.MaxBytes, cfg.Limits.ReplayBytes = 64<<10, 256<<10
			})
			small := env.dial()
			small.doExpect(ok, "MULTI")
			var all []*client
			for range clients {
				c := env.dial()
				all = append(all, c)
				c.nc.SetWriteDeadline(time.Now().Add(testTimeout))
				io.WriteString(c.nc, input) // fails if c is closed before it has sent everything
			}
			// The total fluctuates: a subscription that was sent counts again once Redis confirms
			// it.
			eventually(t, "some clients to be closed, but no more than necessary", func() (enough bool) {
				env.runOnLoop(env.proxy.loops[0], func(l *loop) {
					limit := l.proxy.maxRetainedBytes()
					if l.retainedBytes > limit {
						t.Errorf("retainedBytes = %d, want at most %d", l.retainedBytes, limit)
					}
					enough = l.retainedBytes >= limit/2
				})
				return enough && env.counters().Closed["slow"] > 0
			})
			small.doExpect(queued, "PING")
			for _, c := range all {
				c.reset()
			}
		})
	}
}

// Connection state above limits.replay_bytes exists only in Redis. It works as long as the upstream
// stays open, but cannot be replayed after a failover.
func TestStateOverReplayLimit(t *testing.T) {
	one, two := startRedis(t), startRedis(t)
	env := newTestEnv(t, one.Addr, func(cfg *config.Config) { cfg.Limits.ReplayBytes = 64 << 10 })
	large := strings.Repeat("x", 400_000)
	c, d, e := env.dial(), env.dial(), env.dial()
	for _, c := range []*client{c, e} {
		c.doExpect(ok, "WATCH", large, "k")
		c.doExpect(ok, "MULTI")
	}
	e.doExpect(queued, "GET", "k")
	e.doExpect(array("$-1\r\n"), "EXEC")
	env.doOnNode(one, "SET", "k", "v")
	c.doExpect(queued, "GET", "k")
	c.doExpect("*-1\r\n", "EXEC")
	e.doExpect(ok, "WATCH", large)
	d.doExpect(ok, "CLIENT", "SETNAME", large)
	d.doExpect(bulk(large), "CLIENT", "GETNAME")
	env.switchMaster(two.Addr)
	e.send(encodePipeline("MULTI", "PING", "EXEC"))
	e.expect(ok, queued, "*-1\r\n")
	c.doExpect(pong, "PING")
	d.sendCommand("PING")
	d.expectClosed()
}

// holdfast does not retain a very long client name. Storing and limiting it is left to Redis.
func TestLongClientNameIsNotRetained(t *testing.T) {
	one, two := startRedis(t), startRedis(t)
	env := newTestEnv(t, one.Addr)
	name := strings.Repeat("n", 100_000)
	c, short := env.dial(), env.dial()
	c.doExpect(ok, "CLIENT", "SETNAME", name)
	short.doExpect(ok, "CLIENT", "SETNAME", name[:5000])
	c.doExpect(bulk(name), "CLIENT", "GETNAME")
	short.doExpect(bulk(name[:5000]), "CLIENT", "GETNAME")
	env.runOnLoop(env.proxy.loops[0], func(l *loop) {
		for _, slot := range l.slots {
			if s := slot.session; s != nil && len(s.state.Name()) > 16<<10 {
				t.Error("the session retains the long name")
			}
		}
	})
	env.switchMaster(two.Addr)
	short.doExpect(bulk(name[:5000]), "CLIENT", "GETNAME")
	c.sendCommand("PING")
	c.expectClosed()
}
