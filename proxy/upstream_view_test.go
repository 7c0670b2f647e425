package proxy

import (
	"testing"
	"time"

	"holdfast/sentinel"
)

// lateTracker is a tracker that has not read a Sentinel's event yet.
type lateTracker struct {
	viewSource
	current, next *sentinel.View
}

func (t *lateTracker) View() *sentinel.View { return t.current }
func (t *lateTracker) CatchUp()             { t.current = t.next }

// TestSubmitCatchesUpWithinARound covers a loop that is descheduled between two writes of one
// round, while a Sentinel starts a failover.
func TestSubmitCatchesUpWithinARound(t *testing.T) {
	roundStart := readClock().Add(-time.Second)
	tracker := &lateTracker{current: &sentinel.View{Seq: 1}, next: &sentinel.View{Seq: 2}}
	u := &upstream{fd: -1, view: tracker.current, backend: &backend{master: &master{tracker: tracker}, caughtUpAt: roundStart}}
	l := &loop{now: roundStart}
	if _, ok := l.submit(u, []byte("PING\r\n")); ok || u.state != upstreamSuspended {
		t.Errorf("submit = %v with state %v, want a suspended upstream", ok, u.state)
	}
}
