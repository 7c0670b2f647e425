package sentinel

import (
	"net"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/rs/zerolog"
)

// TestEventConnReportsPendingData: what has come counts as unheard until its reader comes for more, and who
// looks takes no memory for it.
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
		t.Error("nothing was said")
	}
	sentinel.Write([]byte("event"))
	eventually(t, "the event comes", e.hasPending)
	if n, err := e.Read(make([]byte, 9)); n != 5 || err != nil {
		t.Fatal(n, err)
	}
	if !e.hasPending() {
		t.Error("it was read, and nobody has dealt with it")
	}
	if n := testing.AllocsPerRun(100, func() { e.hasPending() }); n != 0 {
		t.Errorf("%v allocations", n)
	}
	eventually(t, "all that came is dealt with", func() bool {
		e.SetReadDeadline(time.Now().Add(time.Millisecond)) // may have passed when Read begins
		if _, err := e.Read(make([]byte, 9)); !isTimeout(err) {
			t.Error(err)
		}
		return !e.hasPending()
	})
	sentinel.Close()
	eventually(t, "the end counts, too", e.hasPending)
}

func isTimeout(err error) bool {
	netErr, ok := err.(net.Error)
	return ok && netErr.Timeout()
}

// TestCatchUp: who writes waits for what Sentinels have said to be in the View, but not
// for ever, and not again and again.
func TestCatchUp(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var pending atomic.Bool
		d := newTracker("mymaster", options{}, nil, nil, nil, zerolog.Nop())
		d.hasPendingEvents = pending.Load
		timeCatchUp := func() time.Duration {
			start := time.Now()
			d.CatchUp()
			return time.Since(start)
		}
		if took := timeCatchUp(); took != 0 {
			t.Errorf("%v with nothing to wait for", took)
		}
		pending.Store(true)
		time.AfterFunc(10*time.Millisecond, func() { pending.Store(false) })
		if took := timeCatchUp(); took < 10*time.Millisecond || took > 10*time.Millisecond+catchUpPollInterval {
			t.Errorf("%v for an event that was dealt with after 10ms", took)
		}
		pending.Store(true)
		if took := timeCatchUp(); took < catchUpTimeout || took > catchUpTimeout+2*catchUpPollInterval {
			t.Errorf("%v in vain", took)
		}
		if took := timeCatchUp(); took != 0 {
			t.Errorf("%v right after that was in vain", took)
		}
		time.Sleep(catchUpBackoff)
		if took := timeCatchUp(); took < catchUpTimeout {
			t.Errorf("%v when that was long ago", took)
		}
		if n := d.catchUpTimeouts.Load(); n != 2 {
			t.Errorf("%d waits in vain", n)
		}
	})
}

// TestViewIsStaleAfterProcessStall: when this process stood still for long, nothing may be
// unread because the connection to the Sentinel has ended meanwhile.
func TestViewIsStaleAfterProcessStall(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d := newTestTracker(t)
		d.hasPendingEvents = func() bool { return false }
		d.reportAll(nodeA, 1, "master")
		synctest.Wait()
		if now := time.Now(); d.isViewStale(now) || !d.isViewStale(now.Add(d.machine.opts.stallThreshold()+time.Millisecond)) {
			t.Error("it does not know when it stood still")
		}
	})
}
