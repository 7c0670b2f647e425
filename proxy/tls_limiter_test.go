package proxy

import (
	"context"
	"crypto/tls"
	"net"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"holdfast/config"
	"holdfast/proxy/command"
)

// limiterFixture is a handshakeLimiter and its clients in a synctest bubble.
type limiterFixture struct {
	*testing.T
	limiter  *handshakeLimiter
	admitted chan *limiterClient // in order of admission
}

// limiterClient holds its ticket until it is canceled or evicted.
type limiterClient struct {
	ctx    context.Context
	cancel context.CancelCauseFunc
	ticket atomic.Pointer[ticket] // nil until admitted
}

func (v *limiterClient) evicted() bool { return context.Cause(v.ctx) == errEvicted }

func runLimiterTest(t *testing.T, f func(*limiterFixture)) {
	synctest.Test(t, func(t *testing.T) {
		c := &limiterFixture{T: t, limiter: newHandshakeLimiter(100, 10, time.Second), admitted: make(chan *limiterClient, 100)}
		f(c)
		c.addActive(0)
		if l := c.limiter; l.active != 0 || len(l.sources) != 0 || len(l.queue) != 0 {
			t.Errorf("limiter still has %d active tickets, %d sources and %d queued sources", l.active, len(l.sources), len(l.queue))
		}
	})
}

// arrive starts n clients from source, one after the other.
func (c *limiterFixture) arrive(n int, source string) (clients []*limiterClient) {
	for range n {
		v := new(limiterClient)
		v.ctx, v.cancel = context.WithCancelCause(c.Context())
		go func() {
			tk, err := c.limiter.acquire(v.ctx, sourcePrefix(source+":1"), v.cancel)
			if err != nil {
				return
			}
			v.ticket.Store(tk)
			c.admitted <- v
			<-v.ctx.Done()
			tk.release()
		}()
		synctest.Wait()
		clients = append(clients, v)
	}
	return clients
}

func cancelLimiterClients(clients ...*limiterClient) {
	for _, v := range clients {
		v.cancel(nil)
		synctest.Wait()
	}
}

// addActive adjusts the number of active handshakes by n, without a source.
func (c *limiterFixture) addActive(n int) {
	c.limiter.mu.Lock()
	defer c.limiter.mu.Unlock()
	c.limiter.active += n
}

func (c *limiterFixture) advanceClock(d time.Duration) {
	<-time.After(d) // on the bubble's fake clock
	synctest.Wait()
}

// TestLimiterEvictsOldestIdleClient checks that idle clients are evicted oldest first, and only
// when another client needs the slot.
func TestLimiterEvictsOldestIdleClient(t *testing.T) {
	runLimiterTest(t, func(c *limiterFixture) {
		silent := c.arrive(10, "10.0.0.1")
		silent[0].ticket.Load().setIdle(false) // this client is waiting for holdfast
		c.advanceClock(time.Minute)
		other := c.arrive(1, "10.0.0.2")
		if other[0].ticket.Load() == nil || slices.ContainsFunc(silent, (*limiterClient).evicted) {
			t.Error("a client was evicted or kept waiting although there is room")
		}
		late := c.arrive(1, "10.0.0.1")
		if late[0].ticket.Load() == nil || silent[0].evicted() || !silent[1].evicted() || silent[2].evicted() {
			t.Error("want the oldest idle client, and only it, to be evicted")
		}
		cancelLimiterClients(slices.Concat(silent, other, late)...)
	})
}

// TestLimiterDoesNotEvictBeforeIdleTimeout checks that a new client waits while admitted clients
// still have time to respond.
func TestLimiterDoesNotEvictBeforeIdleTimeout(t *testing.T) {
	runLimiterTest(t, func(c *limiterFixture) {
		recent := c.arrive(10, "10.0.0.1")
		late := c.arrive(1, "10.0.0.1")
		if late[0].ticket.Load() != nil || recent[0].evicted() {
			t.Error("a client was evicted before the idle timeout")
		}
		c.advanceClock(2 * time.Second)
		if late[0].ticket.Load() == nil || !recent[0].evicted() || recent[1].evicted() {
			t.Error("want the oldest client, and only it, to be evicted after the idle timeout")
		}
		cancelLimiterClients(append(recent, late...)...)
	})
}

// TestLimiterAdmitsSourcesRoundRobin also checks that the newest client of each source is admitted
// first.
func TestLimiterAdmitsSourcesRoundRobin(t *testing.T) {
	runLimiterTest(t, func(c *limiterFixture) {
		c.addActive(100)
		a, b := c.arrive(2, "2001:db8::1"), c.arrive(2, "10.0.0.2")
		a = append(a, c.arrive(1, "2001:db8::2")...) // the same network
		if len(c.admitted) != 0 {
			t.Fatal("a client was admitted although the limiter is full")
		}
		c.addActive(-1)
		c.advanceClock(time.Second)
		for i, want := range []*limiterClient{a[2], b[1], a[1], b[0], a[0]} {
			if len(c.admitted) != 1 || <-c.admitted != want {
				t.Fatalf("admission %d: wrong client or wrong number of clients", i)
			}
			cancelLimiterClients(want)
		}
		c.addActive(-99)
	})
}

// TestClientHelloFloodDoesNotBlockOthers checks that connections that stall after a partial or
// complete ClientHello lock out no other client, even if they outnumber limits.max_clients.
func TestClientHelloFloodDoesNotBlockOthers(t *testing.T) {
	const maxClients = 100
	env := newTestEnv(t, startRedis(t).Addr, withListenerTLS, func(cfg *config.Config) {
		plain := cfg.Listeners[0]
		plain.TLS = config.ServerTLS{}
		cfg.Listeners = append(cfg.Listeners, plain)
		cfg.Limits.MaxClients = maxClients
	})
	for i := range 2 * maxClients {
		c := dialPlaintext(t, env.addr)
		if i%2 == 0 {
			c.send("\x16\x03\x01\x02\x00\x01")
			continue
		}
		go tls.Client(&firstWriteOnlyConn{Conn: c.tcp()}, clientTLS()).Handshake()
	}
	if err := env.pingOverTLS(clientTLS()); err != nil {
		t.Errorf("with TLS: %v", err)
	}
	c, err := net.Dial("tcp", env.proxy.Stats().Listeners[1].Address)
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	c.Write(command.Encode("PING"))
	got := make([]byte, len(pong))
	if _, err := c.Read(got); err != nil || string(got) != pong {
		t.Errorf("without TLS: %q, %v", got, err)
	}
}

// TestOversizedClientHelloIsRejected checks that a huge ClientHello is rejected before all of it is
// buffered.
func TestOversizedClientHelloIsRejected(t *testing.T) {
	env := newTestEnv(t, startRedis(t).Addr, withListenerTLS)
	c := dialPlaintext(t, env.addr)
	c.send("\x16\x03\x01\x40\x00\x01\x00\xff\x00" + string(make([]byte, 16<<10-4))) // start of a 65280-byte ClientHello
	for range 2 {
		c.send("\x16\x03\x01\x40\x00" + string(make([]byte, 16<<10)))
	}
	eventually(t, "the handshake to fail", func() bool { return env.failedHandshakes() == 1 })
}
