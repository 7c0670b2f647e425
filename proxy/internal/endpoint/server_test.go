package endpoint

import (
	"context"
	"io"
	"net"
	"net/netip"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"go.uber.org/goleak"

	"holdfast/internal/testkit/respclient"
)

const testTimeout = 20 * time.Second

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

var testTopology = Topology{
	Master:    Address{"redis.example.com", "6379"},
	Replicas:  []Address{{"2001:db8::1", "6380"}},
	Sentinels: []Address{{"10.0.0.1", "26380"}},
}

// testServer is a running Server. When the test ends, it must have released every client and all
// reserved memory.
type testServer struct {
	*Server
	t                 testing.TB
	ln                net.Listener
	stop              func()
	added, unreleased atomic.Int64
	proxyHeaders      atomic.Int64
}

func startServer(t testing.TB, password string) *testServer {
	s := &testServer{t: t}
	cfg := Config{
		Master:        "mymaster",
		Topology:      func(netip.Addr) (Topology, error) { return testTopology, nil },
		OnProxyHeader: func(netip.AddrPort) { s.proxyHeaders.Add(1) },
	}
	if password != "" {
		cfg.CheckPassword = func(user, pass []byte) bool { return string(user) == "default" && string(pass) == password }
	}
	s.Server = New(cfg)
	var err error
	if s.ln, err = net.Listen("tcp", "127.0.0.1:0"); err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(context.Background())
	var running sync.WaitGroup
	running.Go(func() { s.Run(ctx) })
	s.stop = func() { cancel(); running.Wait() }
	t.Cleanup(func() {
		s.ln.Close()
		if s.stop(); s.unreleased.Load() != 0 || s.shared.largeBytes.Load() != 0 {
			t.Errorf("%d clients and %d bytes were not released", s.unreleased.Load(), s.shared.largeBytes.Load())
		}
	})
	return s
}

// add serves nc, and closes the returned channel when the server has released it.
func (s *testServer) add(nc net.Conn) <-chan struct{} {
	released := make(chan struct{})
	s.unreleased.Add(1)
	s.Add(nc, uint64(s.added.Add(1)), netip.MustParseAddrPort("192.0.2.7:40000"), func() { s.unreleased.Add(-1); close(released) })
	return released
}

type testClient struct {
	*respclient.Conn
	t        testing.TB
	released <-chan struct{}
}

func (s *testServer) dial() *testClient {
	s.t.Helper()
	c, err := respclient.Dial(s.ln.Addr().String(), testTimeout)
	if err != nil {
		s.t.Fatal(err)
	}
	s.t.Cleanup(func() { c.Close() })
	nc, err := s.ln.Accept()
	if err != nil {
		s.t.Fatal(err)
	}
	return &testClient{c, s.t, s.add(nc)}
}

// expect sends raw input and checks the replies.
func (c *testClient) expect(input string, replies ...string) {
	c.t.Helper()
	if err := c.SendRaw(input); err != nil {
		c.t.Fatalf("sending %.80q: %v", input, err)
	}
	for _, want := range replies {
		if got, err := c.Frame(); got != want {
			c.t.Fatalf("%.80q:\ngot  %.400q (%v)\nwant %.400q", input, got, err, want)
		}
	}
}

func (c *testClient) expectClosed() {
	c.t.Helper()
	_ = c.SetReadDeadline(time.Now().Add(testTimeout))
	if rest, err := io.ReadAll(c); len(rest) > 0 || err != nil {
		c.t.Fatalf("got %q and %v instead of EOF", rest, err)
	}
}

func (c *testClient) awaitRelease() {
	c.t.Helper()
	select {
	case <-c.released:
	case <-time.After(testTimeout):
		c.t.Fatal("the server has not closed the client")
	}
}

// withFakeClock runs test against a server whose clients use unbuffered in-memory connections.
func withFakeClock(t *testing.T, test func(t *testing.T, s *Server, dial func() *testClient, stop func())) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := New(Config{Master: "mymaster"})
		ctx, cancel := context.WithCancel(t.Context())
		var running sync.WaitGroup
		running.Go(func() { s.Run(ctx) })
		stop := func() { cancel(); running.Wait() }
		defer stop()
		test(t, s, func() *testClient {
			clientEnd, serverEnd := net.Pipe()
			s.Add(serverEnd, 1, netip.AddrPort{}, func() {})
			return &testClient{Conn: respclient.New(clientEnd, testTimeout), t: t}
		}, stop)
	})
}

// expectClientsAfter advances the fake clock and checks the number of clients.
func expectClientsAfter(t *testing.T, s *Server, d time.Duration, want int) {
	t.Helper()
	time.Sleep(d)
	if synctest.Wait(); s.Stats().Clients != want {
		t.Fatalf("%d clients, want %d", s.Stats().Clients, want)
	}
}

func TestDrainClosesBetweenCommands(t *testing.T) {
	withFakeClock(t, func(t *testing.T, s *Server, dial func() *testClient, _ func()) {
		idle, busy := dial(), dial()
		time.Sleep(time.Minute)
		s.Drain()
		for _, clients := range []int{2, 1, 1, 1} {
			expectClientsAfter(t, s, 200*time.Millisecond, clients)
			busy.expect("PING\r\n", "+PONG\r\n")
		}
		expectClientsAfter(t, s, 200*time.Millisecond, 0)
		idle.expectClosed()
		busy.expectClosed()
	})
}

func TestDrainWaitsForAPartialCommand(t *testing.T) {
	withFakeClock(t, func(t *testing.T, s *Server, dial func() *testClient, _ func()) {
		slow, stuck := dial(), dial()
		slow.expect("PI")
		stuck.expect("PI")
		time.Sleep(time.Minute)
		s.Drain()
		expectClientsAfter(t, s, 900*time.Millisecond, 2)
		slow.expect("NG\r\n", "+PONG\r\n")
		expectClientsAfter(t, s, 100*time.Millisecond, 0)
	})
}

// A client that has just connected can finish its first commands, however late in the drain it
// arrives.
func TestDrainWaitsForNewClients(t *testing.T) {
	withFakeClock(t, func(t *testing.T, s *Server, dial func() *testClient, _ func()) {
		for range 2 {
			c := dial()
			s.Drain()
			time.Sleep(2900 * time.Millisecond)
			c.expect("PING\r\n", "+PONG\r\n")
			expectClientsAfter(t, s, 100*time.Millisecond, 0)
		}
	})
}

func TestStoppingWaitsOnlyForReplies(t *testing.T) {
	withFakeClock(t, func(t *testing.T, _ *Server, dial func() *testClient, stop func()) {
		idle, notReading := dial(), dial()
		notReading.expect("PING\r\n")
		start := time.Now()
		if stop(); time.Since(start) != quietPeriod {
			t.Errorf("stopped after %v", time.Since(start))
		}
		idle.expectClosed()
	})
}

func TestOnlyClientsThatDoNotReadTimeOut(t *testing.T) {
	withFakeClock(t, func(t *testing.T, s *Server, dial func() *testClient, _ func()) {
		idle, notReading := dial(), dial()
		notReading.expect("PING\r\n")
		expectClientsAfter(t, s, writeTimeout, 1)
		time.Sleep(24 * time.Hour)
		idle.expect("PING\r\n", "+PONG\r\n")
	})
}

func TestClientsAreListedAndClosed(t *testing.T) {
	t.Parallel()
	s := startServer(t, "")
	named, other := s.dial(), s.dial()
	const input = "CLIENT SETNAME app\r\nCLIENT SETINFO LIB-NAME lib\r\n"
	named.expect(input, "+OK\r\n", "+OK\r\n")
	closed := s.CloseIf(func(c Client) bool {
		return c.Name == "app" && c.Library == "lib" && c.Commands == 2 && c.BytesIn == uint64(len(input)) && c.Local.IsLoopback() && c.Peer.Port() == 40000
	})
	if closed != 1 {
		t.Fatalf("closed %d of %+v", closed, s.Clients())
	}
	named.expectClosed()
	named.awaitRelease()
	if got, want := s.Stats(), (Stats{Clients: 1, Connections: 2, Commands: 2, BytesIn: uint64(len(input)), BytesOut: 10}); got != want {
		t.Errorf("stats: %+v, want %+v", got, want)
	}
	other.expect("PING\r\n", "+PONG\r\n")
}
