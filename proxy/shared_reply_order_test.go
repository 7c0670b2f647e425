package proxy

import (
	"math/rand/v2"
	"testing"
)

// TestReplyOrderIsFIFO compares replyOrder with a plain slice.
func TestReplyOrderIsFIFO(t *testing.T) {
	sessions := []*session{{}, {}, {}, {}}
	for seed := range uint64(100) {
		r := rand.New(rand.NewPCG(seed, 1))
		var o replyOrder
		var model []*session
		for range 2000 {
			if s, n := sessions[r.IntN(len(sessions))], r.IntN(4); r.IntN(2) == 0 {
				o.add(s, n)
				for range n {
					model = append(model, s)
				}
			} else if len(model) > 0 {
				o.pop()
				model = model[1:]
			}
			var next *session
			if len(model) > 0 {
				next = model[0]
			}
			if o.next() != next || o.empty() != (len(model) == 0) {
				t.Fatalf("seed %d: next = %p, want %p; %d replies outstanding", seed, o.next(), next, len(model))
			}
		}
	}
}

// TestReplyOrderMemoryIsBounded checks that finished entries are released even if the queue never
// becomes empty.
func TestReplyOrderMemoryIsBounded(t *testing.T) {
	a, b := &session{}, &session{}
	var o replyOrder
	o.add(a, 1)
	for range 100000 {
		o.add(b, 1)
		o.add(a, 1)
		o.pop()
		o.pop()
	}
	if cap(o.runs.buf) > 64 {
		t.Errorf("capacity = %d with 1 reply outstanding, want at most 64", cap(o.runs.buf))
	}
	for i, r := range o.runs.buf[:o.runs.head] {
		if r.session != nil {
			t.Errorf("finished run %d still references its session", i)
		}
	}
}

func TestReplyOrderHasOtherThan(t *testing.T) {
	a, b, closed := &session{}, &session{}, &session{phase: phaseClosed}
	var o replyOrder
	if o.hasOtherThan(a) {
		t.Error("hasOtherThan = true for an empty queue")
	}
	o.add(a, 3)
	o.add(closed, 1)
	if o.hasOtherThan(a) || !o.hasOtherThan(b) {
		t.Errorf("with only a waiting: hasOtherThan(a) = %v, hasOtherThan(b) = %v; want false, true", o.hasOtherThan(a), o.hasOtherThan(b))
	}
	o.add(b, 1)
	if !o.hasOtherThan(a) {
		t.Error("hasOtherThan(a) = false, but b waits behind a")
	}
	o.add(a, 0)
	for range 4 {
		o.pop()
	}
	if o.hasOtherThan(b) || o.next() != b {
		t.Error("want b to be next and the only waiting session")
	}
}

// TestDetachSharedClearsQueuedFlag checks that leaving an upstream clears the session's flag.
// Otherwise its commands would never be written to the next one.
func TestDetachSharedClearsQueuedFlag(t *testing.T) {
	u := &upstream{role: roleShared, shared: &sharedState{}}
	s := &session{upstream: u, membership: membership{queued: true}}
	u.shared.addMember(s)
	new(loop).detachShared(s, u)
	if s.membership.queued || len(u.shared.members) != 0 {
		t.Errorf("queued = %v, %d members; want false, 0", s.membership.queued, len(u.shared.members))
	}
}
