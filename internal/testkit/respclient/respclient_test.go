package respclient

import (
	"errors"
	"io"
	"net"
	"os"
	"strings"
	"syscall"
	"testing"
	"testing/iotest"
	"time"
)

func TestFrames(t *testing.T) {
	for _, tt := range []struct{ in, want string }{
		{"+OK\r\n", "+OK"},
		{"-ERR no\r\n", "-ERR no"},
		{":-1\r\n", ":-1"},
		{"$3\r\na\rb\r\n", `"a\rb"`},
		{Bulk("\r\n+OK\r\n"), `"\r\n+OK\r\n"`},
		{"$0\r\n\r\n", `""`},
		{"$-1\r\n", "null"},
		{"*-1\r\n", "null"},
		{"_\r\n", "null"},
		{"*0\r\n", "*[]"},
		{Array(Bulk("a"), Array(Integer(1))), `*["a" *[:1]]`},
		{Push("+invalidate\r\n", "_\r\n"), ">[+invalidate null]"},
		{"%1\r\n+a\r\n:1\r\n", "%[+a :1]"},
		{"~5\r\n,1.5\r\n#t\r\n(7\r\n=5\r\ntxt:a\r\n!2\r\nno\r\n", "~[,1.5 #t (7 =txt:a !no]"},
		{"|1\r\n+ttl\r\n:1\r\n+OK\r\n", "+OK"},
		{"*2\r\n|1\r\n+ttl\r\n:1\r\n+a\r\n+b\r\n", "*[+a +b]"},
	} {
		twice := tt.in + tt.in
		for _, r := range []io.Reader{strings.NewReader(twice), iotest.OneByteReader(strings.NewReader(twice))} {
			var in []byte
			for range 2 {
				if frame, err := ReadFrame(r, &in); frame != tt.in || Decode(frame).String() != tt.want {
					t.Errorf("ReadFrame(%q) = %q, %v; want it decoded as %s", tt.in, frame, err, tt.want)
				}
			}
		}
	}
}

func TestBadFrames(t *testing.T) {
	for want, inputs := range map[error][]string{
		io.EOF:       {"", "+OK", "*1\r\n", "$2\r\nab\r", "|0\r\n"},
		ErrMalformed: {"+OK\n", "\r\n", "?\r\n", "?1\r\n", "$x\r\n", "$+1\r\n", "$9999999999\r\n", "*-2\r\n", "$1\r\nabc\r\n"},
	} {
		for _, in := range inputs {
			if frame, err := ReadFrame(strings.NewReader(in), new([]byte)); !errors.Is(err, want) {
				t.Errorf("ReadFrame(%q) = %q, %v; want %v", in, frame, err, want)
			}
		}
	}
}

func TestFramerResumes(t *testing.T) {
	var f Framer
	in := []byte("*2\r\n:1\r\n")
	f.Cut(&in)
	clear(in) // malformed, if it were scanned again
	in = append(in, ":2\r\n"...)
	if _, ok, err := f.Cut(&in); !ok || len(in) > 0 {
		t.Errorf("Cut left %q, %v; want a complete frame and no rest", in, err)
	}
}

// connPair returns a client and the server's end of its connection.
func connPair(t *testing.T) (*Conn, net.Conn) {
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer ln.Close()
	c, err := Dial(ln.Addr().String(), time.Minute)
	if err != nil {
		t.Fatal(err)
	}
	server, err := ln.Accept()
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { c.Close(); server.Close() })
	return c, server
}

func TestPipeline(t *testing.T) {
	c, server := connPair(t)
	var pushed Reply
	c.OnPush = func(r Reply) { pushed = r }
	io.WriteString(server, Push(Bulk("message"))+":7\r\n-ERR no\r\nrest")
	c.Queue("INCR", "k")
	if r, err := c.Do("GET", ""); r.Int() != 7 || !pushed.HasPrefix("message") {
		t.Errorf("Do = %s after push %s, %v; want :7 after a message", r, pushed, err)
	}
	if r, err := c.Receive(); !r.IsError() {
		t.Errorf("Receive = %s, %v; want an error reply", r, err)
	}
	if err := errors.Join(c.SendRaw("PING\r\n"), c.CloseWrite()); err != nil {
		t.Fatal(err)
	}
	if got, err := io.ReadAll(server); string(got) != "*2\r\n$4\r\nINCR\r\n$1\r\nk\r\n*2\r\n$3\r\nGET\r\n$0\r\n\r\nPING\r\n" {
		t.Errorf("sent %q, %v", got, err)
	}
	server.Close()
	if rest, err := io.ReadAll(c); string(rest) != "rest" {
		t.Errorf("remaining data = %q, %v; want rest", rest, err)
	}
}

func TestTimeoutAndReset(t *testing.T) {
	c, server := connPair(t)
	if readable, err := c.AwaitData(time.Millisecond); readable || err != nil {
		t.Errorf("AwaitData = %v, %v; want false, nil", readable, err)
	}
	io.WriteString(server, "+O")
	if readable, err := c.AwaitData(time.Minute); !readable {
		t.Error(err)
	}
	c.Timeout = time.Millisecond
	if _, err := c.Frame(); !errors.Is(err, os.ErrDeadlineExceeded) || string(c.Buffered()) != "+O" {
		t.Errorf("Frame buffered %q, %v; want +O and a timeout", c.Buffered(), err)
	}
	c.Timeout = time.Minute
	io.WriteString(server, "K\r\n")
	if frame, err := c.Frame(); frame != "+OK\r\n" {
		t.Errorf("Frame = %q, %v; want +OK", frame, err)
	}
	c.Reset()
	if _, err := io.ReadAll(server); !errors.Is(err, syscall.ECONNRESET) {
		t.Errorf("read after Reset: %v, want ECONNRESET", err)
	}
}
