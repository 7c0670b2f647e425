package keysample

import (
	"bytes"
	"slices"

	"holdfast/resp"
)

// This file follows the requests and replies that are too large to be buffered.

const (
	maxStreams  = 1024    // of each direction at once; a connection that is lost leaves its entry behind
	maxElements = 1 << 14 // of a reply, whose sizes are kept
	maxWaiting  = 16      // keys of a request that wait for their part of its size
)

// Reply is what is known about a reply.
type Reply struct {
	Size  int
	Whole []byte // nil unless it arrived in one piece

	scanner  *resp.Reply // finds the elements of a streamed reply; nil if they are not needed
	elements []int       // their sizes; the last one is incomplete
}

// elementSizes returns the size of each element of an array.
func (r *Reply) elementSizes() (sizes []int) {
	if len(r.elements) > 0 {
		return r.elements[:len(r.elements)-1]
	}
	for element := range resp.Elements(r.Whole) {
		sizes = append(sizes, len(element))
	}
	return sizes
}

func (r *Reply) extend(part []byte) {
	r.Size += len(part)
	for r.scanner != nil && len(part) > 0 && len(r.elements) <= maxElements {
		n, done, err := r.scanner.Scan(part)
		if err != nil {
			return
		}
		r.elements[len(r.elements)-1] += n
		if part = part[n:]; done {
			r.elements = append(r.elements, 0)
		}
	}
}

// BeginReply records the first part of a streamed reply on the connection conn. split is set if the sizes
// of its elements are needed.
func (s *Sampler) BeginReply(conn any, part []byte, split bool) {
	if delete(s.replies, conn); len(s.replies) == maxStreams {
		return
	}
	r := &Reply{}
	if split && part[0] == '*' {
		r.Size, r.scanner, r.elements = bytes.IndexByte(part, '\n')+1, &resp.Reply{}, []int{0}
	}
	r.extend(part[r.Size:])
	s.replies[conn] = r
}

// ExtendReply records a further part.
func (s *Sampler) ExtendReply(conn any, part []byte) {
	if r := s.replies[conn]; r != nil {
		r.extend(part)
	}
}

// EndReply records the last part. The result is empty if the reply began before the sampling.
func (s *Sampler) EndReply(conn any, part []byte) Reply {
	r := s.replies[conn]
	if r == nil {
		return Reply{}
	}
	delete(s.replies, conn)
	r.extend(part)
	return *r
}

// upload is a streamed request. The proxy has checked its syntax.
type upload struct {
	scope  Scope
	syntax *syntax
	spans  []span
	last   int // index of the last key

	index   int         // of the current argument
	length  int         // its length, as far as the header has been read
	afterCR bool        // the header has only one more byte
	left    int         // bytes left of it, with the CRLF; 0 in its header
	isKey   bool        // it is the last of waiting
	waiting []uploadKey // the keys that share size
	size    int
}

type uploadKey struct {
	start  []byte
	length int
}

// BeginRequest records the first part of a client's streamed request.
func (s *Sampler) BeginRequest(client uint64, scope Scope, part []byte) {
	delete(s.uploads, client)
	syntax := s.lookUp(scope, part)
	if syntax == nil || part[0] != '*' || len(s.uploads) == maxStreams {
		return
	}
	header, numArgs := bytes.IndexByte(part, '\r')+2, 0
	for _, c := range part[:header-1] {
		numArgs = appendDigit(numArgs, c)
	}
	up := &upload{scope: scope, syntax: syntax, size: header}
	up.spans, _ = syntax.locate(nil, s.args, numArgs)
	for _, span := range up.spans {
		up.last = max(up.last, span.last)
	}
	s.uploads[client] = up
	s.ExtendRequest(client, part[header:], false)
}

// appendDigit returns n with the digit c appended, or n if c is no digit.
func appendDigit(n int, c byte) int {
	if c < '0' || c > '9' {
		return n
	}
	return n*10 + int(c-'0')
}

// ExtendRequest records a further part, which is the last if end is set.
func (s *Sampler) ExtendRequest(client uint64, part []byte, end bool) {
	up := s.uploads[client]
	if up == nil {
		return
	}
	for len(part) > 0 && up.index <= up.last {
		n := 1
		switch {
		case up.left > 0:
			n = min(up.left, len(part))
			if up.isKey {
				key := &up.waiting[len(up.waiting)-1]
				key.start = append(key.start, part[:min(n, min(key.length, maxHashedKey)-len(key.start))]...)
			}
			if up.left -= n; up.left == 0 {
				up.index, up.length = up.index+1, 0
			}
		case up.afterCR: // Redis skips this byte, whatever it is
			up.afterCR = false
			s.beginArgument(up)
		default:
			up.length, up.afterCR = appendDigit(up.length, part[0]), part[0] == '\r'
		}
		part, up.size = part[n:], up.size+n
	}
	if up.size += len(part); end {
		s.addWaiting(up)
		delete(s.uploads, client)
	}
}

func (s *Sampler) beginArgument(up *upload) {
	i := slices.IndexFunc(up.spans, func(s span) bool { return s.contains(up.index) })
	if up.left, up.isKey = up.length+len("\r\n"), i >= 0; !up.isKey {
		return
	}
	if up.spans[i].step > 1 || len(up.waiting) == maxWaiting { // with a step, each key has its own value
		s.addWaiting(up)
	}
	up.waiting = slices.Grow(up.waiting, 1)[:len(up.waiting)+1]
	key := &up.waiting[len(up.waiting)-1]
	key.start, key.length = key.start[:0], up.length
}

// addWaiting divides the bytes so far among the keys so far.
func (s *Sampler) addWaiting(up *upload) {
	if len(up.waiting) == 0 {
		return
	}
	s.seen += up.size
	for _, key := range up.waiting {
		s.addPart(sample{id: keyID{Scope: up.scope, length: key.length}, syntax: up.syntax, counts: true, request: up.size / len(up.waiting)}, key.start, 1)
	}
	up.waiting, up.size = up.waiting[:0], 0
}
