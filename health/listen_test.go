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

// lines is a log that a test can wait for.
type lines chan string

func (l lines) Write(line []byte) (int, error) {
	l <- string(line)
	return len(line), nil
}

// await returns the next line that says this.
func (l lines) await(t *testing.T, what string) string {
	t.Helper()
	for {
		select {
		case line := <-l:
			if strings.Contains(line, what) {
				return line
			}
		case <-time.After(10 * time.Second):
			t.Fatalf("the log never says %q", what)
		}
	}
}

// running runs a server on address until the test's end, and waits for that.
func running(t *testing.T, address string) (*Server, lines) {
	t.Helper()
	s, log := calm().server(), make(lines, 100)
	s.address, s.log = address, zerolog.New(log)
	ctx, cancel := context.WithCancel(context.Background())
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		s.Run(ctx)
	}()
	t.Cleanup(func() {
		cancel()
		<-ended
	})
	return s, log
}

// A process may have a successor before it answers itself.
func TestSocketIsPassedOnBeforeItIsUsed(t *testing.T) {
	first, log := running(t, "127.0.0.1:0")
	log.await(t, "serving probes, metrics and status")
	second := calm().server()
	second.Inherit(first.Listening())
	for range 2 {
		f := second.Listening()
		if f == nil {
			t.Fatal("the second server has no socket to pass on")
		}
		f.Close()
	}
	second.open.Load().Close()
}

func TestPortInUse(t *testing.T) {
	taken, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer taken.Close()
	address := taken.Addr().String()
	_, log := running(t, address)
	if line := log.await(t, "trying again"); !strings.Contains(line, address) || !strings.Contains(line, "in use") {
		t.Errorf("the line does not say what is wrong: %s", line)
	}
	taken.Close()
	log.await(t, "serving probes, metrics and status")
	answer, err := http.Get("http://" + address + "/readyz")
	if err != nil {
		t.Fatal(err)
	}
	answer.Body.Close()
	if answer.StatusCode != http.StatusOK {
		t.Error(answer.Status)
	}
}

// dial connects to the server once it listens.
func dial(t *testing.T, s *Server, log lines) net.Conn {
	t.Helper()
	if s.bound.Load() == nil {
		log.await(t, "serving probes, metrics and status")
	}
	c, err := net.Dial("tcp", *s.bound.Load())
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { c.Close() })
	if err := c.SetDeadline(time.Now().Add(10 * time.Second)); err != nil {
		t.Fatal(err)
	}
	return c
}

// probe asks as a container's health check does, on a connection of its own.
func probe(t *testing.T, s *Server, log lines) {
	t.Helper()
	c := dial(t, s, log)
	fmt.Fprint(c, "GET /healthz HTTP/1.1\r\nHost: h\r\nConnection: close\r\n\r\n")
	if line, err := bufio.NewReader(c).ReadString('\n'); !strings.Contains(line, "200") {
		t.Errorf("a probe gets %q, %v", line, err)
	}
}

// TestUnfinishedQuestions, and connections on which nothing is asked, keep no probe out.
func TestUnfinishedQuestions(t *testing.T) {
	s, log := running(t, "127.0.0.1:0")
	var first net.Conn
	for i := range 2 * mostOfPeer {
		c := dial(t, s, log)
		if fmt.Fprint(c, "GET /healthz HTTP/1.1\r\nHost: h\r\nX: "); i == 0 {
			first = c
		}
	}
	probe(t, s, log)
	if n, err := first.Read(make([]byte, 1)); n != 0 || err == nil {
		t.Error("the oldest does not give way")
	}
	for range 2 * mostOfPeer {
		c := dial(t, s, log)
		fmt.Fprint(c, "GET /healthz HTTP/1.1\r\nHost: h\r\n\r\n")
		if line, err := bufio.NewReader(c).ReadString('\n'); !strings.Contains(line, "200") {
			t.Errorf("one that stays gets %q, %v", line, err)
		}
	}
	probe(t, s, log)
}

// TestDoor: who waits for an answer stays, and others keep nobody out who asks from
// this machine.
func TestDoor(t *testing.T) {
	d := door{guests: make(map[net.Conn]*guest)}
	come := func(from string) *visitor {
		v := &visitor{from: net.TCPAddrFromAddrPort(netip.MustParseAddrPort(from))}
		d.watch(v, http.StateNew)
		return v
	}
	patient := come("10.0.0.1:1")
	d.guests[patient].asked = true
	acting := come("10.0.0.1:0")
	d.guests[acting].asked, d.guests[acting].acting = true, true
	silent := come("10.0.0.1:2")
	for i := range mostOfPeer - 2 {
		come(fmt.Sprint("10.0.0.1:", 3+i))
	}
	if patient.closed || !silent.closed || len(d.guests) != mostOfPeer {
		t.Errorf("%d are there; closed are the one that waits %v, the oldest %v", len(d.guests), patient.closed, silent.closed)
	}
	for i := range 2 * mostConns {
		come(fmt.Sprintf("10.0.%d.%d:1", 1+i/250, 1+i%250))
	}
	for i := range 2 * mostOfPeer { // all of them are being answered, for ever
		d.guests[come(fmt.Sprint("10.0.0.1:", 100+i))].asked = true
	}
	if !patient.closed || acting.closed {
		t.Errorf("closed are the one that waited longest %v, the one that changes something %v", patient.closed, acting.closed)
	}
	mine := come("127.0.0.1:1")
	come("10.0.9.9:1")
	if mine.closed || acting.closed || len(d.guests) != mostConns-ownConns+1 {
		t.Errorf("%d are there; closed are the one of this machine %v, the one that changes something %v", len(d.guests), mine.closed, acting.closed)
	}
}

// visitor is a connection that is only looked at.
type visitor struct {
	net.Conn
	from   net.Addr
	closed bool
}

func (v *visitor) RemoteAddr() net.Addr { return v.from }
func (v *visitor) Close() error         { v.closed = true; return nil }

// TestBodiesAreNotRead, however long they are said to be.
func TestBodiesAreNotRead(t *testing.T) {
	s, log := running(t, "127.0.0.1:0")
	for _, question := range []string{
		"GET /healthz HTTP/1.1\r\nHost: h\r\nContent-Length: 9223372036854775807\r\n\r\n",
		"GET /healthz HTTP/1.1\r\nHost: h\r\nTransfer-Encoding: chunked\r\n\r\nfffffffffffffff\r\n",
		"POST /switchover HTTP/1.1\r\nHost: localhost\r\nContent-Type: multipart/form-data; boundary=x\r\nContent-Length: 60000000\r\n\r\n--x\r\n",
		"POST /switchover HTTP/1.1\r\nHost: localhost\r\nContent-Type: application/x-www-form-urlencoded\r\nContent-Length: 60000000\r\n\r\nmaster=",
	} {
		c := dial(t, s, log)
		fmt.Fprint(c, question)
		answer, err := http.ReadResponse(bufio.NewReader(c), nil)
		if err != nil {
			t.Errorf("%.60q: %v", question, err)
			continue
		}
		if answer.Body.Close(); !answer.Close {
			t.Errorf("%.60q: the connection is to go on", question)
		}
	}
}

// TestManyQuestions cost what a few do.
func TestManyQuestions(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		made := 0
		p := paced[int]{make: func() int { made++; return made }}
		for range 1000 {
			p.get()
		}
		if made != inARow {
			t.Errorf("made %d times at once", made)
		}
		<-time.After(makeEach) // of the bubble's clock
		if got := p.get(); got != inARow+1 {
			t.Errorf("later it is the one of before: %d", got)
		}
	})
}

func TestEndIsNotHeldUp(t *testing.T) {
	s, log := running(t, "127.0.0.1:0")
	c := dial(t, s, log)
	fmt.Fprint(c, "GET /healthz HT") // and never the rest: the test's end waits for Run
}

// TestWhoeverStaysKeepsNobodyOut: neither those who take the live page, nor those who
// announce a body and do not send it.
func TestWhoeverStaysKeepsNobodyOut(t *testing.T) {
	for _, question := range []string{
		"GET /live HTTP/1.1\r\nHost: h\r\n\r\n",
		"POST /healthz HTTP/1.1\r\nHost: h\r\nContent-Length: 10\r\n\r\n",
	} {
		s, log := running(t, "127.0.0.1:0")
		for range 2 * mostOfPeer {
			c := dial(t, s, log)
			fmt.Fprint(c, question)
			if _, err := bufio.NewReader(c).ReadString('\n'); err != nil {
				t.Errorf("%.20q: one more gets no answer: %v", question, err)
			}
		}
		probe(t, s, log)
	}
}

// TestProbeThatWasAcceptedIsAnswered, though the server ends before it is read: a reload fails no probe.
func TestProbeThatWasAcceptedIsAnswered(t *testing.T) {
	s, log := calm().server(), make(lines, 100)
	s.address, s.log = "127.0.0.1:0", zerolog.New(log)
	ctx, cancel := context.WithCancel(t.Context())
	var runs sync.WaitGroup
	defer runs.Wait()
	defer cancel()
	runs.Go(func() { s.Run(ctx) })
	c := dial(t, s, log)
	probe(t, s, log) // is accepted after c
	tooLate := time.Now().Add(lastCall)
	cancel()
	for f := s.Listening(); f != nil; f = s.Listening() {
		f.Close()
	}
	fmt.Fprint(c, "GET /healthz HTTP/1.1\r\nHost: h\r\n\r\n")
	if line, err := bufio.NewReader(c).ReadString('\n'); !strings.Contains(line, "200") && time.Now().Before(tooLate) {
		t.Errorf("it gets %q, %v", line, err)
	}
}
