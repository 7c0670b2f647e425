package proxy

import (
	"fmt"

	"holdfast/proxy/command"
)

// The tests and the simulator check a loop's invariants after each round; the product does not. The
// checks only read, and allocate nothing unless one fails. Each error names the invariant first.

// maxFullyCheckedSessions is the number of sessions above which only checkEssentials runs. Several
// other checks take quadratic time.
const maxFullyCheckedSessions = 100

// check returns an error if an invariant of the loop does not hold. It must be called between two
// rounds.
func (l *loop) check() error {
	full := l.numSessions <= maxFullyCheckedSessions
	for fd := range l.slots {
		switch slot := &l.slots[fd]; {
		case slot.session != nil:
			err := slot.session.checkEssentials()
			if err == nil && full {
				err = l.checkSession(fd, slot.session)
			}
			if err != nil {
				return fmt.Errorf("%w (%s)", err, slot.session.describe())
			}
		case slot.upstream != nil && full:
			if err := l.checkUpstream(fd, slot.upstream); err != nil {
				return fmt.Errorf("%w (%s)", err, slot.upstream.describe())
			}
		}
	}
	if !full {
		return nil
	}
	for _, backend := range l.backends {
		if err := l.checkBackend(backend); err != nil {
			return fmt.Errorf("%w (master %s)", err, backend.master.name)
		}
	}
	return l.checkLoopCounters()
}

func (l *loop) checkBackend(backend *backend) error {
	if err := l.checkPools(backend); err != nil {
		return err
	}
	for _, acks := range backend.ackTrackers {
		if err := l.checkAckTracker(acks); err != nil {
			return err
		}
	}
	return l.checkBackendCounters(backend)
}

// checkLoopCounters compares the loop's totals with the sums over its descriptors.
func (l *loop) checkLoopCounters() error {
	var sessions, held, output, retained, deep, metered, upstreams, shared int
	for fd := range l.slots {
		if s := l.slots[fd].session; s != nil {
			sessions++
			held += s.wait.heldBytes + s.in.backlog.len()
			output += s.out.size()
			retained += s.in.retainedBytes
			deep += s.extras().deepBytes
			metered += oneIf(s.meter != nil && l.meters.active[s.meter.index] == s.meter)
		} else if u := l.slots[fd].upstream; u != nil {
			upstreams++
			shared += oneIf(u.isShared())
		}
	}
	switch {
	case l.activeDials < 0 || l.activeDials > maxConcurrentDials || l.queuedDials.len() > 0 && l.activeDials < maxConcurrentDials:
		return fmt.Errorf("dials: %d are counted as active, which is out of range or leaves one queued", l.activeDials)
	case l.numSessions != sessions:
		return counterError("sessions", l.numSessions, sessions)
	case len(l.meters.active) != metered:
		return counterError("meters", len(l.meters.active), metered)
	case l.heldBytes != held:
		return counterError("held bytes", l.heldBytes, held)
	case l.outputBytes != output:
		return counterError("output bytes", l.outputBytes, output)
	case l.retainedBytes != retained:
		return counterError("retained bytes", l.retainedBytes, retained)
	case l.deepBytes != deep:
		return counterError("bytes of deep pipelines", l.deepBytes, deep)
	case !l.fitsProcessTotal(upstreams, l.proxy.upstreams.Load()):
		return counterError("upstreams", int(l.proxy.upstreams.Load()), upstreams)
	case !l.fitsProcessTotal(shared, l.proxy.sharedUpstreams.Load()):
		return counterError("shared upstreams", int(l.proxy.sharedUpstreams.Load()), shared)
	}
	return nil
}

// checkBackendCounters compares a backend's counters with the sums over its sessions.
func (l *loop) checkBackendCounters(backend *backend) error {
	var inFlight, waiting int
	var pinned [command.PinCount]int
	for s := range l.sessionsOf(backend) {
		inFlight += s.pending.NumClientCommands()
		waiting += oneIf(s.isHolding())
		pinned[s.pin.reason]++
	}
	c := &backend.counters
	open := c.get(statAccepted) + c.get(statTakenOver) - c.get(statAnswered) - c.get(statCommandsCut) - c.get(statHandedOver)
	for reason := range c.refused {
		open -= c.refused[reason].Load()
	}
	if int(open) != inFlight {
		return counterError("commands in flight (accepted + taken over - answered - refused - cut - handed over)", int(open), inFlight)
	}
	if !l.fitsProcessTotal(waiting, backend.master.waiting.Load()) {
		return counterError("waiting clients", int(backend.master.waiting.Load()), waiting)
	}
	for reason := command.PinMode + 1; reason < command.PinCount; reason++ {
		if counted := int(c.pinned[reason].Load()); counted != pinned[reason] {
			return counterError("clients pinned for "+reason.String(), counted, pinned[reason])
		}
	}
	return nil
}

// fitsProcessTotal reports whether own can be this loop's share of a counter of all loops.
func (l *loop) fitsProcessTotal(own int, total int64) bool {
	return int64(own) == total || int64(own) < total && len(l.proxy.loops) > 1
}

func counterError(name string, counted, actual int) error {
	return fmt.Errorf("counters: %s are counted as %d, but the loop has %d", name, counted, actual)
}

// occurrences returns how often v is in list.
func occurrences[T comparable](list []T, v T) (n int) {
	for _, other := range list {
		n += oneIf(other == v)
	}
	return n
}

func oneIf(condition bool) int {
	if condition {
		return 1
	}
	return 0
}
