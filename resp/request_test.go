package resp

import (
	"bytes"
	"errors"
	"fmt"
	"iter"
	"reflect"
	"strings"
	"testing"
)

// scanResult is everything a scanner reports about an input. It must not depend on how the input is
// split.
type scanResult struct {
	frames  []string // each frame, with the properties reported for it
	err     string   // the full error text
	pending bool
}

// scanRequests feeds the pieces to one Request and checks its invariants after each call.
func scanRequests(t testing.TB, r Request, pieces ...[]byte) (result scanResult) {
	t.Helper()
	var offset, start, minEnd int // current offset, start of the current request, and its earliest end according to Need
	all := bytes.Join(pieces, nil)
	for _, p := range pieces {
		for len(p) > 0 {
			n, done, err := r.Scan(p)
			offset += n
			if err != nil {
				result.err = errorText(t, err)
				if _, _, again := r.Scan([]byte("*1\r\n")); again != err {
					t.Fatalf("Scan after error %v returned %v, want the same error", err, again)
				}
				return result
			}
			if !done && n != len(p) || done && r.Pending() || !done && !r.Pending() {
				t.Fatalf("Scan(%q) is inconsistent: n %d, done %v, pending %v", p, n, done, r.Pending())
			}
			if !done {
				minEnd = max(minEnd, offset+int(min(r.Need(), 1<<40)))
				break
			}
			if r.Need() != 0 || offset < minEnd {
				t.Fatalf("%q: Need implied at least %d bytes, but the request ended after %d", all, minEnd, offset)
			}
			frame := all[start:offset]
			result.frames = append(result.frames, fmt.Sprintf("%q %d empty=%v inline=%v", frame, r.Args(), r.Empty(), r.Inline()))
			checkArgs(t, frame, r.Args())
			start, minEnd = offset, 0
			p = p[n:]
		}
	}
	result.pending = r.Pending()
	return result
}

// checkArgs checks that Args and Name are consistent with the scanner's argument count.
func checkArgs(t testing.TB, frame []byte, count int) {
	t.Helper()
	args := Args(nil, frame)
	if len(args) != count {
		t.Fatalf("%q: scanner counted %d arguments, Args returned %q", frame, count, args)
	}
	if name := Name(frame); count == 0 && name != nil || count > 0 && (name == nil || !bytes.Equal(name, args[0])) {
		t.Fatalf("%q: Name = %q does not match Args = %q", frame, name, args)
	}
}

func errorText(t testing.TB, err error) string {
	t.Helper()
	var pe *ProtocolError
	if !errors.As(err, &pe) {
		t.Fatalf("got %T (%v), want a *ProtocolError", err, err)
	}
	if pe.Text() != "-ERR "+err.Error()+"\r\n" {
		t.Fatalf("Text = %q, want the error %q as an ERR reply", pe.Text(), err)
	}
	return pe.Text()
}

// allSplits yields p unsplit, byte by byte, and split in two at each offset.
func allSplits(p []byte) iter.Seq[[][]byte] {
	return func(yield func([][]byte) bool) {
		if !yield([][]byte{p}) || !yield(chunks(p, 1)) {
			return
		}
		for i := range p {
			if !yield([][]byte{p[:i], p[i:]}) {
				return
			}
		}
	}
}

func chunks(p []byte, size int) (pieces [][]byte) {
	for ; len(p) > size; p = p[size:] {
		pieces = append(pieces, p[:size])
	}
	return append(pieces, p)
}

// requestCase is an input and the way Redis parses it.
type requestCase struct {
	in        string
	argCounts []int  // argument count of each request; -1 is an empty request, which gets no reply
	err       string // without "-ERR Protocol error: "
	pending   bool   // the last request is incomplete
}

var requestCases = []requestCase{
	{in: ""},
	{in: "*1\r\n$4\r\nPING\r\n", argCounts: []int{1}},
	{in: "*2\r\n$4\r\nECHO\r\n$0\r\n\r\n", argCounts: []int{2}},
	{in: "*2\r\n$4\r\nECHO\r\n$12\r\nab\r\n$1\r\nc*1\r\r\n", argCounts: []int{2}},
	{in: "*1\r\n$4\r\nPING\r\n*1\r\n$4\r\nPING\r\nPING\r\n\r\n*0\r\nPING\r\n", argCounts: []int{1, 1, 1, -1, -1, 1}},
	{in: "*1\r\n$4\r\nPING\r\n*1\r\n$4\r\nPIN", argCounts: []int{1}, pending: true},
	{in: "*11\r\n" + strings.Repeat("$1\r\nx\r\n", 11), argCounts: []int{11}},
	{in: "*2\r\n$4\r\nECHO\r\n$120\r\n" + strings.Repeat("x", 120) + "\r\n", argCounts: []int{2}},

	// no arguments
	{in: "*0\r\n", argCounts: []int{-1}},
	{in: "*-1\r\n", argCounts: []int{-1}},
	{in: "*-10\r\n", argCounts: []int{-1}},
	{in: "*-9223372036854775808\r\n", argCounts: []int{-1}},
	{in: "\r\n", argCounts: []int{-1}},
	{in: "\n \n\t\v\f\r\r\n", argCounts: []int{-1, -1, -1}},

	// counts
	{in: "*", pending: true},
	{in: "*1\r", pending: true},
	{in: "*\r\n", err: "invalid multibulk length"},
	{in: "*-\r\n", err: "invalid multibulk length"},
	{in: "*-0\r\n", err: "invalid multibulk length"},
	{in: "*00\r\n", err: "invalid multibulk length"},
	{in: "*01\r\n", err: "invalid multibulk length"},
	{in: "*-01\r\n", err: "invalid multibulk length"},
	{in: "*+1\r\n", err: "invalid multibulk length"},
	{in: "* 1\r\n", err: "invalid multibulk length"},
	{in: "*1 \r\n", err: "invalid multibulk length"},
	{in: "*1\n\r\n", err: "invalid multibulk length"},
	{in: "*1a\r\n", err: "invalid multibulk length"},
	{in: "*1-\r\n", err: "invalid multibulk length"},
	{in: "*2147483647\r\n", pending: true},
	{in: "*2147483648\r\n", err: "invalid multibulk length"},
	{in: "*9223372036854775807\r\n", err: "invalid multibulk length"},
	{in: "*9223372036854775808\r\n", err: "invalid multibulk length"},
	{in: "*18446744073709551617\r\n", err: "invalid multibulk length"},
	{in: "*-9223372036854775809\r\n", err: "invalid multibulk length"},
	{in: "*100000000000000000000000000000000000001\r\n", err: "invalid multibulk length"},

	// missing '$'
	{in: "*1\r\nPING\r\n", err: "expected '$', got 'P'"},
	{in: "*1\r\n*1\r\n", err: "expected '$', got '*'"},
	{in: "*1\r\n4\r\nPING\r\n", err: "expected '$', got '4'"},
	{in: "*1\r\n\r\n", err: "expected '$', got ' '"},
	{in: "*1\r\n\r$1\r\nx\r\n", err: "expected '$', got ' '"},
	{in: "*1\r\n\n\r\n", err: "expected '$', got ' '"},
	{in: "*1\r\n\xff\r\n", err: "expected '$', got '\xff'"},
	{in: "*2\r\n$4\r\nECHO\r\n:1\r\n", err: "expected '$', got ':'"},
	{in: "*1\r\nP", pending: true},

	// sizes
	{in: "*1\r\n$", pending: true},
	{in: "*1\r\n$4\r", pending: true},
	{in: "*1\r\n$4\r\n", pending: true},
	{in: "*1\r\n$4\r\nPING", pending: true},
	{in: "*1\r\n$4\r\nPING\r", pending: true},
	{in: "*1\r\n$\r\n", err: "invalid bulk length"},
	{in: "*1\r\n$-1\r\n", err: "invalid bulk length"},
	{in: "*1\r\n$04\r\nPING\r\n", err: "invalid bulk length"},
	{in: "*1\r\n$4x\r\nPING\r\n", err: "invalid bulk length"},
	{in: "*1\r\n$536870912\r\n", pending: true},
	{in: "*1\r\n$536870913\r\n", err: "invalid bulk length"},
	{in: "*1\r\n$9223372036854775807\r\n", err: "invalid bulk length"},
	{in: "*2\r\n$4\r\nECHO\r\n$99999999999999999999\r\n", err: "invalid bulk length"},

	// inline
	{in: "PING\r\n", argCounts: []int{1}},
	{in: "PING\nPING\r\n", argCounts: []int{1, 1}},
	{in: " \tPING  x\ty\r\n", argCounts: []int{3}},
	{in: "$1\r\n", argCounts: []int{1}},
	{in: "PI\vNG\r\n", argCounts: []int{1}},
	{in: "\vPING\f\r\n", argCounts: []int{1}},
	{in: "PI\rNG\r\n", argCounts: []int{2}},
	{in: "\"PING\"\v\r\n", argCounts: []int{1}},
	{in: "\"\" x\r\n", argCounts: []int{2}},
	{in: "ECHO \"a b\\\"c\\\\\" 'd \\' \\\\ '\r\n", argCounts: []int{3}},
	{in: "ECHO x\"a b\" y'c d'\r\n", argCounts: []int{3}},
	{in: "ECHO \"\\x41\\xZZ\\n\"\r\n", argCounts: []int{2}},
	{in: "PING", pending: true},
	{in: "\"PING\"", pending: true},
	{in: "\"PING\"x", pending: true},
	{in: "PING\x00\r\nPING\r\n", pending: true},
	{in: "\"PING\r\n", err: "unbalanced quotes in request"},
	{in: "'PING\r\n", err: "unbalanced quotes in request"},
	{in: "\"PING\\\r\n", err: "unbalanced quotes in request"},
	{in: "\"PING\\\"\r\n", err: "unbalanced quotes in request"},
	{in: "'PING\\'\r\n", err: "unbalanced quotes in request"},
	{in: "\"PING\"x\r\n", err: "unbalanced quotes in request"},
	{in: "'PING'\"x\"\r\n", err: "unbalanced quotes in request"},
	{in: "PING\r\nECHO \"\r\n", argCounts: []int{1}, err: "unbalanced quotes in request"},
}

// badCRLFCases are rejected with Valkey's error message. Redis accepts them, because it does not
// check the bytes where it expects a CRLF.
var badCRLFCases = []requestCase{
	{in: "*1\rx$4\r\nPING\r\n", err: "invalid CRLF in request"},
	{in: "*1\r\n$4\rxPING\r\n", err: "invalid CRLF in request"},
	{in: "*1\r\n$4\r\nPINGxx", err: "invalid CRLF in request"},
	{in: "*1\r\n$4\r\nPINGx\n", err: "invalid CRLF in request"},
	{in: "*1\r\n$4\r\nPING\rx", err: "invalid CRLF in request"},
	{in: "*1\r\n$4\r\nPINGS\r\n", err: "invalid CRLF in request"},
	{in: "*0\rx", err: "invalid CRLF in request"},
}

var unauthenticatedCases = []requestCase{
	{in: "*10\r\n" + strings.Repeat("$1\r\nx\r\n", 10), argCounts: []int{10}},
	{in: "*11\r\n", err: "unauthenticated multibulk length"},
	{in: "*2147483648\r\n", err: "invalid multibulk length"},
	{in: "*1\r\n$16384\r\n", pending: true},
	{in: "*1\r\n$16385\r\n", err: "unauthenticated bulk length"},
	{in: "*1\r\n$536870913\r\n", err: "invalid bulk length"},
	{in: strings.Repeat("x ", 30) + "\r\n", argCounts: []int{30}},
}

func (c requestCase) check(t *testing.T, r Request) {
	t.Helper()
	for pieces := range allSplits([]byte(c.in)) {
		result := scanRequests(t, r, pieces...)
		var wantErr string
		if c.err != "" {
			wantErr = "-ERR Protocol error: " + c.err + "\r\n"
		}
		if result.err != wantErr || result.pending != c.pending || len(result.frames) != len(c.argCounts) {
			t.Fatalf("%q split as %q: unexpected result %+v", c.in, pieces, result)
		}
		for i, args := range c.argCounts {
			wantSummary := fmt.Sprintf(" %d empty=%v ", max(args, 0), args < 0)
			if !strings.Contains(result.frames[i], wantSummary) {
				t.Fatalf("%q split as %q: frame = %q, want it to contain %s", c.in, pieces, result.frames[i], wantSummary)
			}
		}
	}
}

func TestRequestScanIsCorrectAtAnySplit(t *testing.T) {
	for _, c := range requestCases {
		c.check(t, Request{})
	}
	for _, c := range badCRLFCases {
		c.check(t, Request{})
	}
}

func TestUnauthenticatedRequestHasLowerLimits(t *testing.T) {
	var r Request
	r.Unauthenticated(true)
	for _, c := range unauthenticatedCases {
		c.check(t, r)
	}
	r.Unauthenticated(false)
	requestCase{in: "*11\r\n", pending: true}.check(t, r)
	requestCase{in: "*1\r\n$16385\r\n", pending: true}.check(t, r)
}

func TestRequestEnforcesMaxBulkAndMaxArgs(t *testing.T) {
	r := Request{MaxBulk: 5, MaxArgs: 2}
	requestCase{in: "*2\r\n$5\r\n12345\r\n$5\r\n12345\r\n", argCounts: []int{2}}.check(t, r)
	requestCase{in: "*1\r\n$6\r\n", err: "invalid bulk length"}.check(t, r)
	requestCase{in: "*3\r\n", err: "invalid multibulk length"}.check(t, r)
	r = Request{MaxBulk: 600 << 20}
	requestCase{in: "*1\r\n$629145600\r\n", pending: true}.check(t, r)
	requestCase{in: "*1\r\n$629145601\r\n", err: "invalid bulk length"}.check(t, r)
}

// longLineCases returns cases at the line length limit of Redis and one byte above it.
func longLineCases() []requestCase {
	return []requestCase{
		{in: strings.Repeat("x", maxInline) + "\n", argCounts: []int{1}},
		{in: strings.Repeat("x", maxInline), pending: true},
		{in: strings.Repeat("x", maxInline+1), err: "too big inline request"},
		{in: "PING\x00" + strings.Repeat("\n", maxInline), err: "too big inline request"},
		{in: "*" + strings.Repeat("1", maxInline-1), pending: true},
		{in: "*" + strings.Repeat("1", maxInline-1) + "\r\n", err: "invalid multibulk length"},
		{in: "*" + strings.Repeat("1", maxInline), err: "too big mbulk count string"},
		{in: "*1\r\n$" + strings.Repeat("1", maxInline-1), pending: true},
		{in: "*1\r\n" + strings.Repeat("x", maxInline) + "\r\n", err: "expected '$', got 'x'"},
		{in: "*1\r\n" + strings.Repeat("x", maxInline+1), err: "too big bulk count string"},
		{in: "*1\r\n$" + strings.Repeat("1", maxInline), err: "too big bulk count string"},
	}
}

func TestRequestEnforcesLineLengthLimit(t *testing.T) {
	for _, c := range longLineCases() {
		want := scanRequests(t, Request{}, []byte(c.in))
		if len(want.frames) != len(c.argCounts) || want.pending != c.pending || !strings.Contains(want.err, c.err) || c.err == "" && want.err != "" {
			t.Errorf("%.20q: unexpected result %+v", c.in, want)
		}
		for _, size := range []int{1, 7, 4096, maxInline, maxInline + 1, maxInline + 2} {
			if result := scanRequests(t, Request{}, chunks([]byte(c.in), size)...); !reflect.DeepEqual(result, want) {
				t.Errorf("%.20q in pieces of %d: result %+v differs from that of unsplit input", c.in, size, result)
			}
		}
	}
}

// The body of a frame larger than any buffer is skipped by counting, regardless of its content.
func TestRequestScansFrameLargerThanBuffer(t *testing.T) {
	var r Request
	if n, done, err := r.Scan([]byte("*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$400000000\r\n")); n == 0 || done || err != nil {
		t.Fatal(n, done, err)
	}
	buffer := bytes.Repeat([]byte("\r\n*$"), 64<<10)
	for left := 400_000_000; left > 0; {
		if want := int64(left + 2); r.Need() != want {
			t.Fatalf("Need = %d, want %d", r.Need(), want)
		}
		p := buffer[:min(left, len(buffer))]
		n, done, err := r.Scan(p)
		if n != len(p) || done || err != nil {
			t.Fatal(n, done, err)
		}
		left -= n
	}
	if n, done, err := r.Scan([]byte("\r\n*1\r\n")); n != 2 || !done || err != nil {
		t.Fatal(n, done, err)
	}
}

func TestRequestNeedReturnsMinimumRemainingBytes(t *testing.T) {
	for in, want := range map[string]int64{
		"":                               0,
		"*":                              0,
		"*2\r":                           0,
		"*2\r\n":                         12,
		"*2\r\n$":                        10,
		"*2\r\n$5\r":                     9,
		"*2\r\n$5\r\n":                   13,
		"*2\r\n$5\r\n12345":              8,
		"*2\r\n$5\r\n12345\r":            7,
		"*2\r\n$5\r\n12345\r\n":          6,
		"*2\r\n$5\r\n12345\r\n$0\r\n\r":  1,
		"*1\r\n$4\r\nPING\r\n":           0,
		"PING":                           0,
		"*2147483647\r\n$536870912\r\n1": 536870911 + 2 + 6*2147483646,
	} {
		for pieces := range allSplits([]byte(in)) {
			var r Request
			for _, p := range pieces {
				r.Scan(p)
			}
			if r.Need() != want {
				t.Errorf("%q: Need = %d, want %d", pieces, r.Need(), want)
			}
		}
	}
}
