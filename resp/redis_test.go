package resp

import (
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"strings"
	"testing"
	"time"

	"holdfast/internal/testkit/redistest"
	"holdfast/internal/testkit/suite"
)

// testServer is a real server, along with how its version handles malformed requests.
type testServer struct {
	addr       string
	valkey     bool // drops \xff from inline commands
	checksCRLF bool // validates the CRLF between arguments: Valkey 9 and recent patch releases of older versions
	laxQuotes  bool // allows quotes anywhere in a word: Valkey 9
}

// forEachServer runs test against each available server.
func forEachServer(t *testing.T, opts redistest.Options, test func(*testing.T, testServer)) {
	if testing.Short() {
		t.Skip("starts servers")
	}
	for _, opts.Server = range redistest.AvailableServers(t) {
		t.Run(opts.Server, func(t *testing.T) {
			s := testServer{addr: redistest.New(t, opts).Nodes[0].Addr}
			_, crlfErr := s.countReplies(t, []byte("*1\r\n$4\r\nPINGxx"))
			_, quotesErr := s.countReplies(t, []byte("ECHO \"a\"b\r\n"))
			s.valkey, s.checksCRLF, s.laxQuotes = strings.HasPrefix(opts.Server, "valkey"), crlfErr != "", quotesErr == ""
			test(t, s)
		})
	}
}

// roundTrip sends in on a new connection and returns everything that Redis sends before it closes
// the connection, after a protocol error or the end of the input.
func (s testServer) roundTrip(t *testing.T, in []byte) []byte {
	t.Helper()
	conn, err := net.Dial("tcp", s.addr)
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	conn.SetDeadline(time.Now().Add(10 * time.Second))
	c := conn.(*net.TCPConn)
	if _, err = c.Write(in); err == nil {
		err = c.CloseWrite()
	}
	var out []byte
	if err == nil {
		out, err = io.ReadAll(c)
	}
	if err != nil {
		t.Fatalf("%q: %v", in, err)
	}
	return out
}

// countReplies sends in and returns the number of requests that Redis answered, and the final
// protocol error, if any.
func (s testServer) countReplies(t *testing.T, in []byte) (answered int, protocolError string) {
	t.Helper()
	var r Reply
	for out := s.roundTrip(t, in); len(out) > 0; {
		n, done, err := r.Scan(out)
		if !done || err != nil {
			t.Fatalf("%q: reply %q: %v", in, out, err)
		}
		if protocolError != "" {
			t.Fatalf("%q: %q after a protocol error", in, out)
		}
		if text := string(out[:n]); strings.HasPrefix(text, "-ERR Protocol error") {
			protocolError = text
		} else {
			answered++
		}
		out = out[n:]
	}
	return answered, protocolError
}

// checkScannerAgrees checks that the scanner and Redis find the same number of requests and the
// same error in the input.
func (s testServer) checkScannerAgrees(t *testing.T, r Request, in []byte) {
	t.Helper()
	result := scanRequests(t, r, in)
	if result.err == errCRLF.Text() || result.err == errUnbalancedQuotes.Text() && s.laxQuotes {
		return
	}
	want := 0
	for _, frame := range result.frames {
		if !strings.Contains(frame, "empty=true") {
			want++
		}
	}
	if answered, err := s.countReplies(t, in); answered != want || err != result.err {
		t.Errorf("%.200q: Redis sent %d replies and error %q; scanner found %d requests and error %q", in, answered, err, want, result.err)
	}
}

func TestRequestMatchesRedis(t *testing.T) {
	forEachServer(t, redistest.Options{}, func(t *testing.T, s testServer) {
		for _, c := range append(requestCases, longLineCases()...) {
			s.checkScannerAgrees(t, Request{}, []byte(c.in))
		}
		for _, c := range badCRLFCases {
			if _, err := s.countReplies(t, []byte(c.in)); (err == errCRLF.Text()) != s.checksCRLF {
				t.Errorf("%q: checksCRLF is inconsistent with the server error: %s", c.in, err)
			}
		}
	})
}

func TestUnauthenticatedRequestMatchesRedis(t *testing.T) {
	forEachServer(t, redistest.Options{Password: "secret"}, func(t *testing.T, s testServer) {
		var r Request
		r.Unauthenticated(true)
		for _, c := range unauthenticatedCases {
			s.checkScannerAgrees(t, r, []byte(c.in))
		}
	})
}

// For randomly corrupted requests, the scanner finds the same requests and errors as Redis.
func TestCorruptedRequestMatchesRedis(t *testing.T) {
	suite.Slow(t)
	forEachServer(t, redistest.Options{}, func(t *testing.T, s testServer) {
		valid := []string{
			"*1\r\n$4\r\nPING\r\n", "*2\r\n$4\r\nECHO\r\n$3\r\nabc\r\n", "PING\r\n", "*0\r\n", "\r\n",
			"*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$12\r\n012345678901\r\n", "ECHO 'a \\' b'\r\n", "ECHO \"a\\x41 \\\" b\"\n",
		}
		const noise = "*$:-+0123459 \r\n\t\v\"'\\xaPG\xff"
		rnd := rand.New(rand.NewPCG(1, 2))
		for range 3000 {
			var in []byte
			for range 1 + rnd.IntN(4) {
				in = append(in, valid[rnd.IntN(len(valid))]...)
			}
			for range rnd.IntN(4) {
				at, c := rnd.IntN(len(in)), noise[rnd.IntN(len(noise))]
				switch rnd.IntN(3) {
				case 0:
					in[at] = c
				case 1:
					in = append(in[:at], in[at+1:]...)
				case 2:
					in = append(in[:at], append([]byte{c}, in[at:]...)...)
				}
				if len(in) == 0 {
					break
				}
			}
			s.checkScannerAgrees(t, Request{}, in)
			if t.Failed() {
				return
			}
		}
	})
}

// Args parses inline arguments the same way as Redis.
func TestArgsMatchesRedis(t *testing.T) {
	forEachServer(t, redistest.Options{}, func(t *testing.T, s testServer) {
		for _, word := range []string{
			`abc`, `"a b"`, `'a b'`, `a"b c"`, `a'b c'`, `"\n\r\t\b\a\q\\\""`, `'\n\'\\ '`, `"\x41\xfF\x4\xg1"`, `""`, `''`,
			"a\vb", "\v\fa", `"'"`, `'"'`, `\n`, `a\`, `"a\\"`, "\xff\xfe", `"\` + "\xff" + `"`,
		} {
			line := []byte("ECHO " + word + "\r\n")
			args := Args(nil, line)
			if len(args) != 2 {
				t.Errorf("Args(%q) = %q, want 2 arguments", line, args)
				continue
			}
			if s.valkey && strings.Contains(word, "\xff") {
				continue
			}
			if got, ok := String(s.roundTrip(t, line)); !ok || string(got) != string(args[1]) {
				t.Errorf("%q: Redis echoed %q, Args returned %q", line, got, args[1])
			}
		}
	})
}

// The scanner finds the type and the end of every kind of reply that Redis can produce.
func TestReplyScansAllRedisTypes(t *testing.T) {
	forEachServer(t, redistest.Options{Args: []string{"--enable-debug-command", "yes"}}, func(t *testing.T, s testServer) {
		in := []byte("HELLO 3\r\n")
		want := "%"
		for _, c := range []struct{ name, kinds string }{
			{"string", "$"}, {"integer", ":"}, {"double", ","}, {"null", "_"}, {"array", "*"}, {"set", "~"}, {"map", "%"},
			{"attrib", "$"}, {"push", ">$"}, {"verbatim", "="}, {"true", "#"}, {"false", "#"}, {"bignum", "("},
		} {
			in = fmt.Appendf(in, "DEBUG PROTOCOL %s\r\n", c.name)
			want += c.kinds
		}
		in = append(in, "HELLO 2\r\nGET none\r\nLRANGE none 0 -1\r\nMULTI\r\nBLPOP none 0\r\nEXEC\r\nNOSUCH\r\nPING\r\n"...)
		want += "*$*++*-+"
		out := s.roundTrip(t, in)
		for pieces := range allSplits(out) {
			result := scanReplies(t, pieces...)
			var got string
			for _, frame := range result.frames {
				got += frame[:1]
			}
			got = strings.Replace(got, "$$>", "$>$", 1) // since Redis 7.2 the push comes after the reply
			if got != want || result.pending || result.err != "" {
				t.Fatalf("replies %q: unexpected types %s or scan result %+v", out, got, result)
			}
		}
	})
}
