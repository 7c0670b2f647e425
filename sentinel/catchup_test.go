package sentinel

import (
	"net"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/rs/zerolog"

	"holdfast/sentinel/internal/machine"
)

// Received data is pending until the reader calls Read again, and checking for it does not
// allocate.
func TestEventConnReportsPendingData(t *testing.T) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	c, err := net.Dial("tcp", l.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	e := asEventConn(wrapEventConn(c))
	defer e.Close()
	sentinel, err := l.Accept()
	if err != nil {
		t.Fatal(err)
	}
	defer sentinel.Close()
	if e.hasPending() {
		t.Error("hasPending = true before any data was sent")
	}
	sentinel.Write([]byte("event"))
	eventually(t, "the event is pending", e.hasPending)
	if n, err := e.Read(make([]byte, 9)); n != 5 || err != nil {
		t.Fatal(n, err)
	}
	if !e.hasPending() {
		t.Error("hasPending = false for data that was read but not yet processed")
	}
	if n := testing.AllocsPerRun(100, func() { e.hasPending() }); n != 0 {
		t.Errorf("hasPending made %v allocations, want 0", n)
	}
	eventually(t, "no data is pending", func() bool {
		e.SetReadDeadline(time.Now().Add(time.Millisecond)) // may expire before Read starts
		if _, err := e.Read(make([]byte, 9)); !isTimeout(err) {
			t.Error(err)
		}
		return !e.hasPending()
	})
	sentinel.Close()
	eventually(t, "EOF is reported as pending", e.hasPending)
}

func isTimeout(err error) bool {
	netErr, ok := err.(net.Error)
	return ok && netErr.Timeout()
}

// CatchUp waits until pending events are processed. The wait has a timeout, and is skipped for a
// while after it times out.
func TestCatchUpWaitsForPendingEvents(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var pending atomic.Bool
		tr := newTracker("mymaster", machine.Options{}, nil, nil, nil, zerolog.Nop())
		tr.hasPendingEvents = pending.Load
		timeCatchUp := func() time.Duration {
			start := time.Now()
			tr.CatchUp()
			return time.Since(start)
		}
		if took := timeCatchUp(); took != 0 {
			t.Errorf("CatchUp took %v with nothing pending, want 0", took)
		}
		pending.Store(true)
		time.AfterFunc(10*time.Millisecond, func() { pending.Store(false) })
		if took := timeCatchUp(); took < 10*time.Millisecond || took > 10*time.Millisecond+catchUpPollInterval {
			t.Errorf("CatchUp took %v for an event that was processed after 10ms", took)
		}
		pending.Store(true)
		if took := timeCatchUp(); took < catchUpTimeout || took > catchUpTimeout+2*catchUpPollInterval {
			t.Errorf("CatchUp timed out after %v, want catchUpTimeout", took)
		}
		if took := timeCatchUp(); took != 0 {
			t.Errorf("CatchUp took %v right after a timeout, want 0", took)
		}
		time.Sleep(catchUpBackoff)
		if took := timeCatchUp(); took < catchUpTimeout {
			t.Errorf("CatchUp took %v after the backoff, want catchUpTimeout", took)
		}
		if n := tr.catchUpTimeouts.Load(); n != 2 {
			t.Errorf("catchUpTimeouts = %d, want 2", n)
		}
	})
}

// After a long stall of this process the View is stale even with no pending data, because the
// Sentinel connection may have been closed in the meantime.
func TestViewIsStaleAfterProcessStall(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		tr := newTestTracker(t)
		tr.hasPendingEvents = func() bool { return false }
		tr.reportAll(nodeA, 1, "master")
		synctest.Wait()
		if now := time.Now(); tr.isViewStale(now) || !tr.isViewStale(now.Add(tr.opts.StallThreshold()+time.Millisecond)) {
			t.Error("want isViewStale to be true only after stallThreshold")
		}
	})
}
