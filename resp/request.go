// Package resp finds where requests and replies of the Redis protocol end. It
// holds no socket, starts no goroutine and does not allocate; whoever owns a
// connection owns its scanners.
//
// Its invariants:
//
//   - How the bytes are cut into pieces never matters: the same bytes give the
//     same ends and the same errors.
//   - Nothing is scanned again because more had to come, except the one header
//     line that was cut, and no byte of a bulk is looked at at all: a frame
//     larger than every buffer is passed on by counting.
//   - What a scanner calls a request, Redis (since 7) and Valkey call the same
//     request. What one of them would refuse, by closing the connection, is an
//     error here: so a frame that was scanned can be written to a connection
//     that is shared with others.
//   - Nothing that a peer announces is believed to the extent of reserving
//     memory for it, or of overflowing a counter.
package resp

import "math"

// Redis' own limits for a request.
const (
	DefaultMaxBulk = 512 << 20     // bytes, proto-max-bulk-len
	DefaultMaxArgs = math.MaxInt32 // since Redis 7; 1024*1024 before
	maxInline      = 64 << 10      // bytes before the LF, PROTO_INLINE_MAX_SIZE

	maxUnauthenticatedBulk = 16384 // bytes
	maxUnauthenticatedArgs = 10
)

// Request says where a request ends: a multibulk one ("*2\r\n$3\r\nGET\r\n...")
// or an inline one ("GET key\r\n"), by the rules of Redis' processMultibulkBuffer
// and processInlineBuffer. The zero value is ready, and ready again after each
// request.
type Request struct {
	MaxBulk int64 // bytes of the longest argument, 0 for DefaultMaxBulk
	MaxArgs int   // most arguments of a request, 0 for DefaultMaxArgs

	state           requestState
	quote           quoteState // of an inline request
	inline          bool
	unauthenticated bool
	args            int
	argsLeft        int    // arguments whose header has not ended yet
	bodyLeft        int64  // bytes of the current argument still to come
	lineLen         int    // bytes of an inline request so far
	head            header // zero outside of a header line
	err             error
}

type requestState uint8

const (
	requestIdle  requestState = iota // between two requests
	requestCount                     // in "*<count>\r\n"
	requestSize                      // in "$<size>\r\n", or before it
	requestBody                      // in an argument's bytes
	requestCR                        // before the CR that ends an argument
	requestLF                        // before the LF that ends an argument
	requestLine                      // in an inline request
	requestFailed
)

// Scan consumes bytes of p up to the end of the current request. If it is done,
// p[:n] ends it. If not, all of p belongs to it: n is len(p), and the next call
// goes on with the bytes that follow. The error is a *ProtocolError and lasts, as
// Redis closes the connection after it.
func (r *Request) Scan(p []byte) (n int, done bool, err error) {
	if r.state == requestIdle && len(p) > 0 {
		n = r.begin(p)
		if r.state == requestIdle {
			return n, true, nil
		}
	}
	return r.scan(p, n)
}

// scan goes on with the current request at p[n:].
func (r *Request) scan(p []byte, n int) (int, bool, error) {
	for n < len(p) {
		var err *ProtocolError
		switch r.state {
		case requestCount:
			k, ended := r.head.read(p[n:])
			n += k
			if ended {
				err = r.applyCountHeader()
			}

		case requestSize:
			if n = r.skip(p, n); r.state != requestSize {
				break
			}
			k, ended := r.head.read(p[n:])
			n += k
			if ended {
				err = r.applySizeHeader()
			}

		case requestBody:
			k := min(r.bodyLeft, int64(len(p)-n))
			n += int(k)
			if r.bodyLeft -= k; r.bodyLeft == 0 {
				r.state = requestCR
			}

		case requestCR:
			if p[n] != '\r' {
				err = errCRLF
			}
			n++
			r.state = requestLF

		case requestLF:
			if p[n] != '\n' {
				err = errCRLF
			}
			n++
			r.advance()

		case requestLine:
			var k int
			k, err = r.readLine(p[n:])
			n += k

		case requestFailed:
			return n, false, r.err
		}
		if err != nil {
			r.state, r.err = requestFailed, err
			return n, false, err
		}
		if r.state == requestIdle {
			return n, true, nil
		}
	}
	return n, false, r.err
}

// begin starts a request at p and passes over what of it needs no closer look.
func (r *Request) begin(p []byte) (n int) {
	r.args, r.argsLeft = 0, 0
	r.inline = p[0] != '*'
	if r.inline {
		r.lineLen, r.quote = 0, betweenArgs
		r.state = requestLine
		return 0
	}
	r.state = requestCount
	if count, next := parseLength(p, 1); count > 0 && count <= r.argsLimit() {
		r.args, r.argsLeft = count, count
		r.state = requestSize
		return r.skip(p, next)
	}
	return 0
}

// skip passes over the arguments at p[n:] as long as their headers lie wholly in
// p and need no closer look; it is what nearly every request consists of. It
// stops in front of a header (requestSize), behind one (requestBody), or behind
// the last argument (requestIdle).
func (r *Request) skip(p []byte, n int) int {
	if r.head.started() {
		return n // in the middle of a header
	}
	left, limit := r.argsLeft, r.bulkLimit()
	for left > 0 && n < len(p) && p[n] == '$' {
		size, body := parseLength(p, n+1)
		if body == 0 || int64(size) > limit {
			break
		}
		left--
		end := body + size + 2
		if end > len(p) || string(p[end-2:end]) != "\r\n" {
			r.argsLeft, r.bodyLeft = left, int64(size)
			r.state = requestBody
			return body
		}
		n = end
	}
	r.argsLeft = left
	r.advance()
	return n
}

// advance is for the place behind an argument or the count.
func (r *Request) advance() {
	r.state = requestSize
	if r.argsLeft == 0 {
		r.state = requestIdle
	}
}

// applyCountHeader judges an ended "*<count>\r\n", in Redis' order.
func (r *Request) applyCountHeader() *ProtocolError {
	v, ok := r.head.number()
	switch {
	case !r.head.cr:
		return errMultibulkHeaderTooLong
	case !r.head.lf:
		return errCRLF
	case !ok, v > int64(r.maxArgs()):
		return errMultibulkLength
	case v > int64(r.argsLimit()):
		return errMultibulkAuth
	}
	r.args = int(max(v, 0))
	r.argsLeft = r.args
	r.head = header{}
	r.advance()
	return nil
}

// applySizeHeader judges an ended "$<size>\r\n", in Redis' order.
func (r *Request) applySizeHeader() *ProtocolError {
	v, ok := r.head.number()
	switch {
	case !r.head.cr:
		return errBulkHeaderTooLong
	case r.head.kind != '$':
		return expectedDollar(r.head.kind)
	case !r.head.lf:
		return errCRLF
	case !ok, v < 0, v > r.maxBulk():
		return errBulkLength
	case v > r.bulkLimit():
		return errBulkAuth
	}
	r.bodyLeft = v
	r.argsLeft--
	r.head = header{}
	r.state = requestBody
	return nil
}

func (r *Request) maxArgs() int {
	if r.MaxArgs != 0 {
		return r.MaxArgs
	}
	return DefaultMaxArgs
}

func (r *Request) maxBulk() int64 {
	if r.MaxBulk != 0 {
		return r.MaxBulk
	}
	return DefaultMaxBulk
}

// argsLimit and bulkLimit are the limits in force.
func (r *Request) argsLimit() int {
	if r.unauthenticated {
		return min(maxUnauthenticatedArgs, r.maxArgs())
	}
	return r.maxArgs()
}

func (r *Request) bulkLimit() int64 {
	if r.unauthenticated {
		return min(maxUnauthenticatedBulk, r.maxBulk())
	}
	return r.maxBulk()
}

// readLine reads on in an inline request, which a LF ends. Redis looks for that
// LF with strchr: after a NUL it finds none, and waits until the line is too big.
func (r *Request) readLine(p []byte) (n int, err *ProtocolError) {
	for n < len(p) {
		c := p[n]
		n++
		if c == '\n' && r.quote != afterNUL {
			if r.quote.unbalanced() {
				return n, errUnbalancedQuotes
			}
			r.state = requestIdle
			return n, nil
		}
		if r.lineLen++; r.lineLen > maxInline {
			return n, errInlineTooLong
		}
		prev := r.quote
		if r.quote = prev.next(c); prev == betweenArgs && r.quote != betweenArgs {
			r.args++
		}
	}
	return n, nil
}

// Unauthenticated puts the limits in force that Redis has for a client which has
// yet to authenticate: 10 arguments of 16384 bytes.
func (r *Request) Unauthenticated(on bool) { r.unauthenticated = on }

// Empty says that the request which just ended has no arguments: an empty line,
// "*0", "*-1". Redis ignores it and sends no reply.
func (r *Request) Empty() bool { return r.args == 0 }

// Inline reports whether the current or just ended request is an inline one.
func (r *Request) Inline() bool { return r.inline }

// Args is the number of arguments that the current or just ended multibulk
// request announced; of an inline one, those seen so far.
func (r *Request) Args() int { return r.args }

// Pending says that a request has begun and not ended.
func (r *Request) Pending() bool {
	return r.state != requestIdle && r.state != requestFailed
}

// minArgSize is "$0\r\n\r\n".
const minArgSize = 6

// Need is a lower bound of the bytes still missing from the current request, 0
// if nothing can be said. It is what the client announced, gigabytes perhaps, and
// not to be reserved unchecked.
func (r *Request) Need() int64 {
	rest := minArgSize * int64(r.argsLeft)
	switch r.state {
	case requestSize:
		switch {
		case r.head.cr:
			return rest - minArgSize + 3
		case r.head.started():
			return rest - minArgSize + 4
		}
		return rest
	case requestBody:
		return r.bodyLeft + 2 + rest
	case requestCR:
		return 2 + rest
	case requestLF:
		return 1 + rest
	}
	return 0
}
