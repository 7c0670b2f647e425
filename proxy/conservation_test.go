package proxy

import (
	"fmt"
	"testing"
)

// books are what one loop has counted, and what it really has in flight.
type books struct {
	accepted, answered, refused, cut, unexpected uint64
	takenOver, handedOver                        uint64
	inFlight                                     int // by the queues of its sessions
	open                                         int // the same, by what each client's record says
	sessions, upstreams, waiting                 int // by its descriptors
	unread                                       int // bytes kept for clients, by their buffers
}

func (b books) balance() error {
	if b.accepted+b.takenOver != b.answered+b.refused+b.cut+b.handedOver+uint64(b.inFlight) {
		return fmt.Errorf("accepted %d + taken over %d is not answered %d + refused %d + cut %d + handed over %d + in flight %d",
			b.accepted, b.takenOver, b.answered, b.refused, b.cut, b.handedOver, b.inFlight)
	}
	if b.open != b.inFlight {
		return fmt.Errorf("%d commands are in flight, and by the records of clients %d", b.inFlight, b.open)
	}
	if b.unexpected != 0 {
		return fmt.Errorf("%d replies that nobody had asked for", b.unexpected)
	}
	return nil
}

// books are taken on the loop's goroutine, between two events: they balance at
// any time, not only at rest.
func (l *loop) books() (b books) {
	for _, backend := range l.backends {
		c := &backend.counters
		b.accepted += c.get(statAccepted)
		b.answered += c.get(statAnswered)
		b.cut += c.get(statCommandsCut)
		b.unexpected += c.get(statUnexpectedReplies)
		b.takenOver += c.get(statTakenOver)
		b.handedOver += c.get(statHandedOver)
		for r := refuseReason(0); r < numRefuseReasons; r++ {
			b.refused += c.refused[r].Load()
		}
	}
	for _, slot := range l.slots {
		if slot.upstream != nil {
			b.upstreams++
		}
		s := slot.session
		if s == nil {
			continue
		}
		b.sessions++
		b.unread += s.out.size()
		if !s.wait.since.IsZero() {
			b.waiting++
		}
		if s.pending != nil && !s.listener.tunnel {
			b.inFlight += s.pending.numClientCommands()
		}
		b.open += int(uint32(s.stats.commands) - s.stopwatch.answered)
	}
	return b
}

// conserved fails if some command is in no book: accepted = answered + refused +
// cut + in flight, where the last is counted in the queues themselves.
func (w *world) conserved() {
	w.t.Helper()
	sessions, waiting := 0, 0
	for i, l := range w.p.loops {
		w.onLoop(l, func(l *loop) {
			b := l.books()
			if err := b.balance(); err != nil {
				w.t.Errorf("loop %d: %v", i, err)
			}
			if b.sessions != l.numSessions {
				w.t.Errorf("loop %d counts %d sessions and has %d", i, l.numSessions, b.sessions)
			}
			if b.unread != l.outputBytes {
				w.t.Errorf("loop %d counts %d unread bytes and has %d", i, l.outputBytes, b.unread)
			}
			sessions += b.sessions
			waiting += b.waiting
		})
	}
}

// ended fails if something is still open or in flight after the drain.
func (w *world) ended() {
	st := w.p.Stats()
	if st.Clients != 0 || st.Upstreams != 0 {
		w.t.Errorf("after the end there are %d clients and %d upstreams", st.Clients, st.Upstreams)
	}
	for _, m := range st.Masters {
		if m.InFlight != 0 || m.Waiting != 0 {
			w.t.Errorf("after the end %d commands are in flight and %d clients wait", m.InFlight, m.Waiting)
		}
		for why, n := range m.Pinned {
			if n != 0 {
				w.t.Errorf("after the end %d clients are pinned by %q", n, why)
			}
		}
	}
	for i, l := range w.p.loops {
		if err := l.books().balance(); err != nil {
			w.t.Errorf("after the end, loop %d: %v", i, err)
		}
		if l.hold.activeDials != 0 {
			w.t.Errorf("after the end, loop %d still prepares %d upstreams", i, l.hold.activeDials)
		}
		if l.hold.heldBytes != 0 {
			w.t.Errorf("after the end, loop %d still counts %d held bytes", i, l.hold.heldBytes)
		}
		if f := &w.p.fds; f.dialing.Load() != 0 || f.attached.Load() != 0 || w.p.fds.numUnsharedClients() != 0 {
			w.t.Errorf("after the end, descriptors are counted: %d preparing, %d attached, %d clients", f.dialing.Load(), f.attached.Load(), w.p.fds.numUnsharedClients())
		}
		if l.outputBytes != 0 || l.retainedBytes != 0 {
			w.t.Errorf("after the end, loop %d still counts %d unread bytes and %d that are kept", i, l.outputBytes, l.retainedBytes)
		}
	}
}

// TestTheBooksCanFail: a check that always passes is none.
func TestTheBooksCanFail(t *testing.T) {
	for _, b := range []books{
		{accepted: 1},
		{answered: 1},
		{accepted: 3, answered: 1, refused: 1},
		{accepted: 2, answered: 1, cut: 1, inFlight: 1},
		{unexpected: 1},
		{open: 1},
	} {
		if b.balance() == nil {
			t.Errorf("%+v balances", b)
		}
	}
	b := books{accepted: 10, answered: 5, refused: 2, cut: 1, inFlight: 2, open: 2}
	if err := b.balance(); err != nil {
		t.Error(err)
	}
}
