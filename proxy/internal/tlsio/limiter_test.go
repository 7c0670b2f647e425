package tlsio

import (
	"context"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

// limiterFixture is a handshakeLimiter and its clients in a synctest bubble.
type limiterFixture struct {
	*testing.T
	limiter  *handshakeLimiter
	admitted chan *limiterClient // in order of admission
}

// limiterClient keeps its ticket until it is canceled or evicted.
type limiterClient struct {
	ctx    context.Context
	cancel context.CancelCauseFunc
	ticket atomic.Pointer[ticket] // nil until admitted
}

func (lc *limiterClient) evicted() bool { return context.Cause(lc.ctx) == errEvicted }

func runLimiterTest(t *testing.T, test func(*limiterFixture)) {
	synctest.Test(t, func(t *testing.T) {
		fx := &limiterFixture{T: t, limiter: newHandshakeLimiter(100, 10, time.Second), admitted: make(chan *limiterClient, 100)}
		test(fx)
		fx.addActive(0)
		if l := fx.limiter; l.active != 0 || len(l.sources) != 0 || len(l.queue) != 0 {
			t.Errorf("limiter still has %d active tickets, %d sources and %d queued sources", l.active, len(l.sources), len(l.queue))
		}
	})
}

// startClients starts n clients from source, one after the other.
func (fx *limiterFixture) startClients(n int, source string) (clients []*limiterClient) {
	for range n {
		lc := new(limiterClient)
		lc.ctx, lc.cancel = context.WithCancelCause(fx.Context())
		go func() {
			tk, err := fx.limiter.acquire(lc.ctx, sourcePrefix(source+":1"), lc.cancel)
			if err != nil {
				return
			}
			lc.ticket.Store(tk)
			fx.admitted <- lc
			<-lc.ctx.Done()
			tk.release()
		}()
		synctest.Wait()
		clients = append(clients, lc)
	}
	return clients
}

func cancelLimiterClients(clients ...*limiterClient) {
	for _, lc := range clients {
		lc.cancel(nil)
		synctest.Wait()
	}
}

// addActive adjusts the number of active handshakes by n, without a source.
func (fx *limiterFixture) addActive(n int) {
	fx.limiter.mu.Lock()
	defer fx.limiter.mu.Unlock()
	fx.limiter.active += n
}

func (fx *limiterFixture) advanceClock(d time.Duration) {
	<-time.After(d) // on the bubble's fake clock
	synctest.Wait()
}

// TestLimiterEvictsOldestIdleClient checks that idle clients are evicted oldest first, and only
// when another client needs the slot.
func TestLimiterEvictsOldestIdleClient(t *testing.T) {
	runLimiterTest(t, func(fx *limiterFixture) {
		idle := fx.startClients(10, "10.0.0.1")
		idle[0].ticket.Load().setIdle(false) // this client is waiting for holdfast
		fx.advanceClock(time.Minute)
		other := fx.startClients(1, "10.0.0.2")
		if other[0].ticket.Load() == nil || slices.ContainsFunc(idle, (*limiterClient).evicted) {
			t.Error("a client was evicted or kept waiting although there is room")
		}
		late := fx.startClients(1, "10.0.0.1")
		if late[0].ticket.Load() == nil || idle[0].evicted() || !idle[1].evicted() || idle[2].evicted() {
			t.Error("want the oldest idle client, and only it, to be evicted")
		}
		cancelLimiterClients(slices.Concat(idle, other, late)...)
	})
}

// TestLimiterDoesNotEvictBeforeIdleTimeout checks that a new client waits while admitted clients
// still have time to respond.
func TestLimiterDoesNotEvictBeforeIdleTimeout(t *testing.T) {
	runLimiterTest(t, func(fx *limiterFixture) {
		recent := fx.startClients(10, "10.0.0.1")
		late := fx.startClients(1, "10.0.0.1")
		if late[0].ticket.Load() != nil || recent[0].evicted() {
			t.Error("a client was evicted before the idle timeout")
		}
		fx.advanceClock(2 * time.Second)
		if late[0].ticket.Load() == nil || !recent[0].evicted() || recent[1].evicted() {
			t.Error("want the oldest client, and only it, to be evicted after the idle timeout")
		}
		cancelLimiterClients(append(recent, late...)...)
	})
}

// TestLimiterAdmitsSourcesRoundRobin also checks that the newest client of each source is admitted
// first.
func TestLimiterAdmitsSourcesRoundRobin(t *testing.T) {
	runLimiterTest(t, func(fx *limiterFixture) {
		fx.addActive(100)
		a, b := fx.startClients(2, "2001:db8::1"), fx.startClients(2, "10.0.0.2")
		a = append(a, fx.startClients(1, "2001:db8::2")...) // the same network
		if len(fx.admitted) != 0 {
			t.Fatal("a client was admitted although the limiter is full")
		}
		fx.addActive(-1)
		fx.advanceClock(time.Second)
		for i, want := range []*limiterClient{a[2], b[1], a[1], b[0], a[0]} {
			if len(fx.admitted) != 1 || <-fx.admitted != want {
				t.Fatalf("admission %d: wrong client or wrong number of clients", i)
			}
			cancelLimiterClients(want)
		}
		fx.addActive(-99)
	})
}
