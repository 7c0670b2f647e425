package proxy

import (
	"context"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"holdfast/config"
	"holdfast/internal/redistest"
)

var loopback = []netip.Addr{netip.MustParseAddr("127.0.0.1")}

// beside is another node's proxy, which serves the same address.
func (w *world) beside(changes ...func(*config.Config)) *world {
	w.t.Helper()
	next := &world{t: w.t, ctx: w.ctx, sentinel: w.sentinel, epoch: w.epoch, inherits: w.p.ListenerFiles()}
	cfg := *w.cfg
	cfg.Listeners = slices.Clone(cfg.Listeners)
	for _, change := range changes {
		change(&cfg)
	}
	next.run(&cfg)
	next.serving(w.tracker.View().Master)
	next.p.Ready(w.ctx)
	return next
}

// leave has the clients of the address go on at another node, as far as they can.
func (w *world) leave(next *world) (went int) {
	w.t.Helper()
	standIns := next.p.StartShadowSubscribers(w.ctx, w.p.Subscribers(loopback))
	defer standIns.Close()
	return w.leaveTo(next, standIns, func() {})
}

// leaveTo is leave once next has subscribed for them. meanwhile runs while they are nowhere.
func (w *world) leaveTo(next *world, standIns *ShadowSubscribers, meanwhile func()) (went int) {
	w.t.Helper()
	ctx, stop := context.WithTimeout(w.ctx, time.Second)
	defer stop()
	all := w.p.DetachClientsAt(ctx, loopback, next.p.FreeClientSlots(), standIns.Ready())
	meanwhile()
	to := netip.MustParseAddrPort(w.p.Stats().Listeners[0].Address)
	for _, c := range all {
		fd, err := dupCloexec(c.Files[0])
		if err != nil {
			w.t.Fatal(err)
		}
		goOn, err := next.p.Receive(c.Form, to, standIns)
		if err == nil {
			err = goOn(fd, nil)
		}
		if err != nil {
			w.t.Errorf("a client cannot go on: %v", err)
		}
		for _, fd := range c.Files {
			closeFD(fd)
		}
	}
	return len(all)
}

// TestClientsGoOnAtAnotherNode, by way of a new connection to the master.
func TestClientsGoOnAtAnotherNode(t *testing.T) {
	withoutTLS(t)
	for name, c := range map[string]struct {
		before func(c *client)
		after  func(c, other *client)
	}{
		"idle":   {func(c *client) {}, func(c, _ *client) { c.want(pong, "PING") }},
		"select": {func(c *client) { c.want(ok, "SELECT", "3"); c.want(ok, "SET", "k", "v") }, func(c, other *client) { c.want(bulk("v"), "GET", "k"); other.want("$-1\r\n", "GET", "k") }},
		"name":   {func(c *client) { c.want(ok, "CLIENT", "SETNAME", "me") }, func(c, _ *client) { c.want(bulk("me"), "CLIENT", "GETNAME") }},
		"multi": {func(c *client) { c.want(ok, "MULTI"); c.want(queued, "INCR", "n") }, func(c, _ *client) {
			c.want(queued, "INCR", "n")
			c.want(array(integer(1), integer(2)), "EXEC")
			c.want(bulk("2"), "GET", "n")
		}},
		"watch": {func(c *client) { c.want(ok, "WATCH", "k") }, func(c, _ *client) {
			c.send(lines("MULTI", "INCR n", "EXEC", "GET n"))
			c.expect(ok, queued, "*-1\r\n", "$-1\r\n")
		}},
		"half a command": {func(c *client) { c.send("*2\r\n$4\r\nECHO\r\n$5\r\nhe") }, func(c, _ *client) {
			c.send("llo\r\n")
			c.expect(bulk("hello"))
		}},
		"tracking": {func(c *client) {
			c.ask("HELLO", "3")
			c.want(ok, "CLIENT", "TRACKING", "on")
			c.want("_\r\n", "GET", "k")
		}, func(c, other *client) {
			c.expect(">2\r\n" + bulk("invalidate") + "_\r\n") // whatever it has cached
			c.want("_\r\n", "GET", "k")
			other.want(ok, "SET", "k", "v")
			c.expect(">2\r\n" + bulk("invalidate") + array(bulk("k")))
		}},
		"subscriber": {func(c *client) {
			c.cmd("SUBSCRIBE", "a", "b")
			c.expect(array(bulk("subscribe"), bulk("a"), integer(1)), array(bulk("subscribe"), bulk("b"), integer(2)))
		}, func(c, other *client) {
			other.wantPrefix(":", "PUBLISH", "b", "hello") // the server may not have noticed yet that the connection of before is closed
			c.expect(array(bulk("message"), bulk("b"), bulk("hello")))
			c.cmd("UNSUBSCRIBE", "a")
			c.expect(array(bulk("unsubscribe"), bulk("a"), integer(1)))
		}},
		"monitor": {func(c *client) { c.want(ok, "MONITOR") }, func(c, other *client) {
			other.want(bulk("seen"), "ECHO", "seen")
			for !strings.HasSuffix(c.read(), ` "ECHO" "seen"`+"\r\n") {
			}
		}},
		"id": {func(c *client) { c.want(ok, "SET", "id", idIn(c.t, c.ask("CLIENT", "ID"))) }, func(c, _ *client) {
			c.want(bulk(idIn(c.t, c.ask("CLIENT", "ID"))), "GET", "id")
		}},
	} {
		t.Run(name, func(t *testing.T) {
			w := newWorld(t, realRedis(t).Addr)
			one, other := w.dial(), w.dial()
			other.want(pong, "PING")
			c.before(one)
			if went := w.leave(w.beside()); went != 2 {
				t.Errorf("%d clients went", went)
			}
			c.after(one, other)
		})
	}
}

// TestNoMessageIsMissedOnTheWay, though some may come twice.
func TestNoMessageIsMissedOnTheWay(t *testing.T) {
	withoutTLS(t)
	w := newWorld(t, realRedis(t).Addr)
	publisher := dialTo(t, w.master())
	subscribers := make([]*client, 20)
	for i := range subscribers {
		subscribers[i] = w.dial()
		subscribers[i].cmd("SUBSCRIBE", "ch")
		subscribers[i].expect(array(bulk("subscribe"), bulk("ch"), integer(1)))
	}
	var stop atomic.Bool
	var last atomic.Int64
	var busy sync.WaitGroup
	busy.Go(func() {
		for !stop.Load() {
			publisher.ask("PUBLISH", "ch", fmt.Sprint(last.Add(1)))
		}
		publisher.ask("PUBLISH", "ch", "end")
	})
	for _, c := range subscribers {
		busy.Go(func() {
			for next := 1; ; {
				var n int
				switch got := c.read(); {
				case got == array(bulk("message"), bulk("ch"), bulk("end")):
					return
				case strings.HasPrefix(got, "*3"):
					fmt.Sscan(strings.Split(got, "\r\n")[6], &n)
				}
				if n < 1 || n > next {
					t.Errorf("%d comes instead of %d", n, next)
					return
				}
				next = max(next, n+1)
			}
		})
	}
	for range 5 {
		before := last.Load()
		eventually(t, "more messages", func() bool { return last.Load() > before+100 })
		next := w.beside()
		if went := w.leave(next); went != len(subscribers) {
			t.Errorf("%d clients went", went)
		}
		w = next
	}
	stop.Store(true)
	busy.Wait()
}

// TestManyAreAnsweredLate: as long as clients still get their answers, the others are waited for.
func TestManyAreAnsweredLate(t *testing.T) {
	withoutTLS(t)
	w, a, _ := twoNodes(t)
	a.Handle("INCR", func(on *redistest.Conn, _ []string) {
		time.Sleep(quiesceTimeout / 10)
		on.WriteRaw([]byte(integer(1)))
	})
	const busy = 20
	var over atomic.Bool
	var all sync.WaitGroup
	for range busy {
		c := w.dial()
		all.Go(func() {
			for !over.Load() {
				if got := c.ask("INCR", "n"); got != integer(1) {
					t.Errorf("got %q", got)
					return
				}
			}
		})
	}
	eventually(t, "all to be there", func() bool { return w.p.Stats().Clients == busy })
	if went := w.leave(w.beside()); went != busy {
		t.Errorf("%d clients went", went)
	}
	over.Store(true)
	all.Wait()
}

// TestMessageArrivesOnTheWay: one that is too large to be held back is just arriving at the other node
// when its client comes.
func TestMessageArrivesOnTheWay(t *testing.T) {
	withoutTLS(t)
	node := realRedis(t)
	w := newWorld(t, node.Addr)
	message := func(text string) string { return array(bulk("message"), bulk("ch"), bulk(text)) }
	large := strings.Repeat("x", 2<<20)
	c := w.dial()
	c.cmd("SUBSCRIBE", "ch")
	c.expect(array(bulk("subscribe"), bulk("ch"), integer(1)))
	next := w.beside()
	standIns := next.p.StartShadowSubscribers(w.ctx, w.p.Subscribers(loopback))
	defer standIns.Close()
	w.do(node, "PUBLISH", "ch", large)
	c.expect(message(large))
	eventually(t, "the message to arrive there", func() bool { return next.throttled() == 1 })
	if went := w.leaveTo(next, standIns, func() { w.do(node, "PUBLISH", "ch", "last") }); went != 1 {
		t.Errorf("%d clients went", went)
	}
	c.expect(message(large), message("last"))
}

// subscriber returns a world with a client that has subscribed to ch, and that command at its node.
func subscriber(t *testing.T) (w *world, a *redistest.ScriptedNode, c *client, first redistest.Command) {
	w, a, _ = twoNodes(t)
	c = w.dial()
	c.cmd("SUBSCRIBE", "ch")
	c.expect(array(bulk("subscribe"), bulk("ch"), integer(1)))
	first, err := a.AwaitCommand(w.ctx, "SUBSCRIBE")
	must(t, err)
	return w, a, c, first
}

// TestMessageWithoutEnd: no more of it is kept than a client may leave unread.
func TestMessageWithoutEnd(t *testing.T) {
	withoutTLS(t)
	w, a, _, first := subscriber(t)
	piece := []byte(strings.Repeat("x", maxBufferedReply))
	a.Handle("SUBSCRIBE", func(on *redistest.Conn, _ []string) {
		on.WriteRaw([]byte(array(bulk("subscribe"), bulk("ch"), integer(1)) + "*3\r\n" + bulk("message") + bulk("ch") + "$100000000000\r\n"))
		for on.ID() != first.ConnID && on.Flush() == nil {
			on.WriteRaw(piece)
		}
	})
	w.cfg.Limits.ClientBuffer, w.cfg.Hold.MaxBytes = 64<<10, 64<<10
	next := w.beside()
	standIns := next.p.StartShadowSubscribers(w.ctx, w.p.Subscribers(loopback))
	defer standIns.Close()
	eventually(t, "the message to arrive there", func() bool { return next.throttled() == 1 })
	for id, i := range standIns.byID {
		if c, heard := standIns.detach(i, id); c.Form != nil || len(heard) == 0 || len(heard) > next.p.maxOutputBytes+maxBufferedReply {
			t.Errorf("%q, and %d bytes", c.Form, len(heard))
		}
	}
}

// TestSubscriberWithoutAStandIn does not go on at the other node, because it would miss messages.
func TestSubscriberWithoutAStandIn(t *testing.T) {
	withoutTLS(t)
	w, _, _, _ := subscriber(t)
	next := w.beside()
	standIns := next.p.StartShadowSubscribers(w.ctx, w.p.Subscribers(loopback))
	defer standIns.Close()
	all := w.p.DetachClientsAt(w.ctx, loopback, 1, standIns.Ready())
	if len(all) != 1 {
		t.Fatalf("%d clients go", len(all))
	}
	goOn, err := next.p.Receive(all[0].Form, netip.MustParseAddrPort(w.addr), &ShadowSubscribers{}) // the stand-in was lost on the way
	must(t, err)
	if err := goOn(all[0].Files[0], nil); err != errShadowLost {
		t.Errorf("it goes on: %v", err)
	}
	for _, fd := range all[0].Files {
		closeFD(fd)
	}
}

// TestMessageFromBeforeTheOtherNodeSubscribed: it may arrive only after the other node has subscribed, if
// the server is short of CPU.
func TestMessageFromBeforeTheOtherNodeSubscribed(t *testing.T) {
	withoutTLS(t)
	w, a, c, first := subscriber(t)
	late := array(bulk("message"), bulk("ch"), bulk("late"))
	a.Handle("PING", func(on *redistest.Conn, _ []string) {
		if on.ID() == first.ConnID {
			on.WriteRaw([]byte(late + array(bulk("pong"), bulk(""))))
			return
		}
		on.WriteRaw([]byte(pong))
	})
	if went := w.leave(w.beside()); went != 1 {
		t.Errorf("%d clients went", went)
	}
	c.expect(late)
}

// TestNoElementIsLostOnTheWay, nor comes twice: clients that wait for one go on waiting at another node.
func TestNoElementIsLostOnTheWay(t *testing.T) {
	withoutTLS(t)
	node := realRedis(t)
	w := newWorld(t, node.Addr)
	takers := make([]*client, 20)
	taken := make([]atomic.Int64, len(takers))
	var busy sync.WaitGroup
	for i := range takers {
		takers[i] = w.dial()
		queue := fmt.Sprint("q", i)
		busy.Go(func() {
			for n := int64(1); ; n++ {
				got := takers[i].ask("BLPOP", queue, "0")
				if got == array(bulk(queue), bulk("end")) {
					return
				}
				if got != array(bulk(queue), bulk(fmt.Sprint(n))) {
					t.Errorf("%s: got %q, and not %d", queue, got, n)
					return
				}
				taken[i].Store(n)
			}
		})
	}
	given := 0
	give := func() {
		given++
		for i := range takers {
			w.do(node, "RPUSH", fmt.Sprint("q", i), given)
		}
	}
	for range 5 {
		w.blocked(node, len(takers))
		next := w.beside()
		var moving sync.WaitGroup
		moving.Go(func() {
			if went := w.leave(next); went != len(takers) {
				t.Errorf("%d clients went", went)
			}
		})
		for range 3 {
			give()
		}
		moving.Wait()
		w = next
	}
	eventually(t, "all to have everything", func() bool {
		for i := range taken {
			if taken[i].Load() != int64(given) {
				return false
			}
		}
		return true
	})
	for i := range takers {
		w.do(node, "RPUSH", fmt.Sprint("q", i), "end")
	}
	busy.Wait()
}

// TestLargeCommandIsAnsweredFirst: its bytes are not kept, but it is under way.
func TestLargeCommandIsAnsweredFirst(t *testing.T) {
	if secured {
		t.Skip("clients with TLS are not gathered")
	}
	w, a, _ := twoNodes(t)
	say := slow(a, "SET", ok)
	c := w.dial()
	c.cmd("SET", "k", strings.Repeat("x", 2*maxBufferedCommand))
	w.await(a, "SET")
	ctx, stop := context.WithTimeout(w.ctx, 50*time.Millisecond)
	defer stop()
	for _, c := range w.p.DetachClientsAt(ctx, loopback, 10, nil) {
		t.Errorf("it goes: %s", c.Form)
	}
	close(say)
	c.expect(ok)
}

// TestWhoWouldMissSomethingStays, and is served on.
func TestWhoWouldMissSomethingStays(t *testing.T) {
	node := realRedis(t)
	w := newWorld(t, node.Addr)
	w.do(node, "ACL", "SETUSER", "default", "-client|unblock")
	subscriber, reader, taker := w.dial(), w.dial(), w.dial()
	subscriber.cmd("SUBSCRIBE", "ch") // and nobody stands in for it
	subscriber.expect(array(bulk("subscribe"), bulk("ch"), integer(1)))
	reader.cmd("XREAD", "BLOCK", "0", "STREAMS", "s", "$")
	taker.cmd("BLPOP", "q", "0")
	w.blocked(node, 2)
	ctx, stop := context.WithTimeout(w.ctx, 50*time.Millisecond)
	defer stop()
	for _, c := range w.p.DetachClientsAt(ctx, loopback, 10, nil) {
		t.Errorf("a client went: %s", c.Form)
	}
	other := w.dial()
	other.want(integer(1), "PUBLISH", "ch", "hello")
	subscriber.expect(array(bulk("message"), bulk("ch"), bulk("hello")))
	other.ask("XADD", "s", "1-1", "f", "v")
	reader.expect(array(array(bulk("s"), array(array(bulk("1-1"), array(bulk("f"), bulk("v")))))))
	other.want(integer(1), "RPUSH", "q", "v")
	taker.expect(array(bulk("q"), bulk("v")))
}

// TestNobodyNoticesThatItWasNotToBe: clients that never pause are gathered again and again, and go on here.
func TestNobodyNoticesThatItWasNotToBe(t *testing.T) {
	if secured {
		t.Skip("clients with TLS are not gathered")
	}
	w := newWorld(t, realRedis(t).Addr)
	var stop atomic.Bool
	var rounds atomic.Int64
	var busy sync.WaitGroup
	for i := range 20 {
		c, taker := w.dial(), w.dial()
		queue := fmt.Sprint("q", i)
		busy.Go(func() {
			for n := 1; ; n++ {
				last := stop.Load()
				c.want(integer(n), "INCR", fmt.Sprint("n", i))
				c.ask("RPUSH", queue, fmt.Sprint(n))
				if rounds.Add(1); last {
					c.ask("RPUSH", queue, "end")
					return
				}
			}
		})
		busy.Go(func() {
			for n := 1; ; n++ {
				got := taker.ask("BLPOP", queue, "0")
				if got == array(bulk(queue), bulk("end")) {
					return
				}
				if got != array(bulk(queue), bulk(fmt.Sprint(n))) {
					t.Errorf("%s: got %q, and not %d", queue, got, n)
					return
				}
			}
		})
	}
	for range 10 {
		before := rounds.Load()
		eventually(t, "all to be in the middle of everything", func() bool { return rounds.Load() > before+100 })
		ctx, cancel := context.WithTimeout(w.ctx, 20*time.Millisecond)
		for _, c := range w.p.DetachClientsAt(ctx, loopback, 1000, nil) {
			if err := w.p.Adopt(c); err != nil {
				t.Error(err)
			}
		}
		cancel()
	}
	stop.Store(true)
	busy.Wait()
}
