package proxy

import (
	"holdfast/proxy/internal/inflight"
	"holdfast/resp"
)

// bufferPool recycles buffers, so that an idle client retains none and a busy client causes no
// allocations. Each loop has its own pool, so no lock is needed.
type bufferPool struct {
	pending     []*inflight.Queue
	unconfirmed []*unconfirmedReplies
	scanners    []*resp.Request
	bytes       [][]byte
}

const (
	maxPooledBuffers    = 512      // per kind of buffer
	maxPooledBufferSize = 32 << 10 // larger buffers are left to the garbage collector
	smallBufferSize     = 4 << 10
)

// popOrNew pops a value from a free list, or allocates one if the list is empty.
func popOrNew[T any](freeList *[]*T) *T {
	last := len(*freeList) - 1
	if last < 0 {
		return new(T)
	}
	v := (*freeList)[last]
	(*freeList)[last], *freeList = nil, (*freeList)[:last]
	return v
}

func (bp *bufferPool) putPending(p *inflight.Queue) {
	if p.Capacity() <= maxPooledBufferSize && len(bp.pending) < maxPooledBuffers {
		p.Reset()
		bp.pending = append(bp.pending, p)
	}
}

func (bp *bufferPool) putUnconfirmed(q *unconfirmedReplies) {
	if q.resliced || cap(q.buf)+cap(q.writes)*unconfirmedWriteSize > maxPooledBufferSize || len(bp.unconfirmed) >= maxPooledBuffers {
		return
	}
	*q = unconfirmedReplies{buf: q.buf[:0], writes: q.writes[:0]}
	bp.unconfirmed = append(bp.unconfirmed, q)
}

// releaseScanner returns the session's scanner, if it has one, to the pool.
func (l *loop) releaseScanner(s *session) {
	if s.in.scanner != nil && len(l.buffers.scanners) < maxPooledBuffers {
		*s.in.scanner = resp.Request{}
		l.buffers.scanners = append(l.buffers.scanners, s.in.scanner)
	}
	s.in.scanner = nil
}

// appendTo appends p to b. If b is nil and p is small, it starts with a pooled buffer.
func (bp *bufferPool) appendTo(b, p []byte) []byte {
	if b == nil && len(p) <= smallBufferSize {
		if n := len(bp.bytes); n > 0 {
			b = bp.bytes[n-1]
			bp.bytes = bp.bytes[:n-1]
		} else {
			b = make([]byte, 0, smallBufferSize)
		}
	}
	return append(b, p...)
}

// put returns a buffer to the pool. It always returns nil, so callers can write b = bp.put(b).
func (bp *bufferPool) put(b []byte) []byte {
	if cap(b) == smallBufferSize && len(bp.bytes) < maxPooledBuffers {
		bp.bytes = append(bp.bytes, b[:0])
	}
	return nil
}

// shrink returns b, copied to a smaller buffer if it uses little of its capacity.
func (bp *bufferPool) shrink(b []byte) []byte {
	switch {
	case len(b) == 0:
		return bp.put(b)
	case cap(b) > smallBufferSize && len(b) < cap(b)/4:
		return bp.appendTo(nil, b)
	}
	return b
}

// trimFront returns b without its first n bytes. Memory limits count a buffer's length and not its
// capacity, so a large buffer is reallocated if more than a quarter of it would be unused.
func (bp *bufferPool) trimFront(b []byte, n int) []byte {
	if remaining := len(b) - n; cap(b) > maxPooledBufferSize && remaining < cap(b)-cap(b)/4 {
		return bp.appendTo(nil, b[n:])
	}
	return b[:copy(b, b[n:])]
}
