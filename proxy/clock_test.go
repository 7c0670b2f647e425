package proxy

import (
	"testing"
	"time"
)

func TestInstantConvertsBothWays(t *testing.T) {
	now := time.Now()
	if got := instantOf(now).Time(); !got.Equal(now) {
		t.Errorf("%v is converted to %v", now, got)
	}
	if got := instantOf(time.Time{}); got != 0 {
		t.Errorf("the zero time is %d, want 0", got)
	}
}

func TestBackoffDoublesUpToItsLimit(t *testing.T) {
	var b backoff
	now := readClock()
	for i := range 100 {
		b.fail(now)
		want := []time.Duration{10, 20, 40, 80, 160, 320, 500}[min(i, 6)] * time.Millisecond
		if !b.isActive(now.Add(want-1)) || b.isActive(now.Add(want)) {
			t.Fatalf("failure %d delays by %v, want %v", i+1, b.until.Sub(now), want)
		}
	}
}
