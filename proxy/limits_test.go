package proxy

import (
	"net"
	"strings"
	"testing"
	"time"

	"holdfast/config"
	"holdfast/internal/redistest"
	"holdfast/sentinel"
)

func TestMaxClients(t *testing.T) {
	env := newWorld(t, realRedis(t).Addr, func(cfg *config.Config) { cfg.Limits.MaxClients = 2 })
	a, b := env.dial(), env.dial()
	a.want(pong, "PING")
	b.want(pong, "PING")
	c := rawTo(t, env.addr)
	if !secured { // else it has not agreed on a key to be told with
		c.expect("-ERR max number of clients reached\r\n")
	}
	c.expectEnd()
	if st := env.p.Stats(); st.TurnedAway != 1 || st.Clients != 2 {
		t.Errorf("%+v", st)
	}
	a.close()
	eventually(t, "a place", func() bool { return env.p.Stats().Clients == 1 })
	env.dial().want(pong, "PING")
}

func TestZeroMaxWaitRefusesImmediately(t *testing.T) {
	env, _, b := twoNodes(t, func(cfg *config.Config) {
		cfg.Hold.MaxWait = 0
		cfg.Failover.FenceTimeout = config.Duration(patience)
	})
	c := env.dial()
	c.want(ok, "SET", "k", "1")
	env.fence()
	eventually(t, "the loop to know", func() (applied bool) {
		env.onLoop(env.p.loops[0], func(l *loop) { applied = !l.backends[0].view.Serving() })
		return applied
	})
	for range 3 {
		c.wantPrefix("-MASTERDOWN ", "SET", "k", "2")
	}
	env.move(b.Addr())
	c.want(ok, "SET", "k", "3")
}

// TestHeldBytesAreBounded: what all that wait have sent may not be more than
// hold.max_bytes; beyond it they are answered before their time.
func TestHeldBytesAreBounded(t *testing.T) {
	env, a, b := twoNodes(t, func(cfg *config.Config) {
		cfg.Hold.MaxWait, cfg.Hold.MaxBytes = config.Duration(10*patience), 200<<10
		cfg.Failover.FenceTimeout = config.Duration(patience)
		cfg.Listeners[0].Mode = config.Dedicated // they are all to be refused at the same time
	})
	refuse := make(chan struct{})
	a.Handle("SET", func(c *redistest.Conn, args []string) {
		select {
		case <-refuse:
		case <-c.Done():
		}
		c.WriteError("READONLY You can't write against a read only replica.")
	})
	var clients []*client
	for range 10 {
		c := env.dial()
		c.cmd("SET", "k", strings.Repeat("x", 50000))
		env.await(a, "SET")
		clients = append(clients, c)
	}
	env.fence()
	close(refuse)
	refused := 0
	eventually(t, "some to be answered before their time", func() bool { return env.counters().Refused["hold_bytes"] > 0 })
	env.move(b.Addr())
	for _, c := range clients {
		if reply := c.read(); strings.HasPrefix(reply, "-MASTERDOWN ") {
			refused++
		} else if reply != ok {
			t.Errorf("answered %q", reply)
		}
	}
	if refused == 0 || refused == len(clients) {
		t.Errorf("%d of %d were answered before their time", refused, len(clients))
	}
}

// TestHeldBytesLimitRefusesLargestFirst: who has little waiting goes on to wait.
func TestHeldBytesLimitRefusesLargestFirst(t *testing.T) {
	env, a, b := twoNodes(t, longFence, func(cfg *config.Config) {
		cfg.Hold.MaxWait, cfg.Hold.MaxBytes = config.Duration(10*patience), 128<<10
		cfg.Listeners[0].Mode = config.Dedicated // nobody hangs behind another
	})
	a.Handle("GET", redistest.Hang)
	var small, large []*client
	sendGet := func(size int) *client {
		c := env.dial()
		c.cmd("GET", strings.Repeat("k", size))
		env.await(a, "GET")
		return c
	}
	for range 3 {
		small = append(small, sendGet(20))
	}
	for range 4 {
		large = append(large, sendGet(60_000))
	}
	env.fence()
	a.CloseConns()
	eventually(t, "some to be refused", func() bool { return env.counters().Refused["hold_bytes"] == 2 })
	b.Handle("GET", redistest.Raw(bulk("v")))
	env.move(b.Addr())
	for _, c := range small {
		c.expect(bulk("v"))
	}
	refused := 0
	for _, c := range large {
		if got := c.read(); strings.HasPrefix(got, "-MASTERDOWN ") && strings.Contains(got, "hold.max_bytes") {
			refused++
		} else if got != bulk("v") {
			t.Errorf("%q", got)
		}
	}
	if refused != 2 {
		t.Errorf("%d of %d large ones were refused", refused, len(large))
	}
}

// TestZeroMaxWaitDoesNotLimitDial to a master that is served and busy.
func TestZeroMaxWaitDoesNotLimitDial(t *testing.T) {
	env, a, _ := twoNodes(t, func(cfg *config.Config) { cfg.Hold.MaxWait = 0 })
	c := env.dial()
	c.want(pong, "PING")
	gate := make(chan struct{})
	a.Handle("HELLO", redistest.Sequence(func(c *redistest.Conn, args []string) {
		select {
		case <-gate:
		case <-c.Done():
		}
		c.WriteRaw([]byte("%1\r\n$4\r\nrole\r\n$6\r\nmaster\r\n"))
	}))
	c.send(lines("MULTI"))
	env.await(a, "HELLO")
	for range 3 { // beats
		env.onLoop(env.p.loops[0], func(l *loop) { l.hold.tick() })
	}
	close(gate)
	c.expect(ok)
}

// TestInFlightLimitThrottlesClient: a client that sends more than the bound before it reads
// is made to wait, and loses nothing.
func TestInFlightLimitThrottlesClient(t *testing.T) {
	if testing.Short() {
		t.Skip("takes some seconds")
	}
	const commands = maxInFlight + 1<<18
	env := newWorld(t, realRedis(t).Addr)
	c := env.dial()
	sent := make(chan error, 1)
	go func() {
		chunk := []byte(strings.Repeat("PING\r\n", 1<<12))
		for range commands >> 12 {
			if _, err := c.nc.Write(chunk); err != nil {
				sent <- err
				return
			}
		}
		sent <- nil
	}()
	eventually(t, "the bound", func() bool {
		n := 0
		env.onLoop(env.p.loops[0], func(l *loop) { n = l.books().inFlight })
		return n >= maxInFlight || len(sent) > 0
	})
	got := 0
	for buf := make([]byte, 1<<20); got < commands*len(pong); {
		c.nc.SetReadDeadline(time.Now().Add(patience))
		n, err := c.nc.Read(buf)
		if err != nil {
			t.Fatal(err)
		}
		got += n
	}
	if err := <-sent; err != nil || got != commands*len(pong) {
		t.Errorf("%d bytes came back, %v", got, err)
	}
}

// TestListenerWaitsForItsAddress: it may be another's that is about to go.
func TestListenerWaitsForItsAddress(t *testing.T) {
	occupant, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer occupant.Close()
	addr := occupant.Addr().String()
	env := newWorld(t, realRedis(t).Addr, func(cfg *config.Config) {
		second := cfg.Listeners[0]
		second.Address = addr
		cfg.Listeners = append(cfg.Listeners, second)
	})
	eventually(t, "the fault to be told", func() bool {
		st := env.p.Stats().Listeners[1]
		return !st.Bound && strings.Contains(st.Error, "address already in use") && st.Address == addr
	})
	env.dial().want(pong, "PING")
	occupant.Close()
	eventually(t, "the address", func() bool {
		st := env.p.Stats().Listeners[1]
		return st.Bound && st.Error == ""
	})
	c := dialTo(t, addr)
	env.clients = append(env.clients, c)
	c.want(pong, "PING")
	if st := env.p.Stats(); st.Listeners[1].Clients != 1 || st.Clients != 2 {
		t.Errorf("%+v", st)
	}
}

// TestRESP3FramesPassUnchanged: all types, attributes, pushes between replies.
func TestRESP3FramesPassUnchanged(t *testing.T) {
	env, a, b := twoNodes(t)
	frames := []string{
		"(3492890328409238509324850943850943825024385\r\n", ",1.23\r\n", ",inf\r\n", "#t\r\n", "#f\r\n", "_\r\n", "!3\r\nERR\r\n",
		"=7\r\ntxt:abc\r\n", "~2\r\n:1\r\n:2\r\n", "%1\r\n+k\r\n*1\r\n+v\r\n", "$0\r\n\r\n", "$-1\r\n", "*-1\r\n", "*0\r\n", "%0\r\n",
		"|1\r\n+ttl\r\n:1\r\n$1\r\nx\r\n", "*2\r\n|1\r\n+a\r\n:1\r\n:1\r\n*1\r\n|1\r\n+b\r\n+c\r\n:2\r\n", "|1\r\n+a\r\n" + bulk(strings.Repeat("v", 100000)) + ok,
	}
	pushed := push(bulk("pubsub"), bulk("x"))
	handlers := make([]redistest.Handler, len(frames))
	for i, f := range frames {
		handlers[i] = redistest.Raw(pushed + f + pushed)
	}
	a.Handle("BLPOP", redistest.Sequence(handlers...))
	c := env.dial()
	c.wantPrefix("%7\r\n", "HELLO", "3")
	c.send(strings.Repeat(line("BLPOP l 0"), len(frames)))
	for _, f := range frames {
		c.expect(pushed, f, pushed)
	}
	env.move(b.Addr())
	c.want(ok, "SET", "k", "v")
}

// TestClientsAreSpreadEvenlyOverLoops: each client is one loop's own.
func TestClientsAreSpreadEvenlyOverLoops(t *testing.T) {
	env := newWorld(t, realRedis(t).Addr, func(cfg *config.Config) { cfg.Limits.Loops = 4 })
	for range 40 {
		env.dial().want(pong, "PING")
	}
	upstreams := 10
	if mode == config.Shared {
		upstreams = 2 // one for all, and one to ask whether they are let in
	}
	for i, l := range env.p.loops {
		env.onLoop(l, func(l *loop) {
			if b := l.books(); b.sessions != 10 || b.upstreams != upstreams {
				t.Errorf("loop %d has %d clients and %d upstreams", i, b.sessions, b.upstreams)
			}
		})
	}
}

// TestClientsAreHeldBeforeFirstMaster: from the start on there has been none.
func TestClientsAreHeldBeforeFirstMaster(t *testing.T) {
	node := redistest.NewScriptedNode(t)
	node.Update(func(st *redistest.NodeState) { st.Role = "slave" })
	scripted := redistest.NewScriptedSentinel(t)
	scripted.Update(func(st *redistest.SentinelState) {
		st.Masters[masterName] = &redistest.MasterState{Addr: node.Addr(), Epoch: 1, Quorum: 1}
	})
	env := watch(t, []string{scripted.Addr()}, func(cfg *config.Config) { cfg.Hold.MaxWait = config.Duration(100 * time.Millisecond) })
	c := env.dial()
	got := c.ask("SET", "k", "v")
	if !strings.HasPrefix(got, "-MASTERDOWN no master for \"mymaster\" after waiting ") {
		t.Errorf("%q", got)
	}
	node.Update(func(st *redistest.NodeState) { st.Role = "master" })
	env.believe("serving", (*sentinel.View).Serving)
	c.want(ok, "SET", "k", "v")
}

// TestSharedInFlightLimitPerClient where strangers wait behind it, however much
// it sends at once; the rest follows.
func TestSharedInFlightLimitPerClient(t *testing.T) {
	onlyShared(t)
	env, a, _ := twoNodes(t)
	gate := env.shut(a, "GET", redistest.Raw(bulk("v")))
	c, other := env.dial(), env.dial()
	other.want(pong, "PING")
	const numCommands = 3000
	c.send(strings.Repeat(line("GET k"), numCommands))
	eventually(t, "enough to be under way", func() bool { return env.counters().InFlight >= maxSharedInFlight })
	if n := env.counters().InFlight; n != maxSharedInFlight {
		t.Errorf("%d commands are under way", n)
	}
	other.cmd("PING")
	gate.open()
	other.expect(pong)
	for range numCommands {
		c.expect(bulk("v"))
	}
}

// TestInputBufferOfPipeliningClientIsBounded: a client goes on sending while its commands are
// answered one by one; what is not under way yet stays in its socket.
func TestInputBufferOfPipeliningClientIsBounded(t *testing.T) {
	onlyShared(t)
	env, a, _ := twoNodes(t)
	next := make(chan struct{})
	t.Cleanup(func() { close(next) })
	a.Handle("GET", func(c *redistest.Conn, _ []string) { <-next; c.WriteBulkString("v") })
	c := env.dial()
	c.send(strings.Repeat(line("GET k"), 2000))
	env.await(a, "GET")
	answered := env.counters().Answered
	for i := range uint64(60) {
		next <- struct{}{}
		eventually(t, "an answer", func() bool { return env.counters().Answered > answered+i })
		c.send(strings.Repeat(line("GET k"), 500))
		env.onLoop(env.p.loops[0], func(*loop) {})
		if in, _ := env.held(); in > 2*sharedReadSize {
			t.Fatalf("%d bytes are kept", in)
		}
	}
}

// TestHTTPRequestClosesClient as Redis ends it: a page that has a browser send a request here
// is not to have what is in it executed.
func TestHTTPRequestClosesClient(t *testing.T) {
	node := realRedis(t)
	env := newWorld(t, node.Addr)
	body := strings.Repeat("\n", 100_000) + "SET evil 1\r\n"
	for _, request := range []string{
		"POST / HTTP/1.1\r\nHost: localhost\r\n\r\n" + body,
		"GET / HTTP/1.1\r\nHost: localhost\r\n\r\n" + body,
		line("pOsT /") + body,
	} {
		c := env.dial()
		c.send(line("ECHO before"))
		c.expect(bulk("before"))
		c.nc.Write([]byte(request)) // it may be ended in the middle of it
		for c.fill() == nil {
		}
		if strings.Contains(string(c.in), "+OK") {
			t.Errorf("%q: answered %q", cropped(request), cropped(string(c.in)))
		}
	}
	if got := env.do(node, "GET", "evil"); got != nil {
		t.Errorf("the body was executed: %v", got)
	}
	if n := env.counters().Closed["http"]; n != 3 {
		t.Errorf("%d clients were ended for HTTP", n)
	}
}
