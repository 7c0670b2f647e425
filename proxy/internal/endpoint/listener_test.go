package endpoint

import (
	"bytes"
	"io"
	"net"
	"strings"
	"testing"
	"testing/iotest"
	"time"

	"holdfast/internal/testkit/respclient"
	"holdfast/proxy/internal/proxyheader"
	"holdfast/resp"
)

// badInput maps input to the reason in its protocol error. Several of these make redcon's own
// parser panic, spin or wait for gigabytes.
var badInput = map[string]string{
	"*1\r\n$9223372036854775807\r\n":            "invalid bulk length",
	"*9223372036854775807\r\n":                  "invalid multibulk length",
	"*1\r\n$-2\r\n":                             "invalid bulk length",
	"*33\r\n":                                   "invalid multibulk length",
	"*2\r\n$4\r\nPING\r\n$4097\r\n":             "invalid bulk length",
	"*1\r\n:1\r\n":                              "expected '$', got ':'",
	"*1\r\n$4\r\nPINGxx":                        "invalid CRLF in request",
	"PING \"a\r\n":                              "unbalanced quotes in request",
	"PING" + strings.Repeat(" a", 32) + "\r\n":  "too big inline request",
	"'" + strings.Repeat("a", 4100) + "\n":      "too big inline request",
	strings.Repeat("a", 4097):                   "too big inline request",
	respclient.Request("SET", "k", oneMegabyte): "invalid bulk length",
}

var oneMegabyte = strings.Repeat("v", 1<<20)

func TestBadInputGetsAnErrorAtOnce(t *testing.T) {
	t.Parallel()
	s := startServer(t, "")
	other := s.dial()
	for input, reason := range badInput {
		c := s.dial()
		c.expect("PING\r\n"+input, "+PONG\r\n", "-ERR Protocol error: "+reason+"\r\n")
		c.expectClosed()
		other.expect("PING\r\n", "+PONG\r\n")
	}
}

// Each empty line that redcon reads by itself makes its parser recurse once more.
func TestEmptyRequestsAreSkipped(t *testing.T) {
	t.Parallel()
	s := startServer(t, "")
	nc := &scriptedConn{in: iotest.OneByteReader(strings.NewReader(strings.Repeat("\n", 2_000_000) + "*0\r\n*-1\r\n \r\nPING\r\n"))}
	if <-s.add(nc); nc.out.String() != "+PONG\r\n" {
		t.Errorf("replies: %.100q", nc.out.String())
	}
}

func TestProxyHeaderIsNotACommand(t *testing.T) {
	t.Parallel()
	s := startServer(t, "")
	for i, header := range []string{"PROXY TCP4 192.0.2.7 10.0.0.1 40000 6379\r\n", "\r\n\r\n\x00\r\nQUIT\n\x20\x00\x00\x00"} {
		c := s.dial()
		c.expect(header+"PING\r\n", proxyheader.TextUnexpected)
		if c.expectClosed(); s.proxyHeaders.Load() != int64(i+1) {
			t.Errorf("%q was not reported", header)
		}
	}
}

func TestLargeRequestsShareALimit(t *testing.T) {
	t.Parallel()
	s := startServer(t, "")
	args := []string{"CLIENT", "TRACKING"}
	for len(args) < maxArgs {
		args = append(args, oneMegabyte[:maxArgSize])
	}
	request := respclient.Request(args...)
	var clients []*testClient
	for range maxLargeBytes / (len(request) - freeBytes) {
		clients = append(clients, s.dial())
		clients[len(clients)-1].expect(request, "+OK\r\n")
	}
	refused, subscriber := s.dial(), s.dial()
	refused.expect(request, textOutOfMemory)
	refused.Close()
	refused.awaitRelease()
	for i := 0; ; i++ {
		if r, err := subscriber.Do("SUBSCRIBE", string(rune('0'+i))+oneMegabyte[:maxArgSize-1]); err != nil || r.IsError() {
			if err != nil || !strings.Contains(textOutOfMemory, r.Text) {
				t.Errorf("subscription %d: %v, %v", i, r, err)
			}
			break
		}
	}
	s.dial().expect("PING\r\n", "+PONG\r\n")
	for _, c := range []*testClient{clients[0], subscriber} {
		c.Close()
		c.awaitRelease()
	}
	s.dial().expect(request, "+OK\r\n")
}

// scriptedConn is a connection whose input is known in advance. It has no addresses, like a socket
// that was reset before it was accepted.
type scriptedConn struct {
	net.Conn
	in  io.Reader
	out bytes.Buffer
}

func (c *scriptedConn) Read(p []byte) (int, error)       { return c.in.Read(p) }
func (c *scriptedConn) Write(p []byte) (int, error)      { return c.out.Write(p) }
func (c *scriptedConn) Close() error                     { return nil }
func (c *scriptedConn) LocalAddr() net.Addr              { return nil }
func (c *scriptedConn) RemoteAddr() net.Addr             { return nil }
func (c *scriptedConn) SetReadDeadline(time.Time) error  { return nil }
func (c *scriptedConn) SetWriteDeadline(time.Time) error { return nil }

// FuzzListener sends arbitrary input through the listener to redcon and the commands. The server
// must finish, and send whole replies that do not depend on how the input was split.
func FuzzListener(f *testing.F) {
	for input := range badInput {
		f.Add([]byte(input[:min(len(input), 5000)]))
	}
	for _, words := range []string{"HELLO 3 AUTH a b SETNAME c", "AUTH a", "SENTINEL MASTERS", "SENTINEL REPLICAS mymaster", "SUBSCRIBE a b", "PUNSUBSCRIBE", "CLIENT SETINFO lib-name a", "INFO", "ROLE", "QUIT"} {
		f.Add([]byte(words + "\r\n\r\n" + respclient.Request(strings.Fields(words)...) + "*0\r\n*1\r\n$0\r\n\r\nPING 'a b'\n"))
	}
	s := startServer(f, "")
	f.Fuzz(func(t *testing.T, input []byte) {
		var outputs [2][]byte
		for i, in := range []io.Reader{bytes.NewReader(input), iotest.OneByteReader(bytes.NewReader(input))} {
			nc := &scriptedConn{in: in}
			s.added.Store(0) // HELLO reports the id
			select {
			case <-s.add(nc):
			case <-time.After(testTimeout):
				t.Fatal("the server has not finished")
			}
			outputs[i] = nc.out.Bytes()
		}
		if !bytes.Equal(outputs[0], outputs[1]) && !proxyheader.Begins(input) { // a header is recognized only in one piece
			t.Errorf("in one piece: %q\nbyte by byte: %q", outputs[0], outputs[1])
		}
		var scanner resp.Reply
		for rest := outputs[0]; len(rest) > 0; {
			n, done, err := scanner.Scan(rest)
			if err != nil || !done {
				t.Fatalf("malformed reply %q: %v", rest, err)
			}
			rest = rest[n:]
		}
	})
}
