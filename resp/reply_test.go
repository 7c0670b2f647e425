package resp

import (
	"bytes"
	"errors"
	"fmt"
	"reflect"
	"strings"
	"testing"

	"holdfast/internal/testkit/suite"
)

// scanReplies feeds the pieces to one Reply and checks its invariants after each call.
func scanReplies(t testing.TB, pieces ...[]byte) (result scanResult) {
	t.Helper()
	var r Reply
	var offset, start, minEnd int // current offset, start of the current reply, and its earliest end according to Need
	all := bytes.Join(pieces, nil)
	for _, p := range pieces {
		for len(p) > 0 {
			n, done, err := r.Scan(p)
			offset += n
			if err != nil {
				var re *ReplyError
				if !errors.As(err, &re) {
					t.Fatalf("got %T (%v), want a *ReplyError", err, err)
				}
				if _, _, again := r.Scan([]byte("+OK\r\n")); again != err {
					t.Fatalf("Scan after error %v returned %v, want the same error", err, again)
				}
				result.err = err.Error()
				return result
			}
			if !done && n != len(p) || done == r.Pending() {
				t.Fatalf("Scan(%q) is inconsistent: n %d, done %v, pending %v", p, n, done, r.Pending())
			}
			if !done {
				minEnd = max(minEnd, offset+int(min(r.Need(), 1<<40)))
				break
			}
			if r.Need() != 0 || offset < minEnd {
				t.Fatalf("%q: Need implied at least %d bytes, but the reply ended after %d", all, minEnd, offset)
			}
			frame := all[start:offset]
			result.frames = append(result.frames, fmt.Sprintf("%c %q", r.Type(), frame))
			checkValue(t, frame, r.Type())
			start, minEnd = offset, 0
			p = p[n:]
		}
	}
	result.pending = r.Pending()
	return result
}

// checkValue checks that String, Int and Elements are consistent with the scanned frame.
func checkValue(t testing.TB, frame []byte, kind byte) {
	t.Helper()
	value := withoutAttributes(frame)
	if len(value) == 0 || value[0] != kind {
		t.Fatalf("%q: Type = %q, but the value without attributes is %q", frame, kind, value)
	}
	_, isInt := Int(frame)
	if _, isString := String(frame); isString && isInt || isInt && kind != ':' {
		t.Fatalf("%q: String ok = %v and Int ok = %v do not fit the reply type", frame, isString, isInt)
	}
	size := 0
	for e := range Elements(frame) {
		size += len(e)
	}
	if header := bytes.IndexByte(value, '\n') + 1; size > 0 && header+size != len(value) {
		t.Fatalf("%q: the elements total %d bytes, which is not the size of the body", frame, size)
	}
}

// replyCases are single replies with their type bytes.
var replyCases = []struct {
	kind byte
	in   string
}{
	// RESP2
	{'+', "+OK\r\n"},
	{'+', "+\r\n"},
	{'+', "+a\rb\nc\n\rd\r\r\n"},
	{'-', "-ERR no\r\n"},
	{':', ":-9223372036854775808\r\n"},
	{'$', "$0\r\n\r\n"},
	{'$', "$5\r\nhello\r\n"},
	{'$', "$4\r\n\r\n\r\n\r\n"},
	{'$', "$11\r\n$5\r\nhello\r\n\r\n"},
	{'$', "$123\r\n" + strings.Repeat("x", 123) + "\r\n"},
	{'$', "$-1\r\n"},
	{'*', "*0\r\n"},
	{'*', "*-1\r\n"},
	{'*', "*2\r\n$-1\r\n*-1\r\n"},
	{'*', "*1\r\n*1\r\n*1\r\n*0\r\n"},
	{'*', "*3\r\n*2\r\n:1\r\n+a\r\n*0\r\n$1\r\nx\r\n"},
	{'*', "*11\r\n" + strings.Repeat(":1\r\n", 11)},

	// RESP3
	{'_', "_\r\n"},
	{'#', "#t\r\n"},
	{',', ",3.141\r\n"},
	{',', ",-inf\r\n"},
	{'(', "(1234567999999999999999999999999999999\r\n"},
	{'!', "!7\r\nERR\r\nno\r\n"},
	{'=', "=8\r\ntxt:\r\n\r\n\r\n"},
	{'~', "~2\r\n_\r\n#f\r\n"},
	{'>', ">2\r\n$10\r\ninvalidate\r\n_\r\n"},
	{'%', "%0\r\n"},
	{'%', "%2\r\n+a\r\n*1\r\n:1\r\n+b\r\n%1\r\n+c\r\n~0\r\n"},
	{'+', "|1\r\n+ttl\r\n:60\r\n+OK\r\n"},
	{'*', "|0\r\n*0\r\n"},
	{':', "|1\r\n+a\r\n*2\r\n:1\r\n:2\r\n|1\r\n+b\r\n+c\r\n:3\r\n"},
	{'*', "*2\r\n|1\r\n+a\r\n+b\r\n:1\r\n:2\r\n"},
	{'%', "%1\r\n|1\r\n|1\r\n+a\r\n+b\r\n+c\r\n+d\r\n+e\r\n|2\r\n+f\r\n+g\r\n+h\r\n+i\r\n+j\r\n"},
}

func TestReplyScansEveryTypeAtAnySplit(t *testing.T) {
	for _, c := range replyCases {
		want := scanResult{frames: []string{fmt.Sprintf("%c %q", c.kind, c.in)}}
		for pieces := range allSplits([]byte(c.in)) {
			if result := scanReplies(t, pieces...); !reflect.DeepEqual(result, want) {
				t.Fatalf("%q split as %q: got %+v, want one complete frame", c.in, pieces, result)
			}
		}
		for i := 1; i < len(c.in); i++ {
			if result := scanReplies(t, []byte(c.in[:i])); !result.pending || result.frames != nil {
				t.Fatalf("truncated reply %q: got %+v, want pending and no frames", c.in[:i], result)
			}
		}
	}
}

// Back-to-back replies are scanned as separate frames.
func TestConsecutiveRepliesAreSeparateFrames(t *testing.T) {
	var all []byte
	var want scanResult
	for _, c := range replyCases {
		all = append(all, c.in...)
		want.frames = append(want.frames, fmt.Sprintf("%c %q", c.kind, c.in))
	}
	for pieces := range allSplits(all) {
		if result := scanReplies(t, pieces...); !reflect.DeepEqual(result, want) {
			t.Fatalf("pieces %q: got %+v, want one frame per reply", pieces, result)
		}
	}
}

func TestReplyRejectsMalformedInput(t *testing.T) {
	for in, want := range map[string]string{
		"x":                               `malformed reply: unknown type byte 'x'`,
		"\r\n":                            `malformed reply: unknown type byte '\r'`,
		";4\r\n":                          `malformed reply: unknown type byte ';'`,
		"*1\r\nx":                         `malformed reply: unknown type byte 'x'`,
		"$\r\n":                           `malformed reply: invalid length after '$'`,
		"$-\r\n":                          `malformed reply: invalid length after '$'`,
		"$?\r\n":                          `malformed reply: invalid length after '$'`,
		"*?":                              `malformed reply: invalid length after '*'`,
		"$+1\r\n":                         `malformed reply: invalid length after '$'`,
		"$01\r\n":                         `malformed reply: invalid length after '$'`,
		"$1\n":                            `malformed reply: invalid length after '$'`,
		"*99999999999999999999":           `malformed reply: invalid length after '*'`,
		"$1\rx":                           `malformed reply: missing LF after CR in a length line`,
		"*1\rx":                           `malformed reply: missing LF after CR in a length line`,
		"$-2\r\n":                         `malformed reply: negative length -2 after '$'`,
		"*-2\r\n":                         `malformed reply: negative length -2 after '*'`,
		"=-1\r\n":                         `malformed reply: negative length -1 after '='`,
		"!-1\r\n":                         `malformed reply: negative length -1 after '!'`,
		"%-1\r\n":                         `malformed reply: negative length -1 after '%'`,
		"~-1\r\n":                         `malformed reply: negative length -1 after '~'`,
		">-1\r\n":                         `malformed reply: negative length -1 after '>'`,
		"|-1\r\n":                         `malformed reply: negative length -1 after '|'`,
		"$1\r\nab\n":                      `malformed reply: bulk string does not end with CRLF`,
		"$1\r\na\rb":                      `malformed reply: bulk string does not end with CRLF`,
		"$0\r\n\n":                        `malformed reply: bulk string does not end with CRLF`,
		"$1099511627777\r\n":              `malformed reply: length 1099511627777 after '$' makes the reply too large`,
		"$9223372036854775807\r\n":        `malformed reply: length 9223372036854775807 after '$' makes the reply too large`,
		"*1099511627776\r\n":              `malformed reply: length 1099511627776 after '*' makes the reply too large`,
		"%549755813888\r\n":               `malformed reply: length 549755813888 after '%' makes the reply too large`,
		"%9223372036854775807\r\n":        `malformed reply: length 9223372036854775807 after '%' makes the reply too large`,
		"*1099511627775\r\n*2\r\n":        `malformed reply: length 2 after '*' makes the reply too large`,
		"*1099511627770\r\n|4\r\n":        `malformed reply: length 4 after '|' makes the reply too large`,
		"*1\r\n|549755813888\r\n":         `malformed reply: length 549755813888 after '|' makes the reply too large`,
		"*1099511627775\r\n:1\r\n$3\r\na": "",
		"$1099511627776\r\nx":             "",
	} {
		for pieces := range allSplits([]byte(in)) {
			if result := scanReplies(t, pieces...); result.err != want || result.pending != (want == "") || result.frames != nil {
				t.Fatalf("%q split as %q: unexpected result %+v", in, pieces, result)
			}
		}
	}
}

// A line longer than maxReplyLine is an error, even across many reads. A line of exactly that
// length is accepted.
func TestReplyRejectsOverlongLine(t *testing.T) {
	suite.Slow(t)
	if testing.Short() {
		t.Skip("scans several gigabytes")
	}
	piece := bytes.Repeat([]byte{'x'}, 64<<20)
	feed := func(size int64) *Reply {
		r := new(Reply)
		r.Scan([]byte("+"))
		for size--; size > 0; {
			p := piece[:min(size, int64(len(piece)))]
			if n, done, err := r.Scan(p); n != len(p) || done || err != nil {
				t.Fatal(n, done, err)
			}
			size -= int64(len(p))
		}
		return r
	}
	if n, done, err := feed(maxReplyLine - 2).Scan([]byte("\r\n")); n != 2 || !done || err != nil {
		t.Error(n, done, err)
	}
	if _, _, err := feed(maxReplyLine - 1).Scan([]byte("\r\n")); err != errLineTooLong {
		t.Error(err)
	}
	if _, _, err := feed(maxReplyLine).Scan([]byte("x")); err != errLineTooLong {
		t.Error(err)
	}
}

func TestReplyTypeIgnoresAttributesAndNestedValues(t *testing.T) {
	var r Reply
	for _, step := range []struct {
		in   string
		kind byte
	}{
		{"", 0},
		{"|1\r\n+a\r\n", 0},
		{"*0\r\n|0\r\n", 0},
		{"*", '*'},
		{"2\r\n+a\r\n:1\r\n", '*'},
		{">", '>'},
		{"0\r\n", '>'},
		{"$5", '$'},
	} {
		if r.Scan([]byte(step.in)); r.Type() != step.kind {
			t.Errorf("after %q: Type = %q", step.in, r.Type())
		}
	}
}

func TestReplyNeedReturnsMinimumRemainingBytes(t *testing.T) {
	for in, want := range map[string]int64{
		"":                        0,
		"+":                       1,
		"$":                       1,
		"$-1\r":                   1,
		"$5\r\n":                  7,
		"$5\r\nhello":             2,
		"$5\r\nhello\r":           1,
		"*3\r\n":                  9,
		"%3\r\n":                  18,
		"|1\r\n":                  9,
		"*3\r\n:1\r\n$5\r\nhe":    3 + 2 + 3,
		"*3\r\n:1\r\n$5\r\nhello": 2 + 3,
		"+OK\r\n":                 0,
	} {
		for pieces := range allSplits([]byte(in)) {
			var r Reply
			for _, p := range pieces {
				r.Scan(p)
			}
			if r.Need() != want {
				t.Errorf("%q: Need = %d, want %d", pieces, r.Need(), want)
			}
		}
	}
}
