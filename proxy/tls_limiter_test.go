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

// limiterFixture is all who came to a lobby, in a bubble with a clock of its own.
type limiterFixture struct {
	*testing.T
	limiter  *handshakeLimiter
	admitted chan *limiterClient // in the order in which they were let in
}

// limiterClient stays until it ends, or is ended.
type limiterClient struct {
	ctx    context.Context
	cancel context.CancelCauseFunc
	ticket atomic.Pointer[ticket] // nil until it is let in
}

func (v *limiterClient) evicted() bool { return context.Cause(v.ctx) == errEvicted }

func runLimiterTest(t *testing.T, f func(*limiterFixture)) {
	synctest.Test(t, func(t *testing.T) {
		c := &limiterFixture{T: t, limiter: newHandshakeLimiter(100, 10, time.Second), admitted: make(chan *limiterClient, 100)}
		f(c)
		c.addActive(0)
		if l := c.limiter; l.active != 0 || len(l.sources) != 0 || len(l.queue) != 0 {
			t.Errorf("left are %d inside, %d sources, %d in the queue", l.active, len(l.sources), len(l.queue))
		}
	})
}

// arrive has n clients come from there, one after the other.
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

// addActive is how many more, or fewer, of no source are inside.
func (c *limiterFixture) addActive(n int) {
	c.limiter.mu.Lock()
	defer c.limiter.mu.Unlock()
	c.limiter.active += n
}

func (c *limiterFixture) advanceClock(d time.Duration) {
	<-time.After(d) // of the bubble's clock
	synctest.Wait()
}

// TestLimiterEvictsOldestIdleClient: who keeps us waiting goes when others want its place, the
// oldest first, and not before.
func TestLimiterEvictsOldestIdleClient(t *testing.T) {
	runLimiterTest(t, func(c *limiterFixture) {
		silent := c.arrive(10, "10.0.0.1")
		silent[0].ticket.Load().setIdle(false) // for us
		c.advanceClock(time.Minute)
		other := c.arrive(1, "10.0.0.2")
		if other[0].ticket.Load() == nil || slices.ContainsFunc(silent, (*limiterClient).evicted) {
			t.Error("somebody has to go while there is room for all")
		}
		late := c.arrive(1, "10.0.0.1")
		if late[0].ticket.Load() == nil || silent[0].evicted() || !silent[1].evicted() || silent[2].evicted() {
			t.Error("it is not the oldest of those who keep us waiting that has to go")
		}
		cancelLimiterClients(slices.Concat(silent, other, late)...)
	})
}

// TestLimiterDoesNotEvictBeforeIdleTimeout: a client's answer takes its time, and so a newcomer waits.
func TestLimiterDoesNotEvictBeforeIdleTimeout(t *testing.T) {
	runLimiterTest(t, func(c *limiterFixture) {
		recent := c.arrive(10, "10.0.0.1")
		late := c.arrive(1, "10.0.0.1")
		if late[0].ticket.Load() != nil || recent[0].evicted() {
			t.Error("a client has no time to answer")
		}
		c.advanceClock(2 * time.Second)
		if late[0].ticket.Load() == nil || !recent[0].evicted() || recent[1].evicted() {
			t.Error("one that keeps us waiting does not give way")
		}
		cancelLimiterClients(append(recent, late...)...)
	})
}

// TestLimiterAdmitsSourcesRoundRobin, and of one source the last to come is the first.
func TestLimiterAdmitsSourcesRoundRobin(t *testing.T) {
	runLimiterTest(t, func(c *limiterFixture) {
		c.addActive(100)
		a, b := c.arrive(2, "2001:db8::1"), c.arrive(2, "10.0.0.2")
		a = append(a, c.arrive(1, "2001:db8::2")...) // the same network
		if len(c.admitted) != 0 {
			t.Fatal("somebody is let in")
		}
		c.addActive(-1)
		c.advanceClock(time.Second)
		for i, want := range []*limiterClient{a[2], b[1], a[1], b[0], a[0]} {
			if len(c.admitted) != 1 || <-c.admitted != want {
				t.Fatalf("after %d, it is not the next one that is let in", i)
			}
			cancelLimiterClients(want)
		}
		c.addActive(-99)
	})
}

// TestClientHelloFloodDoesNotBlockOthers: whoever says half a greeting, or a whole one and no more, as
// often as they like, keeps nobody else out, and not even limits.max_clients of them do.
func TestClientHelloFloodDoesNotBlockOthers(t *testing.T) {
	const maxClients = 100
	env := newWorld(t, realRedis(t).Addr, overTLS, func(cfg *config.Config) {
		plain := cfg.Listeners[0]
		plain.TLS = config.ServerTLS{}
		cfg.Listeners = append(cfg.Listeners, plain)
		cfg.Limits.MaxClients = maxClients
	})
	for i := range 2 * maxClients {
		c := rawTo(t, env.addr)
		if i%2 == 0 {
			c.send("\x16\x03\x01\x02\x00\x01")
			continue
		}
		go tls.Client(&firstWriteOnlyConn{Conn: c.tcp()}, clientTLS()).Handshake()
	}
	if err := env.pingOverTLS(clientTLS()); err != nil {
		t.Errorf("with TLS: %v", err)
	}
	c, err := net.Dial("tcp", env.p.Stats().Listeners[1].Address)
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	c.Write(command.Encode("PING"))
	got := make([]byte, len(pong))
	if _, err := c.Read(got); err != nil || string(got) != pong {
		t.Errorf("in the clear: %q, %v", got, err)
	}
}

// TestOversizedClientHelloIsRejected is cut off, before it costs much.
func TestOversizedClientHelloIsRejected(t *testing.T) {
	env := newWorld(t, realRedis(t).Addr, overTLS)
	c := rawTo(t, env.addr)
	c.send("\x16\x03\x01\x40\x00\x01\x00\xff\x00" + string(make([]byte, 16<<10-4))) // a greeting of 65280 bytes begins
	for range 2 {
		c.send("\x16\x03\x01\x40\x00" + string(make([]byte, 16<<10)))
	}
	eventually(t, "it to be refused", func() bool { return env.failedHandshakes() == 1 })
}
