package resp

import "math/bits"

// header incrementally parses a line of the form "<kind><number>\r\n". It accepts the same numbers
// as string2ll in Redis: no plus sign, no leading zero, no negative zero, and at most 64 bits.
type header struct {
	kind    byte // the first byte of the line
	cr      bool // the CR was seen
	lf      bool // an LF followed the CR
	neg     bool
	invalid bool   // not a number, regardless of what follows
	size    int32  // bytes before the CR, including kind
	value   uint64 // absolute value
}

// maxHeaderLen is how many bytes Redis searches for the end of a header line
// (PROTO_INLINE_MAX_SIZE).
const maxHeaderLen = 64 << 10

// read consumes p through the byte after the CR. That byte ends the line (done) even if it is not
// an LF. A line that exceeds maxHeaderLen bytes also ends, without a CR.
func (h *header) read(p []byte) (n int, done bool) {
	for n < len(p) {
		c := p[n]
		n++
		if h.cr {
			h.lf = c == '\n'
			return n, true
		}
		if h.size == 0 {
			h.kind = c
		}
		if c == '\r' {
			h.cr = true
			continue
		}
		if h.size++; h.size > maxHeaderLen {
			return n, true
		}
		if h.size > 1 {
			h.addByte(c)
		}
	}
	return n, false
}

// addByte parses the next byte of the number.
func (h *header) addByte(c byte) {
	d, limit := uint64(c-'0'), uint64(1<<63-1)
	if h.neg {
		limit++
	}
	switch {
	case h.size == 2 && c == '-':
		h.neg = true
	case d > 9,
		h.value == 0 && h.neg && d == 0,      // -0
		h.value == 0 && !h.neg && h.size > 2, // a leading zero
		h.value > (limit-d)/10:
		h.invalid = true
	default:
		h.value = h.value*10 + d
	}
}

// started reports whether any part of the line has been read.
func (h *header) started() bool { return h.size > 0 || h.cr }

// number returns the value of a complete line. ok is false if it is not a valid number.
func (h *header) number() (v int64, ok bool) {
	if h.invalid || h.size <= 1 || h.neg && h.size == 2 {
		return 0, false
	}
	if h.neg {
		return -int64(h.value), true
	}
	return int64(h.value), true
}

// maxDigits is the number of digits up to which a value plus a buffer length cannot overflow an
// int.
const maxDigits = 9 * bits.UintSize / 32

// parseLength parses a complete "<digits>\r\n" at p[i:] and returns the offset after it. next is 0
// if the line is incomplete or needs the full header parser, because it has a sign, a leading zero,
// too many digits or other characters.
func parseLength(p []byte, i int) (v, next int) {
	// Fast path for one or two digits, which covers nearly all headers.
	if q := p[i:]; len(q) >= 4 {
		d, e := q[0]-'0', q[1]-'0'
		switch {
		case d > 9:
			return 0, 0
		case string(q[1:3]) == "\r\n":
			return int(d), i + 3
		case string(q[2:4]) == "\r\n" && d > 0 && e <= 9:
			return int(d)*10 + int(e), i + 4
		}
	}
	return parseLengthSlow(p, i)
}

func parseLengthSlow(p []byte, i int) (v, next int) {
	j := i
	for ; j < len(p) && j <= i+maxDigits; j++ {
		d := p[j] - '0'
		if d > 9 {
			break
		}
		v = v*10 + int(d)
	}
	switch {
	case len(p)-j < 2, string(p[j:j+2]) != "\r\n":
		return 0, 0
	case j == i, j > i+maxDigits, p[i] == '0' && j > i+1:
		return 0, 0
	}
	return v, j + 2
}
