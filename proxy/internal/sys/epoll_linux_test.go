//go:build !sim

package sys

import (
	"runtime"
	"testing"
	"time"
)

// With two Ps, the first poller keeps one and the second must leave the other.
func TestPollersWakeWithAndWithoutOwnP(t *testing.T) {
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(2))
	for _, wantOwnP := range []bool{true, false} {
		p, err := NewPoller()
		if err != nil {
			t.Fatal(err)
		}
		defer p.Close()
		fd, err := NewEventFD()
		if err != nil || p.AddEventFD(fd) != nil {
			t.Fatal("cannot register an eventfd:", err)
		}
		defer Close(fd)
		if ownP := p.file == nil; ownP != wantOwnP {
			t.Errorf("the poller keeps its P: %v, want %v", ownP, wantOwnP)
		}
		for _, delay := range []time.Duration{0, 3 * timeSlice * time.Millisecond} {
			time.AfterFunc(delay, func() { runtime.GC(); SignalEventFD(fd) })
			var events []Event
			for len(events) == 0 {
				events = p.Wait(true)
			}
			if ResetEventFD(fd); len(events) != 1 || int(events[0].Fd) != fd {
				t.Errorf("events = %v, want one for descriptor %d", events, fd)
			}
		}
	}
}
