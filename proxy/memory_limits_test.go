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
	transaction, subscriptions := line("MULTI"), ""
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
			env := newWorld(t, realRedis(t).Addr, func(cfg *config.Config) {
				cfg.Hold.MaxBytes, cfg.Limits.ReplayBytes = 64<<10, 256<<10
			})
			small := env.dial()
			small.want(ok, "MULTI")
			var all []*client
			for range clients {
				c := env.dial()
				all = append(all, c)
				c.nc.SetWriteDeadline(time.Now().Add(patience))
				io.WriteString(c.nc, input) // fails if c is closed before it has sent everything
			}
			// The total fluctuates: a subscription that was sent counts again once Redis confirms
			// it.
			eventually(t, "some clients to be closed, but no more than necessary", func() (enough bool) {
				env.onLoop(env.p.loops[0], func(l *loop) {
					limit := l.proxy.maxRetainedBytes()
					if l.retainedBytes > limit {
						t.Errorf("retainedBytes = %d, want at most %d", l.retainedBytes, limit)
					}
					enough = l.retainedBytes >= limit/2
				})
				return enough && env.counters().Closed["slow"] > 0
			})
			small.want(queued, "PING")
			for _, c := range all {
				c.reset()
			}
		})
	}
}

// Connection state above limits.replay_bytes exists only in Redis. It works as long as the upstream
// stays open, but cannot be replayed after a failover.
func TestStateLargerThanWhatIsKept(t *testing.T) {
	one, two := realRedis(t), realRedis(t)
	env := newWorld(t, one.Addr, func(cfg *config.Config) { cfg.Limits.ReplayBytes = 64 << 10 })
	large := strings.Repeat("x", 400_000)
	c, d, e := env.dial(), env.dial(), env.dial()
	for _, c := range []*client{c, e} {
		c.want(ok, "WATCH", large, "k")
		c.want(ok, "MULTI")
	}
	e.want(queued, "GET", "k")
	e.want(array("$-1\r\n"), "EXEC")
	env.do(one, "SET", "k", "v")
	c.want(queued, "GET", "k")
	c.want("*-1\r\n", "EXEC")
	e.want(ok, "WATCH", large)
	d.want(ok, "CLIENT", "SETNAME", large)
	d.want(bulk(large), "CLIENT", "GETNAME")
	env.move(two.Addr)
	e.send(lines("MULTI", "PING", "EXEC"))
	e.expect(ok, queued, "*-1\r\n")
	c.want(pong, "PING")
	d.cmd("PING")
	d.expectEnd()
}

// holdfast does not retain a very long client name. Storing and limiting it is left to Redis.
func TestLongClientNameIsNotRetained(t *testing.T) {
	one, two := realRedis(t), realRedis(t)
	env := newWorld(t, one.Addr)
	name := strings.Repeat("n", 100_000)
	c, short := env.dial(), env.dial()
	c.want(ok, "CLIENT", "SETNAME", name)
	short.want(ok, "CLIENT", "SETNAME", name[:5000])
	c.want(bulk(name), "CLIENT", "GETNAME")
	short.want(bulk(name[:5000]), "CLIENT", "GETNAME")
	env.onLoop(env.p.loops[0], func(l *loop) {
		for _, slot := range l.slots {
			if s := slot.session; s != nil && len(s.state.Name()) > 16<<10 {
				t.Error("the session retains the long name")
			}
		}
	})
	env.move(two.Addr)
	short.want(bulk(name[:5000]), "CLIENT", "GETNAME")
	c.cmd("PING")
	c.expectEnd()
}
