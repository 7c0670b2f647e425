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

// logLines is a log that a test can wait for.
type logLines chan string

func (l logLines) Write(line []byte) (int, error) {
	l <- string(line)
	return len(line), nil
}

// waitFor returns the next line that says this.
func (l logLines) waitFor(t *testing.T, substr string) string {
	t.Helper()
	for {
		select {
		case line := <-l:
			if strings.Contains(line, substr) {
				return line
			}
		case <-time.After(10 * time.Second):
			t.Fatalf("the log never says %q", substr)
		}
	}
}

// startServer runs a server on address until the test's end, and waits for that.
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

// A process may have a successor before it answers itself.
func TestInheritedSocketCanBeHandedOverBeforeRun(t *testing.T) {
	first, log := startServer(t, "127.0.0.1:0")
	log.waitFor(t, "serving probes, metrics and status")
	second := healthyFixture().server()
	second.Inherit(first.Listening())
	for range 2 {
		f := second.Listening()
		if f == nil {
			t.Fatal("the second server has no socket to pass on")
		}
		f.Close()
	}
	second.listener.Load().Close()
}

func TestPortInUse(t *testing.T) {
	occupied, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer occupied.Close()
	address := occupied.Addr().String()
	_, log := startServer(t, address)
	if line := log.waitFor(t, "trying again"); !strings.Contains(line, address) || !strings.Contains(line, "in use") {
		t.Errorf("the line does not say what is wrong: %s", line)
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

// dial connects to the server once it listens.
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

// checkHealthz asks as a container's health check does, on a connection of its own.
func checkHealthz(t *testing.T, s *Server, log logLines) {
	t.Helper()
	c := dial(t, s, log)
	fmt.Fprint(c, "GET /healthz HTTP/1.1\r\nHost: h\r\nConnection: close\r\n\r\n")
	if line, err := bufio.NewReader(c).ReadString('\n'); !strings.Contains(line, "200") {
		t.Errorf("a probe gets %q, %v", line, err)
	}
}

// TestIncompleteRequestsDoNotBlockProbes, and connections on which nothing is asked, keep no probe out.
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
		t.Error("the oldest does not give way")
	}
	for range 2 * maxConnsPerPeer {
		c := dial(t, s, log)
		fmt.Fprint(c, "GET /healthz HTTP/1.1\r\nHost: h\r\n\r\n")
		if line, err := bufio.NewReader(c).ReadString('\n'); !strings.Contains(line, "200") {
			t.Errorf("one that stays gets %q, %v", line, err)
		}
	}
	checkHealthz(t, s, log)
}

// TestConnLimiterEviction: who waits for an answer stays, and others keep nobody out who asks from
// this machine.
func TestConnLimiterEviction(t *testing.T) {
	limiter := connLimiter{conns: make(map[net.Conn]*trackedConn)}
	connect := func(from string) *fakeConn {
		v := &fakeConn{remoteAddr: net.TCPAddrFromAddrPort(netip.MustParseAddrPort(from))}
		limiter.onConnState(v, http.StateNew)
		return v
	}
	waiting := connect("10.0.0.1:1")
	limiter.conns[waiting].inFlight = true
	mutating := connect("10.0.0.1:0")
	limiter.conns[mutating].inFlight, limiter.conns[mutating].mutating = true, true
	idle := connect("10.0.0.1:2")
	for i := range maxConnsPerPeer - 2 {
		connect(fmt.Sprint("10.0.0.1:", 3+i))
	}
	if waiting.closed || !idle.closed || len(limiter.conns) != maxConnsPerPeer {
		t.Errorf("%d are there; closed are the one that waits %v, the oldest %v", len(limiter.conns), waiting.closed, idle.closed)
	}
	for i := range 2 * maxConns {
		connect(fmt.Sprintf("10.0.%d.%d:1", 1+i/250, 1+i%250))
	}
	for i := range 2 * maxConnsPerPeer { // all of them are being answered, for ever
		limiter.conns[connect(fmt.Sprint("10.0.0.1:", 100+i))].inFlight = true
	}
	if !waiting.closed || mutating.closed {
		t.Errorf("closed are the one that waited longest %v, the one that changes something %v", waiting.closed, mutating.closed)
	}
	local := connect("127.0.0.1:1")
	connect("10.0.9.9:1")
	if local.closed || mutating.closed || len(limiter.conns) != maxConns-reservedLocalConns+1 {
		t.Errorf("%d are there; closed are the one of this machine %v, the one that changes something %v", len(limiter.conns), local.closed, mutating.closed)
	}
}

// fakeConn is a connection that is only looked at.
type fakeConn struct {
	net.Conn
	remoteAddr net.Addr
	closed     bool
}

func (v *fakeConn) RemoteAddr() net.Addr { return v.remoteAddr }
func (v *fakeConn) Close() error         { v.closed = true; return nil }

// TestBodiesAreNotRead, however long they are said to be.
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
			t.Errorf("%.60q: the connection is to go on", request)
		}
	}
}

// TestThrottledLimitsComputations cost what a few do.
func TestThrottledLimitsComputations(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		calls := 0
		p := throttled[int]{compute: func() int { calls++; return calls }}
		for range 1000 {
			p.get()
		}
		if calls != computeBurst {
			t.Errorf("made %d times at once", calls)
		}
		<-time.After(computeInterval) // of the bubble's clock
		if got := p.get(); got != computeBurst+1 {
			t.Errorf("later it is the one of before: %d", got)
		}
	})
}

func TestIncompleteRequestDoesNotBlockShutdown(t *testing.T) {
	s, log := startServer(t, "127.0.0.1:0")
	c := dial(t, s, log)
	fmt.Fprint(c, "GET /healthz HT") // and never the rest: the test's end waits for Run
}

// TestLongLivedRequestsDoNotBlockProbes: neither those who take the live page, nor those who
// announce a body and do not send it.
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
				t.Errorf("%.20q: one more gets no answer: %v", request, err)
			}
		}
		checkHealthz(t, s, log)
	}
}

// TestAcceptedProbeIsServedDuringShutdown, though the server ends before it is read: a reload fails no probe.
func TestAcceptedProbeIsServedDuringShutdown(t *testing.T) {
	s, log := healthyFixture().server(), make(logLines, 100)
	s.address, s.log = "127.0.0.1:0", zerolog.New(log)
	ctx, cancel := context.WithCancel(t.Context())
	var wg sync.WaitGroup
	defer wg.Wait()
	defer cancel()
	wg.Go(func() { s.Run(ctx) })
	c := dial(t, s, log)
	checkHealthz(t, s, log) // is accepted after c
	graceDeadline := time.Now().Add(firstRequestGrace)
	cancel()
	for f := s.Listening(); f != nil; f = s.Listening() {
		f.Close()
	}
	fmt.Fprint(c, "GET /healthz HTTP/1.1\r\nHost: h\r\n\r\n")
	if line, err := bufio.NewReader(c).ReadString('\n'); !strings.Contains(line, "200") && time.Now().Before(graceDeadline) {
		t.Errorf("it gets %q, %v", line, err)
	}
}
