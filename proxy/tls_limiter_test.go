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

// crowd is all who came to a lobby, in a bubble with a clock of its own.
type crowd struct {
	*testing.T
	lobby *handshakeLimiter
	in    chan *visitor // in the order in which they were let in
}

// visitor stays until it ends, or is ended.
type visitor struct {
	ctx    context.Context
	end    context.CancelCauseFunc
	caller atomic.Pointer[ticket] // nil until it is let in
}

func (v *visitor) ousted() bool { return context.Cause(v.ctx) == errEvicted }

func inLobby(t *testing.T, f func(*crowd)) {
	synctest.Test(t, func(t *testing.T) {
		c := &crowd{T: t, lobby: newHandshakeLimiter(100, 10, time.Second), in: make(chan *visitor, 100)}
		f(c)
		c.others(0)
		if l := c.lobby; l.active != 0 || len(l.sources) != 0 || len(l.queue) != 0 {
			t.Errorf("left are %d inside, %d sources, %d in the queue", l.active, len(l.sources), len(l.queue))
		}
	})
}

// come has n clients come from there, one after the other.
func (c *crowd) come(n int, from string) (all []*visitor) {
	for range n {
		v := new(visitor)
		v.ctx, v.end = context.WithCancelCause(c.Context())
		go func() {
			caller, err := c.lobby.acquire(v.ctx, sourcePrefix(from+":1"), v.end)
			if err != nil {
				return
			}
			v.caller.Store(caller)
			c.in <- v
			<-v.ctx.Done()
			caller.release()
		}()
		synctest.Wait()
		all = append(all, v)
	}
	return all
}

func depart(visitors ...*visitor) {
	for _, v := range visitors {
		v.end(nil)
		synctest.Wait()
	}
}

// others is how many more, or fewer, of no source are inside.
func (c *crowd) others(n int) {
	c.lobby.mu.Lock()
	defer c.lobby.mu.Unlock()
	c.lobby.active += n
}

func (c *crowd) pass(d time.Duration) {
	<-time.After(d) // of the bubble's clock
	synctest.Wait()
}

// TestSilentClientsGiveWay: who keeps us waiting goes when others want its place, the
// oldest first, and not before.
func TestSilentClientsGiveWay(t *testing.T) {
	inLobby(t, func(c *crowd) {
		silent := c.come(10, "10.0.0.1")
		silent[0].caller.Load().setIdle(false) // for us
		c.pass(time.Minute)
		other := c.come(1, "10.0.0.2")
		if other[0].caller.Load() == nil || slices.ContainsFunc(silent, (*visitor).ousted) {
			t.Error("somebody has to go while there is room for all")
		}
		late := c.come(1, "10.0.0.1")
		if late[0].caller.Load() == nil || silent[0].ousted() || !silent[1].ousted() || silent[2].ousted() {
			t.Error("it is not the oldest of those who keep us waiting that has to go")
		}
		depart(slices.Concat(silent, other, late)...)
	})
}

// TestYoungClientsStay: a client's answer takes its time, and so a newcomer waits.
func TestYoungClientsStay(t *testing.T) {
	inLobby(t, func(c *crowd) {
		young := c.come(10, "10.0.0.1")
		late := c.come(1, "10.0.0.1")
		if late[0].caller.Load() != nil || young[0].ousted() {
			t.Error("a client has no time to answer")
		}
		c.pass(2 * time.Second)
		if late[0].caller.Load() == nil || !young[0].ousted() || young[1].ousted() {
			t.Error("one that keeps us waiting does not give way")
		}
		depart(append(young, late...)...)
	})
}

// TestSourcesTakeTurns, and of one source the last to come is the first.
func TestSourcesTakeTurns(t *testing.T) {
	inLobby(t, func(c *crowd) {
		c.others(100)
		a, b := c.come(2, "2001:db8::1"), c.come(2, "10.0.0.2")
		a = append(a, c.come(1, "2001:db8::2")...) // the same network
		if len(c.in) != 0 {
			t.Fatal("somebody is let in")
		}
		c.others(-1)
		c.pass(time.Second)
		for i, want := range []*visitor{a[2], b[1], a[1], b[0], a[0]} {
			if len(c.in) != 1 || <-c.in != want {
				t.Fatalf("after %d, it is not the next one that is let in", i)
			}
			depart(want)
		}
		c.others(-99)
	})
}

// TestFloodOfGreetings: whoever says half a greeting, or a whole one and no more, as
// often as they like, keeps nobody else out, and not even limits.max_clients of them do.
func TestFloodOfGreetings(t *testing.T) {
	const most = 100
	w := newWorld(t, realRedis(t).Addr, overTLS, func(cfg *config.Config) {
		plain := cfg.Listeners[0]
		plain.TLS = config.ServerTLS{}
		cfg.Listeners = append(cfg.Listeners, plain)
		cfg.Limits.MaxClients = most
	})
	for i := range 2 * most {
		c := rawTo(t, w.addr)
		if i%2 == 0 {
			c.send("\x16\x03\x01\x02\x00\x01")
			continue
		}
		go tls.Client(&mute{Conn: c.tcp()}, clientTLS()).Handshake()
	}
	if err := w.handshake(clientTLS()); err != nil {
		t.Errorf("with TLS: %v", err)
	}
	c, err := net.Dial("tcp", w.p.Stats().Listeners[1].Address)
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

// TestEndlessGreeting is cut off, before it costs much.
func TestEndlessGreeting(t *testing.T) {
	w := newWorld(t, realRedis(t).Addr, overTLS)
	c := rawTo(t, w.addr)
	c.send("\x16\x03\x01\x40\x00\x01\x00\xff\x00" + string(make([]byte, 16<<10-4))) // a greeting of 65280 bytes begins
	for range 2 {
		c.send("\x16\x03\x01\x40\x00" + string(make([]byte, 16<<10)))
	}
	eventually(t, "it to be refused", func() bool { return w.failures() == 1 })
}
