package proxy

import (
	"math/rand/v2"
	"testing"
)

// TestReplyOrderIsFIFO drives owners beside a plain list.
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
				t.Fatalf("seed %d: the next reply is %p's, not %p's; %d are due", seed, o.next(), next, len(model))
			}
		}
	}
}

// TestReplyOrderMemoryIsBounded: what was served is forgotten while
// there is always something due.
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
	if cap(o.runs) > 64 {
		t.Errorf("for 1 reply that is due there is room for %d", cap(o.runs))
	}
	for i, r := range o.runs[:cap(o.runs)][:o.head] {
		if r.session != nil {
			t.Errorf("run %d, which was served, keeps its session", i)
		}
	}
}

func TestReplyOrderHasOtherThan(t *testing.T) {
	a, b, closed := &session{}, &session{}, &session{phase: phaseClosed}
	var o replyOrder
	if o.hasOtherThan(a) {
		t.Error("nobody waits, and yet somebody else does")
	}
	o.add(a, 3)
	o.add(closed, 1)
	if o.hasOtherThan(a) || !o.hasOtherThan(b) {
		t.Errorf("only a waits: other than a %v, other than b %v", o.hasOtherThan(a), o.hasOtherThan(b))
	}
	o.add(b, 1)
	if !o.hasOtherThan(a) {
		t.Error("b waits behind a")
	}
	o.add(a, 0)
	for range 4 {
		o.pop()
	}
	if o.hasOtherThan(b) || o.next() != b {
		t.Error("only b waits")
	}
}

// TestDetachSharedClearsParkedFlag: else it would not be parked at the next upstream
// that is full, and never be read again.
func TestDetachSharedClearsParkedFlag(t *testing.T) {
	u := &upstream{shared: &sharedState{}}
	s := &session{upstream: u, membership: membership{queued: true, parked: true}}
	u.shared.addMember(s)
	new(loop).upstreams.detachShared(s, u)
	if s.membership.queued || s.membership.parked || len(u.shared.members) != 0 {
		t.Errorf("queued %v, parked %v, %d members are left", s.membership.queued, s.membership.parked, len(u.shared.members))
	}
}
