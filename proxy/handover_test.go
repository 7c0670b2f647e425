package proxy

import (
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"

	"holdfast/config"
	"holdfast/proxy/command"
	"holdfast/proxy/internal/snapshot"
	"holdfast/proxy/internal/sys"
)

// reload starts a new proxy, hands the clients over to it as a reload would, and returns it.
func (env *testEnv) reload(overrides ...func(*config.Config)) *testEnv {
	env.t.Helper()
	next := env.startPeerProxy(overrides...)
	env.proxy.StopAccepting()
	env.proxy.HandOver(env.ctx, next.adoptClients)
	if !tlsEverywhere && env.proxy.Stats().Relays == 0 { // like the old process, exit when no client is left; this closes the spare upstreams
		env.checkAccounting()
		env.stop()
	}
	return next
}

// adoptClients adopts the clients and reports which ones succeeded. It duplicates their
// descriptors, because the old proxy closes its own.
func (env *testEnv) adoptClients(all []Client) (adopted []bool) {
	for _, c := range all {
		clone := c
		clone.Files = nil
		for _, fd := range c.Files {
			copied, err := sys.Dup(fd)
			if err != nil {
				env.t.Error(err)
			}
			clone.Files = append(clone.Files, copied)
		}
		err := env.proxy.Adopt(clone)
		if err != nil {
			env.t.Errorf("Adopt: %v", err)
			for _, fd := range clone.Files {
				syscall.Close(fd)
			}
		}
		adopted = append(adopted, err == nil)
	}
	return adopted
}

// A client can be handed over in any state, even in the middle of a command.
func TestHandoverKeepsClientState(t *testing.T) {
	large := strings.Repeat("x", 3<<20)
	message := array(bulk("message"), bulk("ch"), bulk("hello"))
	for name, tc := range map[string]struct {
		before func(c *client)
		after  func(c, other *client)
	}{
		"idle":   {func(c *client) {}, func(c, _ *client) { c.doExpect(pong, "PING") }},
		"plain":  {func(c *client) { c.doExpect(ok, "SET", "k", "v") }, func(c, _ *client) { c.doExpect(bulk("v"), "GET", "k") }},
		"select": {func(c *client) { c.doExpect(ok, "SELECT", "3"); c.doExpect(ok, "SET", "k", "v") }, func(c, other *client) { c.doExpect(bulk("v"), "GET", "k"); other.doExpect("$-1\r\n", "GET", "k") }},
		"name":   {func(c *client) { c.doExpect(ok, "CLIENT", "SETNAME", "me") }, func(c, _ *client) { c.doExpect(bulk("me"), "CLIENT", "GETNAME") }},
		"multi": {func(c *client) { c.doExpect(ok, "MULTI"); c.doExpect(queued, "INCR", "n") }, func(c, _ *client) {
			c.doExpect(queued, "INCR", "n")
			c.doExpect(array(integer(1), integer(2)), "EXEC")
		}},
		"watch": {func(c *client) { c.doExpect(ok, "WATCH", "k") }, func(c, _ *client) {
			c.send(encodePipeline("MULTI", "INCR n", "EXEC"))
			c.expect(ok, queued, array(integer(1)))
		}},
		"watched key changed": {func(c *client) { c.doExpect(ok, "WATCH", "k") }, func(c, other *client) {
			other.doExpect(ok, "SET", "k", "v")
			c.send(encodePipeline("MULTI", "INCR n", "EXEC"))
			c.expect(ok, queued, "*-1\r\n")
		}},
		"blocked": {func(c *client) { c.send(encodePipeline("BLPOP q 0", "INCR n")) }, func(c, other *client) {
			other.doExpect(integer(1), "RPUSH", "q", "v")
			c.expect(array(bulk("q"), bulk("v")), integer(1))
		}},
		"subscriber": {func(c *client) {
			c.sendCommand("SUBSCRIBE", "ch")
			c.expect(array(bulk("subscribe"), bulk("ch"), integer(1)))
		}, func(c, other *client) {
			other.doExpect(integer(1), "PUBLISH", "ch", "hello")
			c.expect(message)
		}},
		"half a command": {func(c *client) { c.send("*2\r\n$4\r\nECHO\r\n$5\r\nhe") }, func(c, _ *client) {
			c.send("llo\r\n")
			c.expect(bulk("hello"))
		}},
		"half a large command": {func(c *client) { c.send(string(command.Encode("SET", "k", large))[:2<<20]) }, func(c, _ *client) {
			c.send(string(command.Encode("SET", "k", large))[2<<20:])
			c.expect(ok)
			c.doExpect(integer(len(large)), "STRLEN", "k")
		}},
		"unread replies": {func(c *client) { c.doExpect(ok, "SET", "k", large); c.send(strings.Repeat(encodeCommand("GET k"), 4)) }, func(c, _ *client) {
			for range 4 {
				c.expect(bulk(large))
			}
			c.doExpect(pong, "PING")
		}},
		"no replies": {func(c *client) { c.send(encodePipeline("CLIENT REPLY OFF", "SET k v")) }, func(c, _ *client) {
			c.send(encodePipeline("SET k w", "CLIENT REPLY ON", "GET k"))
			c.expect(ok, bulk("w"))
		}},
		"monitor": {func(c *client) { c.doExpect(ok, "MONITOR") }, func(c, other *client) {
			other.doExpect(bulk("seen"), "ECHO", "seen")
			for !strings.HasSuffix(c.read(), ` "ECHO" "seen"`+"\r\n") {
			}
		}},
		"tracking": {func(c *client) {
			c.do("HELLO", "3")
			c.doExpect(ok, "CLIENT", "TRACKING", "on")
			c.doExpect("_\r\n", "GET", "k")
		}, func(c, other *client) {
			other.doExpect(ok, "SET", "k", "v")
			c.expect(">2\r\n" + bulk("invalidate") + array(bulk("k")))
		}},
		"id": {func(c *client) { c.doExpect(ok, "SET", "id", clientIDFromReply(c.t, c.do("CLIENT", "ID"))) }, func(c, _ *client) {
			c.doExpect(bulk(clientIDFromReply(c.t, c.do("CLIENT", "ID"))), "GET", "id")
		}},
	} {
		for suffix, option := range map[string]func(*config.Config){"": func(*config.Config) {}, " over TLS": withListenerTLS} {
			t.Run(name+suffix, func(t *testing.T) {
				env := newTestEnv(t, startRedis(t).Addr, option)
				c, other := env.dial(), env.dial()
				other.doExpect(pong, "PING")
				tc.before(c)
				if name == "half a large command" || name == "unread replies" {
					env.reloadConcurrently(c, other, tc.after)
					return
				}
				for range 3 {
					next := env.reload()
					if n := env.proxy.Stats().Clients; n != 0 && !tlsEverywhere {
						t.Errorf("%d clients remain in the old proxy, want 0", n)
					}
					env = next
				}
				tc.after(c, other)
				env.dial().doExpect(pong, "PING")
			})
		}
	}
}

// reloadConcurrently runs the handover concurrently with after. It is for clients that cannot be
// handed over until they finish sending or reading.
func (env *testEnv) reloadConcurrently(c, other *client, after func(c, other *client)) {
	next := env.startPeerProxy()
	env.proxy.StopAccepting()
	var wg sync.WaitGroup
	wg.Go(func() { env.proxy.HandOver(env.ctx, next.adoptClients) })
	after(c, other)
	wg.Wait()
	c.doExpect(pong, "PING")
}

// Busy clients are handed over several times. None of their commands may be lost, repeated or
// refused.
func TestHandoverLosesNoCommands(t *testing.T) {
	for _, m := range []config.Mode{config.Shared, config.Dedicated} {
		t.Run(string(m), func(t *testing.T) {
			env := newTestEnv(t, startRedis(t).Addr, func(cfg *config.Config) { cfg.Listeners[0].Mode = m })
			var stop atomic.Bool
			var rounds atomic.Int64
			var wg sync.WaitGroup
			for i := range 40 {
				c := env.dial()
				wg.Go(func() {
					for n := 1; !stop.Load(); n += 3 {
						key := fmt.Sprint("n", i)
						c.send(encodePipeline("INCR "+key, "INCR "+key, "INCR "+key))
						c.expect(integer(n), integer(n+1), integer(n+2))
						rounds.Add(1)
					}
				})
			}
			for range 5 {
				before := rounds.Load()
				eventually(t, "the clients to make progress", func() bool { return rounds.Load() > before+200 })
				next := env.reload()
				if n := env.proxy.Stats().Clients; n != 0 && !tlsEverywhere {
					t.Errorf("%d clients remain in the old proxy, want 0", n)
				}
				env = next
			}
			stop.Store(true)
			wg.Wait()
		})
	}
}

// If the receiver does not know the snapshot version, the client stays in the old process and keeps
// its state.
func TestUnknownSnapshotVersionIsRefused(t *testing.T) {
	env := newTestEnv(t, startRedis(t).Addr)
	c := env.dial()
	c.doExpect(ok, "CLIENT", "SETNAME", "me")
	var refusal atomic.Value
	eventually(t, "the client to be offered", func() bool {
		env.proxy.HandOver(env.ctx, func(all []Client) []bool {
			for _, one := range all {
				one.Form = fmt.Appendf(nil, `%s,"Form":%d}`, one.Form[:len(one.Form)-1], snapshot.Version+1)
				_, err := env.proxy.Accept(one)
				refusal.Store(fmt.Sprint(err))
			}
			return make([]bool, len(all))
		})
		return refusal.Load() != nil
	})
	if got := refusal.Load(); got != fmt.Sprintf("unsupported client snapshot version %d", snapshot.Version+1) {
		t.Errorf("Accept error = %v, want an unknown snapshot version", got)
	}
	c.doExpect(bulk("me"), "CLIENT", "GETNAME")
}

// Without the table, the new process would not know that it may send the command again.
func TestHandoverPassesOnLateCommandTable(t *testing.T) {
	one, two := startRedis(t), startRedis(t)
	env := newTestEnv(t, one.Addr)
	if infos := env.proxy.ServerInfos(); len(infos) > 0 {
		t.Fatal("the table was loaded before the reload began")
	}
	c := env.dial()
	c.send(encodeCommand("BLPOP queue 0"))
	env.waitForBlockedClients(one, 1)
	next := env.reload()
	next.switchMaster(two.Addr)
	next.doOnNode(two, "RPUSH", "queue", "x")
	c.expect(array(bulk("queue"), bulk("x")))
}
