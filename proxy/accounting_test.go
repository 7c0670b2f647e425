package proxy

import (
	"fmt"
	"testing"
)

// loopAccounting compares a loop's counters with the state that it actually has.
type loopAccounting struct {
	accepted, answered, refused, dropped, unexpected uint64
	takenOver, handedOver                            uint64
	inFlight                                         int // according to the sessions' pending queues
	inFlightByStats                                  int // according to the per-client statistics
	sessions, upstreams, waiting                     int // according to the loop's descriptor table
	outputBytes                                      int // according to the clients' output buffers
}

func (b loopAccounting) checkBalance() error {
	if b.accepted+b.takenOver != b.answered+b.refused+b.dropped+b.handedOver+uint64(b.inFlight) {
		return fmt.Errorf("accepted %d + taken over %d != answered %d + refused %d + dropped %d + handed over %d + in flight %d",
			b.accepted, b.takenOver, b.answered, b.refused, b.dropped, b.handedOver, b.inFlight)
	}
	if b.inFlightByStats != b.inFlight {
		return fmt.Errorf("%d commands are in flight, but the per-client statistics report %d", b.inFlight, b.inFlightByStats)
	}
	if b.unexpected != 0 {
		return fmt.Errorf("%d unexpected replies", b.unexpected)
	}
	return nil
}

// accounting must be called on the loop's goroutine, between events. The result must balance at any
// time, not only when the loop is idle.
func (l *loop) accounting() (b loopAccounting) {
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
		b.outputBytes += s.out.size()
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

// checkAccounting fails the test if a command is unaccounted for: accepted = answered + refused +
// dropped + in flight. Commands in flight are counted in the queues themselves.
func (env *testEnv) checkAccounting() {
	env.t.Helper()
	sessions, waiting := 0, 0
	for i, l := range env.proxy.loops {
		env.runOnLoop(l, func(l *loop) {
			b := l.accounting()
			if err := b.checkBalance(); err != nil {
				env.t.Errorf("loop %d: %v", i, err)
			}
			if b.sessions != l.numSessions {
				env.t.Errorf("loop %d: numSessions = %d, want %d", i, l.numSessions, b.sessions)
			}
			if b.outputBytes != l.outputBytes {
				env.t.Errorf("loop %d: outputBytes = %d, want %d", i, l.outputBytes, b.outputBytes)
			}
			sessions += b.sessions
			waiting += b.waiting
		})
	}
}

// checkStateAfterShutdown fails the test if anything is still open or in flight after the drain.
func (env *testEnv) checkStateAfterShutdown() {
	st := env.proxy.Stats()
	if st.Clients != 0 || st.Upstreams != 0 {
		env.t.Errorf("after shutdown: %d clients and %d upstreams, want 0", st.Clients, st.Upstreams)
	}
	for _, m := range st.Masters {
		if m.InFlight != 0 || m.Waiting != 0 {
			env.t.Errorf("after shutdown: %d commands in flight and %d waiting clients, want 0", m.InFlight, m.Waiting)
		}
		for reason, n := range m.Pinned {
			if n != 0 {
				env.t.Errorf("after shutdown: %d clients pinned for %q, want 0", n, reason)
			}
		}
	}
	for i, l := range env.proxy.loops {
		if err := l.accounting().checkBalance(); err != nil {
			env.t.Errorf("after shutdown: loop %d: %v", i, err)
		}
		if l.hold.activeDials != 0 {
			env.t.Errorf("after shutdown: loop %d: activeDials = %d, want 0", i, l.hold.activeDials)
		}
		if l.hold.heldBytes != 0 {
			env.t.Errorf("after shutdown: loop %d: heldBytes = %d, want 0", i, l.hold.heldBytes)
		}
		if f := &env.proxy.fds; f.dialing.Load() != 0 || f.attached.Load() != 0 || env.proxy.fds.numUnsharedClients() != 0 {
			env.t.Errorf("after shutdown: descriptors still counted: %d dialing, %d attached, %d clients", f.dialing.Load(), f.attached.Load(), env.proxy.fds.numUnsharedClients())
		}
		if l.outputBytes != 0 || l.retainedBytes != 0 {
			env.t.Errorf("after shutdown: loop %d: outputBytes = %d, retainedBytes = %d, want 0", i, l.outputBytes, l.retainedBytes)
		}
	}
}

// TestAccountingDetectsImbalance checks that checkBalance can fail.
func TestAccountingDetectsImbalance(t *testing.T) {
	for _, b := range []loopAccounting{
		{accepted: 1},
		{answered: 1},
		{accepted: 3, answered: 1, refused: 1},
		{accepted: 2, answered: 1, dropped: 1, inFlight: 1},
		{unexpected: 1},
		{inFlightByStats: 1},
	} {
		if b.checkBalance() == nil {
			t.Errorf("%+v balances, want an error", b)
		}
	}
	b := loopAccounting{accepted: 10, answered: 5, refused: 2, dropped: 1, inFlight: 2, inFlightByStats: 2}
	if err := b.checkBalance(); err != nil {
		t.Error(err)
	}
}
