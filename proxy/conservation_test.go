package proxy

import (
	"fmt"
	"testing"
)

// loopAccounting are what one loop has counted, and what it really has in flight.
type loopAccounting struct {
	accepted, answered, refused, dropped, unexpected uint64
	takenOver, handedOver                            uint64
	inFlight                                         int // by the queues of its sessions
	inFlightByStats                                  int // the same, by what each client's record says
	sessions, upstreams, waiting                     int // by its descriptors
	unread                                           int // bytes kept for clients, by their buffers
}

func (b loopAccounting) balance() error {
	if b.accepted+b.takenOver != b.answered+b.refused+b.dropped+b.handedOver+uint64(b.inFlight) {
		return fmt.Errorf("accepted %d + taken over %d is not answered %d + refused %d + cut %d + handed over %d + in flight %d",
			b.accepted, b.takenOver, b.answered, b.refused, b.dropped, b.handedOver, b.inFlight)
	}
	if b.inFlightByStats != b.inFlight {
		return fmt.Errorf("%d commands are in flight, and by the records of clients %d", b.inFlight, b.inFlightByStats)
	}
	if b.unexpected != 0 {
		return fmt.Errorf("%d replies that nobody had asked for", b.unexpected)
	}
	return nil
}

// books are taken on the loop's goroutine, between two events: they balance at
// any time, not only at rest.
func (l *loop) books() (b loopAccounting) {
	for _, backend := range l.backends {
		c := &backend.counters
		b.accepted += c.get(statAccepted)
		b.answered += c.get(statAnswered)
		b.dropped += c.get(statCommandsCut)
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
		b.inFlightByStats += int(uint32(s.stats.commands) - s.stopwatch.answered)
	}
	return b
}

// conserved fails if some command is in no book: accepted = answered + refused +
// cut + in flight, where the last is counted in the queues themselves.
func (env *world) conserved() {
	env.t.Helper()
	sessions, waiting := 0, 0
	for i, l := range env.p.loops {
		env.onLoop(l, func(l *loop) {
			b := l.books()
			if err := b.balance(); err != nil {
				env.t.Errorf("loop %d: %v", i, err)
			}
			if b.sessions != l.numSessions {
				env.t.Errorf("loop %d counts %d sessions and has %d", i, l.numSessions, b.sessions)
			}
			if b.unread != l.outputBytes {
				env.t.Errorf("loop %d counts %d unread bytes and has %d", i, l.outputBytes, b.unread)
			}
			sessions += b.sessions
			waiting += b.waiting
		})
	}
}

// checkStateAfterShutdown fails if something is still open or in flight after the drain.
func (env *world) checkStateAfterShutdown() {
	st := env.p.Stats()
	if st.Clients != 0 || st.Upstreams != 0 {
		env.t.Errorf("after the end there are %d clients and %d upstreams", st.Clients, st.Upstreams)
	}
	for _, m := range st.Masters {
		if m.InFlight != 0 || m.Waiting != 0 {
			env.t.Errorf("after the end %d commands are in flight and %d clients wait", m.InFlight, m.Waiting)
		}
		for reason, n := range m.Pinned {
			if n != 0 {
				env.t.Errorf("after the end %d clients are pinned by %q", n, reason)
			}
		}
	}
	for i, l := range env.p.loops {
		if err := l.books().balance(); err != nil {
			env.t.Errorf("after the end, loop %d: %v", i, err)
		}
		if l.hold.activeDials != 0 {
			env.t.Errorf("after the end, loop %d still prepares %d upstreams", i, l.hold.activeDials)
		}
		if l.hold.heldBytes != 0 {
			env.t.Errorf("after the end, loop %d still counts %d held bytes", i, l.hold.heldBytes)
		}
		if f := &env.p.fds; f.dialing.Load() != 0 || f.attached.Load() != 0 || env.p.fds.numUnsharedClients() != 0 {
			env.t.Errorf("after the end, descriptors are counted: %d preparing, %d attached, %d clients", f.dialing.Load(), f.attached.Load(), env.p.fds.numUnsharedClients())
		}
		if l.outputBytes != 0 || l.retainedBytes != 0 {
			env.t.Errorf("after the end, loop %d still counts %d unread bytes and %d that are kept", i, l.outputBytes, l.retainedBytes)
		}
	}
}

// TestAccountingDetectsImbalance: a check that always passes is none.
func TestAccountingDetectsImbalance(t *testing.T) {
	for _, b := range []loopAccounting{
		{accepted: 1},
		{answered: 1},
		{accepted: 3, answered: 1, refused: 1},
		{accepted: 2, answered: 1, dropped: 1, inFlight: 1},
		{unexpected: 1},
		{inFlightByStats: 1},
	} {
		if b.balance() == nil {
			t.Errorf("%+v balances", b)
		}
	}
	b := loopAccounting{accepted: 10, answered: 5, refused: 2, dropped: 1, inFlight: 2, inFlightByStats: 2}
	if err := b.balance(); err != nil {
		t.Error(err)
	}
}
