package resp

import (
	"bytes"
	"fmt"
	"reflect"
	"regexp"
	"strings"
	"testing"

	"github.com/tidwall/redcon"
)

// splitInThree splits p at two positions derived from a and b.
func splitInThree(p []byte, a, b uint16) [][]byte {
	i := int(a) % (len(p) + 1)
	j := i + int(b)%(len(p)-i+1)
	return [][]byte{p[:i], p[i:j], p[j:]}
}

// The result of scanning requests does not depend on how the input is split.
func FuzzRequestSplit(f *testing.F) {
	for _, c := range append(append(requestCases, badCRLFCases...), unauthenticatedCases...) {
		f.Add([]byte(c.in), uint16(1), uint16(3), false)
		f.Add([]byte(c.in), uint16(4), uint16(2), true)
	}
	f.Fuzz(func(t *testing.T, p []byte, a, b uint16, unauthenticated bool) {
		var r Request
		r.Unauthenticated(unauthenticated)
		want := scanRequests(t, r, p)
		for _, pieces := range [][][]byte{splitInThree(p, a, b), chunks(p, 1)} {
			if got := scanRequests(t, r, pieces...); !reflect.DeepEqual(got, want) {
				t.Fatalf("%q: got %+v, want %+v as for unsplit input", pieces, got, want)
			}
		}
		Args(nil, p) // must not panic on any input
		Name(p)
	})
}

// The result of scanning replies does not depend on how the input is split.
func FuzzReplySplit(f *testing.F) {
	for _, c := range replyCases {
		f.Add([]byte(c.in), uint16(1), uint16(3))
		f.Add([]byte(c.in+c.in[:1]), uint16(2), uint16(5))
	}
	for _, in := range []string{"$-2\r\n", "*1099511627775\r\n*2\r\n", "%549755813888\r\n", "$1\r\nab\r\n", "+a\nb\rc\r\n", "*?\r\n"} {
		f.Add([]byte(in), uint16(1), uint16(1))
	}
	f.Fuzz(func(t *testing.T, p []byte, a, b uint16) {
		want := scanReplies(t, p)
		for _, pieces := range [][][]byte{splitInThree(p, a, b), chunks(p, 1)} {
			if got := scanReplies(t, pieces...); !reflect.DeepEqual(got, want) {
				t.Fatalf("%q: got %+v, want %+v as for unsplit input", pieces, got, want)
			}
		}
		for range Elements(p) { // must not panic on any input
		}
		String(p)
		Int(p)
	})
}

// redconRequest parses the request at the start of p with redcon. ok is false if redcon panics,
// which it does on some negative lengths.
func redconRequest(p []byte) (args [][]byte, n int, complete, ok bool) {
	defer func() { recover() }()
	complete, args, _, rest, _ := redcon.ReadNextCommand(p, nil)
	return args, len(p) - len(rest), complete, true
}

// Request boundaries and arguments match those that redcon finds.
func FuzzRequestRedcon(f *testing.F) {
	for _, c := range append(requestCases, badCRLFCases...) {
		f.Add([]byte(c.in))
	}
	f.Fuzz(func(t *testing.T, p []byte) {
		if len(p) == 0 || p[0] == '$' { // redcon's "native" protocol
			return
		}
		if p[0] != '*' && bytes.ContainsAny(p, "\x00\t\v\f\r\"'\\") {
			return // redcon treats only ' ' as white space, and has different quoting rules
		}
		var r Request
		n, done, err := r.Scan(p)
		args, redconN, complete, ok := redconRequest(p)
		switch {
		case !ok:
			return
		case done && r.Empty() && p[0] == '*':
			return // redcon rejects *-1
		case complete && (err == errMultibulkLength || err == errBulkLength):
			return // redcon accepts "", "-", "01" and overflowing values as numbers
		case done != complete || done && n != redconN:
			t.Fatalf("%q: n %d, done %v, err %v; redcon n %d, complete %v", p, n, done, err, redconN, complete)
		case done:
			if got := Args(nil, p[:n]); fmt.Sprintf("%q", got) != fmt.Sprintf("%q", args) {
				t.Fatalf("%q: %q, redcon %q", p, got, args)
			}
		}
	})
}

// redconReply returns the length of the RESP2 reply at the start of p according to redcon. ok is
// false if redcon panics, which it does on lengths that overflow.
func redconReply(p []byte) (n int, ok bool) {
	defer func() { recover() }()
	n, _ = redcon.ReadNextRESP(p)
	return n, true
}

var integerReply = regexp.MustCompile(`^:-?[0-9]+\r\n$`)

// redconSupports reports whether redcon can parse frame. It supports only RESP2, ends a line at the
// first LF, and validates integers.
func redconSupports(frame []byte) bool {
	switch frame[0] {
	case '+', '-':
		return bytes.IndexByte(frame, '\n') == len(frame)-1
	case ':':
		return integerReply.Match(frame)
	case '$':
		return true
	case '*':
		for e := range Elements(frame) {
			if !redconSupports(e) {
				return false
			}
		}
		return true
	}
	return false
}

// RESP2 reply boundaries match those that redcon finds.
func FuzzReplyRedcon(f *testing.F) {
	for _, c := range replyCases {
		f.Add([]byte(c.in))
	}
	for _, in := range []string{"*-5\r\n", "$-5\r\n", "$+1\r\na\r\n", "*01\r\n:1\r\n", ":x\r\n", "$9223372036854775807\r\n\r\n"} {
		f.Add([]byte(in))
	}
	f.Fuzz(func(t *testing.T, p []byte) {
		var r Reply
		n, done, err := r.Scan(p)
		redconN, ok := redconReply(p)
		switch {
		case !ok:
			return
		case redconN > 0 && err != nil && strings.Contains(err.Error(), " after "):
			return // redcon accepts "+1" and "01" as numbers, and any negative length as null
		case redconN > 0 && !(done && n == redconN), redconN == 0 && done && redconSupports(p[:n]):
			t.Fatalf("%q: n %d, done %v, err %v; redcon %d", p, n, done, err, redconN)
		}
	})
}

// valueGenerator builds a valid RESP3 value from arbitrary bytes.
type valueGenerator struct{ input []byte }

func (g *valueGenerator) next() int {
	if len(g.input) == 0 {
		return 0
	}
	c := g.input[0]
	g.input = g.input[1:]
	return int(c)
}

// take consumes and returns up to n input bytes.
func (g *valueGenerator) take(n int) []byte {
	n = min(n, len(g.input))
	p := g.input[:n]
	g.input = g.input[n:]
	return p
}

// line returns input bytes for a one-line value. They may contain CR or LF, but not both, and never
// end in CR.
func (g *valueGenerator) line() []byte {
	size := g.next() % 40
	removed := "\r\n"[size%2 : size%2+1]
	return bytes.TrimSuffix(bytes.ReplaceAll(g.take(size), []byte(removed), nil), []byte("\r"))
}

// value appends a value to p and returns its type byte. In kinds, N stands for the null bulk string
// and M for the null array.
func (g *valueGenerator) value(p []byte, depth int) (_ []byte, kind byte) {
	const kinds = "+-:_#,($=!" + "*~>%|" + "NM"
	kind = kinds[g.next()%len(kinds)]
	switch class := typeClasses[kind]; {
	case kind == 'N':
		return append(p, "$-1\r\n"...), '$'
	case kind == 'M':
		return append(p, "*-1\r\n"...), '*'
	case class == classLine:
		return fmt.Appendf(p, "%c%s\r\n", kind, g.line()), kind
	case class == classBulk:
		body := g.take(g.next() * g.next() % 5000)
		return fmt.Appendf(p, "%c%d\r\n%s\r\n", kind, len(body), body), kind
	}
	count := g.next() % 13
	if depth == 0 || len(g.input) == 0 {
		count = 0
	}
	p = fmt.Appendf(p, "%c%d\r\n", kind, count)
	if kind == '%' || kind == '|' {
		count *= 2
	}
	for range count {
		p, _ = g.value(p, depth-1)
	}
	if kind == '|' {
		return g.value(p, depth)
	}
	return p, kind
}

// The scanner finds the exact end of a valid RESP3 reply, regardless of what follows.
func FuzzReplyValid(f *testing.F) {
	f.Add([]byte("\x0a\x03\x02\x00\x05hello\x0b\x01"), []byte("+OK\r\n"), uint16(1), uint16(9))
	f.Add([]byte("\x0e\x01\x00\x03abc\x00\x03abc\x0d\x02\x07\xff\x01abcdefghijk"), []byte("$"), uint16(3), uint16(4))
	f.Add([]byte("\x0a\x0c\x0f\x10\x0f\x10\x0f\x10\x0a\x00\x0b\x00\x0c\x00"), []byte("x"), uint16(2), uint16(30))
	f.Fuzz(func(t *testing.T, seed, tail []byte, a, b uint16) {
		g := valueGenerator{seed}
		value, kind := g.value(nil, 6)
		var r Reply
		n, done, err := r.Scan(append(value[:len(value):len(value)], tail...))
		if n != len(value) || !done || err != nil || r.Type() != kind {
			t.Fatalf("%q of %d bytes: n %d, done %v, err %v, type %q", value, len(value), n, done, err, r.Type())
		}
		want := scanResult{frames: []string{fmt.Sprintf("%c %q", kind, value)}}
		for _, pieces := range [][][]byte{splitInThree(value, a, b), chunks(value, 1)} {
			if got := scanReplies(t, pieces...); !reflect.DeepEqual(got, want) {
				t.Fatalf("pieces %q: got %+v, want one complete frame", pieces, got)
			}
		}
	})
}
