package health

import (
	"bufio"
	"context"
	"fmt"
	"net"
	"net/http"
	"net/netip"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/rs/zerolog"
)

// logLines is a log writer that delivers each line on a channel.
type logLines chan string

func (l logLines) Write(line []byte) (int, error) {
	l <- string(line)
	return len(line), nil
}

// waitFor returns the next line that contains substr.
func (l logLines) waitFor(t *testing.T, substr string) string {
	t.Helper()
	for {
		select {
		case line := <-l:
			if strings.Contains(line, substr) {
				return line
			}
		case <-time.After(10 * time.Second):
			t.Fatalf("timed out waiting for a log line containing %q", substr)
		}
	}
}

// startServer runs a server on address. The test's cleanup stops it and waits for Run to return.
func startServer(t *testing.T, address string) (*Server, logLines) {
	t.Helper()
	s, log := healthyFixture().server(), make(logLines, 100)
	s.address, s.log = address, zerolog.New(log)
	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan struct{})
	go func() {
		defer close(done)
		s.Run(ctx)
	}()
	t.Cleanup(func() {
		cancel()
		<-done
	})
	return s, log
}

// A process may be reloaded again before its own server has started.
func TestInheritedSocketCanBeHandedOverBeforeRun(t *testing.T) {
	first, log := startServer(t, "127.0.0.1:0")
	log.waitFor(t, "serving probes, metrics and status")
	second := healthyFixture().server()
	second.Inherit(first.ListenerFile())
	for range 2 {
		f := second.ListenerFile()
		if f == nil {
			t.Fatal("the second server has no socket to hand over")
		}
		f.Close()
	}
	second.listener.Load().Close()
}

func TestServerRetriesWhilePortIsInUse(t *testing.T) {
	occupied, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer occupied.Close()
	address := occupied.Addr().String()
	_, log := startServer(t, address)
	if line := log.waitFor(t, "retrying"); !strings.Contains(line, address) || !strings.Contains(line, "in use") || !strings.Contains(line, "redis_exporter") {
		t.Errorf("log line lacks the address or the cause: %s", line)
	}
	occupied.Close()
	log.waitFor(t, "serving probes, metrics and status")
	resp, err := http.Get("http://" + address + "/readyz")
	if err != nil {
		t.Fatal(err)
	}
	resp.Body.Close()
	if resp.StatusCode != http.StatusOK {
		t.Error(resp.Status)
	}
}

// dial waits until the server listens and connects to it.
func dial(t *testing.T, s *Server, log logLines) net.Conn {
	t.Helper()
	if s.boundAddr.Load() == nil {
		log.waitFor(t, "serving probes, metrics and status")
	}
	c, err := net.Dial("tcp", *s.boundAddr.Load())
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { c.Close() })
	if err := c.SetDeadline(time.Now().Add(10 * time.Second)); err != nil {
		t.Fatal(err)
	}
	return c
}

// checkHealthz requests /healthz on a new connection, like a container health check.
func checkHealthz(t *testing.T, s *Server, log logLines) {
	t.Helper()
	c := dial(t, s, log)
	fmt.Fprint(c, "GET /healthz HTTP/1.1\r\nHost: h\r\nConnection: close\r\n\r\n")
	if line, err := bufio.NewReader(c).ReadString('\n'); !strings.Contains(line, "200") {
		t.Errorf("GET /healthz = %q, %v; want 200", line, err)
	}
}

// Neither incomplete requests nor idle connections lock out a probe.
func TestIncompleteRequestsDoNotBlockProbes(t *testing.T) {
	s, log := startServer(t, "127.0.0.1:0")
	var first net.Conn
	for i := range 2 * maxConnsPerPeer {
		c := dial(t, s, log)
		if fmt.Fprint(c, "GET /healthz HTTP/1.1\r\nHost: h\r\nX: "); i == 0 {
			first = c
		}
	}
	checkHealthz(t, s, log)
	if n, err := first.Read(make([]byte, 1)); n != 0 || err == nil {
		t.Error("the oldest connection was not closed")
	}
	for range 2 * maxConnsPerPeer {
		c := dial(t, s, log)
		fmt.Fprint(c, "GET /healthz HTTP/1.1\r\nHost: h\r\n\r\n")
		if line, err := bufio.NewReader(c).ReadString('\n'); !strings.Contains(line, "200") {
			t.Errorf("keep-alive request = %q, %v; want 200", line, err)
		}
	}
	checkHealthz(t, s, log)
}

// Idle connections are evicted before those with a request in flight, mutating requests are never
// evicted, and remote peers cannot lock out local ones.
func TestConnLimiterEvictsIdleConnectionsFirst(t *testing.T) {
	limiter := connLimiter{conns: make(map[net.Conn]*trackedConn)}
	connect := func(from string) *fakeConn {
		c := &fakeConn{remoteAddr: net.TCPAddrFromAddrPort(netip.MustParseAddrPort(from))}
		limiter.onConnState(c, http.StateNew)
		return c
	}
	inFlight := connect("10.0.0.1:1")
	limiter.conns[inFlight].inFlight = true
	mutating := connect("10.0.0.1:0")
	limiter.conns[mutating].inFlight, limiter.conns[mutating].mutating = true, true
	idle := connect("10.0.0.1:2")
	for i := range maxConnsPerPeer - 2 {
		connect(fmt.Sprint("10.0.0.1:", 3+i))
	}
	if inFlight.closed || !idle.closed || len(limiter.conns) != maxConnsPerPeer {
		t.Errorf("%d connections; in-flight one closed = %v, want false; oldest idle one closed = %v, want true", len(limiter.conns), inFlight.closed, idle.closed)
	}
	for i := range 2 * maxConns {
		connect(fmt.Sprintf("10.0.%d.%d:1", 1+i/250, 1+i%250))
	}
	for i := range 2 * maxConnsPerPeer { // each has a request in flight that never finishes
		limiter.conns[connect(fmt.Sprint("10.0.0.1:", 100+i))].inFlight = true
	}
	if !inFlight.closed || mutating.closed {
		t.Errorf("oldest in-flight connection closed = %v, want true; mutating one closed = %v, want false", inFlight.closed, mutating.closed)
	}
	local := connect("127.0.0.1:1")
	connect("10.0.9.9:1")
	if local.closed || mutating.closed || len(limiter.conns) != maxConns-reservedLocalConns+1 {
		t.Errorf("%d connections; local one closed = %v, mutating one closed = %v; want both open", len(limiter.conns), local.closed, mutating.closed)
	}
}

// fakeConn is a net.Conn that only has a remote address and records Close.
type fakeConn struct {
	net.Conn
	remoteAddr net.Addr
	closed     bool
}

func (c *fakeConn) RemoteAddr() net.Addr { return c.remoteAddr }
func (c *fakeConn) Close() error         { c.closed = true; return nil }

// Request bodies are not read, whatever length is announced.
func TestBodiesAreNotRead(t *testing.T) {
	s, log := startServer(t, "127.0.0.1:0")
	for _, request := range []string{
		"GET /healthz HTTP/1.1\r\nHost: h\r\nContent-Length: 9223372036854775807\r\n\r\n",
		"GET /healthz HTTP/1.1\r\nHost: h\r\nTransfer-Encoding: chunked\r\n\r\nfffffffffffffff\r\n",
		"POST /switchover HTTP/1.1\r\nHost: localhost\r\nContent-Type: multipart/form-data; boundary=x\r\nContent-Length: 60000000\r\n\r\n--x\r\n",
		"POST /switchover HTTP/1.1\r\nHost: localhost\r\nContent-Type: application/x-www-form-urlencoded\r\nContent-Length: 60000000\r\n\r\nmaster=",
	} {
		c := dial(t, s, log)
		fmt.Fprint(c, request)
		resp, err := http.ReadResponse(bufio.NewReader(c), nil)
		if err != nil {
			t.Errorf("%.60q: %v", request, err)
			continue
		}
		if resp.Body.Close(); !resp.Close {
			t.Errorf("%.60q: the response does not close the connection", request)
		}
	}
}

// A flood of requests causes only a few computations.
func TestThrottledLimitsComputations(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		calls := 0
		p := throttled[int]{compute: func() int { calls++; return calls }}
		for range 1000 {
			p.get()
		}
		if calls != computeBurst {
			t.Errorf("a burst caused %d computations, want computeBurst", calls)
		}
		<-time.After(computeInterval) // synctest's fake clock
		if got := p.get(); got != computeBurst+1 {
			t.Errorf("get after computeInterval = %d, want a fresh value", got)
		}
	})
}

func TestIncompleteRequestDoesNotBlockShutdown(t *testing.T) {
	s, log := startServer(t, "127.0.0.1:0")
	c := dial(t, s, log)
	fmt.Fprint(c, "GET /healthz HT") // never completed; the test's cleanup waits for Run
}

// Neither /live streams nor requests that announce a body and never send it lock out other
// requests.
func TestLongLivedRequestsDoNotBlockProbes(t *testing.T) {
	for _, request := range []string{
		"GET /live HTTP/1.1\r\nHost: h\r\n\r\n",
		"POST /healthz HTTP/1.1\r\nHost: h\r\nContent-Length: 10\r\n\r\n",
	} {
		s, log := startServer(t, "127.0.0.1:0")
		for range 2 * maxConnsPerPeer {
			c := dial(t, s, log)
			fmt.Fprint(c, request)
			if _, err := bufio.NewReader(c).ReadString('\n'); err != nil {
				t.Errorf("%.20q: no response on an additional connection: %v", request, err)
			}
		}
		checkHealthz(t, s, log)
	}
}

// A probe on an accepted connection is served even if shutdown starts before it is read, so a
// reload never fails a probe.
func TestAcceptedProbeIsServedDuringShutdown(t *testing.T) {
	s, log := healthyFixture().server(), make(logLines, 100)
	s.address, s.log = "127.0.0.1:0", zerolog.New(log)
	ctx, cancel := context.WithCancel(t.Context())
	var wg sync.WaitGroup
	defer wg.Wait()
	defer cancel()
	wg.Go(func() { s.Run(ctx) })
	c := dial(t, s, log)
	checkHealthz(t, s, log) // accepted after c, so c has been accepted too
	graceDeadline := time.Now().Add(firstRequestGrace)
	cancel()
	for f := s.ListenerFile(); f != nil; f = s.ListenerFile() {
		f.Close()
	}
	fmt.Fprint(c, "GET /healthz HTTP/1.1\r\nHost: h\r\n\r\n")
	if line, err := bufio.NewReader(c).ReadString('\n'); !strings.Contains(line, "200") && time.Now().Before(graceDeadline) {
		t.Errorf("response = %q, %v; want 200", line, err)
	}
}
