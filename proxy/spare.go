package proxy

// spare keeps buffers for reuse, so that an idle client has none and a busy one causes no
// allocations. Each loop has one, so it needs no lock.
type spare struct {
	pending  []*pending
	withheld []*withheld
	bytes    [][]byte
}

const (
	spareMost   = 512      // of each kind
	spareLog    = 32 << 10 // a larger log is left to the garbage collector
	smallBuffer = 4 << 10
)

func (sp *spare) getPending() *pending { return reuse(&sp.pending) }

func (sp *spare) getWithheld() *withheld { return reuse(&sp.withheld) }

// reuse takes a value out of a list of unused ones, or returns a new one if the list is empty.
func reuse[T any](unused *[]*T) *T {
	last := len(*unused) - 1
	if last < 0 {
		return new(T)
	}
	v := (*unused)[last]
	(*unused)[last], *unused = nil, (*unused)[:last]
	return v
}

func (sp *spare) putPending(p *pending) {
	if cap(p.log) > spareLog || cap(p.q) > spareLog/16 || len(sp.pending) >= spareMost {
		return
	}
	*p = pending{log: p.log[:0], q: p.q[:0]}
	sp.pending = append(sp.pending, p)
}

func (sp *spare) putWithheld(h *withheld) {
	if h.sliced || cap(h.text)+cap(h.writes)*writeSize > spareLog || len(sp.withheld) >= spareMost {
		return
	}
	*h = withheld{text: h.text[:0], writes: h.writes[:0]}
	sp.withheld = append(sp.withheld, h)
}

// join appends p to b, which may be nil.
func (sp *spare) join(b, p []byte) []byte {
	if b == nil && len(p) <= smallBuffer {
		if n := len(sp.bytes); n > 0 {
			b = sp.bytes[n-1]
			sp.bytes = sp.bytes[:n-1]
		} else {
			b = make([]byte, 0, smallBuffer)
		}
	}
	return append(b, p...)
}

// put keeps a buffer for reuse. It returns nil, for the owner to store in its place.
func (sp *spare) put(b []byte) []byte {
	if cap(b) == smallBuffer && len(sp.bytes) < spareMost {
		sp.bytes = append(sp.bytes, b[:0])
	}
	return nil
}

// fit returns b, in a smaller buffer if it takes little of its own.
func (sp *spare) fit(b []byte) []byte {
	switch {
	case len(b) == 0:
		return sp.put(b)
	case cap(b) > smallBuffer && len(b) < cap(b)/4:
		return sp.join(nil, b)
	}
	return b
}

// rest returns b without its first n bytes. Bounds count the length of such a buffer, so it is
// replaced if more than a quarter of it would be unused.
func (sp *spare) rest(b []byte, n int) []byte {
	if left := len(b) - n; cap(b) > spareLog && left < cap(b)-cap(b)/4 {
		return sp.join(nil, b[n:])
	}
	return b[:copy(b, b[n:])]
}
