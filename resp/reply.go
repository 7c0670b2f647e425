package resp

import (
	"bytes"
	"fmt"
)

// Replies that exceed these limits are treated as malformed.
const (
	// maxReplyLen limits the length of a bulk string in bytes and the number of outstanding
	// elements in a reply, so that neither counter can overflow.
	maxReplyLen = 1 << 40
	// maxReplyLine limits the length of a simple string or error in bytes. MONITOR sends a whole
	// command as one line, with up to four bytes per original byte.
	maxReplyLine = 4 << 30
)

// Reply is an incremental scanner that finds the end of a reply. It supports all RESP2 and RESP3
// types, including nested, empty and null values, except streamed types of unknown length, which
// Redis never sends. The zero value is ready to use, and the scanner resets itself after each
// reply.
//
// Instead of a stack of open aggregates it keeps a count of remaining values. Each value decrements
// the count, and each aggregate adds its number of elements. An attribute adds its pairs but does
// not count as a value, because the value it describes follows it.
//
// A push is scanned like any other reply. Use Type to distinguish it.
type Reply struct {
	state     replyState
	kind      byte  // returned by Type
	remaining int64 // values left, including the current one
	bodyLeft  int64 // bytes left in the current bulk string
	lineLen   int64 // bytes read of the current text line
	cr        bool  // the last byte read of that line is a CR
	head      header
	err       error
}

type replyState uint8

const (
	replyIdle  replyState = iota // between two replies
	replyValue                   // before a value
	replyLine                    // in a line of text
	replyHead                    // in a header line
	replyBody                    // in the body of a bulk string
	replyCR                      // before the CR that ends a bulk string
	replyLF                      // before the LF that ends a bulk string
	replyFailed
)

// typeClass groups RESP types by how their end is found.
type typeClass uint8

const (
	classLine      typeClass = iota + 1 // ends at the first CRLF
	classBulk                           // has a byte count
	classArray                          // has an element count
	classMap                            // has a count of pairs
	classAttribute                      // has a count of pairs, and is followed by one more value
)

var typeClasses = [256]typeClass{
	'+': classLine, '-': classLine, ':': classLine, '_': classLine, '#': classLine, ',': classLine, '(': classLine,
	'$': classBulk, '=': classBulk, '!': classBulk,
	'*': classArray, '~': classArray, '>': classArray,
	'%': classMap,
	'|': classAttribute,
}

// Scan consumes p up to the end of the current reply. If done is true, the reply ends with p[:n].
// Otherwise all of p belongs to the reply, n is len(p), and the next call continues with the
// following bytes. An error is a *ReplyError, and all later calls return it too.
func (r *Reply) Scan(p []byte) (n int, done bool, err error) {
	if r.state == replyIdle && len(p) > 0 {
		r.kind, r.remaining = 0, 1
		r.state = replyValue
		n = r.skip(p, 0)
		if r.state == replyIdle {
			return n, true, nil
		}
	}
	return r.scan(p, n)
}

// scan continues the current reply at p[n:].
func (r *Reply) scan(p []byte, n int) (int, bool, error) {
	for n < len(p) {
		var err *ReplyError
		switch r.state {
		case replyValue:
			n = r.skip(p, n)
			if r.state == replyValue && n < len(p) {
				err = r.beginValue(p[n])
			}

		case replyLine:
			k, ended := r.readLine(p[n:])
			n += k
			if r.lineLen > maxReplyLine {
				err = errLineTooLong
			} else if ended {
				r.endValue()
			}

		case replyHead:
			k, ended := r.head.read(p[n:])
			n += k
			err = r.applyHeader(ended)

		case replyBody:
			k := min(r.bodyLeft, int64(len(p)-n))
			n += int(k)
			if r.bodyLeft -= k; r.bodyLeft == 0 {
				r.state = replyCR
			}

		case replyCR:
			if p[n] != '\r' {
				err = errBulkEnd
			}
			n++
			r.state = replyLF

		case replyLF:
			if p[n] != '\n' {
				err = errBulkEnd
			}
			n++
			r.endValue()

		case replyFailed:
			return n, false, r.err
		}
		if err != nil {
			r.state, r.err = replyFailed, err
			return n, false, err
		}
		if r.state == replyIdle {
			return n, true, nil
		}
	}
	return n, false, r.err
}

// skip is the fast path, which handles nearly every reply. It skips the values at p[n:] while they
// are complete and need no special handling. It stops before a value, after the header of a bulk
// string (replyBody), or after the last value (replyIdle).
func (r *Reply) skip(p []byte, n int) int {
	for r.state == replyValue && n < len(p) {
		kind := p[n]
		if r.kind == 0 && r.remaining == 1 && kind != '|' {
			r.kind = kind
		}
		next := 0
		switch c := typeClasses[kind]; c {
		case classLine:
			next = n + bytes.IndexByte(p[n:], '\n') + 1
			if next == n || p[next-2] != '\r' || int64(next-n) > maxReplyLine {
				return n
			}
			r.endValue()
		case classBulk:
			next = r.skipBulk(p, n)
		case classArray, classMap, classAttribute:
			next = r.skipAggregateHeader(p, n, c)
		}
		if next == 0 {
			return n
		}
		n = next
	}
	return n
}

// skipBulk skips the bulk string at p[n:], or only its header if the body is incomplete. It returns
// 0 if it can skip neither.
func (r *Reply) skipBulk(p []byte, n int) (next int) {
	size, body := parseLength(p, n+1)
	switch end := body + size + 2; {
	case body == 0 && isNull(p[n:], '$'):
		next = n + nullSize
	case body == 0 || int64(size) > maxReplyLen:
		return 0
	case end > len(p) || string(p[end-2:end]) != "\r\n":
		r.bodyLeft, r.state = int64(size), replyBody
		return body
	default:
		next = end
	}
	r.endValue()
	return next
}

// skipAggregateHeader skips the header of the aggregate at p[n:]. It returns 0 if it cannot.
func (r *Reply) skipAggregateHeader(p []byte, n int, c typeClass) (next int) {
	count, next := parseLength(p, n+1)
	switch {
	case next == 0 && isNull(p[n:], '*'):
		r.endValue()
		return n + nullSize
	case next == 0 || !r.addElements(int64(count), c):
		return 0
	}
	return next
}

const nullSize = len("$-1\r\n")

// isNull reports whether p starts with a RESP2 null of the given kind.
func isNull(p []byte, kind byte) bool {
	return len(p) >= nullSize && p[0] == kind && string(p[1:nullSize]) == "-1\r\n"
}

// beginValue starts a value that skip could not handle.
func (r *Reply) beginValue(kind byte) *ReplyError {
	switch typeClasses[kind] {
	case classLine:
		r.lineLen, r.cr = 0, false
		r.state = replyLine
	case classBulk, classArray, classMap, classAttribute:
		r.head = header{}
		r.state = replyHead
	default:
		return &ReplyError{fmt.Sprintf("unknown type byte %q", kind)}
	}
	return nil
}

// endValue counts one value as complete.
func (r *Reply) endValue() {
	r.state = replyValue
	if r.remaining--; r.remaining == 0 {
		r.state = replyIdle
	}
}

// addElements adds the elements of an aggregate to the remaining values, and counts the aggregate
// itself as complete unless it is an attribute. It returns false if the total would exceed
// maxReplyLen.
func (r *Reply) addElements(count int64, c typeClass) bool {
	if c != classArray {
		if count > maxReplyLen {
			return false
		}
		count *= 2
	}
	if count > maxReplyLen-r.remaining {
		return false
	}
	r.remaining += count
	if c == classAttribute {
		r.state = replyValue
	} else {
		r.endValue()
	}
	return true
}

// readLine continues reading a text line. A lone CR or LF does not end it.
func (r *Reply) readLine(p []byte) (n int, ended bool) {
	for n < len(p) && !ended {
		end := bytes.IndexByte(p[n:], '\n')
		if end < 0 {
			r.cr = p[len(p)-1] == '\r'
			n = len(p)
			break
		}
		if end > 0 {
			r.cr = p[n+end-1] == '\r'
		}
		ended = r.cr
		n += end + 1
	}
	r.lineLen += int64(n)
	return n, ended
}

// applyHeader validates a header line, which may be incomplete, and applies it once it has ended.
func (r *Reply) applyHeader(ended bool) *ReplyError {
	kind := r.head.kind
	v, ok := r.head.number()
	switch {
	case !ended && !r.head.invalid:
		return nil
	case !ok:
		return &ReplyError{fmt.Sprintf("invalid length after %q", kind)}
	case !r.head.lf:
		return errLineEnd
	case v == -1 && (kind == '$' || kind == '*'):
		r.endValue()
		return nil
	case v < 0:
		return &ReplyError{fmt.Sprintf("negative length %d after %q", v, kind)}
	}
	if c := typeClasses[kind]; c == classBulk && v <= maxReplyLen {
		r.bodyLeft = v
		r.state = replyBody
	} else if c == classBulk || !r.addElements(v, c) {
		return &ReplyError{fmt.Sprintf("length %d after %q makes the reply too large", v, kind)}
	}
	return nil
}

// Type returns the type byte of the current or last completed reply: '+', '-', ':', '$', '*', '>'
// and so on. Leading attributes are ignored; Type returns 0 while only attributes have been seen.
func (r *Reply) Type() byte { return r.kind }

// Pending reports whether a reply has started but not ended.
func (r *Reply) Pending() bool {
	return r.state != replyIdle && r.state != replyFailed
}

// minValueSize is the length of "_\r\n".
const minValueSize = 3

// Need returns a lower bound on the bytes left in the current reply, or 0 if unknown. The value is
// based on lengths sent by the server, so check it before allocating that much.
func (r *Reply) Need() int64 {
	rest := minValueSize * (r.remaining - 1)
	switch r.state {
	case replyValue:
		return minValueSize + rest
	case replyLine, replyHead:
		return 1 + rest
	case replyBody:
		return r.bodyLeft + 2 + rest
	case replyCR:
		return 2 + rest
	case replyLF:
		return 1 + rest
	}
	return 0
}
