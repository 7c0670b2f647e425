// Package peak finds the largest latency sample of an interval. A percentile that is estimated from a
// histogram can be several times larger than any sample, and is capped at it.
package peak

import "time"

// resolution is that of the samples. It is also the smallest peak, so that 0 can mean no sample.
const resolution = time.Microsecond

// Largest is the largest of some samples, or 0 if there are none.
type Largest time.Duration

// Add includes a sample.
func (l *Largest) Add(d time.Duration) { *l = max(*l, Largest(d), Largest(resolution)) }

// Cap returns estimate, but at most the largest sample if there is one.
func (l Largest) Cap(estimate time.Duration) time.Duration {
	if l == 0 {
		return estimate
	}
	return min(estimate, time.Duration(l))
}

// Series knows the largest sample since each earlier snapshot. The zero value is empty.
type Series struct {
	pending Largest // since the last snapshot
	seq     uint64  // counts the snapshots that had new samples
	n       int
	steps   [16]step // the first n are used; later ones are smaller
}

// step is the largest sample from the snapshot after the previous step until now.
type step struct {
	seq     uint64
	largest Largest
}

// Add includes a sample.
func (s *Series) Add(d time.Duration) { s.pending.Add(d) }

// Snapshot returns a copy for Since.
func (s *Series) Snapshot() Series {
	if s.pending == 0 {
		return *s
	}
	for s.n > 0 && s.steps[s.n-1].largest <= s.pending {
		s.n--
	}
	if s.n == len(s.steps) { // the oldest intervals then get an upper bound
		s.steps[1].largest = s.steps[0].largest
		s.n = copy(s.steps[:], s.steps[1:])
	}
	s.seq++
	s.steps[s.n], s.pending = step{s.seq, s.pending}, 0
	s.n++
	return *s
}

// Since returns the largest sample between an earlier snapshot and the snapshot s.
func (s Series) Since(earlier Series) Largest {
	for _, step := range s.steps[:s.n] {
		if step.seq > earlier.seq {
			return step.largest
		}
	}
	return 0
}

// Latency has the snapshots of one event loop, for the total latency and that at the node.
type Latency struct{ Total, Node Series }
