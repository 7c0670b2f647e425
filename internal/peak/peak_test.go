package peak

import (
	"math/rand/v2"
	"slices"
	"testing"
	"time"
)

// The result is exact for recent snapshots, and never too small for older ones.
func TestLargestSinceEachSnapshot(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	for name, sample := range map[string]func(i int) time.Duration{
		"random":     func(int) time.Duration { return time.Duration(1+random.IntN(1000)) * time.Millisecond },
		"decreasing": func(i int) time.Duration { return time.Duration(1000-i) * time.Millisecond },
	} {
		var s Series
		var snapshots []Series
		var samples []time.Duration
		for i := range 200 {
			snapshots, samples = append(snapshots, s.Snapshot()), append(samples, sample(i))
			s.Add(samples[i])
			s.Add(0)
			now := s.Snapshot()
			for from, earlier := range snapshots {
				got, want := time.Duration(now.Since(earlier)), slices.Max(samples[from:])
				if got < want || got > want && i-from < len(s.steps)-1 {
					t.Fatalf("%s: largest of samples %d to %d = %v, want %v", name, from, i, got, want)
				}
			}
			if got := s.Snapshot().Since(now); got != 0 {
				t.Fatalf("%s: largest of no samples = %v", name, got)
			}
		}
	}
}
