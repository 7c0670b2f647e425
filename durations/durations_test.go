package durations

import (
	"math"
	"testing"
	"time"
)

func TestQuantileInterpolatesWithinBucket(t *testing.T) {
	var h Histogram
	if got := h.Counts().Quantile(0.5); got != 0 {
		t.Errorf("median of an empty histogram = %v, want 0", got)
	}
	for range 98 {
		h.Add(150 * time.Microsecond)
	}
	h.Add(50 * time.Microsecond) // upper bounds are inclusive
	h.Add(time.Hour)
	c := h.Counts()
	for q, want := range map[float64]time.Duration{0.01: 50 * time.Microsecond, 0.5: 150 * time.Microsecond, 0.99: 200 * time.Microsecond, 1: time.Minute} {
		if got := c.Quantile(q); got.Round(time.Microsecond) != want {
			t.Errorf("Quantile(%v) = %v, want %v", q, got, want)
		}
	}
	if want := 3600 + 98*150e-6 + 50e-6; c.Count != 100 || math.Abs(c.Seconds-want) > 1e-9 {
		t.Errorf("Count, Seconds = %d, %v; want 100, %v", c.Count, c.Seconds, want)
	}
}

func TestSinceIsInverseOfMerge(t *testing.T) {
	var all, one Counts
	all.Add(250 * time.Millisecond) // exactly representable as a float
	earlier := all
	all.Add(time.Second)
	one.Add(time.Second)
	if got := all.Since(earlier); got != one {
		t.Errorf("Since = %+v, want %+v", got, one)
	}
	if earlier.Merge(one); earlier != all {
		t.Errorf("after Merge: %+v, want %+v", earlier, all)
	}
}
