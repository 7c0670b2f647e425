package replication

import (
	"testing"
	"time"
)

func at(seconds int64) time.Time { return time.Unix(1000+seconds, 0) }

func TestProgressKeepsOldestUnconfirmedWrite(t *testing.T) {
	var p Progress
	p.RecordWrite(at(0))
	p.CoverWrites()
	p.RecordWrite(at(2))
	p.RecordResult(1, false, at(3))
	if got := p.UnreplicatedFor(at(5)); got != 5*time.Second {
		t.Errorf("after an unconfirmed request: unreplicated for %v, want 5s", got)
	}
	p.CoverWrites()
	p.RecordWrite(at(6))
	p.RecordResult(1, true, at(7))
	if got := p.UnreplicatedFor(at(8)); got != 2*time.Second {
		t.Errorf("after a confirmed request: unreplicated for %v, want 2s for the write that it did not cover", got)
	}
}

func TestProgressReportsOnlyLastingShortage(t *testing.T) {
	var p Progress
	expect := func(when string, now time.Time, want bool) {
		t.Helper()
		if got := p.HasFewerThan(2, 3*time.Second, now); got != want {
			t.Errorf("%s: HasFewerThan = %v, want %v", when, got, want)
		}
	}
	p.RecordResult(-1, false, at(0))
	expect("after a failed request", at(10), false)
	p.RecordResult(1, false, at(10))
	expect("2 s after the first count", at(12), false)
	p.RecordResult(-1, false, at(12))
	expect("3 s after the first count", at(13), true)
	p.RecordResult(1, true, at(14))
	expect("after a confirmation", at(100), false)
	p.RecordResult(1, false, at(100))
	expect("when confirmations have just stopped", at(101), false)
}
