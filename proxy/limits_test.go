package proxy

import (
	"net"
	"strings"
	"testing"
	"time"

	"holdfast/config"
	"holdfast/internal/testkit/redistest"
	"holdfast/internal/testkit/suite"
)

func TestMaxClients(t *testing.T) {
	env := newTestEnv(t, startRedis(t).Addr, func(cfg *config.Config) { cfg.Limits.MaxClients = 2 })
	a, b := env.dial(), env.dial()
	a.doExpect(pong, "PING")
	b.doExpect(pong, "PING")
	c := dialPlaintext(t, env.addr)
	if !tlsEverywhere { // with TLS the error cannot be sent, because there has been no handshake
		c.expect("-ERR max number of clients reached\r\n")
	}
	c.expectClosed()
	if st := env.proxy.Stats(); st.TurnedAway != 1 || st.Clients != 2 {
		t.Errorf("stats = %+v, want 1 rejected and 2 connected clients", st)
	}
	a.close()
	eventually(t, "a free client slot", func() bool { return env.proxy.Stats().Clients == 1 })
	env.dial().doExpect(pong, "PING")
}

func TestZeroMaxWaitRefusesImmediately(t *testing.T) {
	env, _, b := newTwoNodeEnv(t, func(cfg *config.Config) {
		cfg.Hold.MaxWait = 0
		cfg.Failover.FenceTimeout = config.Duration(testTimeout)
	})
	c := env.dial()
	c.doExpect(ok, "SET", "k", "1")
	env.fenceMaster()
	eventually(t, "the loop to apply the View", func() (applied bool) {
		env.runOnLoop(env.proxy.loops[0], func(l *loop) { applied = !l.backends[0].view.Serving() })
		return applied
	})
	for range 3 {
		c.doExpectPrefix("-MASTERDOWN ", "SET", "k", "2")
	}
	env.switchMaster(b.Addr())
	c.doExpect(ok, "SET", "k", "3")
}

// The commands of all held clients together may not exceed hold.max_bytes. Above that limit,
// clients are refused before hold.max_wait expires.
func TestHeldBytesAreBounded(t *testing.T) {
	env, a, b := newTwoNodeEnv(t, func(cfg *config.Config) {
		cfg.Hold.MaxWait, cfg.Hold.MaxBytes = config.Duration(10*testTimeout), 200<<10
		cfg.Failover.FenceTimeout = config.Duration(testTimeout)
		cfg.Listeners[0].Mode = config.Dedicated // so that the node refuses all of them at the same time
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
		c.sendCommand("SET", "k", strings.Repeat("x", 50000))
		env.awaitCommand(a, "SET")
		clients = append(clients, c)
	}
	env.fenceMaster()
	close(refuse)
	refused := 0
	eventually(t, "some commands to be refused because of hold.max_bytes", func() bool { return env.counters().Refused["hold_bytes"] > 0 })
	env.switchMaster(b.Addr())
	for _, c := range clients {
		if reply := c.read(); strings.HasPrefix(reply, "-MASTERDOWN ") {
			refused++
		} else if reply != ok {
			t.Errorf("SET = %q, want OK or MASTERDOWN", reply)
		}
	}
	if refused == 0 || refused == len(clients) {
		t.Errorf("%d of %d clients were refused, want some but not all", refused, len(clients))
	}
}

// When hold.max_bytes is exceeded, clients with few held bytes stay held.
func TestHeldBytesLimitRefusesLargestFirst(t *testing.T) {
	env, a, b := newTwoNodeEnv(t, withLongFence, func(cfg *config.Config) {
		cfg.Hold.MaxWait, cfg.Hold.MaxBytes = config.Duration(10*testTimeout), 128<<10
		cfg.Listeners[0].Mode = config.Dedicated // so that no command waits behind another client's
	})
	a.Handle("GET", redistest.Hang)
	var small, large []*client
	sendGet := func(size int) *client {
		c := env.dial()
		c.sendCommand("GET", strings.Repeat("k", size))
		env.awaitCommand(a, "GET")
		return c
	}
	for range 3 {
		small = append(small, sendGet(20))
	}
	for range 4 {
		large = append(large, sendGet(60_000))
	}
	env.fenceMaster()
	a.CloseConns()
	eventually(t, "two commands to be refused", func() bool { return env.counters().Refused["hold_bytes"] == 2 })
	b.Handle("GET", redistest.Raw(bulk("v")))
	env.switchMaster(b.Addr())
	for _, c := range small {
		c.expect(bulk("v"))
	}
	refused := 0
	for _, c := range large {
		if got := c.read(); strings.HasPrefix(got, "-MASTERDOWN ") && strings.Contains(got, "hold.max_bytes") {
			refused++
		} else if got != bulk("v") {
			t.Errorf("GET = %q, want the value or a hold.max_bytes error", got)
		}
	}
	if refused != 2 {
		t.Errorf("%d of %d large commands were refused, want 2", refused, len(large))
	}
}

// With hold.max_wait set to 0, a client still waits for a new upstream to a master that is serving
// but slow.
func TestZeroMaxWaitDoesNotLimitDial(t *testing.T) {
	env, a, _ := newTwoNodeEnv(t, func(cfg *config.Config) { cfg.Hold.MaxWait = 0 })
	c := env.dial()
	c.doExpect(pong, "PING")
	gate := make(chan struct{})
	a.Handle("HELLO", redistest.Sequence(func(c *redistest.Conn, args []string) {
		select {
		case <-gate:
		case <-c.Done():
		}
		c.WriteRaw([]byte("%1\r\n$4\r\nrole\r\n$6\r\nmaster\r\n"))
	}))
	c.send(encodePipeline("MULTI"))
	env.awaitCommand(a, "HELLO")
	for range 3 { // ticks check for expired holds
		env.runOnLoop(env.proxy.loops[0], func(l *loop) { l.tick() })
	}
	close(gate)
	c.expect(ok)
}

// A client that sends more than maxInFlight commands before it reads is throttled and loses no
// reply.
func TestInFlightLimitThrottlesClient(t *testing.T) {
	suite.Slow(t)
	if testing.Short() {
		t.Skip("takes several seconds")
	}
	const commands = maxInFlight + 1<<18
	env := newTestEnv(t, startRedis(t).Addr)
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
	eventually(t, "the in-flight limit to be reached", func() bool {
		n := 0
		env.runOnLoop(env.proxy.loops[0], func(l *loop) { n = l.accounting().inFlight })
		return n >= maxInFlight || len(sent) > 0
	})
	got := 0
	for buf := make([]byte, 1<<20); got < commands*len(pong); {
		c.nc.SetReadDeadline(time.Now().Add(testTimeout))
		n, err := c.nc.Read(buf)
		if err != nil {
			t.Fatal(err)
		}
		got += n
	}
	if err := <-sent; err != nil || got != commands*len(pong) {
		t.Errorf("received %d bytes, want one PONG for each PING; send error: %v", got, err)
	}
}

// A listener retries an address that is in use, because the process that has it may be about to
// exit.
func TestListenerWaitsForItsAddress(t *testing.T) {
	occupant, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer occupant.Close()
	addr := occupant.Addr().String()
	env := newTestEnv(t, startRedis(t).Addr, func(cfg *config.Config) {
		second := cfg.Listeners[0]
		second.Address = addr
		cfg.Listeners = append(cfg.Listeners, second)
	})
	eventually(t, "the bind error to be reported", func() bool {
		st := env.proxy.Stats().Listeners[1]
		return !st.Bound && strings.Contains(st.Error, "address already in use") && st.Address == addr
	})
	env.dial().doExpect(pong, "PING")
	occupant.Close()
	eventually(t, "the listener to bind", func() bool {
		st := env.proxy.Stats().Listeners[1]
		return st.Bound && st.Error == ""
	})
	c := dialTo(t, addr)
	env.clients = append(env.clients, c)
	c.doExpect(pong, "PING")
	if st := env.proxy.Stats(); st.Listeners[1].Clients != 1 || st.Clients != 2 {
		t.Errorf("stats = %+v, want 2 clients, one of them on the second listener", st)
	}
}

// Covers all RESP3 types, attributes, and pushes between replies.
func TestRESP3FramesPassUnchanged(t *testing.T) {
	env, a, b := newTwoNodeEnv(t)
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
	c.doExpectPrefix("%7\r\n", "HELLO", "3")
	c.send(strings.Repeat(encodeCommand("BLPOP l 0"), len(frames)))
	for _, f := range frames {
		c.expect(pushed, f, pushed)
	}
	env.switchMaster(b.Addr())
	c.doExpect(ok, "SET", "k", "v")
}

// Each client belongs to one loop, and all loops get the same number.
func TestClientsAreSpreadEvenlyOverLoops(t *testing.T) {
	env := newTestEnv(t, startRedis(t).Addr, func(cfg *config.Config) { cfg.Limits.Loops = 4 })
	for range 40 {
		env.dial().doExpect(pong, "PING")
	}
	upstreams := 10
	if defaultListenerMode == config.Shared {
		upstreams = 2 // one shared upstream and one for the auth probe
	}
	for i, l := range env.proxy.loops {
		env.runOnLoop(l, func(l *loop) {
			if b := l.accounting(); b.sessions != 10 || b.upstreams != upstreams {
				t.Errorf("loop %d has %d clients and %d upstreams", i, b.sessions, b.upstreams)
			}
		})
	}
}

// On a shared upstream, other clients wait behind a client's commands, so at most maxSharedInFlight
// of them are in flight. Without another connection, the rest is sent later.
func TestSharedInFlightLimitPerClient(t *testing.T) {
	skipUnlessShared(t)
	disableStallRerouting(t)
	env, a, _ := newTwoNodeEnv(t)
	gate := env.gateCommand(a, "GET", redistest.Raw(bulk("v")))
	c, other := env.dial(), env.dial()
	pingTwice(c, other)
	env.runOnLoop(env.proxy.loops[0], func(l *loop) { l.pruneSpares(l.backends[0], true) })
	a.RefuseConns()
	const numCommands = 3000
	c.send(strings.Repeat(encodeCommand("GET k"), numCommands))
	eventually(t, "the in-flight limit to be reached", func() bool { return env.counters().InFlight >= maxSharedInFlight })
	if n := env.counters().InFlight; n != maxSharedInFlight {
		t.Errorf("InFlight = %d, want maxSharedInFlight", n)
	}
	other.sendCommand("PING")
	gate.open()
	other.expect(pong)
	for range numCommands {
		c.expect(bulk("v"))
	}
}

// A client keeps sending while its commands are answered one by one. Commands that cannot be sent
// yet must stay in its socket.
func TestInputBufferOfPipeliningClientIsBounded(t *testing.T) {
	skipUnlessShared(t)
	env, a, _ := newTwoNodeEnv(t)
	next := make(chan struct{})
	t.Cleanup(func() { close(next) })
	a.Handle("GET", func(c *redistest.Conn, _ []string) { <-next; c.WriteBulkString("v") })
	c := env.dial()
	c.send(strings.Repeat(encodeCommand("GET k"), 2000))
	env.awaitCommand(a, "GET")
	answered := env.counters().Answered
	for i := range uint64(60) {
		next <- struct{}{}
		eventually(t, "the next reply", func() bool { return env.counters().Answered > answered+i })
		c.send(strings.Repeat(encodeCommand("GET k"), 500))
		env.runOnLoop(env.proxy.loops[0], func(*loop) {})
		if in, _ := env.largestBuffers(); in > 2*sharedReadSize {
			t.Fatalf("%d bytes of input are buffered, want at most 2*sharedReadSize", in)
		}
	}
}

// Like Redis, holdfast closes a connection that sends HTTP. Otherwise a web page could make a
// browser send commands in a request body.
func TestHTTPRequestClosesClient(t *testing.T) {
	node := startRedis(t)
	env := newTestEnv(t, node.Addr)
	body := strings.Repeat("\n", 100_000) + "SET evil 1\r\n"
	for _, request := range []string{
		"POST / HTTP/1.1\r\nHost: localhost\r\n\r\n" + body,
		"GET / HTTP/1.1\r\nHost: localhost\r\n\r\n" + body,
		encodeCommand("pOsT /") + body,
	} {
		c := env.dial()
		c.send(encodeCommand("ECHO before"))
		c.expect(bulk("before"))
		c.nc.Write([]byte(request)) // the proxy may close the connection during this write
		for c.fillBuffer() == nil {
		}
		if strings.Contains(string(c.unreadInput), "+OK") {
			t.Errorf("request %q got the reply %q", truncateForLog(request), truncateForLog(string(c.unreadInput)))
		}
	}
	if got := env.doOnNode(node, "GET", "evil"); got != nil {
		t.Errorf("the body was executed: %v", got)
	}
	if n := env.counters().Closed["http"]; n != 3 {
		t.Errorf("Closed[http] = %d, want 3", n)
	}
}
