package proxy

// bufferPool keeps buffers for reuse, so that an idle client has none and a busy one causes no
// allocations. Each loop has one, so it needs no lock.
type bufferPool struct {
	pending     []*pendingQueue
	unconfirmed []*unconfirmedReplies
	bytes       [][]byte
}

const (
	maxPooledBuffers    = 512      // of each kind
	maxPooledBufferSize = 32 << 10 // a larger log is left to the garbage collector
	smallBufferSize     = 4 << 10
)

func (bp *bufferPool) getPending() *pendingQueue { return popOrNew(&bp.pending) }

func (bp *bufferPool) getUnconfirmed() *unconfirmedReplies { return popOrNew(&bp.unconfirmed) }

// popOrNew takes a value out of a list of unused ones, or returns a new one if the list is empty.
func popOrNew[T any](unused *[]*T) *T {
	last := len(*unused) - 1
	if last < 0 {
		return new(T)
	}
	v := (*unused)[last]
	(*unused)[last], *unused = nil, (*unused)[:last]
	return v
}

func (bp *bufferPool) putPending(p *pendingQueue) {
	if cap(p.log) > maxPooledBufferSize || cap(p.entries) > maxPooledBufferSize/16 || len(bp.pending) >= maxPooledBuffers {
		return
	}
	*p = pendingQueue{log: p.log[:0], entries: p.entries[:0]}
	bp.pending = append(bp.pending, p)
}

func (bp *bufferPool) putUnconfirmed(q *unconfirmedReplies) {
	if q.resliced || cap(q.buf)+cap(q.writes)*unconfirmedWriteSize > maxPooledBufferSize || len(bp.unconfirmed) >= maxPooledBuffers {
		return
	}
	*q = unconfirmedReplies{buf: q.buf[:0], writes: q.writes[:0]}
	bp.unconfirmed = append(bp.unconfirmed, q)
}

// appendTo appends p to b, which may be nil.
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

// put keeps a buffer for reuse. It returns nil, for the owner to store in its place.
func (bp *bufferPool) put(b []byte) []byte {
	if cap(b) == smallBufferSize && len(bp.bytes) < maxPooledBuffers {
		bp.bytes = append(bp.bytes, b[:0])
	}
	return nil
}

// shrink returns b, in a smaller buffer if it takes little of its own.
func (bp *bufferPool) shrink(b []byte) []byte {
	switch {
	case len(b) == 0:
		return bp.put(b)
	case cap(b) > smallBufferSize && len(b) < cap(b)/4:
		return bp.appendTo(nil, b)
	}
	return b
}

// trimFront returns b without its first n bytes. Bounds count the length of such a buffer, so it is
// replaced if more than a quarter of it would be unused.
func (bp *bufferPool) trimFront(b []byte, n int) []byte {
	if remaining := len(b) - n; cap(b) > maxPooledBufferSize && remaining < cap(b)-cap(b)/4 {
		return bp.appendTo(nil, b[n:])
	}
	return b[:copy(b, b[n:])]
}
